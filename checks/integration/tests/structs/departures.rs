//! What a member reports when it leaves, and a second cause during its departure.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use gristmill::storage::{MemoryStorage, StorageError};
use gristmill::{ClusterActor, ClusterConfig, GrainClient as _, Kind, Shutdown, ShutdownError, Turn};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use gristmill_transport::MemoryNetwork;
use serde::{Deserialize, Serialize};
use tokio::spawn;
use tokio::time::sleep;

use crate::{SECOND, becomes, builder};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    hook_hangs: bool,
}

#[gristmill::grain(memory, movable)]
impl Room {
    fn open(&mut self, hook_hangs: bool) {
        self.hook_hangs = hook_hangs;
    }

    #[call(on_deactivate)]
    async fn close(&mut self) {
        if self.hook_hangs {
            pending::<()>().await;
        }
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Sensor {
    frequency: f64,
}

#[gristmill::grain]
impl Sensor {
    #[call(write_behind)]
    fn measure(&mut self, period: f64) {
        self.frequency = 1.0 / period;
    }

    async fn hang(&mut self) {
        pending::<()>().await;
    }
}

#[derive(Default, Clone)]
struct Sleeper;

#[gristmill::grain(memory)]
impl Sleeper {
    fn touch(&mut self) {}

    async fn hang(&mut self) {
        pending::<()>().await;
    }
}

#[derive(Default, Clone)]
struct Batcher;

#[gristmill::grain(memory)]
impl Batcher {
    fn add(&mut self) {}

    #[call(on_deactivate)]
    fn send(&mut self) {}
}

#[derive(Default, Clone)]
struct Session;

#[gristmill::grain(memory)]
impl Session {
    fn open(&mut self) {}

    #[call(on_deactivate)]
    async fn close(&mut self) {
        sleep(SECOND / 2).await;
    }
}

#[derive(Default, Clone)]
struct Reporter;

#[gristmill::grain(memory)]
impl Reporter {
    fn open(&mut self) {}

    #[call(on_deactivate)]
    async fn close(&mut self, turn: &Turn<Self>) {
        sleep(SECOND).await;
        SensorClient::new(turn, "a").measure(4.0).await.unwrap();
    }
}

fn kinds() -> [Kind; 5] {
    [
        Kind::of::<Session>(),
        Kind::of::<Room>(),
        Kind::of::<Sensor>(),
        Kind::of::<Sleeper>(),
        Kind::of::<Batcher>().local(),
    ]
}

async fn two_members() -> TestCluster {
    kinds().into_iter().fold(builder().members(2), |builder, kind| builder.kind(kind)).start().await
}

/// The grains of these tests are on member 1.
fn name_of(cluster: &TestCluster, kind: &str) -> String {
    cluster.owned_by(1, kind).next().unwrap().identity
}

fn sensor(cluster: &TestCluster) -> SensorClient {
    SensorClient::new(cluster.member(0).context(), name_of(cluster, SensorClient::KIND))
}

async fn hang_a_grain(cluster: &TestCluster) {
    let sleeper = SleeperClient::new(cluster.member(0).context(), name_of(cluster, SleeperClient::KIND));
    sleeper.hang().deadline(SECOND).await.unwrap_err();
}

async fn begin_long_drain(cluster: &TestCluster, member: usize) {
    let context = cluster.member(member).context().clone();
    spawn(async move { context.operator("test").grace(300 * SECOND).drain(context.id()).await });
    becomes(async || cluster.member(0).context().topology().leaving().len(), 1).await;
}

#[tokio::test(start_paused = true)]
async fn shutdown_logs_what_it_has_moved_and_stored() {
    capture_log();
    let mut cluster = two_members().await;
    for room in cluster.owned_by(1, RoomClient::KIND).take(3) {
        RoomClient::new(cluster.member(0).context(), room.identity).open(false).await.unwrap();
    }
    sensor(&cluster).measure(2.0).await.unwrap();

    cluster.shutdown(1).await.unwrap();
    assert_eq!(count_logged("moved=3 stored=1 cut_off=0 lost_unsaved_states=0 lost_memory=0"), 1);
}

#[tokio::test(start_paused = true)]
async fn grain_that_a_hook_activates_again_counts_once() {
    capture_log();
    let mut cluster = builder().members(1).kind(Kind::of::<Sensor>()).kind(Kind::of::<Reporter>()).start().await;
    SensorClient::new(cluster.member(0).context(), "a").measure(2.0).await.unwrap();
    ReporterClient::new(cluster.member(0).context(), "a").open().await.unwrap();

    cluster.shutdown(0).await.unwrap();
    assert_eq!(count_logged("moved=0 stored=1 cut_off=0"), 1);
}

#[tokio::test(start_paused = true)]
async fn grains_that_are_cut_off_at_different_times_all_count() {
    capture_log();
    let mut cluster = two_members().await;
    hang_a_grain(&cluster).await;
    sensor(&cluster).hang().deadline(SECOND).await.unwrap_err();
    assert_eq!(cluster.shutdown(1).await, Err(ShutdownError::CutOff { grains: 2 }));
    assert_eq!(count_logged("a grain is stopped, because the grace period has expired identity=sleeper/"), 1);
}

#[tokio::test(start_paused = true)]
async fn shutdown_during_a_drain_reports_lost_changes_first() {
    let mut cluster = two_members().await;
    hang_a_grain(&cluster).await;
    // JSON cannot hold the result.
    sensor(&cluster).measure(0.0).await.unwrap();
    begin_long_drain(&cluster, 1).await;
    assert_eq!(cluster.shutdown(1).await, Err(ShutdownError::UnsavedState { grains: 1 }));
}

#[tokio::test(start_paused = true)]
async fn shutdown_during_a_drain_leaves_time_for_local_grains() {
    let mut cluster = two_members().await;
    let context = cluster.member(1).context().clone();
    BatcherClient::new(&context, "main").add().await.unwrap();
    hang_a_grain(&cluster).await;
    begin_long_drain(&cluster, 1).await;

    assert_eq!(cluster.shutdown(1).await, Err(ShutdownError::CutOff { grains: 1 }));
    assert_eq!(context.metrics().unwrap().failed_deactivations, 0);
}

#[tokio::test(start_paused = true)]
async fn shutdown_during_a_drain_speeds_up_queued_hooks() {
    let mut cluster = two_members().await;
    let context = cluster.member(1).context().clone();
    for session in cluster.owned_by(1, SessionClient::KIND).take(600) {
        SessionClient::new(&context, session.identity).open().await.unwrap();
    }
    begin_long_drain(&cluster, 1).await;

    assert_eq!(cluster.shutdown(1).await, Ok(()));
    assert_eq!(context.metrics().unwrap().failed_deactivations, 0);
}

#[tokio::test(start_paused = true)]
async fn storage_conflict_during_a_drain_stops_the_member() {
    let storage = FaultyStorage::new(MemoryStorage::new());
    storage.before(async |operation| match operation {
        StorageOperation::Load(_) => Err(StorageError::Failed("the database is starting".into())),
        _ => Ok(()),
    });
    let network = MemoryNetwork::new();
    let start = async |name: &str, host: &str, seed: &str| {
        let config = ClusterConfig::builder(name).network(Arc::new(network.host(host))).listen(format!("{host}:7"));
        let config = config.seeds([seed]).storage(storage.clone()).kind(Kind::of::<Sleeper>());
        ClusterActor::start_member(config.build().unwrap()).await.unwrap()
    };
    let _older = start("older", "a", "a:7").await;
    // Member ids are ordered by the system clock, in milliseconds.
    std::thread::sleep(Duration::from_millis(5));
    let (draining, context) = start("younger", "b", "b:7").await;
    let (_peer, peer) = start("younger", "c", "b:7").await;
    becomes(async || context.topology().members().len(), 2).await;

    let is_own = |name: &String| context.owner((SleeperClient::KIND, &**name)).unwrap().id == context.id();
    let name = (0..1_000).map(|number| number.to_string()).find(is_own).unwrap();
    SleeperClient::new(&context, name).hang().deadline(SECOND).await.unwrap_err();
    spawn(async move { context.operator("test").grace(300 * SECOND).drain(context.id()).await });
    becomes(async || peer.topology().leaving().len(), 1).await;

    storage.heal();
    let ended = tokio::time::timeout(200 * SECOND, draining.ended()).await;
    assert!(matches!(ended, Ok(Err(ShutdownError::StorageInUse { .. }))), "{ended:?}");
}

#[tokio::test(start_paused = true)]
async fn member_that_is_evicted_during_a_drain_rejoins_drained() {
    let mut cluster = two_members().await;
    let evicted = cluster.add_member().await;
    cluster.settled().await;
    let context = cluster.member(evicted).context().clone();
    let before = context.id();
    for room in cluster.owned_by(evicted, RoomClient::KIND).take(3) {
        RoomClient::new(&context, room.identity).open(true).await.unwrap();
    }
    let name = cluster.owned_by(evicted, SleeperClient::KIND).next().unwrap().identity;
    let sleeper = SleeperClient::new(&context, name);
    sleeper.hang().deadline(SECOND).await.unwrap_err();
    let queued = spawn(async move { sleeper.touch().deadline(120 * SECOND).await });
    begin_long_drain(&cluster, evicted).await;

    cluster.stall(evicted);
    becomes(async || cluster.member(0).context().topology().leaving().len(), 0).await;
    cluster.heal();
    becomes(async || context.id() != before, true).await;

    let metrics = context.metrics().unwrap();
    assert_eq!([metrics.lost_moved_states, metrics.failed_deactivations, metrics.lost_memory_states], [3, 3, 0]);
    assert!(!context.topology().member(context.id()).unwrap().kinds.contains(RoomClient::KIND));
    assert_eq!(queued.await.unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn halt_counts_the_moves_whose_drain_is_queued() {
    const ROOMS: usize = 40;
    let mut cluster = two_members().await;
    let context = cluster.member(1).context().clone();
    for room in cluster.owned_by(1, RoomClient::KIND).take(ROOMS) {
        RoomClient::new(&context, room.identity).open(true).await.unwrap();
    }
    begin_long_drain(&cluster, 1).await;

    cluster.crash(1).await;
    becomes(async || context.metrics().unwrap().lost_moved_states, ROOMS as u64).await;
}

#[tokio::test(start_paused = true)]
async fn idle_grains_need_no_grace_period() {
    let config = ClusterConfig::builder("zero").network(Arc::new(MemoryNetwork::new().host("a"))).listen("a:7");
    let config = kinds().into_iter().fold(config.storage(MemoryStorage::new()), |config, kind| config.kind(kind));
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    SensorClient::new(&context, "a").measure(2.0).await.unwrap();
    RoomClient::new(&context, "a").open(false).await.unwrap();
    assert_eq!(cluster.shutdown(Shutdown::graceful(Duration::ZERO)).await, Ok(()));
}
