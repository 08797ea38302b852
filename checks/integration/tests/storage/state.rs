//! Grain state under deactivations, member crashes and storage failures.

use std::future::{pending, ready};
use std::time::Duration;

use gristmill::{
    ClusterEvent, ClusterIdentity, DeactivationReason, Downing, ErrorCode, GrainContext, GrainError, GrainStorage,
    MemoryStorage, RequestError, State, StorageError, StorageFuture,
};
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use gristmill_testkit::{TestCluster, TestNode};

use crate::contract::StateOnly;

#[derive(Clone, PartialEq, prost::Message)]
struct Balance {
    #[prost(int64, tag = "1")]
    cents: i64,
}

#[gristmill::grain]
pub(crate) trait Account {
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
    /// Abandons the save after 100 ms. Returns whether it finished in time.
    async fn try_deposit(&mut self, cents: i64) -> Result<bool, GrainError>;
    #[call(one_way)]
    async fn give(&mut self, cents: i64);
    async fn balance(&self) -> Result<i64, GrainError>;
    async fn close(&mut self) -> Result<(), GrainError>;
}

#[derive(Default)]
pub(crate) struct Ledger<const SCHEMA: u32> {
    balance: State<Balance, SCHEMA>,
}

impl<const SCHEMA: u32> Account for Ledger<SCHEMA> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.balance = State::load(context).await?;
        Ok(())
    }

    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
        self.balance.save(|balance| balance.cents += cents).await?;
        Ok(self.balance.cents)
    }

    async fn try_deposit(&mut self, cents: i64) -> Result<bool, GrainError> {
        let saved = self.balance.save(|balance| balance.cents += cents);
        Ok(tokio::time::timeout(Duration::from_millis(100), saved).await.is_ok())
    }

    async fn give(&mut self, cents: i64) {
        drop(self.balance.save(|balance| balance.cents += cents).await);
    }

    async fn balance(&self) -> Result<i64, GrainError> {
        Ok(self.balance.cents)
    }

    async fn close(&mut self) -> Result<(), GrainError> {
        Ok(self.balance.clear().await?)
    }
}

pub(crate) async fn start(members: usize, storage: impl GrainStorage + Clone) -> TestCluster {
    start_with(members, storage, Downing::KeepMajority).await
}

pub(crate) async fn start_with(members: usize, storage: impl GrainStorage + Clone, downing: Downing) -> TestCluster {
    let configure = move |builder: gristmill::ClusterConfigBuilder| builder.storage(storage.clone()).downing(downing);
    let kind = Ledger::<1>::kind(Ledger::default);
    TestCluster::builder().members(members).kind(kind).configure(configure).start().await
}

#[tokio::test(start_paused = true)]
async fn state_survives_deactivation_crash_and_shutdown() {
    let mut cluster = start(3, MemoryStorage::new()).await;
    let names: [_; 2] = [1, 2].map(|owner| cluster.owned_by(owner, "account").next().unwrap().identity);
    let context = cluster.member(0).context().clone();
    for (member, name) in (1..).zip(&names) {
        let account = AccountClient::new(&context, name);
        assert_eq!(account.deposit(100).await, Ok(100));
        account.grain().deactivate().await.unwrap();
        assert_eq!(account.deposit(1).await, Ok(101));
        if member == 1 {
            cluster.crash(member).await;
            cluster.eventually("the crash is detected", TestCluster::all_agree).await;
        } else {
            cluster.shutdown(member).await.unwrap();
        }
        assert_eq!(account.deposit(1).await, Ok(102));
        assert_eq!(account.close().await, Ok(()));
        account.grain().deactivate().await.unwrap();
        assert_eq!(account.deposit(1).await, Ok(1));
    }
}

