//! A new member cannot start the rooms that it takes over.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gristmill::monitoring::Unhealthy;
use gristmill::{CallError, Cluster, ClusterActor, ErrorCode, GrainError, MemoryNetwork, Shutdown};
use serde::{Deserialize, Serialize};

use super::grains::Refused;
use super::*;
use crate::harness::run;

const ROOMS: u32 = 60;

/// It has a new field without a default, and lacks some that the old version needs.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Incompatible {
    count: u32,
    title: String,
}

#[gristmill::grain(memory, movable, kind = "room")]
impl Incompatible {
    fn run(&mut self, steps: Vec<Step>) {
        self.count += u32::from(!steps.is_empty());
    }

    fn count(&self) -> u32 {
        self.count
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Dependent {
    count: u32,
}

#[derive(Default, Clone)]
struct Dependency {
    is_up: Arc<AtomicBool>,
}

#[gristmill::grain(memory, movable, kind = "room")]
impl Dependent {
    #[call(on_activate)]
    fn start(&mut self, dependency: &Dependency) -> Result<(), Refused> {
        if dependency.is_up.load(Ordering::Relaxed) { Ok(()) } else { Err(Refused) }
    }

    fn count(&self) -> u32 {
        self.count
    }
}

/// It has a wrong address of a service.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Misconfigured {
    count: u32,
}

#[gristmill::grain(memory, movable, kind = "room")]
impl Misconfigured {
    #[call(on_activate)]
    fn start(&mut self) -> Result<(), CallError> {
        Err(GrainError::new(ErrorCode::Unavailable, "no route to the service").into())
    }

    fn count(&self) -> u32 {
        self.count
    }
}

struct Pod {
    cluster: Cluster,
    context: ClusterContext,
}

impl Pod {
    async fn start(network: &MemoryNetwork, number: u32, kind: Kind) -> Self {
        Self::start_exactly(network, number, kind.idle_after(None)).await
    }

    /// Returns when it has taken over its share.
    async fn start_exactly(network: &MemoryNetwork, number: u32, kind: Kind) -> Self {
        let host = format!("host{number}");
        let config = ClusterConfig::builder("test").network(Arc::new(network.host(&host))).listen(format!("{host}:7"));
        let config = config.seeds(["host0:7"]).kind(kind);
        let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        sleep(SECOND).await;
        Self { cluster, context }
    }

    async fn stop(self) {
        self.cluster.shutdown(Shutdown::graceful(8 * SECOND)).await.unwrap();
        sleep(SECOND).await;
    }

    fn room(&self, number: u32) -> RoomClient {
        RoomClient::new(&self.context, number.to_string())
    }

    fn owns(&self, number: u32) -> bool {
        self.context.owner(("room", number.to_string())).unwrap().id == self.context.id()
    }

    async fn fill_rooms(&self) {
        for number in 0..ROOMS {
            self.room(number).run(vec![Step::Add(number + 1)]).await.unwrap();
        }
    }

    async fn assert_rooms(&self) {
        for number in 0..ROOMS {
            assert_eq!(self.room(number).count().await, Ok(number + 1));
        }
    }

