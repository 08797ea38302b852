//! Storage ownership: two clusters must not share one backend.

use std::sync::Arc;
use std::time::Duration;

use gristmill::{
    Cluster, ClusterActor, ClusterConfig, Downing, GrainStorage, MemoryNetwork, MemoryProvider, MemoryStorage,
    Shutdown, ShutdownError, StartError, StorageError, Timing,
};
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use gristmill_testkit::{Probe, TestCluster};
use tokio::time::timeout;

use crate::contract::StateOnly;

/// Starts a member without seeds.
async fn start_alone(storage: impl GrainStorage) -> Result<Cluster, StartError> {
    let config = ClusterConfig::builder("test of the shop").storage(storage).timing(Timing::test());
    let config = config.network(Arc::new(MemoryNetwork::new().host("laptop"))).listen("laptop:1").build().unwrap();
    Ok(ClusterActor::start_member(config).await?.0)
}

#[tokio::test(start_paused = true)]
async fn member_refuses_the_storage_of_another_cluster() {
    let storage = MemoryStorage::new();
    let shared = storage.clone();
    let configure = move |builder: gristmill::ClusterConfigBuilder| builder.storage(shared.clone());
    let mut shop = TestCluster::builder().members(2).configure(configure).start().await;
    for crashes in [false, true] {
        let error = start_alone(storage.clone()).await.unwrap_err();
        assert!(matches!(&error, StartError::StorageInUse { by } if by.contains("host")), "{error}");
        // The remaining member defends the ownership, too.
        if crashes {
            shop.crash(0).await
        } else {
            shop.shutdown(0).await.unwrap()
        }
        shop.eventually("the members agree", TestCluster::all_agree).await;
        let error = start_alone(storage.clone()).await.unwrap_err();
        assert!(matches!(error, StartError::StorageInUse { .. }), "{error}");
        shop.restart(0).await;
    }
    shop.crash(0).await;
    shop.crash(1).await;
    start_alone(storage).await.unwrap().shutdown(Shutdown::immediate()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_younger_of_two_clusters_stops() {
    let storage = FaultyStorage::new(StateOnly::default());
    storage.before(async |operation| match operation {
        StorageOperation::Load(_) => Err(StorageError::Failed("the database is starting".into())),
        _ => Ok(()),
    });
    let old = start_alone(storage.clone()).await.unwrap();
    // Member ids are ordered by the system clock, in milliseconds.
    std::thread::sleep(Duration::from_millis(5));
    let young = start_alone(storage.clone()).await.unwrap();
    storage.heal();
    let ended = young.ended().await;
    assert!(matches!(ended, Err(ShutdownError::StorageInUse { .. })), "{ended:?}");
    old.shutdown(Shutdown::graceful(Duration::from_secs(1))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn failing_ownership_write_does_not_block_startup() {
    for panics in [false, true] {
        // A backend may accept only the records of the application's grains.
        let storage = FaultyStorage::new(StateOnly::default());
        storage.before(move |operation| async move {
            let StorageOperation::Commit(_) = operation else { return Ok(()) };
            assert!(!panics, "there is no such table");
            Err(StorageError::StaleWriter)
        });
        let started = timeout(Duration::from_secs(10), start_alone(storage)).await;
        started.expect("the start hangs").unwrap().shutdown(Shutdown::immediate()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn both_sides_of_a_partition_accept_new_members() {
    let storage = MemoryStorage::new();
    let configure =
        move |builder: gristmill::ClusterConfigBuilder| builder.storage(storage.clone()).downing(Downing::Off);
    let mut shop = TestCluster::builder().members(4).configure(configure).start().await;
    shop.partition([0, 1], [2, 3]);
    for host in ["host5", "host6"] {
        let side = if host == "host5" { [0, 1] } else { [2, 3] };
        side.iter().for_each(|member| shop.network().partition(host, shop.member(*member).host()));
    }
    shop.network().partition("host5", "host6");
    let has_two = |shop: &TestCluster| shop.running().all(|node| node.context().topology().members().len() == 2);
    shop.eventually("each side is alone", has_two).await;
    shop.add_member().await;
    shop.add_member().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_with_another_storage_does_not_start() {
    let network = MemoryNetwork::new();
    let registry = MemoryProvider::new();
    let start = async |host: &str, storage: MemoryStorage, kind: &'static str| {
        let config =
            ClusterConfig::builder("shop").storage(storage).timing(Timing::test()).kind(Probe::new().kind(kind));
        let config = config.network(Arc::new(network.host(host))).listen(format!("{host}:1")).provider(registry.node());
        Ok::<_, StartError>(ClusterActor::start_member(config.build().unwrap()).await?.0)
    };
    let storage = MemoryStorage::new();
    let mut running = vec![start("one", storage.clone(), "cart").await.unwrap()];
    let error = start("two", MemoryStorage::new(), "cart").await.unwrap_err();
    assert!(matches!(&error, StartError::OtherStorage { member } if member == "one:1"), "{error}");
    // A member that hosts other kinds may use another backend.
    running.push(start("three", MemoryStorage::new(), "article").await.unwrap());
    running.push(start("four", storage, "cart").await.unwrap());
    for cluster in running {
        cluster.shutdown(Shutdown::immediate()).await.unwrap();
    }
}
