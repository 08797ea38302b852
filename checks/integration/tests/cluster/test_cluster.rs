//! The faults and the clients of [`TestCluster`] itself.

use std::time::Duration;

use gristmill::query::Index;
use gristmill::storage::{GrainStorage as _, MemoryStorage, StorageError};
use gristmill::{ClusterConfigBuilder, ClusterEvent, GrainError, Kind, State, Timing};
use gristmill_testkit::{TestCluster, TestClusterBuilder};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::sleep;

const GRAIN: (&str, &str) = ("counter", "a");
const LATENCY: Duration = Duration::from_millis(50);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Account {
    cents: u64,
}

#[gristmill::grain]
impl Account {
    pub(crate) fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }
}

/// A trait grain, whose kind needs a storage backend only for its index.
#[gristmill::grain]
trait Counter {
    async fn count(&mut self) -> Result<u64, GrainError>;
}

struct Zero;

impl Counter for Zero {
    async fn count(&mut self) -> Result<u64, GrainError> {
        Ok(0)
    }
}

const COUNTS: Index<CounterClient, u64, u64> = Index::new("counts", |count| Some(*count));

fn builder(members: usize) -> TestClusterBuilder {
    TestCluster::builder().members(members).timing(Timing::lan())
}

fn with_witness(members: usize) -> TestClusterBuilder {
    builder(members).configure(ClusterConfigBuilder::witness)
}

async fn with_own_backend() -> TestCluster {
    let storage = MemoryStorage::new();
    let mut cluster = with_witness(0).start().await;
    for _ in 0..2 {
        cluster.add_member_with(|builder| builder.storage(storage.clone())).await;
    }
    cluster
}

async fn load(cluster: &TestCluster) -> State<u64> {
    State::load(&cluster.member(0).grain_context(GRAIN)).await.unwrap()
}

fn save(mut state: State<u64>) -> JoinHandle<Result<(), StorageError>> {
    tokio::spawn(async move { state.save(|count| *count += 1).await })
}

async fn is_stored(cluster: &TestCluster) -> bool {
    cluster.storage().load(&GRAIN.into()).await.unwrap().is_some()
}

fn is_fenced(cluster: &TestCluster, node: usize) -> bool {
    cluster.member(node).saw(|event| matches!(event, ClusterEvent::Fenced { .. }))
}

async fn assert_stalled_member_is_evicted(cluster: TestCluster) {
    cluster.settled().await;
    let stalled = cluster.member(0).id();
    let healthy = cluster.member(1).context();
    cluster.stall(0);
    cluster.eventually("it is evicted", |_| healthy.topology().member(stalled).is_none()).await;
    assert_eq!(healthy.health(), Ok(()));

    cluster.heal();
    cluster.eventually("it has learned of its eviction", |cluster| is_fenced(cluster, 0)).await;
    assert!(!is_fenced(&cluster, 1));
}

#[tokio::test(start_paused = true)]
async fn the_healthy_member_evicts_the_stalled_one() {
    assert_stalled_member_is_evicted(with_witness(2).start().await).await;
}

#[tokio::test(start_paused = true)]
async fn a_stall_holds_a_configured_backend() {
    let storage = MemoryStorage::new();
    let builder = builder(2).configure(move |builder| builder.storage(storage.clone()).witness());
    assert_stalled_member_is_evicted(builder.start().await).await;
    assert_stalled_member_is_evicted(with_own_backend().await).await;
}