    #[track_caller]
    fn assert_unready(&self, cause: &str) {
        let health = self.context.health();
        assert!(matches!(&health, Err(Unhealthy::MovedState(text)) if text.contains(cause)), "{health:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_of_an_incompatible_version_finds_every_room() {
    let network = MemoryNetwork::default();
    let old = Pod::start(&network, 0, plain(Events::default())).await;
    old.fill_rooms().await;

    let new = Pod::start(&network, 1, Kind::of::<Incompatible>()).await;
    let moved = (0..ROOMS).find(|number| new.owns(*number)).unwrap();
    for _ in 0..3 {
        let error = old.room(moved).count().await.unwrap_err();
        assert!(error.to_string().contains("missing field `title`"), "{error}");
        new.assert_unready("missing field `title`");
        sleep(2 * MINUTE).await;
    }

    new.stop().await;
    old.assert_rooms().await;
    assert_eq!(old.context.health(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn member_becomes_ready_once_on_activate_succeeds() {
    let network = MemoryNetwork::default();
    let old = Pod::start(&network, 0, plain(Events::default())).await;
    old.fill_rooms().await;

    let dependency = Dependency::default();
    let new = Pod::start(&network, 1, Kind::with::<Dependent>(dependency.clone())).await;
    sleep(SECOND).await;
    new.assert_unready("refused");

    dependency.is_up.store(true, Ordering::Relaxed);
    sleep(5 * SECOND).await;
    assert_eq!(new.context.health(), Ok(()));
    old.assert_rooms().await;
}

#[tokio::test(start_paused = true)]
async fn transient_error_stops_a_rollout_too() {
    let network = MemoryNetwork::default();
    let old = Pod::start(&network, 0, plain(Events::default())).await;
    old.fill_rooms().await;

    let new = Pod::start(&network, 1, Kind::of::<Misconfigured>()).await;
    new.assert_unready("no route to the service");
    new.stop().await;
    old.assert_rooms().await;
}

#[tokio::test(start_paused = true)]
async fn room_that_cannot_start_counts_only_while_it_is_called() {
    let network = MemoryNetwork::default();
    let old = Pod::start(&network, 0, plain(Events::default())).await;
    old.fill_rooms().await;

    let new = Pod::start_exactly(&network, 1, Kind::with::<Dependent>(Dependency::default()).idle_after(MINUTE)).await;
    let moved = Vec::from_iter((0..ROOMS).filter(|number| new.owns(*number)));
    for _ in 0..4 {
        old.room(moved[0]).count().await.unwrap_err();
        sleep(MINUTE * 5 / 6).await;
        new.assert_unready("refused");
    }

    sleep(MINUTE / 3).await;
    assert_eq!(new.context.health(), Ok(()));
    old.room(moved[1]).count().await.unwrap_err();
    new.assert_unready("refused");

    sleep(2 * MINUTE).await;
    new.stop().await;
    old.assert_rooms().await;
}

#[tokio::test(start_paused = true)]
async fn member_becomes_ready_once_its_rooms_are_given_up() {
    let network = MemoryNetwork::default();
    let old = Pod::start(&network, 0, plain(Events::default())).await;
    old.fill_rooms().await;

    let new = Pod::start(&network, 1, Kind::of::<Incompatible>()).await;
    for number in (0..ROOMS).filter(|number| new.owns(*number)) {
        new.assert_unready("missing field");
        old.context.grain(("room", number.to_string())).deactivate().await.unwrap();
        assert_eq!(old.room(number).count().await, Ok(0));
    }
    assert_eq!(new.context.health(), Ok(()));
}

#[test]
fn rooms_of_the_bad_version_make_no_other_member_unready() {
    run(async |_| {
        let network = MemoryNetwork::default();
        let old = Pod::start(&network, 0, plain(Events::default())).await;
        let new = Pod::start(&network, 1, Kind::of::<Incompatible>()).await;
        old.fill_rooms().await;
        let created = Vec::from_iter((0..ROOMS).filter(|number| new.owns(*number)));

        new.stop().await;
        let added = Pod::start(&network, 2, plain(Events::default())).await;
        for pod in [&old, &added] {
            let number = created.iter().find(|number| pod.owns(**number)).unwrap();
            pod.room(*number).count().await.unwrap_err();
            assert_eq!(pod.context.health(), Ok(()));
        }
    });
}

#[tokio::test(start_paused = true)]
async fn member_becomes_ready_once_its_rooms_cannot_return() {
    let network = MemoryNetwork::default();
    let old = Pod::start(&network, 0, plain(Events::default())).await;
    old.fill_rooms().await;

    let new = Pod::start(&network, 1, Kind::of::<Incompatible>()).await;
    new.assert_unready("missing field");
    old.stop().await;
    assert_eq!(new.context.health(), Ok(()));
}
