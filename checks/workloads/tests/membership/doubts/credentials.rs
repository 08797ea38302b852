//! All members lose their login, and nodes with another one start.

use std::future::pending;
use std::sync::Arc;

use gristmill::storage::{GrainStorage as _, MemoryStorage, StorageError, copy_storage};
use gristmill::{ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, ClusterEvent, SeedNodes, Timing};
use gristmill_core::membership::witness;
use gristmill_core::ownership;
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::FaultyStorage;
use tokio::time::sleep;

use super::rooms::{GRAINS, SECOND, kinds, report, visit};

struct Site {
    cluster: TestCluster,
    database: MemoryStorage,
    old_login: FaultyStorage,
}

impl Site {
    async fn start(members: usize) -> Self {
        let database = MemoryStorage::new();
        let old_login = FaultyStorage::new(database.clone());
        let storage = old_login.clone();
        let [rooms, trucks] = kinds();
        let builder = TestCluster::builder().members(members).timing(Timing::lan()).kind(rooms).kind(trucks);
        let builder =
            builder.configure(move |it| it.provider(SeedNodes::new([""; 0])).storage(storage.clone()).witness());
        Self { cluster: builder.start().await, database, old_login }
    }

    /// Afterwards each room has one visit. Each truck has two reports, of which one is stored.
    async fn lose_login(&self, fault: fn(&FaultyStorage)) {
        let context = self.cluster.member(0).context();
        visit(context).await;
        report(context).await;
        sleep(5 * SECOND).await;
        fault(&self.old_login);
        report(context).await;
    }

    /// A member that hosts no kinds.
    fn gateway(&self, host: &str) -> ClusterConfigBuilder {
        let network = Arc::new(self.cluster.network().host(host));
        ClusterConfig::builder("test")
            .listen(format!("{host}:7"))
            .network(network)
            .storage(self.database.clone())
            .witness()
    }

    fn host(&self, host: &str) -> ClusterConfigBuilder {
        kinds().into_iter().fold(self.gateway(host), ClusterConfigBuilder::kind)
    }

    /// Like a backup, it also has the records of the members.
    async fn copy(&self) -> MemoryStorage {
        let copy = MemoryStorage::new();
        copy_storage(&self.database, &copy).await.unwrap();
        for record in [witness::record(), ownership::record()] {
            copy.replace(&record, None, self.database.load(&record).await.unwrap()).await.unwrap();
        }
        copy
    }

    async fn assert_taken_over_by(&self, successor: &ClusterContext, members: usize) {
        self.cluster.eventually("the old members are gone", |_| successor.topology().members().len() == members).await;
        // A discard would follow within this time.
        sleep(10 * SECOND).await;
        assert_eq!(visit(successor).await, [2; GRAINS]);
        assert_eq!(report(successor).await, [3; GRAINS]);
    }
}

fn refuse(storage: &FaultyStorage) {
    storage.before(async |_| Err(StorageError::Unavailable("wrong password".into())));
}

fn hang(storage: &FaultyStorage) {
    storage.before(async |_| pending().await);
}

