//! An operator's commands, while the calls that they select change.

mod errors;
mod scheduled;

use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::FutureExt as _;
use gristmill::report::Wanted;
use gristmill::report::internal::{CallCommand, CallQuery, Diagnostics, Filter, Inspector, Item, Status};
use gristmill::storage::StorageError;
use gristmill::{CallError, Kind, Turn};
use gristmill_core::transaction::keys::Table;
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{SECOND, becomes, builder, rows, stored};

const DAY: u64 = 24 * 60 * 60 * 1_000;

#[derive(Debug, Clone, Copy)]
enum Mode {
    Accept,
    Refuse,
    Fail,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Desk {
    received: Vec<u64>,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("closed")]
struct Closed;

#[gristmill::grain]
impl Desk {
    fn send(&mut self, turn: &Turn<Self>, to: String, numbers: Vec<u64>) {
        numbers.into_iter().for_each(|number| _ = turn.send(DeskClient::new(turn, &to).receive(number)));
    }

    fn send_after(&mut self, turn: &Turn<Self>, delay: Duration, number: u64) {
        turn.after(delay).send(turn.me().receive(number));
    }

    fn send_to_nobody(&mut self, turn: &Turn<Self>, delay: Duration) {
        turn.after(delay).send(NobodyClient::new(turn, "a").receive());
    }

    /// Schedules `close` in place of the one that is scheduled.
    fn close_at(&mut self, turn: &Turn<Self>, time: u64, number: u64) {
        turn.at(UNIX_EPOCH + Duration::from_millis(time)).named("close").send(turn.me().close(time, number));
    }

    /// Like a call that runs each midnight, it schedules the next for the same time if it runs early.
    fn close(&mut self, turn: &Turn<Self>, time: u64, number: u64) {
        self.received.push(number);
        self.close_at(turn, time, number + 1);
    }

    fn receive(&mut self, mode: &Arc<Mutex<Mode>>, number: u64) -> Result<(), CallError<Closed>> {
        self.received.push(number);
        match *mode.lock().unwrap() {
            Mode::Accept => Ok(()),
            Mode::Refuse => Err(CallError::Refused(Closed)),
            Mode::Fail => Err(CallError::failed(std::io::Error::other("down")).into()),
        }
    }

    async fn hang(&mut self) {
        std::future::pending::<()>().await;
    }

    async fn hang_in_read(&self) {
        std::future::pending::<()>().await;
    }

