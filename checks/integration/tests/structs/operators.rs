//! What the admin server learns from members, and its commands under faults. `cli/tests` has the routes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use gristmill::report::internal::{CallCommand, CallQuery, Diagnostics, Filter, Inspector, Status};
use gristmill::report::{Outcome, Wanted};
use gristmill::storage::StorageError;
use gristmill::{Kind, Turn};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{SECOND, becomes, builder, rows};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Till {
    received: Vec<u64>,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("closed")]
struct Closed;

#[gristmill::grain]
impl Till {
    fn send(&mut self, turn: &Turn<Self>, first: u64, count: u64, tills: u64) {
        for number in first..first + count {
            turn.send(TillClient::new(turn, (number % tills).to_string()).receive(number));
        }
    }

    fn receive(&mut self, is_open: &Arc<AtomicBool>, number: u64) -> Result<(), Closed> {
        self.received.push(number);
        is_open.load(Ordering::SeqCst).then_some(()).ok_or(Closed)
    }

    async fn hang(&mut self, time: Duration) {
        sleep(time).await;
    }

    async fn hang_in_read(&self, time: Duration) {
        sleep(time).await;
    }

    fn received(&self) -> Vec<u64> {
        self.received.clone()
    }
}

async fn start(members: usize) -> (TestCluster, Arc<AtomicBool>) {
    let is_open = Arc::new(AtomicBool::new(false));
    (builder().members(members).kind(Kind::with::<Till>(Arc::clone(&is_open))).start().await, is_open)
}

fn till(cluster: &TestCluster, name: impl ToString) -> TillClient {
    TillClient::new(cluster.member(0).context(), name.to_string())
}

async fn diagnostics(cluster: &TestCluster) -> Diagnostics {
    *cluster.member(0).context().report(Wanted::default().diagnostics()).await.diagnostics.unwrap()
}

fn dead_letters() -> Filter {
    Filter { status: Some(Status::Refused.into()), ..Filter::default() }
}

#[tokio::test(start_paused = true)]
async fn racing_retries_with_lost_replies_run_each_call_once() {
    let (cluster, is_open) = start(3).await;
    till(&cluster, "sender").send(0, 600, 7).await.unwrap();
    becomes(async || rows(&cluster, b'R').await.len(), 600).await;
    is_open.store(true, Ordering::SeqCst);
    let commits = Arc::new(AtomicU64::new(0));
    cluster.storage().before(|_| sleep(Duration::from_millis(3)).map(Ok));
    cluster.storage().after(move |operation| {
        let is_command = matches!(operation, StorageOperation::Commit(commit) if commit.state.is_none());
        let is_lost = is_command && commits.fetch_add(1, Ordering::SeqCst).is_multiple_of(3);
        async move { if is_lost { Err(StorageError::Failed("the reply was lost".into())) } else { Ok(()) } }
    });
    let retry = async |member: usize| {
        let inspector = Inspector(cluster.member(member).context().clone());
        while !rows(&cluster, b'R').await.is_empty() {
            drop(inspector.change_calls(CallCommand { filter: dead_letters(), ..CallCommand::default() }).await);
        }
    };
    tokio::join!(retry(0), retry(1), retry(2));
    becomes(async || rows(&cluster, b'Q').await.len(), 0).await;
    let mut received = Vec::new();
    for name in 0..7 {
        received.extend(till(&cluster, name).received().await.unwrap());
    }
    received.sort_unstable();
    assert!(received.into_iter().eq(0..600));
}

#[tokio::test(start_paused = true)]
async fn search_reads_a_bounded_number_of_rows_and_continues() {
    let (cluster, _) = start(1).await;
    for first in (0..8_000).step_by(1_000) {
        till(&cluster, "sender").send(first, 1_000, 1).await.unwrap();
    }
    becomes(async || rows(&cluster, b'Q').await.len(), 0).await;
    let inspector = Inspector(cluster.member(0).context().clone());
    let query = |filter, after| inspector.calls(CallQuery { filter, after, limit: 50, with_data: false });
    let last = rows(&cluster, b'R').await.pop().unwrap();
    let id = <gristmill_core::transaction::StoredCall as prost::Message>::decode(last).unwrap().id;
    let filter = Filter { id: Some(id.clone()), ..dead_letters() };

    let first = query(filter.clone(), Bytes::new()).await.unwrap();
    assert_eq!(first.items, []);
    let second = query(filter, first.next.unwrap()).await.unwrap();
    assert_eq!((Vec::from_iter(second.items.into_iter().map(|it| it.id)), second.next), (vec![id], None));
}

#[tokio::test(start_paused = true)]
async fn running_changes_and_reads_are_named_until_they_end() {
    let (cluster, _) = start(1).await;
    let alice = till(&cluster, "alice");
    let bob = till(&cluster, "bob");
    let running = async || {
        let running = diagnostics(&cluster).await.running.into_iter();
        let mut running =
            Vec::from_iter(running.map(|it| format!("{} {} {}", it.grain, it.method, it.milliseconds / 10_000)));
        running.sort();
        running
    };
    let (change, read, ()) = tokio::join!(
        alice.hang(90 * SECOND).once("key").deadline(100 * SECOND),
        bob.hang_in_read(90 * SECOND).deadline(100 * SECOND),
        async {
            sleep(85 * SECOND).await;
            assert_eq!(running().await, ["till/alice hang 8", "till/bob hang_in_read 8"]);
        }
    );
    assert_eq!((change.is_ok(), read.is_ok(), running().await), (true, true, vec![]));
    let slowest = diagnostics(&cluster).await.slowest;
    assert_eq!(Vec::from_iter(slowest.iter().map(|it| it.microseconds / 1_000_000)), [90, 90]);
}

#[tokio::test(start_paused = true)]
async fn durable_calls_are_counted_by_the_member_that_runs_them() {
    let (cluster, _) = start(1).await;
    till(&cluster, "sender").send(0, 40, 3).await.unwrap();
    becomes(async || rows(&cluster, b'R').await.len(), 40).await;
    let methods = diagnostics(&cluster).await.methods;
    let mut counts =
        Vec::from_iter(methods.iter().map(|it| (&*it.method, it.calls.of(Outcome::Refused), it.calls.total())));
    counts.sort_unstable();
    assert_eq!(counts, [("receive", 40, 40), ("send", 0, 1)]);
}

#[tokio::test(start_paused = true)]
async fn idle_member_notices_a_slow_and_a_hanging_backend() {
    let (cluster, _) = start(1).await;
    let condition = async || {
        let reads = diagnostics(&cluster).await.storage.unwrap().reads;
        (reads.slow_since.is_some(), reads.down_since.is_some())
    };
    sleep(20 * SECOND).await;
    assert_eq!(condition().await, (false, false));
    cluster.storage().before(|_| sleep(Duration::from_millis(400)).map(Ok));
    becomes(condition, (true, false)).await;
    cluster.storage().before(|_| sleep(40 * SECOND).map(Ok));
    becomes(async || condition().await.1, true).await;
    cluster.storage().heal();
    becomes(condition, (false, false)).await;
}
