//! Memory waits for a host, if all hosts drain or shut down at once.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::monitoring::OperatorError;
use gristmill::pubsub::Topic;
use gristmill::storage::MemoryStorage;
use gristmill::{
    CallError, ClusterActor, ClusterConfig, ClusterConfigBuilder, GrainClient as _, Kind, MemoryNetwork, Shutdown, Turn,
};
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Host;
use super::lobby::{Script, add};
use crate::harness::{MINUTE, SECOND, run};

const GRAINS: u64 = 10;
const GRACE: Duration = Duration::from_secs(17);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    count: u64,
}

#[gristmill::grain(memory, movable)]
impl Room {
    fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Meter {
    count: u64,
}

#[gristmill::grain]
impl Meter {
    #[call(write_behind)]
    fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}

const NEWS: Topic<u64> = Topic::at_most_once("news");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Reader {
    messages: u64,
}

#[gristmill::grain]
impl Reader {
    fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&NEWS);
    }

    #[call(subscriber)]
    fn read(&mut self, number: u64) {
        self.messages += number;
    }

    #[call(on_deactivate)]
    async fn close(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        MeterClient::new(turn, "hooks").add().await.map(drop)
    }
}

struct Site {
    network: MemoryNetwork,
    storage: MemoryStorage,
    has_witness: bool,
}

/// Runs a test with seeds, and with the witness.
fn on_each_site(test: impl AsyncFn(&Site) + Sync) {
    for has_witness in [false, true] {
        println!("witness: {has_witness}");
        run(async |_| test(&Site { network: MemoryNetwork::new(), storage: MemoryStorage::new(), has_witness }).await);
    }
}

impl Site {
    fn config(&self, name: &str) -> ClusterConfigBuilder {
        let config = ClusterConfig::builder("test").network(Arc::new(self.network.host(name)));
        let config = config.listen(format!("{name}:7")).storage(self.storage.clone());
        let config = config.kind(Script::default().kind().idle_after(None)).kind(Kind::of::<Room>().idle_after(None));
        let config = config.kind(Kind::of::<Meter>().write_behind_delay(10 * SECOND));
        if self.has_witness { config.witness() } else { config.seeds(["a:7", "b:7", "c:7", "x:7", "y:7"]) }
    }

    /// Starts members whose grains have counted one call.
    async fn start(&self, names: &[&str]) -> Vec<Host> {
        let mut hosts = Vec::new();
        for name in names {
            hosts.push(start(self.config(name)).await);
            sleep(SECOND).await;
        }
        assert_count(&hosts[0], 1).await;
        hosts
    }
}

async fn start(config: ClusterConfigBuilder) -> Host {
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    Host { cluster, context }
}

async fn after<T>(delay: Duration, work: impl Future<Output = T>) -> T {
    sleep(delay).await;
    work.await
}

/// Returns how long the shutdown has taken.
async fn replace(host: &Host) -> Duration {
    let begun = Instant::now();
    host.cluster.shutdown(Shutdown::graceful(GRACE).wait_for_successor()).await.unwrap();
    begun.elapsed()
}

async fn drain(host: &Host) -> Result<(), OperatorError> {
    host.context.operator("test").drain(host.context.id()).await.map(drop)
}

/// Calls each grain once more.
async fn assert_count(Host { context, .. }: &Host, count: u64) {
    for name in 0..GRAINS {
        assert_eq!(RoomClient::new(context, name.to_string()).add().deadline(MINUTE).await, Ok(count));
        assert_eq!(MeterClient::new(context, name.to_string()).add().await, Ok(count));
        assert_eq!(add(context, name).await, count);
    }
}

#[test]
fn last_two_hosts_do_not_both_drain() {
    for gap in [0, 1, 20].map(Duration::from_millis) {
        on_each_site(async |site| {
            let hosts = site.start(&["a", "b"]).await;
            let (first, second) = tokio::join!(drain(&hosts[0]), after(gap, drain(&hosts[1])));
            assert_count(&hosts[0], 2).await;
            assert!(matches!(first.and(second), Err(OperatorError::LastHost { .. })));
        });
    }
}

#[test]
fn memory_survives_if_all_members_are_replaced_at_once() {
    for (gap, warm_up) in [(Duration::ZERO, Duration::ZERO), (Duration::ZERO, MINUTE), (SECOND / 3, MINUTE)] {
        on_each_site(async |site| {
            let old = site.start(&["a", "b", "c"]).await;
            let shutdowns = old.iter().zip(0_u32..).map(|(host, position)| after(gap * position, replace(host)));
            let starts = [(2, "x"), (3, "y")]
                .map(|(seconds, name)| after(seconds * SECOND, start(site.config(name).warm_up(warm_up))));
            let (times, new) = tokio::join!(join_all(shutdowns), join_all(starts));
            assert_count(&new[0], 2).await;
            assert!(times.iter().all(|time| *time < 6 * SECOND), "{times:?}");
        });
    }
}