    fn received(&self) -> Vec<u64> {
        self.received.clone()
    }
}

/// No member hosts this kind.
#[derive(Default, Clone, Serialize, Deserialize)]
#[allow(dead_code)]
struct Nobody;

#[gristmill::grain]
impl Nobody {
    #[allow(dead_code)]
    fn receive(&mut self) {}
}

async fn start(members: usize, mode: Mode) -> (TestCluster, Arc<Mutex<Mode>>) {
    let mode = Arc::new(Mutex::new(mode));
    (builder().members(members).kind(Kind::with::<Desk>(Arc::clone(&mode))).start().await, mode)
}

fn desk(cluster: &TestCluster, name: &str) -> DeskClient {
    DeskClient::new(cluster.member(0).context(), name)
}

fn inspector(cluster: &TestCluster) -> Inspector {
    Inspector(cluster.member(0).context().clone())
}

pub(crate) async fn now(cluster: &TestCluster) -> u64 {
    cluster.member(0).context().report(Wanted::default()).await.at
}

pub(crate) fn status(status: Status) -> Filter {
    Filter { status: Some(status.into()), ..Filter::default() }
}

/// Returns what a dry run shows, and the filter of the command that confirms it.
pub(crate) async fn preview(cluster: &TestCluster, filter: Filter) -> (Vec<Item>, Filter) {
    let filter = Filter { until: Some(now(cluster).await), ..filter };
    sleep(Duration::from_millis(5)).await;
    let query = CallQuery { filter: filter.clone(), after: Bytes::new(), limit: 2_000, with_data: false };
    (inspector(cluster).calls(query).await.unwrap().items, filter)
}

/// Runs all batches of a command, and returns the numbers of changed and of skipped calls.
pub(crate) async fn command(cluster: &TestCluster, filter: Filter, discards: bool) -> (u64, u64) {
    let mut count = 0;
    let mut skipped = 0;
    let mut next = Some(Bytes::new());
    while let Some(after) = next {
        let command = CallCommand { filter: filter.clone(), after, discards };
        let changed = inspector(cluster).change_calls(command).await.unwrap();
        assert_eq!(changed.error, None);
        count += changed.count;
        skipped += changed.skipped;
        next = changed.next;
    }
    (count, skipped)
}

async fn diagnostics(cluster: &TestCluster, member: usize) -> Diagnostics {
    *cluster.member(member).context().report(Wanted::default().diagnostics()).await.diagnostics.unwrap()
}

#[tokio::test(start_paused = true)]
async fn discard_spares_a_call_that_fell_due_after_the_preview() {
    let (cluster, _) = start(1, Mode::Accept).await;
    desk(&cluster, "a").send_to_nobody(Duration::ZERO).await.unwrap();
    desk(&cluster, "b").send_to_nobody(20 * SECOND).await.unwrap();
    sleep(5 * SECOND).await;
    let (shown, filter) = preview(&cluster, status(Status::Waiting)).await;
    sleep(30 * SECOND).await;
    assert_eq!((shown.len(), command(&cluster, filter, true).await), (1, (1, 0)));
}

#[tokio::test(start_paused = true)]
async fn discard_spares_a_call_that_failed_after_the_preview() {
    let (cluster, _) = start(1, Mode::Fail).await;
    desk(&cluster, "a").send("a".into(), vec![1]).await.unwrap();
    desk(&cluster, "b").send_after(20 * SECOND, 2).await.unwrap();
    sleep(10 * SECOND).await;
    let (shown, filter) = preview(&cluster, status(Status::Failing)).await;
    sleep(15 * SECOND).await;
    assert_eq!((shown.len(), command(&cluster, filter, true).await), (1, (1, 0)));
}

#[tokio::test(start_paused = true)]
async fn discard_spares_a_queued_call_that_fails_later() {
    let (cluster, _) = start(1, Mode::Fail).await;
    desk(&cluster, "a").send("a".into(), vec![1]).await.unwrap();
    desk(&cluster, "b").hang().one_way().await.unwrap();
    desk(&cluster, "a").send("b".into(), (2..100).collect()).await.unwrap();
    sleep(10 * SECOND).await;
    let (shown, filter) = preview(&cluster, status(Status::Failing)).await;
    cluster.member(0).context().grain(("desk", "b")).deactivate().await.unwrap();
    becomes(async || rows(&cluster, b'S').await.len(), 99).await;
    assert_eq!((shown.len(), command(&cluster, filter, true).await), (1, (1, 0)));
}

#[tokio::test(start_paused = true)]
async fn call_that_was_run_early_ages_while_it_waits() {
    let (cluster, _) = start(1, Mode::Accept).await;
    desk(&cluster, "a").send_to_nobody(Duration::from_millis(DAY)).await.unwrap();
    assert_eq!(command(&cluster, status(Status::Scheduled), false).await, (1, 0));
    sleep(100 * SECOND).await;
    let groups = diagnostics(&cluster, 0).await.durable_calls.summary.groups;
    assert!(matches!(&*groups, [it] if it.status() == Status::Waiting && it.waited > 60_000), "{groups:?}");
    assert_eq!(preview(&cluster, status(Status::Waiting)).await.0.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn call_that_was_run_early_and_fails_is_previewed() {
    let (cluster, _) = start(1, Mode::Fail).await;
    desk(&cluster, "a").send_after(Duration::from_millis(DAY), 1).await.unwrap();
    assert_eq!(command(&cluster, status(Status::Scheduled), false).await, (1, 0));
    sleep(10 * SECOND).await;
    assert_eq!(preview(&cluster, status(Status::Failing)).await.0.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn each_call_is_discarded_or_runs_once_despite_a_crash() {
    let (mut cluster, mode) = start(3, Mode::Refuse).await;
    for name in 0..12 {
        desk(&cluster, "sender").send(name.to_string(), (name * 50..name * 50 + 50).collect()).await.unwrap();
    }
    becomes(async || rows(&cluster, b'R').await.len(), 600).await;
    *mode.lock().unwrap() = Mode::Accept;
    cluster.storage().before(|_| sleep(Duration::from_millis(rand::random_range(1..20))).map(Ok));
    let change = |filter, discards| {
        let inspector = inspector(&cluster);
        tokio::spawn(async move {
            let mut count = 0;
            let mut next = Some(Bytes::new());
            while let Some(after) = next {
                let command = CallCommand { filter: Filter::clone(&filter), after, discards };
                let changed = inspector.change_calls(command).await.unwrap();
                count += changed.count;
                next = changed.next;
            }
            count
        })
    };
    let commands = [(Status::Refused, false), (Status::Refused, true), (Status::Refused, false)];
    let [first, discard, second] = commands.map(|(of, discards)| change(status(of), discards));
    sleep(Duration::from_millis(80)).await;
    let discard_waiting = change(status(Status::Waiting), true);
    cluster.crash(2).await;
    let retried = first.await.unwrap() + second.await.unwrap();
    let discarded = discard.await.unwrap();
    let dropped = discard_waiting.await.unwrap();
    becomes(async || rows(&cluster, b'Q').await.len() + rows(&cluster, b'R').await.len(), 0).await;
    let mut received = Vec::new();
    for name in 0..12 {
        received.extend(desk(&cluster, &name.to_string()).received().deadline(60 * SECOND).await.unwrap());
    }
    received.sort_unstable();
    assert!(received.is_sorted_by(|one, other| one < other));
    assert_eq!((retried + discarded, received.len() as u64 + dropped), (600, retried));
}

#[tokio::test(start_paused = true)]
async fn aborted_calls_are_no_longer_listed_as_running() {
    let mode = Arc::new(Mutex::new(Mode::Accept));
    let cluster = builder().kind(Kind::with::<Desk>(mode).turn_timeout(40 * SECOND)).start().await;
    let running = async || diagnostics(&cluster, 0).await.running.len();
    let read = |name, time| tokio::spawn(desk(&cluster, name).hang_in_read().deadline(time).into_future());
    for name in ["deactivated", "timed out"] {
        desk(&cluster, name).hang().one_way().await.unwrap();
    }
    let dropped = read("a", 900 * SECOND);
    let _late = read("b", 20 * SECOND);
    let _erased = read("c", 30 * SECOND);
    becomes(running, 5).await;
    dropped.abort();
    cluster.member(0).context().grain(("desk", "deactivated")).deactivate().await.unwrap();
    inspector(&cluster).erase(("desk", "c").into()).await.unwrap();
    becomes(running, 0).await;
}

#[tokio::test(start_paused = true)]
async fn dead_letter_that_is_retried_during_an_erasure_goes() {
    let (cluster, mode) = start(1, Mode::Refuse).await;
    desk(&cluster, "sender").send("a".into(), vec![7]).await.unwrap();
    becomes(async || rows(&cluster, b'R').await.len(), 1).await;
    *mode.lock().unwrap() = Mode::Accept;
    let dead_letters = Table::DeadLetters.of_grain(&("desk", "a").into());
    cluster.storage().before(move |operation| {
        let is_slow = matches!(operation, StorageOperation::Scan { keys, .. } if keys == dead_letters);
        sleep(Duration::from_millis(if is_slow { 50 } else { 0 })).map(Ok)
    });
    let inspector = inspector(&cluster);
    let (erased, _) = tokio::join!(inspector.erase(("desk", "a").into()), async {
        sleep(Duration::from_millis(20)).await;
        command(&cluster, status(Status::Refused), false).await
    });
    erased.unwrap();
    sleep(10 * SECOND).await;
    assert_eq!(stored(&cluster, "desk", "a").await, None);
}

#[tokio::test(start_paused = true)]
async fn slot_that_is_never_counted_makes_the_count_old() {
    let (mut cluster, _) = start(1, Mode::Accept).await;
    let dead_letters = Table::DeadLetters.of_slot(3);
    cluster.storage().before(move |operation| {
        let fails = matches!(operation, StorageOperation::Scan { keys, .. } if keys == dead_letters);
        std::future::ready(if fails { Err(StorageError::Failed("statement timeout".into())) } else { Ok(()) })
    });
    cluster.shutdown(0).await.unwrap();
    cluster.restart(0).await;
    sleep(400 * SECOND).await;
    // This is the value of `gristmill_durable_calls_count_age_seconds`.
    let counted = diagnostics(&cluster, 0).await.durable_calls;
    let now = now(&cluster).await;
    let age = counted.at.map_or(0, |at| now - at);
    assert!(age > 300_000, "the age is {age} ms, and the counted slots are {:016b}", counted.slots);
}
