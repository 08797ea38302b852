//! Members join and leave under load: a grain activates only after its previous activation has stopped.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::{
    ActivationEpoch, Call, ClusterEvent, DeactivationReason, Grain, GrainContext, GrainError, Kind, Reply,
};
use gristmill_testkit::{Probe, Said, Say, TestCluster};

const IDENTITIES: u64 = 60;

/// A store without optimistic concurrency: concurrent activations would overwrite each other.
#[derive(Default)]
struct Store {
    accounts: Mutex<BTreeMap<String, Row>>,
    overlaps: AtomicU64,
    /// Activations whose epoch is not greater than that of their predecessor.
    outdated: AtomicU64,
}

#[derive(Default)]
struct Row {
    sum: i64,
    /// Whether an activation runs.
    runs: bool,
    epoch: ActivationEpoch,
}

struct Account {
    store: Arc<Store>,
    sum: i64,
}

impl Grain for Account {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let mut accounts = self.store.accounts.lock().unwrap();
        let row = accounts.entry(context.identity().identity.clone()).or_default();
        self.store.overlaps.fetch_add(u64::from(row.runs), Ordering::Relaxed);
        self.store.outdated.fetch_add(u64::from(row.epoch >= context.epoch()), Ordering::Relaxed);
        self.sum = row.sum;
        row.runs = true;
        row.epoch = context.epoch();
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.sum += call.decode::<i64>()?;
        Reply::message(&self.sum)
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let mut accounts = self.store.accounts.lock().unwrap();
        let row = Row { sum: self.sum, runs: false, epoch: context.epoch() };
        accounts.insert(context.identity().identity.clone(), row);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_loses_no_state() {
    let store = Arc::new(Store::default());
    let kind = {
        let store = Arc::clone(&store);
        Kind::new("account", move || Account { store: Arc::clone(&store), sum: 0 })
    };
    let mut cluster = TestCluster::builder().members(5).kind(kind).start().await;
    let client = cluster.add_client().await;
    let stop = Arc::new(AtomicBool::new(false));
    let callers: Vec<_> = (0..16_u64)
        .map(|caller| {
            let context = cluster.member(client).context().clone();
            let stop = Arc::clone(&stop);
            tokio::spawn(async move {
                let mut calls = 0_i64;
                while !stop.load(Ordering::Relaxed) {
                    let account = ((caller * 7 + calls.unsigned_abs()) % IDENTITIES).to_string();
                    context.request::<_, i64>(("account", account), 1_i64).await?;
                    calls += 1;
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                Ok::<_, gristmill::RequestError>(calls)
            })
        })
        .collect();
    for old in 0..5 {
        cluster.add_member().await;
        cluster.shutdown(old).await.unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    let mut calls = 0;
    for caller in callers {
        calls += caller.await.unwrap().unwrap();
    }
    let mut sum = 0;
    for account in 0..IDENTITIES {
        let account = ("account", account.to_string());
        sum += cluster.member(client).context().request::<_, i64>(account, 0_i64).await.unwrap();
    }
    assert_eq!((store.overlaps.load(Ordering::Relaxed), sum), (0, calls));
    assert_eq!(store.outdated.load(Ordering::Relaxed), 0);
    assert!(calls > 1_000, "{calls}");
    let waits = |event: &ClusterEvent| matches!(event, ClusterEvent::HandoverPending { identities: 1.., .. });
    assert!(cluster.running().any(|node| node.saw(waits)), "calls have waited for grains that drained");
}

#[tokio::test(start_paused = true)]
async fn new_member_owns_nothing_until_all_confirm() {
    let mut cluster = TestCluster::builder().members(3).kind(Probe::new().kind("test")).start().await;
    let network = cluster.network().clone();
    let context = cluster.member(0).context().clone();
    network.partition("host3", "host4");
    let calls = tokio::spawn(async move {
        for call in 0..1_000 {
            let identity = ("test", (call % 100).to_string());
            let _: Said = context.grain(identity).deadline(Duration::from_millis(100)).request(Say::new("")).await?;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        network.heal();
        Ok::<_, gristmill::RequestError>(context.topology().members().len())
    });
    cluster.add_member().await;
    assert_eq!(calls.await.unwrap(), Ok(3), "the fourth member has not joined yet");
    cluster.eventually("all members agree", TestCluster::all_agree).await;
}
