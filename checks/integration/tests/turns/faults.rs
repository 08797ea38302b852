//! Payments under storage faults before, during and after a commit, member crashes, and partitions that make two
//! activations of an account overlap. Each payment must be applied exactly once, or not at all.

use std::collections::HashMap;
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gristmill::{
    ClusterConfigBuilder, ClusterIdentity, Commit, Downing, GrainStorage, MemoryStorage, OnEviction, Order, Record,
    RequestError, RowChange, StorageError, StorageFuture,
};
use gristmill_support::timing::slow_gossip;
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::bank::{Account as _, AccountClient, Ledger, Payment};

const OPENING: i64 = 1_000;

/// The number of accounts. The last one is full, and rejects deposits.
const ACCOUNTS: usize = 5;

/// A violation of the storage contract. The test has to detect each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Defect {
    None,
    /// No violation and no failures, only latency.
    Slow,
    /// Ignores the version of the state.
    AnyVersion,
    /// Leaves a handled call in its inbox.
    KeepsCalls,
    /// Drops durable calls.
    LosesCalls,
    /// Drops the answers to calls with an idempotency key.
    LosesAnswers,
    /// Stores only the rows of a commit.
    Half,
    /// Acknowledges a commit, and stores it later or never.
    Early,
}

/// A backend with a defect, and the source of random faults for it.
#[derive(Debug, Clone)]
pub(crate) struct Chaos {
    /// Direct access, without defect or faults.
    pub(crate) storage: MemoryStorage,
    random: Arc<AtomicU64>,
    /// Ends the latency and the failures.
    pub(crate) is_healed: Arc<AtomicBool>,
    defect: Defect,
}

impl Chaos {
    pub(crate) fn new(seed: u64, defect: Defect) -> Self {
        let random = Arc::new(AtomicU64::new(seed << 32));
        let is_healed = Arc::default();
        Self { storage: MemoryStorage::new(), random, is_healed, defect }
    }

    /// The members' storage backend. It is slow, fails, and sometimes applies a commit after reporting it as failed.
    pub(crate) fn faulty(&self) -> FaultyStorage {
        let storage = FaultyStorage::new(self.clone());
        let before = self.clone();
        let after = self.clone();
        storage.before(move |operation| before.clone().before(operation));
        storage.after(move |operation| {
            let is_lost = after.commit_at_risk(operation).is_some() && after.random().random_bool(0.03);
            ready(if is_lost { Err(StorageError::Failed("lost after it was stored".into())) } else { Ok(()) })
        });
        storage
    }

    fn random(&self) -> StdRng {
        StdRng::seed_from_u64(self.random.fetch_add(1, Ordering::Relaxed))
    }

    async fn before(self, operation: StorageOperation) -> Result<(), StorageError> {
        if self.is_healed.load(Ordering::Relaxed) || matches!(operation, StorageOperation::Other { .. }) {
            return Ok(());
        }
        let latency = self.random().random_range(0..20);
        let fails = self.random().random_bool(0.03);
        sleep(Duration::from_millis(latency)).await;
        if fails && self.defect != Defect::Slow {
            return Err(StorageError::Unavailable("no connection".into()));
        }
        match (self.commit_at_risk(operation), self.random().random_range(0..100)) {
            (Some(_), 0..3) => Err(StorageError::Failed("lost before it was stored".into())),
            (Some(commit), 3..6) => {
                self.commit_later(self.damage(&commit).await);
                Err(StorageError::Failed("delayed in transit".into()))
            }
            _ => Ok(()),
        }
    }

    /// The commit, if its outcome may become unknown. The members' own records are spared, so that they can start.
    fn commit_at_risk(&self, operation: StorageOperation) -> Option<Commit> {
        let StorageOperation::Commit(commit) = operation else { return None };
        let is_own = commit.rows.is_empty() && commit.state.as_ref().is_some_and(|it| it.grain.kind == "gristmill");
        (!is_own && self.defect != Defect::Slow && !self.is_healed.load(Ordering::Relaxed)).then_some(commit)
    }

    fn commit_later(&self, commit: Commit) {
        let storage = self.storage.clone();
        let delay = self.random().random_range(0..400);
        tokio::spawn(async move {
            sleep(Duration::from_millis(delay)).await;
            drop(storage.commit(&commit).await);
        });
    }

    async fn damage(&self, commit: &Commit) -> Commit {
        let mut commit = commit.clone();
        let happens = self.random().random_bool(0.3);
        let is_queue = |row: &Bytes| row.starts_with(b"Q");
        match self.defect {
            Defect::AnyVersion => {
                if let Some(state) = &mut commit.state {
                    state.old = self.storage.load(&state.grain).await.unwrap().map(|record| record.version);
                }
            }
            Defect::KeepsCalls if happens => {
                commit.rows.retain(|(row, change)| !is_queue(row) || *change != RowChange::Remove);
            }
            Defect::LosesCalls if happens => {
                commit.rows.retain(|(_, change)| !matches!(change, RowChange::Append(_)));
            }
            Defect::LosesAnswers if happens => {
                commit.rows.retain(|(_, change)| !matches!(change, RowChange::Add(_)));
            }
            Defect::Half if happens => commit.state = None,
            _ => {}
        }
        commit
    }
}