/// Starts a split brain: two members that both continue after a partition.
async fn start_split_brain() -> TestCluster {
    let configure = |builder: gristmill::ClusterConfigBuilder| builder.downing(Downing::Off);
    let kind = Ledger::<1>::kind(Ledger::default);
    let cluster = TestCluster::builder().members(2).kind(kind).configure(configure).start().await;
    cluster.partition([0], [1]);
    let is_alone = |member: &TestNode| member.context().topology().members().len() == 1;
    cluster.eventually("each is alone", |cluster| cluster.running().all(is_alone)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn overlapping_activations_lose_no_write() {
    let cluster = start_split_brain().await;
    let [one, other] = [0, 1].map(|member| AccountClient::new(cluster.member(member).context(), "alice"));
    for round in 0..10 {
        for (number, account) in [(1, &one), (2, &other)] {
            let mut deposited = account.deposit(1).await;
            if let Err(RequestError::Rejected(error)) = &deposited {
                assert_eq!(error.code, ErrorCode::Aborted, "{error}");
                // Nothing was saved, and the next activation loads the other side's write.
                deposited = account.deposit(1).await;
            }
            assert_eq!(deposited, Ok(2 * round + number));
        }
    }
}

// proves VA-4.1, VA-4.3: for a deactivation that stale state causes
#[tokio::test(start_paused = true)]
async fn stale_deactivation_is_reported_and_counted() {
    let cluster = start_split_brain().await;
    let [old, new] = [0, 1].map(|member| AccountClient::new(cluster.member(member).context(), "alice"));
    old.deposit(1).await.unwrap();
    new.deposit(1).await.unwrap();
    let active = |member| cluster.member(member).context().metrics().unwrap().activations;
    assert_eq!([0, 1].map(active), [1, 1]);
    old.deposit(1).await.unwrap_err();
    cluster.eventually("the grain is deactivated", |_| active(0) == 0).await;
    let events = cluster.member(0).events().into_iter().filter_map(|event| match event {
        ClusterEvent::ActivationStarted { identity, .. } => Some((identity.identity.clone(), None)),
        ClusterEvent::ActivationTerminated { identity, reason, .. } => Some((identity.identity.clone(), Some(reason))),
        _ => None,
    });
    let alice = || String::from("alice");
    assert_eq!(events.collect::<Vec<_>>(), [(alice(), None), (alice(), Some(DeactivationReason::Stopped))]);
    assert_eq!(active(1), 1);
}

#[tokio::test(start_paused = true)]
async fn members_report_different_storages() {
    let differs = |event: &ClusterEvent| matches!(event, ClusterEvent::OtherStorage { .. });
    let cluster = start(2, MemoryStorage::new()).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(!cluster.running().any(|member| member.saw(differs)));
    let configure = |builder: gristmill::ClusterConfigBuilder| builder.storage(MemoryStorage::new());
    let cluster = TestCluster::builder().members(2).configure(configure).start().await;
    cluster.eventually("both report it", |cluster| cluster.running().all(|member| member.saw(differs))).await;
}

#[tokio::test(start_paused = true)]
async fn old_version_does_not_overwrite_a_newer_schema() {
    let storage = MemoryStorage::new();
    let mut cluster = start(1, storage).await;
    let context = cluster.member(0).context().clone();
    let alice = ClusterIdentity::new("account", "alice");
    let mut new = Ledger::<2>::default();
    new.on_activate(&cluster.member(0).grain_context(alice)).await.unwrap();
    assert_eq!(new.deposit(5).await, Ok(5));
    let refused = AccountClient::new(&context, "alice").deposit(1).await.unwrap_err();
    assert!(refused.to_string().contains("has schema 2, but this member knows only 1"), "{refused}");
    assert_eq!(new.deposit(5).await, Ok(10));
    cluster.shutdown(0).await.unwrap();
}

#[tokio::test]
async fn state_needs_a_storage_and_has_to_be_loaded() {
    let mut cluster = TestCluster::builder().start().await;
    let client = cluster.add_client().await;
    let loaded = State::<Balance>::load(&cluster.member(client).grain_context(("account", "a"))).await;
    assert_eq!(loaded.unwrap_err(), StorageError::NoStorage);
    assert_eq!(State::<Balance>::default().save(|_| {}).await, Err(StorageError::NotLoaded));
}

/// A hook that fails every write with this error, or hangs without one.
fn on_write(error: Option<StorageError>) -> impl Fn(StorageOperation) -> StorageFuture<'static, ()> {
    move |operation| match (operation, error.clone()) {
        (StorageOperation::Commit(_), Some(error)) => Box::pin(ready(Err(error))),
        (StorageOperation::Commit(_), None) => Box::pin(pending()),
        _ => Box::pin(ready(Ok(()))),
    }
}

#[tokio::test(start_paused = true)]
async fn grain_recovers_from_storage_failures() {
    let storage = FaultyStorage::new(StateOnly::default());
    let cluster = start(1, storage.clone()).await;
    let alice = AccountClient::new(cluster.member(0).context(), "alice").deadline(Duration::from_secs(1));
    assert_eq!(alice.deposit(1).await, Ok(1));
    let failed = StorageError::Failed("injected".into());
    let unavailable = StorageError::Unavailable("injected".into());
    for (fault, code) in [(failed.clone(), ErrorCode::Unknown), (unavailable, ErrorCode::Aborted)] {
        storage.before(on_write(Some(fault)));
        let Err(RequestError::Rejected(error)) = alice.deposit(1).await else { panic!("the save must fail") };
        assert_eq!(error.code, code, "{error}");
        assert_eq!(alice.balance().await, Ok(1), "the state is reloaded");
    }
    storage.heal();
    storage.after(on_write(Some(failed)));
    assert_eq!(alice.deposit(1).await, Ok(2), "the reload finds the write");
    storage.before(on_write(None));
    assert!(alice.deposit(1).await.is_err_and(|error| error.may_have_run()));
    storage.heal();
    alice.grain().deactivate().await.unwrap();
    assert_eq!(alice.deadline(Duration::from_secs(30)).deposit(1).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn cancelled_save_deactivates_the_grain() {
    let storage = FaultyStorage::new(StateOnly::default());
    let cluster = start(1, storage.clone()).await;
    let alice = AccountClient::new(cluster.member(0).context(), "alice");
    storage.before(on_write(None));
    assert_eq!(alice.try_deposit(1).await, Ok(false));
    let ended = |event: &ClusterEvent| matches!(event, ClusterEvent::ActivationTerminated { .. });
    cluster.eventually("the grain is deactivated", |cluster| cluster.member(0).saw(ended)).await;
    storage.heal();
    assert_eq!(alice.try_deposit(1).await, Ok(true));
    assert_eq!(alice.balance().await, Ok(1));
}

#[tokio::test]
async fn a_grain_has_one_state() {
    let cluster = start(1, MemoryStorage::new()).await;
    let context = cluster.member(0).grain_context(("account", "alice"));
    assert!(State::<Balance>::load(&context).await.is_ok());
    assert_eq!(State::<Balance>::load(&context).await.unwrap_err(), StorageError::LoadedTwice);
}
