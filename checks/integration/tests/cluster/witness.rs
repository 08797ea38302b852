//! Whole nodes that use their storage backend as the witness, with the default timing and no seeds.

mod withdrawal;

use std::sync::Arc;
use std::time::Duration;

use gristmill::storage::{GrainStorage, MemoryStorage, StorageError, copy_storage};
use gristmill::{
    ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterEvent, ClusterIdentity, Downing, FenceReason, JoinError,
    OnEviction, SeedNodes, Shutdown, StartError, Timing, Unhealthy,
};
use gristmill_core::membership::witness::{Roster, record};
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use gristmill_testkit::{Probe, Said, Say, TestCluster, TestClusterBuilder, TestNode};
use tokio::time::{sleep, timeout};

fn with_witness(builder: ClusterConfigBuilder, storage: &FaultyStorage) -> ClusterConfigBuilder {
    builder.provider(SeedNodes::new([""; 0])).storage(storage.clone()).witness()
}

fn builder(members: usize, probe: &Probe, storage: &FaultyStorage) -> TestClusterBuilder {
    let storage = storage.clone();
    let builder = TestCluster::builder().members(members).timing(Timing::lan()).kind(probe.kind("test"));
    builder.configure(move |builder| with_witness(builder, &storage))
}

async fn start(members: usize) -> (TestCluster, Probe, FaultyStorage) {
    let probe = Probe::new();
    let storage = FaultyStorage::new(MemoryStorage::new());
    (builder(members, &probe, &storage).start().await, probe, storage)
}

/// A node on the cluster's network that the test starts itself.
fn outsider(cluster: &TestCluster, host: &str, storage: &FaultyStorage) -> ClusterConfigBuilder {
    let builder = ClusterConfig::builder("test").listen(format!("{host}:7"));
    with_witness(builder.network(Arc::new(cluster.network().host(host))), storage)
}

fn fail(storage: &FaultyStorage) {
    storage.before(async |_| Err(StorageError::Unavailable("injected".into())));
}

async fn roster(storage: &FaultyStorage) -> Roster {
    Roster::decode(&storage.load(&record()).await.unwrap().unwrap().data).unwrap()
}

/// A backend that has the same roster, as a restored backup would.
async fn copy(storage: &FaultyStorage) -> FaultyStorage {
    let copy = FaultyStorage::new(MemoryStorage::new());
    copy.replace(&record(), None, storage.load(&record()).await.unwrap()).await.unwrap();
    copy
}

async fn call(node: &TestNode, grain: &ClusterIdentity) -> String {
    node.context().request::<_, Said>(grain.clone(), Say::new("")).await.unwrap().member
}

fn is_fenced(node: &TestNode) -> bool {
    node.saw(|event| matches!(event, ClusterEvent::Fenced { .. }))
}

fn is_alone(node: &TestNode) -> bool {
    node.context().topology().members().len() == 1
}

#[tokio::test(start_paused = true)]
async fn members_and_clients_need_no_seeds() {
    let (mut cluster, _, storage) = start(3).await;
    let client = cluster.add_client().await;
    assert_eq!(cluster.member(0).context().metrics().unwrap().witness, 1);
    let grain = cluster.owned_by(1, "test").next().unwrap();
    assert_eq!(call(cluster.member(client), &grain).await, cluster.member(1).id().to_string());

    // The client follows the roster to a member that it has never heard of.
    for member in 0..3 {
        cluster.shutdown(member).await.unwrap();
    }
    assert_eq!(roster(&storage).await, Roster::default());
    let successor = cluster.add_member().await;
    assert_eq!(call(cluster.member(client), &grain).await, cluster.member(successor).id().to_string());
}

