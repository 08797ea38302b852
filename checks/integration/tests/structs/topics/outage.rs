//! A subscriber whose storage backend stops responding.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use gristmill::pubsub::Topic;
use gristmill::{Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::{SECOND, becomes, builder};

const ORDERS: Topic<u32> = Topic::durable("orders");

/// Long enough for the member to detect an outage. An older message would need a read in any case.
const BREAK: Duration = Duration::from_millis(4_600);

/// Counts the runs of the handler, whether or not they commit.
#[derive(Clone, Default)]
pub(crate) struct Runs(Arc<AtomicU32>);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Clerk {
    orders: u32,
}

#[gristmill::grain]
impl Clerk {
    fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&ORDERS);
    }

    async fn take_break(&mut self) {
        sleep(BREAK).await;
    }

    #[call(subscriber)]
    fn ordered(&mut self, runs: &Runs, count: u32) {
        runs.0.fetch_add(1, Ordering::Relaxed);
        self.orders += count;
    }

    fn orders(&self) -> u32 {
        self.orders
    }
}

#[tokio::test(start_paused = true)]
async fn handler_does_not_run_during_an_outage() {
    let runs = Runs::default();
    let cluster = builder().kind(Kind::with::<Clerk>(runs.clone())).start().await;
    let context = cluster.member(0).context();
    let clerk = ClerkClient::new(context, "clerk");
    clerk.listen().await.unwrap();
    // From now on, the activation knows its position.
    ORDERS.publish(context, &1).await.unwrap();
    becomes(async || clerk.orders().await.ok(), Some(1)).await;

    clerk.take_break().one_way().await.unwrap();
    ORDERS.publish(context, &1).await.unwrap();
    sleep(SECOND / 10).await;
    let (outage, observed) = watch::channel(());
    cluster.storage().before(move |_| {
        let mut observed = observed.clone();
        async move {
            observed.changed().await.unwrap_err();
            Ok(())
        }
    });
    sleep(BREAK).await;
    assert_eq!(runs.0.load(Ordering::Relaxed), 1);

    drop(outage);
    becomes(async || clerk.orders().await.ok(), Some(2)).await;
}
