//! A new member hosts no grain until its warm-up has passed. These tests start each member themselves.

use std::sync::Arc;
use std::time::Duration;

use gristmill::storage::MemoryStorage;
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, Kind, MemoryNetwork, Shutdown,
    StartError, Unhealthy,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{MINUTE, SECOND, run};

const WARM_UP: Duration = Duration::from_secs(30);
const ROOMS: usize = 60;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    visits: u32,
}

#[gristmill::grain(memory, movable)]
impl Room {
    fn visit(&mut self) -> u32 {
        self.visits += 1;
        self.visits
    }
}

#[derive(Default, Clone)]
struct Counter {
    count: u32,
}

#[gristmill::grain(memory)]
impl Counter {
    async fn add_after(&mut self, delay: Duration) -> u32 {
        sleep(delay).await;
        self.count += 1;
        self.count
    }
}

struct Site {
    network: MemoryNetwork,
    witness: Option<MemoryStorage>,
}

impl Site {
    fn with_seeds() -> Self {
        Self { network: MemoryNetwork::new(), witness: None }
    }

    fn both() -> [Self; 2] {
        [Self::with_seeds(), Self { witness: Some(MemoryStorage::new()), ..Self::with_seeds() }]
    }

    fn config(&self, host: &str) -> ClusterConfigBuilder {
        let config = ClusterConfig::builder("rooms")
            .network(Arc::new(self.network.host(host)))
            .listen(format!("{host}:7"))
            .warm_up(WARM_UP)
            .kind(Kind::of::<Room>());
        match &self.witness {
            Some(storage) => config.storage(storage.clone()).witness(),
            None => config.seeds(["a:7"]),
        }
    }
}

async fn start(config: ClusterConfigBuilder) -> (Cluster, ClusterContext) {
    ClusterActor::start_member(config.build().unwrap()).await.unwrap()
}

async fn until(condition: impl Fn() -> bool) {
    let reached = async {
        while !condition() {
            sleep(SECOND / 20).await;
        }
    };
    timeout(MINUTE, reached).await.unwrap();
}

/// Visits each room, and counts those that do not have this many visits afterwards.
async fn lost_rooms(context: &ClusterContext, visits: u32) -> usize {
    let mut lost = 0;
    for room in 0..ROOMS {
        lost += usize::from(RoomClient::new(context, room.to_string()).visit().await.unwrap() != visits);
    }
    lost
}

fn owned_rooms(context: &ClusterContext) -> usize {
    (0..ROOMS).filter(|room| context.owner(("room", room.to_string())).unwrap().id == context.id()).count()
}

async fn rooms_lost_in_a_crash_loop(site: Site, warm_up: Duration) -> usize {
    let (_a, context) = start(site.config("a")).await;
    let (_b, second) = start(site.config("b")).await;
    until(|| second.health().is_ok()).await;
    assert_eq!(lost_rooms(&context, 1).await, 0);
    for _ in 0..5 {
        let (crashing, _) = start(site.config("c").warm_up(warm_up)).await;
        sleep(2 * SECOND).await;
        crashing.shutdown(Shutdown::immediate()).await.unwrap();
        until(|| context.topology().members().len() == 2).await;
    }
    lost_rooms(&context, 2).await
}

#[test]
fn crash_loop_loses_rooms_only_without_a_warm_up() {
    run(async |_| {
        for site in Site::both() {
            assert_eq!(rooms_lost_in_a_crash_loop(site, WARM_UP).await, 0);
        }
        assert!(rooms_lost_in_a_crash_loop(Site::with_seeds(), Duration::ZERO).await > ROOMS / 2);
    });
}