#[tokio::test(start_paused = true)]
async fn the_younger_of_two_outlives_the_older() {
    let probe = Probe::new();
    let database = MemoryStorage::new();
    let of_older = FaultyStorage::new(database.clone());
    let of_younger = FaultyStorage::new(database);
    let mut cluster = builder(1, &probe, &of_older).start().await;
    cluster.add_member_with(|builder| builder.storage(of_younger)).await;
    let grain = cluster.owned_by(0, "test").next().unwrap();
    call(cluster.member(1), &grain).await;

    cluster.partition([0], [1]);
    fail(&of_older);
    cluster.eventually("the younger is alone", |cluster| is_alone(cluster.member(1))).await;
    assert_eq!(call(cluster.member(1), &grain).await, cluster.member(1).id().to_string());
    assert_eq!(cluster.member(1).context().health(), Ok(()));
    assert!(matches!(cluster.member(0).context().health(), Err(Unhealthy::Isolated(_))));
    assert!(cluster.member(0).context().request::<_, Said>(grain.clone(), Say::new("")).await.is_err());
    assert_eq!(probe.turns(grain), 2, "the older starts no turn");

    of_older.heal();
    let reason = FenceReason::DeclaredDead { by: cluster.member(1).id() };
    let is_evicted = |event: &ClusterEvent| matches!(event, ClusterEvent::Fenced { reason: it, .. } if *it == reason);
    cluster.eventually("the older has stopped", |cluster| cluster.member(0).saw(is_evicted)).await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_alone_pauses_nothing() {
    let (mut cluster, _, storage) = start(3).await;
    let grain = cluster.owned_by(1, "test").next().unwrap();
    call(cluster.member(0), &grain).await;
    fail(&storage);
    sleep(Duration::from_secs(90)).await;
    cluster.shutdown(2).await.unwrap();
    sleep(Duration::from_secs(90)).await;
    call(cluster.member(0), &grain).await;
    let is_pause = |event: &ClusterEvent| matches!(event, ClusterEvent::Isolated);
    assert!(cluster.running().all(|node| !node.saw(is_pause) && !is_fenced(node)), "{}", cluster.describe());
}

#[tokio::test(start_paused = true)]
async fn a_crash_during_an_outage_pauses_until_it_ends() {
    let (mut cluster, _, storage) = start(3).await;
    let grain = cluster.owned_by(2, "test").next().unwrap();
    fail(&storage);
    cluster.crash(2).await;
    let is_paused =
        |node: &TestNode| matches!(node.context().health(), Err(Unhealthy::Isolated(why)) if why.contains("injected"));
    cluster.eventually("all have paused", |cluster| cluster.running().all(is_paused)).await;
    storage.heal();
    call(cluster.member(0), &grain).await;
    cluster.eventually("all are ready", |cluster| cluster.running().all(|it| it.context().health().is_ok())).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_stops_after_a_minute_without_a_lease() {
    let (mut cluster, _, storage) = start(2).await;
    fail(&storage);
    cluster.crash(1).await;
    sleep(Duration::from_secs(55)).await;
    assert!(!is_fenced(cluster.member(0)));
    cluster.eventually("it has stopped", |cluster| is_fenced(cluster.member(0))).await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_a_warning() {
    let (cluster, _, storage) = start(1).await;
    let config = outsider(&cluster, "second", &storage).build().unwrap();
    let health = config.health();
    let _second = ClusterActor::start_member(config).await.unwrap();
    fail(&storage);
    let warns = || health.warnings().iter().any(|warning| warning.contains("the witness is unavailable"));
    cluster.eventually("it warns", |_| warns()).await;
    assert_eq!(health.ready(), Ok(()));
    storage.heal();
    cluster.eventually("it no longer warns", |_| !warns()).await;
}

#[tokio::test(start_paused = true)]
async fn an_evicted_member_rejoins_through_the_roster() {
    let probe = Probe::new();
    let storage = FaultyStorage::new(MemoryStorage::new());
    let shared = storage.clone();
    let configure = move |builder| with_witness(builder, &shared).on_eviction(OnEviction::Rejoin);
    let cluster = builder(3, &probe, &storage).configure(configure).start().await;
    let before = cluster.member(2).id();
    cluster.partition([2], [0, 1]);
    cluster.eventually("the minority is evicted", |cluster| is_fenced(cluster.member(2))).await;
    sleep(Duration::from_secs(30)).await;
    cluster.heal();
    cluster.eventually("it has rejoined", |cluster| cluster.member(2).id() != before && cluster.all_agree()).await;
    assert!(!is_fenced(cluster.member(0)) && !is_fenced(cluster.member(1)));
}

#[tokio::test(start_paused = true)]
async fn nodes_that_replace_a_cluster_together_form_one() {
    let (mut cluster, _, storage) = start(2).await;
    cluster.crash(0).await;
    cluster.crash(1).await;
    let start = async |host| ClusterActor::start_member(outsider(&cluster, host, &storage).build().unwrap()).await;
    // All register before the first challenge, whose verdict makes the others start again.
    ["a", "b", "c"].iter().for_each(|host| cluster.network().partition(host, cluster.member(0).host()));
    let started = futures_util::future::try_join_all(["a", "b", "c"].map(start)).await.unwrap();
    cluster.eventually("they agree", |_| started.iter().all(|(_, it)| it.topology().members().len() == 3)).await;
    assert_eq!(roster(&storage).await.members.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn thirty_nodes_start_at_once_on_a_slow_database() {
    let (cluster, _, storage) = start(0).await;
    storage.before(async |_| {
        sleep(Duration::from_millis(20)).await;
        Ok(())
    });
    let start = async |host: usize| {
        ClusterActor::start_member(outsider(&cluster, &format!("node{host}"), &storage).build().unwrap()).await
    };
    let started = futures_util::future::try_join_all((0..30).map(start)).await.unwrap();
    cluster.eventually("they agree", |_| started.iter().all(|(_, it)| it.topology().members().len() == 30)).await;
    assert!(started.iter().all(|(_, it)| it.topology().blocked().is_empty()), "no node was evicted");
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_the_database_gets_its_own_cluster() {
    let (cluster, _, storage) = start(2).await;
    let before = roster(&storage).await;
    let copy = copy(&storage).await;
    let client = || ClusterActor::start_client(outsider(&cluster, "client", &copy).build().unwrap());
    let alone = client().await;
    assert!(matches!(&alone, Err(StartError::NoMember(why)) if why.contains("running on this database")), "{alone:?}");

    let member = ClusterActor::start_member(outsider(&cluster, "preview", &copy).build().unwrap());
    let ((_, member), (_, client)) = tokio::try_join!(member, client()).unwrap();
    sleep(Duration::from_secs(30)).await;
    for topology in [member.topology(), client.topology()] {
        assert!(topology.members().iter().map(|it| it.id).eq([member.id()]));
    }
    assert!(cluster.all_agree());
    assert_eq!(roster(&storage).await, before);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_join_does_not_replace_the_members() {
    let (cluster, _, storage) = start(2).await;
    let started = ClusterActor::start_member(outsider(&cluster, "other", &storage).secret("another").build().unwrap());
    let error = started.await.unwrap_err();
    assert!(matches!(&error, StartError::Join(JoinError::MembersUnreachable { failures }) if failures.len() == 2));
    assert!(error.to_string().contains("refuses"), "{error}");
    assert!(cluster.all_agree() && !cluster.running().any(is_fenced));
    assert_eq!(roster(&storage).await.members.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn no_node_starts_during_an_outage() {
    let (cluster, _, storage) = start(1).await;
    fail(&storage);
    let error = ClusterActor::start_member(outsider(&cluster, "late", &storage).build().unwrap()).await.unwrap_err();
    let is_right =
        matches!(&error, StartError::Join(JoinError::WitnessUnavailable { reason }) if reason.contains("injected"));
    assert!(is_right, "{error}");
}

#[tokio::test(start_paused = true)]
async fn no_node_starts_if_it_cannot_write() {
    let (cluster, _, storage) = start(0).await;
    storage.before(async |operation| match operation {
        StorageOperation::Commit(_) => Err(StorageError::Unavailable("denied".into())),
        _ => Ok(()),
    });
    let started = ClusterActor::start_member(outsider(&cluster, "reader", &storage).build().unwrap());
    let error = timeout(Duration::from_secs(60), started).await.unwrap().unwrap_err();
    assert!(matches!(error, StartError::Join(JoinError::WitnessUnavailable { .. })), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_refused_node_does_not_make_an_outage_pause_members() {
    let (cluster, _, storage) = start(2).await;
    let started = ClusterActor::start_member(outsider(&cluster, "other", &storage).secret("another").build().unwrap());
    let outage = async {
        while roster(&storage).await.motion.is_none_or(|motion| motion.is_challenge()) {
            sleep(Duration::from_millis(10)).await;
        }
        fail(&storage);
        sleep(Duration::from_secs(90)).await;
    };
    assert!(tokio::join!(started, outage).0.is_err());
    assert!(cluster.running().all(|node| node.context().health().is_ok()), "{}", cluster.describe());
}

#[tokio::test(start_paused = true)]
async fn a_drained_member_stays_in_the_roster() {
    let (cluster, _, storage) = start(2).await;
    let before = cluster.member(1).id();
    cluster.member(0).context().operator("test").drain(before).await.unwrap();
    cluster.eventually("it is drained", |cluster| cluster.member(1).id() != before && cluster.all_agree()).await;
    let listed: Vec<_> = roster(&storage).await.members.iter().map(|entry| entry.id).collect();
    assert_eq!(listed, [cluster.member(0).id(), cluster.member(1).id()]);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_turns_the_witness_on_and_off() {
    let probe = Probe::new();
    let storage = FaultyStorage::new(MemoryStorage::new());
    let shared = storage.clone();
    let builder = builder(2, &probe, &storage).configure(move |builder| builder.storage(shared.clone()));
    let mut cluster = builder.start().await;
    for old in [0, 1] {
        cluster.add_member_with(|builder| with_witness(builder, &storage)).await;
        cluster.eventually("it has joined", TestCluster::all_agree).await;
        cluster.shutdown(old).await.unwrap();
    }

    // Without the witness, the younger member would stop.
    cluster.network().partition(cluster.member(2).host(), cluster.member(3).host());
    cluster.crash(2).await;
    cluster.eventually("the younger is alone", |cluster| is_alone(cluster.member(3))).await;
    assert!(!is_fenced(cluster.member(3)));

    let seed = cluster.member(3).context().address().clone();
    let without = cluster.add_member_with(|builder| builder.seeds([seed])).await;
    assert!(cluster.all_agree());
    cluster.shutdown(3).await.unwrap();
    assert_eq!(roster(&storage).await.members, []);
    let grain = cluster.owned_by(without, "test").next().unwrap();
    call(cluster.member(without), &grain).await;
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_leaves_no_entry() {
    let (cluster, _, storage) = start(1).await;
    let (second, _) =
        ClusterActor::start_member(outsider(&cluster, "second", &storage).build().unwrap()).await.unwrap();
    second.shutdown(Shutdown::graceful(Duration::from_secs(1))).await.unwrap();
    assert_eq!(roster(&storage).await.members.len(), 1);
    sleep(Duration::from_secs(10)).await;
    assert!(
        is_alone(cluster.member(0))
            && !cluster.member(0).saw(|event| matches!(event, ClusterEvent::MemberQuarantined { .. }))
    );
}

#[tokio::test(start_paused = true)]
async fn copy_storage_leaves_the_roster_behind() {
    let (mut cluster, _, storage) = start(1).await;
    cluster.crash(0).await;
    let target = MemoryStorage::new();
    assert_eq!(copy_storage(&storage, &target).await, Ok(0));
    assert_eq!(target.load(&record()).await, Ok(None));
}

#[test]
fn invalid_configurations_are_rejected() {
    let error = |builder: ClusterConfigBuilder| builder.witness().build().unwrap_err().to_string();
    assert!(error(ClusterConfig::builder("shop")).contains("call storage()"));
    let off = ClusterConfig::builder("shop").storage(MemoryStorage::new()).downing(Downing::Off);
    assert!(error(off).contains("Downing::Off"));
    let with_kinds = |count: usize| {
        let kinds = (0..count).map(|number| Probe::new().kind(&format!("kind{number}")));
        kinds.fold(ClusterConfig::builder("shop").storage(MemoryStorage::new()), ClusterConfigBuilder::kind)
    };
    assert!(with_kinds(1021).witness().build().is_ok() && error(with_kinds(1022)).contains("1,021"));
}
