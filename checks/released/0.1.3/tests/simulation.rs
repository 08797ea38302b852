//! `simulate` passes a correct client, and finds the mistake of one that retries without an idempotency key.

use gristmill_testkit::{FaultKind, World, WorldBuilder};

use super::van::*;

/// Keeps the tests short.
fn with_only_crashes() -> WorldBuilder {
    use FaultKind::*;
    let others = [Stall, Network, ClockSkew, Commit, Outage, Restart, Rollback];
    others.into_iter().fold(World::builder().seeds(1), WorldBuilder::without_fault)
}

fn deliver(has_key: bool) {
    with_only_crashes().simulate(async |world| {
        let context = world.start(1, [Log::default().kind()]).await;
        let van = VanClient::new(&context, "van");
        world.retry(|| if has_key { van.deliver().once("key") } else { van.deliver() }).await;
        world.settle().await;
        assert_eq!(van.position().await, Ok(10), "delivered twice");
    });
}

#[test]
fn retry_with_a_key_passes() {
    deliver(true);
}

#[test]
#[should_panic(expected = "delivered twice")]
fn retry_without_a_key_is_found() {
    deliver(false);
}
