//! A member as in the guide's template for production, whose grains are never idle.

use std::future::ready;
use std::time::Duration;

use gristmill::{ClusterActor, Kind, Shutdown};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::{http, node};

pub(super) const KIND: &str = "counter";

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Counter {
    pub(super) sum: u32,
}

#[gristmill::grain(name_type = usize)]
impl Counter {
    pub(super) fn increment(&mut self) -> u32 {
        self.sum += 1;
        self.sum
    }

    pub(super) fn sum(&self) -> u32 {
        self.sum
    }
}

/// Answers each HTTP request with its number of activations. Shuts down when its standard input closes.
pub(crate) async fn serve(url: String, grace: Duration) {
    let (close, closed) = oneshot::channel();
    std::thread::spawn(|| {
        std::io::stdin().lines().for_each(drop);
        close.send(())
    });
    let config = node::config(&url).await.kind(Kind::of::<Counter>().idle_after(None));
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let activations = move |_| ready(Ok(context.metrics().unwrap().activations.try_into().unwrap()));
    tokio::spawn(http::serve(http::listen(), activations));
    tokio::select! {
        biased;
        _ = closed => {}
        ended = cluster.ended() => panic!("the member has ended: {ended:?}"),
    }
    cluster.shutdown(Shutdown::graceful(grace)).await.unwrap();
    std::process::exit(0);
}
