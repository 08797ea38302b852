//! An activation that existed while another cluster used the storage backend is discarded.

use std::time::Duration;

use gristmill::{ClusterEvent, Downing, GrainStorage, MemoryStorage, Record};
use gristmill_core::ownership::{Owners, record};
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use gristmill_testkit::{Add, Probe, TestCluster, Total};
use prost::Message;

use crate::state::{AccountClient, start, start_with};

fn has_discarded(cluster: &TestCluster) -> bool {
    cluster.running().all(|node| node.saw(|event| matches!(event, ClusterEvent::ActivationsDiscarded { .. })))
}

/// The cluster runs on a runtime of its own, which stalls while the test uses another one.
#[test]
fn cluster_that_came_and_went_in_a_stall_is_noticed() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let stalled = runtime();
    let storage = MemoryStorage::new();
    let old = stalled.block_on(start(1, storage.clone()));
    let account = AccountClient::new(old.member(0).context(), "alice");
    assert_eq!(stalled.block_on(account.deposit(1)), Ok(1));
    runtime().block_on(async {
        let mut new = start(1, storage).await;
        assert_eq!(AccountClient::new(new.member(0).context(), "alice").deposit(1).await, Ok(2));
        new.shutdown(0).await.unwrap();
    });
    stalled.block_on(async {
        tokio::time::advance(Duration::from_secs(20)).await;
        assert_eq!(account.balance().await, Ok(2));
        old.eventually("the discard is published", has_discarded).await;
    });
}

#[tokio::test(start_paused = true)]
async fn only_a_new_generation_discards_activations() {
    let probe = Probe::new();
    let storage = MemoryStorage::new();
    let shared = storage.clone();
    let builder = TestCluster::builder().kind(probe.kind("test"));
    let cluster = builder.configure(move |config| config.storage(shared.clone())).start().await;
    let add = async || cluster.member(0).context().request::<_, Total>(("test", "a"), Add { amount: 1 }).await;
    assert_eq!(add().await.unwrap().value, 1);
    tokio::time::advance(Duration::from_secs(20)).await;
    assert_eq!(add().await.unwrap().value, 2, "a stall without a takeover");
    let stored = storage.load(&record()).await.unwrap().unwrap();
    let owners = Owners::decode(stored.data).unwrap();
    let data = Owners { generation: owners.generation ^ 1, ..owners }.encode_to_vec().into();
    let changed = Record { version: stored.version ^ 1, schema: 0, data };
    storage.replace(&record(), Some(stored.version), Some(changed)).await.unwrap();
    cluster.eventually("the activation is discarded", has_discarded).await;
    assert_eq!(add().await.unwrap().value, 1);
    assert_eq!(probe.deactivations(("test", "a")), []);
}

/// Partitions two members until each has evicted and forgotten the other.
async fn split(cluster: &TestCluster) {
    cluster.partition([0], [1]);
    let is_alone = |cluster: &TestCluster| {
        let mut topologies = cluster.running().map(|node| node.context().topology());
        topologies.all(|topology| topology.members().len() == 1 && topology.blocked().is_empty())
    };
    cluster.eventually("each side has evicted the other", is_alone).await;
    // The id of a dead member is remembered for a while after its quarantine.
    tokio::time::sleep(gristmill::Timing::test().membership.quarantine_ttl).await;
}

#[tokio::test(start_paused = true)]
async fn merge_discards_the_activations_of_both_sides() {
    let cluster = start_with(2, MemoryStorage::new(), Downing::Off).await;
    let names = [0, 1].map(|owner| cluster.owned_by(owner, "account").next().unwrap().identity);
    let account = |node: usize, name: usize| AccountClient::new(cluster.member(node).context(), &names[name]);
    split(&cluster).await;
    for (owner, other) in [(0, 1), (1, 0)] {
        assert_eq!(account(owner, owner).deposit(1).await, Ok(1));
        assert_eq!(account(other, owner).deposit(1).await, Ok(2));
        assert_eq!(account(owner, owner).balance().await, Ok(1), "both sides keep their activations");
    }
    cluster.heal();
    cluster.eventually("the sides have merged", TestCluster::all_agree).await;
    for owner in [0, 1] {
        assert_eq!(account(owner, owner).balance().await, Ok(2));
    }
}

#[tokio::test(start_paused = true)]
async fn merge_waits_for_the_save_of_the_other_side() {
    for (owner, other) in [(0, 1), (1, 0)] {
        let storage = FaultyStorage::new(MemoryStorage::new());
        let cluster = start_with(2, storage.clone(), Downing::Off).await;
        let name = cluster.owned_by(owner, "account").next().unwrap().identity;
        let account = |node: usize| AccountClient::new(cluster.member(node).context(), &name);
        split(&cluster).await;
        assert_eq!(account(owner).deposit(1).await, Ok(1));
        storage.before(async |operation| {
            if let StorageOperation::Commit(commit) = operation
                && commit.state.is_some_and(|state| state.grain.kind == "account")
            {
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
            Ok(())
        });
        account(other).give(1).await.unwrap();
        cluster.heal();
        cluster.eventually("the sides have merged", TestCluster::all_agree).await;
        assert_eq!(account(owner).balance().await, Ok(2));
    }
}
