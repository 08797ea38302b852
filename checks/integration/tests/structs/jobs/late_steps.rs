//! A step that is about to begin when a commit ends its job.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::storage::GrainStorage as _;
use gristmill::{Kind, Turn};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::sleep;

use super::injected;
use crate::{SECOND, builder, rows};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Order {}

#[gristmill::grain]
impl Order {
    fn place(&mut self, turn: &Turn<Self>, delay: Duration) {
        turn.send(turn.me().ship(delay).named("ship"));
    }

    fn cancel(&mut self, turn: &Turn<Self>) {
        turn.cancel_named("ship");
    }

    async fn erase(&mut self, turn: &Turn<Self>, delay: Duration) {
        sleep(delay).await;
        turn.delete_grain();
    }

    async fn ship(job: &Job<Self>, has_begun: &Arc<AtomicBool>, delay: Duration) {
        sleep(delay).await;
        job.step("ship", async |_| Ok(has_begun.swap(true, Ordering::SeqCst))).await;
    }
}

/// Starts a job on member 0, which reaches its step after the delay.
async fn place(delay: Duration) -> (TestCluster, OrderClient, Arc<AtomicBool>) {
    let has_begun = Arc::new(AtomicBool::new(false));
    let kind = Kind::with::<Order>(Arc::clone(&has_begun));
    let cluster = builder().members(2).configure(|config| config.witness()).kind(kind).start().await;
    let order = OrderClient::new(cluster.member(0).context(), cluster.owned_by(0, "order").next().unwrap().identity);
    order.place(delay).await.unwrap();
    (cluster, order, has_begun)
}

#[tokio::test(start_paused = true)]
async fn step_that_awaits_the_lease_does_not_begin_after_a_deletion() {
    let delay = SECOND;
    let (cluster, order, has_begun) = place(delay).await;
    order.erase(delay + SECOND / 10).one_way().await.unwrap();

    // Neither the peer nor the member list renews the lease.
    cluster.partition([0], [1]);
    cluster.storage().before(async |operation| match operation {
        StorageOperation::Load(record) if record.kind != "order" => injected(),
        _ => Ok(()),
    });
    sleep(delay + SECOND * 8 / 10).await;
    assert!(rows(&cluster, b'J').await.is_empty(), "the deletion is not stored");
    assert!(!has_begun.load(Ordering::SeqCst), "the lease has not expired");

    cluster.storage().heal();
    cluster.heal();
    sleep(5 * SECOND).await;
    assert!(!has_begun.load(Ordering::SeqCst), "the step has begun after the deletion");
}

#[tokio::test(start_paused = true)]
async fn step_does_not_begin_after_a_cancellation_in_doubt() {
    let (cluster, order, has_begun) = place(SECOND).await;
    let (failed, mut commits) = unbounded_channel();
    cluster.storage().before(move |operation| {
        std::future::ready(match operation {
            StorageOperation::Commit(commit) if commit.state.is_some() => {
                failed.send(commit).unwrap();
                injected()
            }
            _ => Ok(()),
        })
    });
    order.cancel().one_way().await.unwrap();
    sleep(SECOND * 99 / 100).await;

    // The commit arrives late, between two fences.
    cluster.storage().heal();
    cluster.storage().commit(&commits.recv().await.unwrap()).await.unwrap();
    assert!(rows(&cluster, b'J').await.is_empty() && !has_begun.load(Ordering::SeqCst));
    sleep(5 * SECOND).await;
    assert!(!has_begun.load(Ordering::SeqCst), "the step has begun after the cancellation");
}
