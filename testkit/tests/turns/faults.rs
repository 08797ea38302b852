//! Payments while everything fails that can: the storage before, in and after a commit, members, and the network, so
//! that two activations of an account overlap. In the end each payment was made once, or not at all.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gristmill::{
    ClusterConfigBuilder, ClusterIdentity, Commit, Downing, GrainStorage, MemoryStorage, OnEviction, Order, Record,
    RequestError, RowChange, StorageError, StorageFuture,
};
use gristmill_testkit::TestCluster;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::bank::{Account as _, AccountClient, Ledger, Payment};

const OPENING: i64 = 1_000;

/// Accounts that pay each other. The last one is full, and refuses money.
const ACCOUNTS: usize = 5;

/// What a storage does wrong. The test has to notice each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Defect {
    None,
    /// It is only slow.
    Slow,
    /// It does not compare the version of the state.
    AnyVersion,
    /// It leaves a call in the queue that was handled.
    KeepsCalls,
    /// It forgets calls.
    LosesCalls,
    /// It forgets answers to calls with a key.
    LosesAnswers,
    /// It stores half of a commit.
    Half,
    /// It says that something is stored, and stores it later, or never.
    Early,
}

/// Fails, is slow, and sometimes does later what it said to have failed.
#[derive(Debug, Clone)]
pub(crate) struct Faulty {
    pub(crate) storage: MemoryStorage,
    random: Arc<AtomicU64>,
    /// From now on it works.
    pub(crate) is_well: Arc<AtomicBool>,
    defect: Defect,
}

impl Faulty {
    pub(crate) fn new(seed: u64, defect: Defect) -> Self {
        let (random, is_well) = (Arc::new(AtomicU64::new(seed << 32)), Arc::default());
        Self { storage: MemoryStorage::new(), random, is_well, defect }
    }

    fn random(&self) -> StdRng {
        StdRng::seed_from_u64(self.random.fetch_add(1, Ordering::Relaxed))
    }

    /// Takes a while, and may fail without having done something.
    async fn begin(&self) -> Result<(), StorageError> {
        if self.is_well.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (pause, fails) = (self.random().random_range(0..20), self.random().random_bool(0.03));
        sleep(Duration::from_millis(pause)).await;
        if fails && self.defect != Defect::Slow { Err(StorageError::Unavailable("refused".into())) } else { Ok(()) }
    }

    async fn damage(&self, commit: &Commit) -> Commit {
        let (mut commit, happens) = (commit.clone(), self.random().random_bool(0.3));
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

impl GrainStorage for Faulty {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        Box::pin(async {
            self.begin().await?;
            self.storage.load(grain).await
        })
    }

    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            self.begin().await?;
            self.storage.replace(grain, old, new).await
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            self.begin().await?;
            let commit = self.damage(commit).await;
            if self.is_well.load(Ordering::Relaxed) {
                return self.storage.commit(&commit).await;
            }
            let (outcome, pause) = (self.random().random_range(0..100), self.random().random_range(0..400));
            let later = || {
                let (storage, commit) = (self.storage.clone(), commit.clone());
                tokio::spawn(async move {
                    sleep(Duration::from_millis(pause)).await;
                    drop(storage.commit(&commit).await);
                });
            };
            match outcome {
                _ if self.defect == Defect::Slow => return self.storage.commit(&commit).await,
                _ if self.defect == Defect::Early => later(),
                0..3 => return Err(StorageError::Failed("lost before it was stored".into())),
                3..6 => {
                    later();
                    return Err(StorageError::Failed("lost on the way".into()));
                }
                _ => self.storage.commit(&commit).await?,
            }
            if outcome < 9 { Err(StorageError::Failed("lost after it was stored".into())) } else { Ok(()) }
        })
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        Box::pin(async move {
            self.begin().await?;
            self.storage.scan(keys, order, limit).await
        })
    }
}

fn name(account: usize) -> String {
    if account == ACCOUNTS - 1 { String::from("full") } else { format!("account {account}") }
}

/// Sends a call with a key until there is an answer. Returns whether the money was paid.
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

/// Returns what is wrong in the end.
async fn history(seed: u64, defect: Defect) -> Result<(), String> {
    let (storage, mut random) = (Faulty::new(seed, defect), StdRng::seed_from_u64(seed));
    let used = storage.clone();
    let configure = move |builder: ClusterConfigBuilder| {
        builder.storage(used.clone()).downing(Downing::Off).on_eviction(OnEviction::Rejoin)
    };
    let kind = Ledger::kind(Ledger::default);
    let mut cluster = TestCluster::builder().members(3).kind(kind).configure(configure).start().await;
    let mut expected = HashMap::new();
    for account in 0..ACCOUNTS {
        let opening = if account == ACCOUNTS - 1 { 1_000_000 } else { OPENING };
        let account = AccountClient::new(cluster.member(0).context(), name(account));
        while account.once("opening").deposit(opening).await.is_err() {}
        expected.insert(account.grain().identity().identity.clone(), opening);
    }
    let (cut, crash) = (random.random_range(0..50), random.random_range(0..120));
    let mut payments = JoinSet::new();
    for key in 0..120 {
        let (from, to, cents) =
            (random.random_range(0..ACCOUNTS - 1), random.random_range(0..ACCOUNTS), random.random_range(1..400));
        let through = cluster.member(random.random_range(0..2)).context().clone();
        payments.spawn(async move { (from, to, cents, pay(through, from, key, Payment::new(&name(to), cents)).await) });
        if key == cut {
            // Long enough for each side to start the accounts of the other.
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
    storage.is_well.store(true, Ordering::Relaxed);
    while let Some(paid) = payments.join_next().await {
        let (from, to, cents, is_paid) = paid.unwrap();
        if is_paid && to != ACCOUNTS - 1 {
            *expected.get_mut(&name(from)).unwrap() -= cents;
            *expected.get_mut(&name(to)).unwrap() += cents;
        }
    }
    let begin = Instant::now();
    // What was sent, and what waits for another try.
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

/// `SEEDS=100` runs as many histories.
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
async fn each_defect_is_found() {
    use Defect::{AnyVersion, Early, Half, KeepsCalls, LosesAnswers, LosesCalls};
    for defect in [AnyVersion, KeepsCalls, LosesCalls, LosesAnswers, Half, Early] {
        let mut found = false;
        for seed in seeds(10) {
            found |= history(seed, defect).await.is_err();
            if found {
                break;
            }
        }
        assert!(found, "{defect:?}");
    }
}
