//! Durable calls from one grain to another arrive exactly once and in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::{
    ClusterConfigBuilder, Downing, ErrorCode, GrainContext, GrainError, GrainStorage as _, Kind, OnEviction, Order,
    State, Turn,
};
use gristmill_support::timing::slow_gossip;
use gristmill_support::wait::Wait;
use gristmill_testkit::TestCluster;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::faults::{Chaos, Defect, seeds};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Numbers {
    #[prost(uint64, repeated, tag = "1")]
    pub(crate) all: Vec<u64>,
}

#[gristmill::grain]
pub(crate) trait Log {
    async fn append(&mut self, number: u64, context: &GrainContext) -> Result<(), GrainError>;
    async fn numbers(&self) -> Result<Numbers, GrainError>;
}

#[derive(Default)]
pub(crate) struct Page {
    numbers: State<Numbers>,
    /// Makes `append` fail at random, in every possible way.
    is_flaky: Arc<AtomicBool>,
}

impl Log for Page {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.numbers = State::load(context).await?;
        Ok(())
    }

    async fn append(&mut self, number: u64, context: &GrainContext) -> Result<(), GrainError> {
        self.numbers.save(|numbers| numbers.all.push(number)).await?;
        if self.is_flaky.load(Ordering::Relaxed) {
            match rand::random_range(0..10) {
                0 => panic!("on purpose"),
                1 => sleep(Duration::from_secs(30)).await,
                2 => context.stop(),
                3 => return Err(GrainError::new(ErrorCode::Internal, "on purpose")),
                4 => return Err(GrainError::new(ErrorCode::Unavailable, "on purpose")),
                5 => sleep(Duration::from_millis(50)).await,
                _ => {}
            }
        }
        Ok(())
    }

    async fn numbers(&self) -> Result<Numbers, GrainError> {
        Ok((*self.numbers).clone())
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Entry {
    #[prost(string, tag = "1")]
    log: String,
    #[prost(uint64, tag = "2")]
    number: u64,
}

/// Forwards numbers, and has no state.
#[gristmill::grain]
pub(crate) trait Relay {
    async fn pass(&mut self, entry: Entry, turn: &Turn) -> Result<(), GrainError>;
}

pub(crate) struct Wire;

impl Relay for Wire {
    async fn pass(&mut self, Entry { log, number }: Entry, turn: &Turn) -> Result<(), GrainError> {
        turn.send(LogClient::new(turn.cluster(), log).append(number));
        Ok(())
    }
}

#[gristmill::grain]
pub(crate) trait Source {
    /// Sends the next number to a log.
    async fn emit(&mut self, log: String, turn: &Turn) -> Result<u64, GrainError>;
    /// Schedules numbers for one log, 10 ms apart, starting in 5 s.
    async fn plan(&mut self, count: u64, turn: &Turn) -> Result<(), GrainError>;
    /// Schedules each number for a separate log, in 5 s.
    async fn spread(&mut self, count: u64, turn: &Turn) -> Result<(), GrainError>;
    /// Recurs every second, and sends its due time to the log.
    async fn tick(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn end(&mut self, turn: &Turn) -> Result<(), GrainError>;
}

#[derive(Default)]
pub(crate) struct Spring {
    sent: State<Numbers>,
}

impl Spring {
    fn next(&self) -> u64 {
        self.sent.all.first().copied().unwrap_or_default()
    }
}

impl Source for Spring {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.sent = State::load(context).await?;
        Ok(())
    }

    async fn emit(&mut self, log: String, turn: &Turn) -> Result<u64, GrainError> {
        let next = self.next();
        if let Some(log) = log.strip_prefix("relay ") {
            let entry = Entry { log: log.into(), number: next };
            turn.send(RelayClient::new(turn.cluster(), log).pass(entry));
        } else {
            turn.send(LogClient::new(turn.cluster(), log).append(next));
        }
        self.sent.save(|sent| sent.all = vec![next + 1]).await?;
        Ok(next)
    }

    async fn plan(&mut self, count: u64, turn: &Turn) -> Result<(), GrainError> {
        for number in 0..count {
            let log = LogClient::new(turn.cluster(), "planned");
            turn.after(Duration::from_millis(5_000 + 10 * number)).send(log.append(number));
        }
        Ok(())
    }

    async fn spread(&mut self, count: u64, turn: &Turn) -> Result<(), GrainError> {
        for number in 0..count {
            let log = LogClient::new(turn.cluster(), number.to_string());
            turn.after(Duration::from_secs(5)).send(log.append(number));
        }
        Ok(())
    }

    async fn tick(&mut self, turn: &Turn) -> Result<(), GrainError> {
        let this = SourceClient::new(turn.cluster(), turn.name());
        let due = turn.due();
        turn.at(due + Duration::from_secs(1)).send(this.tick());
        let second = due.duration_since(std::time::UNIX_EPOCH).map_err(GrainError::internal)?.as_secs();
        turn.send(LogClient::new(turn.cluster(), "ticks").append(second));
        Ok(())
    }

    async fn end(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.cancel(SourceClient::new(turn.cluster(), turn.name()).tick());
        Ok(())
    }
}

fn kinds(is_flaky: &Arc<AtomicBool>) -> [Kind; 3] {
    let is_flaky = Arc::clone(is_flaky);
    let log = Page::kind(move || Page { is_flaky: Arc::clone(&is_flaky), ..Page::default() });
    [log.turn_timeout(Duration::from_secs(1)), Spring::kind(Spring::default), Wire::kind(|| Wire)]
}

async fn start(members: usize, storage: &Chaos, is_flaky: &Arc<AtomicBool>) -> TestCluster {
    let storage = storage.faulty();
    let configure = move |builder: ClusterConfigBuilder| {
        builder.storage(storage.clone()).downing(Downing::Off).on_eviction(OnEviction::Rejoin)
    };
    let builder = TestCluster::builder().members(members).timing(slow_gossip()).configure(configure);
    kinds(is_flaky).into_iter().fold(builder, |builder, kind| builder.kind(kind)).start().await
}

/// Waits until no durable call is pending.
async fn empty(storage: &Chaos) {
    let first_left = async || {
        // In one scan, since a call moves between the schedule and an inbox.
        let rows = storage.storage.scan(&b"D"[..]..&b"T"[..], Order::Ascending, usize::MAX).await.unwrap();
        rows.into_iter().find(|(key, _)| b"DQS".contains(&key[0]))
    };
    Wait::up_to(Duration::from_secs(10_000)).every(Duration::from_secs(1)).value(first_left, Option::is_none).await;
}

/// Reads the backend directly, because an activation that has outlived a partition may be stale until its next write.
async fn stored_log(storage: &Chaos, name: &str) -> Vec<u64> {
    let record = storage.storage.load(&("log", name).into()).await.unwrap().unwrap();
    <Numbers as prost::Message>::decode(record.data).unwrap().all
}

async fn disturb(cluster: &mut TestCluster, random: &mut StdRng) {
    match random.random_range(0..30) {
        0 => cluster.partition([0], [1, 2]),
        1 => cluster.partition([0, 1], [2]),
        2..6 => cluster.heal(),
        6 => {
            cluster.heal();
            cluster.crash(2).await;
            cluster.restart(2).await;
        }
        _ => {}
    }
    sleep(Duration::from_millis(random.random_range(0..100))).await;
}

/// Returns the final contents of two logs, and how many numbers were sent.
async fn history(seed: u64, is_flaky: bool, through: &str) -> (Vec<Vec<u64>>, u64) {
    let is_flaky = Arc::new(AtomicBool::new(is_flaky));
    let storage = Chaos::new(seed, Defect::None);
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = start(3, &storage, &is_flaky).await;
    let mut sent = JoinSet::new();
    for key in 0..100 {
        let source = SourceClient::new(cluster.member(random.random_range(0..2)).context(), "source");
        let log = format!("{through}log {}", key % 2);
        sent.spawn(async move {
            let source = source.once(key.to_string()).deadline(Duration::from_secs(2));
            while source.emit(log.clone()).await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        });
        disturb(&mut cluster, &mut random).await;
    }
    cluster.heal();
    storage.is_healed.store(true, Ordering::Relaxed);
    while sent.join_next().await.is_some() {}
    is_flaky.store(false, Ordering::Relaxed);
    empty(&storage).await;
    let mut logs = Vec::new();
    for log in ["log 0", "log 1"] {
        logs.push(stored_log(&storage, log).await);
    }
    (logs, 100)
}

#[tokio::test(start_paused = true)]
async fn calls_keep_their_order_under_faults() {
    for seed in seeds(2) {
        let (logs, sent) = history(seed, false, "").await;
        assert!(logs.iter().all(|log| log.is_sorted()), "seed {seed}: {logs:?}");
        let mut all = logs.concat();
        all.sort_unstable();
        assert_eq!(all, (0..sent).collect::<Vec<_>>(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_apply_once_to_a_failing_grain() {
    for seed in seeds(2) {
        let (logs, sent) = history(seed, true, "").await;
        let mut all = logs.concat();
        all.sort_unstable();
        assert_eq!(all, (0..sent).collect::<Vec<_>>(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_apply_once_through_a_stateless_grain() {
    for seed in seeds(2) {
        let (logs, sent) = history(seed, false, "relay ").await;
        let mut all = logs.concat();
        all.sort_unstable();
        assert_eq!(all, (0..sent).collect::<Vec<_>>(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn scheduled_calls_run_in_time_order() {
    let storage = Chaos::new(1, Defect::Slow);
    let cluster = start(1, &storage, &Arc::default()).await;
    SourceClient::new(cluster.member(0).context(), "source").plan(50).await.unwrap();
    empty(&storage).await;
    let log = LogClient::new(cluster.member(0).context(), "planned").numbers().await.unwrap().all;
    assert_eq!(log, (0..50).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn recurring_call_runs_once_per_period() {
    for seed in seeds(1) {
        let storage = Chaos::new(seed, Defect::None);
        let mut random = StdRng::seed_from_u64(seed);
        let mut cluster = start(3, &storage, &Arc::default()).await;
        let source = SourceClient::new(cluster.member(0).context(), "source");
        while source.once("begin").tick().await.is_err() {}
        for _ in 0..200 {
            disturb(&mut cluster, &mut random).await;
        }
        cluster.heal();
        storage.is_healed.store(true, Ordering::Relaxed);
        sleep(Duration::from_secs(20)).await;
        source.once("end").end().await.unwrap();
        empty(&storage).await;
        let log = stored_log(&storage, "ticks").await;
        let mut sorted = log.clone();
        sorted.sort_unstable();
        let first = sorted[0];
        let last = sorted[sorted.len() - 1];
        assert_eq!(sorted, (first..=last).collect::<Vec<_>>(), "seed {seed}");
        assert!(last - first > 20, "seed {seed}: {first} to {last}");
        assert_eq!(sorted, log, "seed {seed}");
    }
}

/// An activation's pending work on scheduled calls does not disturb the next activation.
#[tokio::test(start_paused = true)]
async fn calls_succeed_while_a_grain_with_due_calls_reactivates() {
    let storage = Chaos::new(1, Defect::Slow);
    let cluster = start(2, &storage, &Arc::default()).await;
    let source = SourceClient::new(cluster.member(0).context(), "source");
    source.emit("log".into()).await.unwrap();
    source.spread(300).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    for _ in 0..100 {
        sleep(Duration::from_millis(50)).await;
        source.grain().deactivate().await.unwrap();
        source.emit("log".into()).await.unwrap();
    }
}