#[tokio::test(start_paused = true)]
async fn rooms_move_under_load_when_the_warm_up_has_passed() {
    for site in Site::both() {
        let (_a, first) = start(site.config("a")).await;
        assert_eq!(first.health(), Ok(()), "the first member does not wait");
        let ((_b, second), (_c, third)) = tokio::join!(start(site.config("b")), start(site.config("c")));
        let started = Instant::now();
        sleep(WARM_UP - 3 * SECOND).await;
        assert_eq!(second.health(), Err(Unhealthy::WarmingUp));
        assert_eq!(owned_rooms(&first), ROOMS);

        let mut visits = 0;
        while started.elapsed() < WARM_UP + SECOND {
            for context in [&first, &second, &third] {
                visits += 1;
                assert_eq!(lost_rooms(context, visits).await, 0);
                sleep(SECOND / 20).await;
            }
        }
        for context in [second, third] {
            assert_eq!(context.health(), Ok(()));
            assert!(owned_rooms(&context) > 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_begins_in_the_warm_up_continues_after_it() {
    let site = Site::with_seeds();
    let config = |host| site.config(host).kind(Kind::of::<Counter>().local());
    let (_a, first) = start(config("a")).await;
    let (_b, second) = start(config("b")).await;
    let id = second.id();
    second.gossip().set("zone", &7_u32).await.unwrap();
    let mut streams = Vec::new();
    for topic in 0..10 {
        streams.push(second.subscribe::<u32>(topic.to_string()).await.unwrap());
    }

    sleep(WARM_UP - SECOND).await;
    assert_eq!(second.health(), Err(Unhealthy::WarmingUp));
    let counter = CounterClient::new(&second, "a");
    assert_eq!(counter.add_after(3 * SECOND).await, Ok(1));
    assert_eq!(second.health(), Ok(()));

    assert_eq!(counter.add_after(Duration::ZERO).await, Ok(2));
    assert_eq!(CounterClient::new(&first, "a").add_after(Duration::ZERO).await, Ok(1));
    assert_eq!(first.gossip().get::<u32>("zone").await.unwrap(), [(id, 7)].into());
    for (topic, stream) in streams.iter_mut().enumerate() {
        first.publish(topic.to_string(), 1_u32).await.unwrap();
        assert_eq!(timeout(SECOND, stream.receive()).await.unwrap().unwrap().unwrap(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn new_kind_is_hosted_while_the_others_wait() {
    let site = Site::with_seeds();
    let (_a, first) = start(site.config("a")).await;
    let (_b, second) = start(site.config("b").kind(Kind::of::<Counter>())).await;
    assert_eq!(lost_rooms(&first, 1).await, 0);
    assert_eq!(CounterClient::new(&second, "a").add_after(Duration::ZERO).await, Ok(1));
    assert_eq!(owned_rooms(&second), 0);

    until(|| second.health().is_ok()).await;
    assert_eq!(CounterClient::new(&first, "a").add_after(Duration::ZERO).await, Ok(2));
    assert_eq!(lost_rooms(&first, 2).await, 0);
}

#[tokio::test(start_paused = true)]
async fn shutdown_of_the_last_host_ends_the_warm_up() {
    for site in Site::both() {
        let (old, first) = start(site.config("a")).await;
        assert_eq!(lost_rooms(&first, 1).await, 0);
        let (_b, second) = start(site.config("b")).await;
        old.shutdown(Shutdown::graceful(8 * SECOND)).await.unwrap();
        assert_eq!(second.health(), Ok(()));
        assert_eq!(lost_rooms(&second, 2).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_joins_in_a_shutdown_gets_the_rooms() {
    for site in Site::both() {
        let config = |host| site.config(host).kind(Kind::of::<Counter>());
        let (old, first) = start(config("a")).await;
        assert_eq!(lost_rooms(&first, 1).await, 0);
        CounterClient::new(&first, "a").add_after(3 * SECOND).one_way().await.unwrap();
        sleep(SECOND / 10).await;
        let (stopped, (_b, second)) = tokio::join!(old.shutdown(Shutdown::graceful(MINUTE)), async {
            sleep(SECOND / 2).await;
            start(config("b")).await
        });
        stopped.unwrap();
        assert_eq!(lost_rooms(&second, 2).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn crash_of_the_last_host_ends_the_warm_up() {
    let [_, site] = Site::both();
    let (old, _) = start(site.config("a")).await;
    let (_b, second) = start(site.config("b").warm_up(Duration::MAX)).await;
    old.shutdown(Shutdown::immediate()).await.unwrap();
    until(|| second.health().is_ok()).await;
    assert_eq!(lost_rooms(&second, 1).await, 0);
}

#[test]
fn refused_drain_ends_no_warm_up() {
    run(async |_| {
        let site = Site::with_seeds();
        let (_a, first) = start(site.config("a")).await;
        let (_b, second) = start(site.config("b").warm_up(Duration::ZERO)).await;
        let (_c, third) = start(site.config("c").warm_up(Duration::MAX)).await;
        sleep(SECOND).await;
        let drain = async |member: &ClusterContext| member.operator("test").drain(member.id()).await;
        let (one, other) = tokio::join!(drain(&first), drain(&second));
        assert!(one.is_err() || other.is_err());
        sleep(SECOND).await;
        assert_eq!(third.health(), Err(Unhealthy::WarmingUp));
    });
}

#[tokio::test(start_paused = true)]
async fn rejoin_has_no_warm_up() {
    let site = Site::with_seeds();
    let (_a, first) = start(site.config("a")).await;
    let (_b, second) = start(site.config("b")).await;
    until(|| second.health().is_ok()).await;
    let drained = first.operator("test").drain(second.id()).await.unwrap();
    first.operator("test").host(drained.id).await.unwrap();
    assert!(owned_rooms(&first) < ROOMS);
}

#[tokio::test(start_paused = true)]
async fn other_storage_still_fails_the_start() {
    let site = Site::with_seeds();
    let _first = start(site.config("a").storage(MemoryStorage::new())).await;
    // Only a member with a later id compares its backend, and ids begin with the real time.
    std::thread::sleep(Duration::from_millis(2));
    let started = ClusterActor::start_member(site.config("b").storage(MemoryStorage::new()).build().unwrap()).await;
    assert!(matches!(started, Err(StartError::OtherStorage { .. })), "{started:?}");
}
