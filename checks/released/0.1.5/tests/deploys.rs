//! The settings that keep the memory of movable grains through a deploy.

use std::sync::Arc;

use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, Kind, MemoryNetwork, Shutdown, Unhealthy};
use gristmill_testkit::{FaultKind, TestCluster, World, WorldBuilder};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::grains::SECOND;
use crate::becomes;

const ROOMS: u32 = 16;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    is_open: bool,
}

#[gristmill::grain(memory, movable)]
impl Room {
    fn open(&mut self) {
        self.is_open = true;
    }

    fn is_open(&self) -> bool {
        self.is_open
    }
}

/// A version that cannot decode the state.
mod incompatible {
    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    pub struct Room {
        title: String,
    }

    #[gristmill::grain(memory, movable)]
    impl Room {
        fn is_open(&self) -> bool {
            false
        }
    }
}

fn kind() -> Kind {
    Kind::of::<Room>().idle_after(None)
}

async fn start(network: &MemoryNetwork, port: u16, kind: Kind) -> (Cluster, ClusterContext) {
    let config = ClusterConfig::builder("game").network(Arc::new(network.host("localhost")));
    let config = config.listen(format!("localhost:{port}")).seeds(["localhost:1"]).kind(kind);
    ClusterActor::start_member(config.build().unwrap()).await.unwrap()
}

async fn open_rooms(context: &ClusterContext, rooms: u32) {
    for room in 0..rooms {
        RoomClient::new(context, room.to_string()).open().await.unwrap();
    }
}

async fn assert_open(context: &ClusterContext, rooms: u32) {
    for room in 0..rooms {
        assert!(RoomClient::new(context, room.to_string()).is_open().await.unwrap(), "a room was reset");
    }
}

/// Returns one of many names that this member owns.
fn own_room(context: &ClusterContext) -> Option<String> {
    let is_own = |name: &String| context.owner(("room", name.as_str())).is_some_and(|owner| owner.id == context.id());
    (0..4 * ROOMS).map(|room| room.to_string()).find(is_own)
}

#[tokio::test(start_paused = true)]
async fn member_takes_no_grains_during_its_warm_up() {
    let mut cluster = TestCluster::builder().kind(kind()).start().await;
    let start = Instant::now();
    let new = cluster.add_member_with(|config| config.warm_up(30 * SECOND)).await;
    let context = cluster.member(new).context();
    open_rooms(context, ROOMS).await;
    assert_eq!(context.health(), Err(Unhealthy::WarmingUp));
    becomes(async || own_room(context).is_some(), true).await;
    assert!(start.elapsed() >= 30 * SECOND);
    becomes(async || context.health(), Ok(())).await;
    assert_open(context, ROOMS).await;
}

#[tokio::test(start_paused = true)]
async fn first_member_has_no_warm_up() {
    let cluster = TestCluster::builder().kind(kind()).configure(|config| config.warm_up(300 * SECOND)).start().await;
    becomes(async || cluster.member(0).context().health(), Ok(())).await;
}

#[tokio::test(start_paused = true)]
async fn last_host_waits_for_a_successor() {
    let network = MemoryNetwork::new();
    let (old, context) = start(&network, 1, kind()).await;
    open_rooms(&context, ROOMS).await;
    let successor = async {
        becomes(async || context.health().is_err(), true).await;
        start(&network, 2, kind()).await
    };
    let shutdown = old.shutdown(Shutdown::graceful(17 * SECOND).wait_for_successor());
    let (result, (_new, context)) = tokio::join!(shutdown, successor);
    result.unwrap();
    assert_open(&context, ROOMS).await;
}

#[tokio::test(start_paused = true)]
async fn rollback_finds_the_state_that_could_not_start() {
    let network = MemoryNetwork::new();
    let (_old, old_context) = start(&network, 1, kind()).await;
    open_rooms(&old_context, 4 * ROOMS).await;
    let (new, context) = start(&network, 2, Kind::of::<incompatible::Room>().idle_after(None)).await;
    becomes(async || own_room(&context).is_some(), true).await;
    RoomClient::new(&context, own_room(&context).unwrap()).is_open().await.unwrap_err();
    becomes(async || matches!(context.health(), Err(Unhealthy::MovedState(_))), true).await;

    new.shutdown(Shutdown::graceful(17 * SECOND)).await.unwrap();
    assert_open(&old_context, 4 * ROOMS).await;
}

/// The extra member takes at least one of these rooms in one of the runs.
fn simulate(builder: WorldBuilder) {
    builder.only_rolling_restarts().seeds(0).simulate(async |world| {
        let context = world.start(1, [kind()]).await;
        open_rooms(&context, 4).await;
        world.settle().await;
        assert_open(&context, 4).await;
    });
}

#[test]
#[should_panic(expected = "a room was reset")]
fn simulation_finds_the_loss_to_a_crashing_version() {
    simulate(World::builder().without_fault(FaultKind::Restart).crashing_version());
}

#[test]
fn warm_up_prevents_the_loss_to_a_crashing_version() {
    let builder = World::builder().without_fault(FaultKind::Restart).crashing_version();
    simulate(builder.configure(|config| config.warm_up(2 * SECOND)));
}

#[test]
fn memory_survives_simulated_surges() {
    let builder = World::builder().surges().shutdown(Shutdown::graceful(17 * SECOND).wait_for_successor());
    builder.only_rolling_restarts().seeds(2).simulate(async |world| {
        let context = world.start(2, [kind()]).await;
        let room = RoomClient::new(&context, "0");
        world.retry(|| room.open()).await;
        world.settle().await;
        assert_open(&context, 1).await;
    });
}
