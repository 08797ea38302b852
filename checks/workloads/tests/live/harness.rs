//! Runs a scripted test, and waits in simulated time.

use std::time::Duration;

use gristmill::monitoring::MetricsSnapshot;
use gristmill::{ClusterContext, ClusterIdentity, OnEviction};
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once, seeds_or};
use gristmill_testkit::{World, WorldBuilder};
use tokio::time::sleep;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);

/// Runs a test with only the faults that it injects. `GRISTMILL_SEEDS` repeats it with other schedules.
pub(crate) fn run(test: impl AsyncFn(&World) + Sync) {
    run_with(World::builder, test);
}

/// Like [`run`], for a test that makes random choices.
pub(crate) fn run_seeds(count: u64, test: impl AsyncFn(&World) + Sync) {
    for seed in seeds_or(count) {
        run_once(World::builder(), seed, &test);
    }
}

pub(crate) fn run_with(builder: impl Fn() -> WorldBuilder, test: impl AsyncFn(&World) + Sync) {
    for seed in seeds_or(1) {
        run_once(builder(), seed, &test);
    }
}

pub(crate) fn without_database() -> WorldBuilder {
    World::builder().without_database()
}

pub(crate) fn without_witness() -> WorldBuilder {
    World::builder().without_witness()
}

pub(crate) fn with_rejoin() -> WorldBuilder {
    World::builder().configure(|config| config.on_eviction(OnEviction::Rejoin))
}

/// Waits for a condition, for at most this much simulated time.
pub(crate) async fn eventually(world: &World, limit: Duration, what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let end = world.elapsed() + limit;
    while !condition().await {
        assert!(world.elapsed() < end, "not within {limit:?}: {what}");
        sleep((limit / 50).min(SECOND / 5)).await;
    }
}

/// Returns once the fault has begun.
pub(crate) async fn inject(world: &World, action: Action, member: usize, duration: Duration) {
    world.inject(Fault::new(action, member, duration));
    // The engine begins faults at this interval.
    sleep(Duration::from_millis(10)).await;
}

/// The number of the member that owns a grain. All members must be running.
pub(crate) async fn owner_of(world: &World, context: &ClusterContext, grain: impl Into<ClusterIdentity>) -> usize {
    let owner = context.owner(grain.into()).unwrap().address;
    let mut member = 0;
    while world.spawn_on(member, async |context| context.address().clone()).await.unwrap() != owner {
        member += 1;
    }
    member
}

pub(crate) async fn metrics_of(world: &World, member: usize) -> MetricsSnapshot {
    world.spawn_on(member, async |context| context.metrics().unwrap()).await.unwrap()
}