impl GrainStorage for Chaos {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        self.storage.load(grain)
    }

    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        self.storage.replace(grain, old, new)
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            let commit = self.damage(commit).await;
            if self.defect == Defect::Early && !self.is_healed.load(Ordering::Relaxed) {
                self.commit_later(commit);
                return Ok(());
            }
            self.storage.commit(&commit).await
        })
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        self.storage.scan(keys, order, limit)
    }
}

fn name(account: usize) -> String {
    if account == ACCOUNTS - 1 { String::from("full") } else { format!("account {account}") }
}

/// Retries a call with an idempotency key until it is answered. Returns whether the money was paid.
async fn pay(cluster: gristmill::ClusterContext, from: usize, key: u64, payment: Payment) -> bool {
    let account = AccountClient::new(&cluster, name(from)).once(key.to_string()).deadline(Duration::from_secs(2));
    loop {
        match account.pay(payment.clone()).await {
            Ok(_) => return true,
            Err(RequestError::Rejected(error)) if error.code == gristmill::ErrorCode::FailedPrecondition => {
                return false;
            }
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Runs one random history, and returns the violation in its final state, if any.
async fn history(seed: u64, defect: Defect) -> Result<(), String> {
    let storage = Chaos::new(seed, defect);
    let mut random = StdRng::seed_from_u64(seed);
    let used = storage.faulty();
    let configure = move |builder: ClusterConfigBuilder| {
        builder.storage(used.clone()).downing(Downing::Off).on_eviction(OnEviction::Rejoin)
    };
    let kind = Ledger::kind(Ledger::default);
    let mut cluster =
        TestCluster::builder().members(3).timing(slow_gossip()).kind(kind).configure(configure).start().await;
    let mut expected = HashMap::new();
    for account in 0..ACCOUNTS {
        let opening = if account == ACCOUNTS - 1 { 1_000_000 } else { OPENING };
        let account = AccountClient::new(cluster.member(0).context(), name(account));
        while let Err(error) = account.once("opening").deposit(opening).await {
            if matches!(error, RequestError::Rejected(error) if error.code == gristmill::ErrorCode::FailedPrecondition)
            {
                return Err("the full account was opened twice".into());
            }
        }
        expected.insert(account.grain().identity().identity.clone(), opening);
    }
    let cut = random.random_range(0..50);
    let crash = random.random_range(0..120);
    let mut payments = JoinSet::new();
    for key in 0..120 {
        let from = random.random_range(0..ACCOUNTS - 1);
        let to = random.random_range(0..ACCOUNTS);
        let cents = random.random_range(1..400);
        let through = cluster.member(random.random_range(0..2)).context().clone();
        payments.spawn(async move { (from, to, cents, pay(through, from, key, Payment::new(&name(to), cents)).await) });
        if key == cut {
            // The partition lasts long enough for each side to activate the accounts of the other.
            cluster.partition([0], [1, 2]);
        } else if key == cut + 60 {
            cluster.heal();
        } else if key == crash {
            cluster.crash(2).await;
            cluster.restart(2).await;
        }
        sleep(Duration::from_millis(random.random_range(0..100))).await;
    }
    cluster.heal();
    storage.is_healed.store(true, Ordering::Relaxed);
    while let Some(paid) = payments.join_next().await {
        let (from, to, cents, is_paid) = paid.unwrap();
        if is_paid && to != ACCOUNTS - 1 {
            *expected.get_mut(&name(from)).unwrap() -= cents;
            *expected.get_mut(&name(to)).unwrap() += cents;
        }
    }
    let begin = Instant::now();
    // Waits for the calls in inboxes, and for those that are scheduled for a retry.
    while !storage.storage.scan(b"Q"..b"R", Order::Ascending, 1).await.unwrap().is_empty()
        || !storage.storage.scan(b"D"..b"E", Order::Ascending, 1).await.unwrap().is_empty()
    {
        if begin.elapsed() > Duration::from_secs(50) {
            return Err("calls are left".into());
        }
        sleep(Duration::from_secs(1)).await;
        cluster.jump(Duration::from_secs(19));
    }
    for (name, expected) in expected {
        let stored = storage.storage.load(&ClusterIdentity::new("account", &*name)).await.unwrap().unwrap();
        let stored: crate::bank::Balance = gristmill::prost::Message::decode(stored.data).unwrap();
        if stored.cents != expected {
            return Err(format!("{name} has {} instead of {expected}", stored.cents));
        }
    }
    Ok(())
}

/// `SEEDS=100` runs 100 histories.
pub(crate) fn seeds(default: u64) -> Range<u64> {
    0..std::env::var("SEEDS").map_or(default, |seeds| seeds.parse().unwrap())
}

#[tokio::test(start_paused = true)]
async fn each_payment_is_made_once() {
    for seed in seeds(5) {
        assert_eq!(history(seed, Defect::None).await, Ok(()), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn each_defect_is_detected() {
    use Defect::{AnyVersion, Early, Half, KeepsCalls, LosesAnswers, LosesCalls};
    for defect in [AnyVersion, KeepsCalls, LosesCalls, LosesAnswers, Half, Early] {
        let mut found = false;
        // Random member ids and versions make each run differ. The loop stops at the first detection.
        for seed in seeds(30) {
            found |= history(seed, defect).await.is_err();
            if found {
                break;
            }
        }
        assert!(found, "{defect:?}");
    }
}
