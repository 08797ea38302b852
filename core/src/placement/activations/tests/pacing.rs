//! The drains of a kind with an `on_deactivate`.

use super::*;
use crate::placement::DeactivationReason::{Idle, OwnershipMoved, ShuttingDown, Stopped, Unresponsive};
use crate::placement::activations::pacing::{CONCURRENT_DRAINS, QUEUED_PER_EXTRA_DRAIN, UNCONTENDED_DRAINS};

const LIMIT: u64 = CONCURRENT_DRAINS as u64;

fn active(grains: u64) -> DirectoryNode {
    let mut node = DirectoryNode::alone();
    node.output(InternalInput::PaceDrains(KIND.into()));
    for id in 1..=grains {
        node.output(Input::Requested(RequestId::new(id), identity(id)));
        node.output(Input::Activated(activation(id)));
    }
    node
}

fn idle(grains: u64) -> DirectoryNode {
    let mut node = active(grains);
    for id in 1..=grains {
        assert_eq!(node.idle(id).len(), usize::from(id <= LIMIT));
    }
    node
}

fn drain(id: u64, reason: DeactivationReason) -> Effect {
    Effect::Drain(activation(id), reason)
}

#[test]
fn end_of_a_drain_begins_the_next() {
    assert_eq!(idle(LIMIT + 2).ended(1, Idle)[1..], [drain(LIMIT + 1, Idle)]);
}

#[test]
fn timeout_of_a_queued_drain_counts_from_its_start() {
    let mut node = idle(LIMIT + 1);
    assert_eq!(node.elapse(500), Vec::from_iter((1..=LIMIT).map(stop).chain([drain(LIMIT + 1, Idle)])));
    assert_eq!(node.elapse(499), []);
    assert_eq!(node.elapse(1), [stop(LIMIT + 1)]);
}

#[test]
fn long_queue_raises_the_limit() {
    let mut node = active(LIMIT + QUEUED_PER_EXTRA_DRAIN as u64);
    assert_eq!(node.topology(2, [2]).len(), CONCURRENT_DRAINS + 1);
}

#[test]
fn awaited_or_stopped_grain_bypasses_the_queue() {
    let last = LIMIT + 2;
    for input in [
        Input::Requested(RequestId::new(0), identity(last)).into(),
        Input::Deactivate(activation(last), Stopped).into(),
        InternalInput::Expedite(activation(last)),
        InternalInput::DeactivateOnRequest(activation(last)),
    ] {
        let mut node = idle(last);
        assert_eq!(node.output(input).effects, [drain(last, Idle)]);
        assert!(node.elapse(500).contains(&stop(last)));
    }
}

#[test]
fn end_restarts_only_the_timeouts_of_later_drains() {
    let mut node = idle(LIMIT);
    node.later(400);
    node.ended(2, Idle);
    assert_eq!(node.elapse(100), [stop(1)]);
    node.ended(1, Unresponsive);
    assert_eq!(node.elapse(399), []);
    assert_eq!(node.elapse(1), Vec::from_iter((3..=LIMIT).map(stop)), "a forced stop is no progress");
}

#[test]
fn timeouts_of_a_few_drains_are_exact() {
    let mut node = idle(UNCONTENDED_DRAINS as u64);
    node.later(400);
    node.ended(1, Idle);
    assert_eq!(node.elapse(100).len(), UNCONTENDED_DRAINS - 1);
}

#[test]
fn timeout_of_a_requested_deactivation_is_final() {
    let mut node = idle(20);
    node.output(InternalInput::DeactivateOnRequest(activation(20)));
    node.later(400);
    node.ended(1, Idle);
    assert_eq!(node.elapse(100), [stop(20)]);
}

#[test]
fn discard_is_not_paced() {
    let mut node = idle(LIMIT + 1);
    node.discard(KIND);
    node.later(400);
    node.ended(1, Idle);
    assert_eq!(node.elapse(100), Vec::from_iter((2..=LIMIT + 1).map(stop)));
}

#[test]
fn shutdown_keeps_the_limit_while_the_rate_suffices() {
    let mut node = active(LIMIT + 4);
    assert_eq!(node.does(Input::ShutDown(Duration::from_secs(20))).len(), CONCURRENT_DRAINS);
    node.ended(1, ShuttingDown);
    node.ended(2, ShuttingDown);
    assert_eq!(node.elapse(1_000), []);
    node.ended(3, ShuttingDown);
    assert_eq!(node.elapse(1_000), [drain(LIMIT + 4, ShuttingDown)]);
}

#[test]
fn node_that_winds_down_serves_and_has_no_drain_timeout() {
    let mut node = active(2);
    node.idle(1);
    let input = InternalInput::WindDown { grace: Duration::from_secs(60), activations: vec![activation(2)] };
    assert_eq!(node.output(input).effects, [drain(2, OwnershipMoved)]);
    assert_eq!(node.elapse(10_000), []);
    node.ended(2, OwnershipMoved);
    assert!(matches!(node.asked(3, &identity(2))[..], [Effect::Spawn(..)]));
}