#[tokio::test(start_paused = true)]
async fn a_stall_holds_a_save_until_the_network_is_healed() {
    let cluster = builder(1).start().await;
    let state = load(&cluster).await;
    cluster.stall(0);
    let saved = save(state);
    sleep(LATENCY).await;
    assert!(!is_stored(&cluster).await);

    cluster.network().heal();
    assert_eq!(saved.await.unwrap(), Ok(()));
    assert!(is_stored(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn a_stall_holds_the_response_to_a_save_in_flight() {
    let cluster = builder(1).start().await;
    let state = load(&cluster).await;
    cluster.storage().before(async |_| {
        sleep(LATENCY).await;
        Ok(())
    });
    let saved = save(state);
    sleep(LATENCY / 2).await;
    cluster.stall(0);
    assert!(is_stored(&cluster).await);
    assert!(!saved.is_finished());

    cluster.heal();
    assert_eq!(saved.await.unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_stalled_node_cannot_reach_a_later_one() {
    let mut cluster = builder(1).start().await;
    let client = cluster.add_client().await;
    cluster.stall(client);
    cluster.add_member().await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(cluster.member(client).context().topology().members().len(), 1);

    cluster.heal();
    cluster.eventually("all agree", TestCluster::all_agree).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_ends_the_stall() {
    let mut cluster = with_witness(2).start().await;
    cluster.stall(0);
    cluster.restart(0).await;
    cluster.eventually("all agree", TestCluster::all_agree).await;
}

#[tokio::test(start_paused = true)]
async fn a_stalled_member_can_be_shut_down() {
    let mut cluster = with_witness(2).start().await;
    cluster.stall(0);
    assert_eq!(cluster.shutdown(0).await, Ok(()));
    cluster.eventually("all agree", TestCluster::all_agree).await;
    assert!(!is_fenced(&cluster, 1));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_survives_a_crash_cannot_save() {
    let mut cluster = builder(1).start().await;
    let state = load(&cluster).await;
    cluster.crash(0).await;
    save(state).await.unwrap().unwrap_err();
    assert!(!is_stored(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn a_crash_discards_the_save_that_a_stall_holds() {
    let mut cluster = builder(1).start().await;
    let state = load(&cluster).await;
    cluster.stall(0);
    let saved = save(state);
    sleep(LATENCY).await;
    cluster.restart(0).await;
    saved.await.unwrap().unwrap_err();
    assert!(!is_stored(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn a_client_joins_a_cluster_with_the_witness() {
    let mut cluster = with_witness(2).kind(Kind::of::<Account>()).start().await;
    let client = cluster.add_client().await;
    assert_eq!(AccountClient::new(cluster.member(client).context(), "a").deposit(5).await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn a_client_joins_with_a_configured_stored_kind() {
    let mut cluster = builder(1).configure(|builder| builder.kind(Kind::of::<Account>())).start().await;
    let client = cluster.add_client().await;
    assert_eq!(AccountClient::new(cluster.member(client).context(), "a").deposit(5).await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn a_client_joins_with_a_configured_index() {
    let mut cluster = builder(1).configure(|builder| builder.kind(Zero::kind(|| Zero).index(COUNTS))).start().await;
    let client = cluster.add_client().await;
    assert_eq!(cluster.member(client).context().find(COUNTS).count().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_client_gets_the_backend_that_the_members_use() {
    let mut cluster = with_own_backend().await;
    save(load(&cluster).await).await.unwrap().unwrap();
    let client = cluster.add_client().await;
    let state = State::<u64>::load(&cluster.member(client).grain_context(GRAIN)).await;
    assert_eq!(*state.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_has_no_backend_unless_it_needs_one() {
    let mut cluster = builder(1).kind(Kind::of::<Account>()).start().await;
    let client = cluster.add_client().await;
    let state = State::<u64>::load(&cluster.member(client).grain_context(GRAIN)).await;
    assert_eq!(state.err(), Some(StorageError::NoStorage));
}

#[tokio::test(start_paused = true)]
async fn a_client_restarts_as_a_client() {
    let mut cluster = builder(1).start().await;
    let client = cluster.add_client().await;
    let old = cluster.member(client).id();
    cluster.restart(client).await;
    assert_ne!(cluster.member(client).id(), old);
    assert_eq!(cluster.member(client).context().topology().members().len(), 1);
}
