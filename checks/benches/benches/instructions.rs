//! `CALLS` (100,000) remote calls of 64 bytes, 1,000 in flight, for `valgrind --tool=callgrind`. Both nodes run on one
//! thread, so that the count is reproducible. Subtract two runs of different lengths to exclude the startup.
//! With `LOCAL=1`, the member that hosts the grains makes the calls.
#![allow(clippy::unwrap_used, missing_docs)] // a benchmark reports by failing

use std::time::Duration;

use gristmill::prost::bytes::Bytes;
use gristmill::{ClusterActor, ClusterConfig, GrainError};
use tokio::task::JoinSet;

#[gristmill::grain]
trait Remote {
    async fn echo(&mut self, payload: Bytes) -> Result<Bytes, GrainError>;
}

struct Echoes;

impl Remote for Echoes {
    async fn echo(&mut self, payload: Bytes) -> Result<Bytes, GrainError> {
        Ok(payload)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let calls: u64 = std::env::var("CALLS").map_or(100_000, |calls| calls.parse().unwrap());
    let config = ClusterConfig::builder("bench").request_timeout(Duration::from_secs(60));
    let host = config.clone().kind(Echoes::kind(|| Echoes)).build().unwrap();
    let (_host, host) = ClusterActor::start_member(host).await.unwrap();
    let config = config.seeds([host.address().clone()]).build().unwrap();
    let (_caller, context) = ClusterActor::start_member(config).await.unwrap();
    let context = if std::env::var_os("LOCAL").is_some() { host } else { context };
    let callers = (0..1_000).map(|name| RemoteClient::new(&context, name.to_string())).map(|grain| async move {
        for _ in 0..calls / 1_000 {
            grain.echo(Bytes::from_static(&[7; 64])).await.unwrap();
        }
    });
    callers.collect::<JoinSet<_>>().join_all().await;
}