#[test]
fn changes_that_cannot_be_stored_wait_for_a_successor() {
    on_each_site(async |site| {
        let storage = FaultyStorage::new(site.storage.clone());
        let old = start(site.config("a").storage(storage.clone())).await;
        assert_count(&old, 1).await;
        storage.before(async |operation: StorageOperation| {
            let StorageOperation::Commit(commit) = operation else { return Ok(()) };
            if commit.state.is_some_and(|state| state.grain.kind == MeterClient::KIND) {
                std::future::pending::<()>().await;
            }
            Ok(())
        });
        let (time, new) = tokio::join!(replace(&old), after(2 * SECOND, start(site.config("x"))));
        assert_count(&new, 2).await;
        assert!(time < 10 * SECOND, "{time:?}");
    });
}

#[test]
fn drain_during_the_shutdown_of_the_other_host_is_undone() {
    for gap in [0, 1, 500].map(Duration::from_millis) {
        on_each_site(async |site| {
            let hosts = site.start(&["a", "b"]).await;
            drop(tokio::join!(drain(&hosts[0]), after(gap, replace(&hosts[1]))));
            assert_count(&hosts[0], 2).await;
        });
    }
}

#[test]
fn member_that_does_not_respond_is_no_successor() {
    on_each_site(async |site| {
        let hosts = site.start(&["a", "b"]).await;
        let context = &hosts[0].context;
        let is_here = |name: &u64| context.owner(("lobby", name.to_string())).unwrap().id == context.id();
        let name = (GRAINS..1_000).find(is_here).unwrap();
        add(context, name).await;
        site.network.partition("a", "b");
        hosts[1].cluster.shutdown(Shutdown::immediate()).await.unwrap();
        let (_, new) = tokio::join!(replace(&hosts[0]), after(2 * SECOND, start(site.config("x"))));
        assert_eq!(add(&new.context, name).await, 2);
    });
}

#[test]
fn drain_is_refused_if_the_other_host_has_just_failed() {
    on_each_site(async |site| {
        let hosts = site.start(&["a", "b"]).await;
        let context = &hosts[0].context;
        let is_here = |name: &u64| context.owner(("lobby", name.to_string())).unwrap().id == context.id();
        let name = (GRAINS..1_000).find(is_here).unwrap();
        add(context, name).await;
        site.network.partition("a", "b");
        hosts[1].cluster.shutdown(Shutdown::immediate()).await.unwrap();
        let drained = drain(&hosts[0]).await;
        assert_eq!(add(context, name).await, 2);
        assert!(matches!(drained, Err(OperatorError::LastHost { .. })), "{drained:?}");
    });
}

#[test]
fn wait_ends_in_time_if_only_a_drained_member_remains() {
    on_each_site(async |site| {
        let hosts = site.start(&["a", "b"]).await;
        drain(&hosts[1]).await.unwrap();
        assert!(replace(&hosts[0]).await < GRACE + 2 * SECOND);
        assert_eq!(hosts[0].lost(), 2 * GRAINS);
    });
}

#[test]
fn member_without_memory_does_not_wait() {
    on_each_site(async |site| {
        let host = start(site.config("a")).await;
        MeterClient::new(&host.context, "a").add().await.unwrap();
        assert!(replace(&host).await < 2 * SECOND);
    });
}

#[test]
fn parcel_does_not_start_on_a_host_of_another_cluster() {
    run(async |_| {
        let network = MemoryNetwork::new();
        let config = |name: &str| {
            let config = ClusterConfig::builder("test").network(Arc::new(network.host(name)));
            config.listen(format!("{name}:7")).kind(Script::default().kind())
        };
        let old = start(config("a").seeds(["a:7", "x:7"])).await;
        add(&old.context, 0).await;
        // Clusters are told apart by the microsecond of their formation.
        sleep(SECOND).await;
        network.partition("a", "x");
        let (time, new) = tokio::join!(replace(&old), async {
            let new = start(config("x")).await;
            add(&new.context, 0).await;
            new.context.grain(("lobby", "0")).deactivate().await.unwrap();
            sleep(SECOND).await;
            network.heal();
            new
        });
        assert!(time < 10 * SECOND, "the clusters have not merged");
        assert_eq!(add(&new.context, 0).await, 1);
    });
}

#[test]
fn grain_that_starts_during_the_wait_can_call_in_its_hook() {
    on_each_site(async |site| {
        let host = start(site.config("a").kind(Kind::of::<Reader>())).await;
        assert_count(&host, 1).await;
        ReaderClient::new(&host.context, "a").listen().await.unwrap();
        sleep(SECOND).await;
        let (_, published) = tokio::join!(replace(&host), after(3 * SECOND, NEWS.publish(&host.context, &1)));
        published.unwrap();

        let next = start(site.config("a")).await;
        assert_eq!(MeterClient::new(&next.context, "hooks").add().await, Ok(3));
    });
}