#[tokio::test(start_paused = true)]
async fn members_withdraw_to_a_node_that_has_a_login() {
    for fault in [refuse, hang] {
        for (members, delay) in [(1, 10), (3, 10), (3, 0)] {
            let site = Site::start(members).await;
            site.lose_login(fault).await;
            sleep(delay * SECOND).await;
            let (_node, new) = ClusterActor::start_member(site.host("new").build().unwrap()).await.unwrap();
            site.assert_taken_over_by(&new, 1).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rollout_of_new_credentials_loses_nothing() {
    let mut site = Site::start(3).await;
    site.lose_login(refuse).await;
    sleep(10 * SECOND).await;
    let mut nodes = Vec::new();
    for old in 0..3 {
        nodes.push(ClusterActor::start_member(site.host(&format!("new{old}")).build().unwrap()).await.unwrap());
        site.cluster.shutdown(old).await.unwrap();
    }
    site.assert_taken_over_by(&nodes[0].1, 3).await;
}

#[tokio::test(start_paused = true)]
async fn members_withdraw_to_a_node_after_its_warm_up() {
    let site = Site::start(2).await;
    site.lose_login(refuse).await;
    sleep(10 * SECOND).await;
    let config = site.host("new").warm_up(8 * SECOND).build().unwrap();
    let (_node, new) = ClusterActor::start_member(config).await.unwrap();
    site.assert_taken_over_by(&new, 1).await;
}

#[tokio::test(start_paused = true)]
async fn member_without_memory_does_not_block_the_rollout() {
    let site = Site::start(2).await;
    let gateway = site.gateway("gateway").storage(site.old_login.clone());
    let _gateway = ClusterActor::start_member(gateway.build().unwrap()).await.unwrap();
    site.lose_login(refuse).await;
    sleep(10 * SECOND).await;
    let (_node, new) = ClusterActor::start_member(site.host("new").build().unwrap()).await.unwrap();
    site.assert_taken_over_by(&new, 1).await;
}

#[tokio::test(start_paused = true)]
async fn paused_members_evict_a_crashed_one_through_the_new_node() {
    let mut site = Site::start(3).await;
    site.lose_login(refuse).await;
    let context = site.cluster.member(2).context();
    let is_lost = |number: usize| context.owner(("room", &*number.to_string())).unwrap().id == context.id();
    let visits: Vec<_> = (0..GRAINS).map(|number| if is_lost(number) { 1 } else { 2 }).collect();
    site.cluster.crash(2).await;
    sleep(70 * SECOND).await;
    let (_node, new) = ClusterActor::start_member(site.host("new").build().unwrap()).await.unwrap();
    site.cluster.eventually("the old members are gone", |_| new.topology().members().len() == 1).await;
    assert_eq!(visit(&new).await, visits);
}

#[tokio::test(start_paused = true)]
async fn node_on_a_copy_starts_only_with_a_confirmation() {
    let site = Site::start(2).await;
    site.lose_login(refuse).await;
    sleep(10 * SECOND).await;
    let copy = site.copy().await;
    let member = site.cluster.member(0);

    let unconfirmed = site.host("preview").storage(copy.clone());
    let error = ClusterActor::start_member(unconfirmed.build().unwrap()).await.unwrap_err().to_string();
    assert!(error.contains("same_database_as") && error.contains(&member.id().to_string()), "{error}");
    assert!(!member.saw(|event| matches!(event, ClusterEvent::Isolated)));

    let confirmed = site.host("new").storage(copy).same_database_as(member.id());
    let (_node, new) = ClusterActor::start_member(confirmed.build().unwrap()).await.unwrap();
    site.assert_taken_over_by(&new, 1).await;
}

#[tokio::test(start_paused = true)]
async fn refused_gateway_pauses_no_member() {
    let site = Site::start(2).await;
    site.lose_login(refuse).await;
    sleep(5 * SECOND).await;
    let unconfirmed = site.gateway("gateway").storage(site.copy().await);
    ClusterActor::start_member(unconfirmed.build().unwrap()).await.unwrap_err();
    sleep(5 * SECOND).await;
    assert_eq!(visit(site.cluster.member(0).context()).await, [2; GRAINS]);
}

#[tokio::test(start_paused = true)]
async fn node_that_is_refused_while_it_joins_replaces_no_member() {
    let site = Site::start(2).await;
    site.lose_login(hang).await;
    let unconfirmed = site.host("preview").storage(site.copy().await);
    ClusterActor::start_member(unconfirmed.build().unwrap()).await.unwrap_err();
    let (_node, new) = ClusterActor::start_member(site.host("new").build().unwrap()).await.unwrap();
    site.assert_taken_over_by(&new, 1).await;
}

#[tokio::test(start_paused = true)]
async fn hanging_operations_do_not_outlast_a_challenge() {
    for delay in (0..10).map(|tenths| SECOND * tenths / 10) {
        let mut site = Site::start(2).await;
        let context = site.cluster.member(1).context();
        let is_lost = |number: usize| context.owner(("room", &*number.to_string())).unwrap().id == context.id();
        let visits: Vec<_> = (0..GRAINS).map(|number| if is_lost(number) { 1 } else { 2 }).collect();
        visit(context).await;
        sleep(5 * SECOND + delay).await;
        // The motion against the crashed member hangs, and then each read.
        hang(&site.old_login);
        site.cluster.crash(1).await;
        let (_node, new) = ClusterActor::start_member(site.host("new").build().unwrap()).await.unwrap();
        site.cluster.eventually("the old members are gone", |_| new.topology().members().len() == 1).await;
        assert_eq!(visit(&new).await, visits, "{delay:?}");
    }
}
