//! The handover of many grains.

use super::*;
use crate::placement::activations::drain::DRAINS_PER_SECOND;

const OTHER: MemberId = MemberId::new(2);

/// What an input has caused, without timers.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Output {
    pub(super) effects: Vec<Effect>,
    pub(super) internal: Vec<InternalEffect>,
    pub(super) events: Vec<InternalEvent>,
}

impl Output {
    pub(super) fn of(mut out: ActivationsOut) -> Self {
        let mut output = Self { events: out.drain_events().collect(), ..Self::default() };
        for effect in out.drain_effects() {
            match effect {
                InternalEffect::Public(Effect::SetTimer(_)) => {}
                InternalEffect::Public(effect) => output.effects.push(effect),
                internal => output.internal.push(internal),
            }
        }
        output
    }
}

impl DirectoryNode {
    /// Does not check the invariants, which takes time in proportion to the grains.
    pub(super) fn output(&mut self, input: impl Into<InternalInput>) -> Output {
        let mut out = Outbox::new();
        self.activations.handle_internal(self.now, input.into(), &mut out);
        Output::of(out)
    }

    /// Lets time pass, and returns the effects of the timers.
    pub(super) fn elapse(&mut self, milliseconds: u64) -> Vec<Effect> {
        self.later(milliseconds);
        let mut out = Outbox::new();
        self.activations.wake(self.now, &mut out);
        self.activations.settle(self.now, &mut out);
        Output::of(out).effects
    }

    /// A node that has begun to drain this many grains, which have all moved.
    fn losing(grains: usize) -> Self {
        let mut node = Self::alone();
        for number in 0..grains as u64 {
            node.output(Input::RequestedEarly(RequestId::new(number), identity(number)));
        }
        assert_eq!(node.output(Input::TopologyChanged(rendezvous(2, [2]))).effects.len(), grains);
        node
    }

    /// A new member, for whose grains the other one has listed the activations 1, 2 and so on.
    fn waiting_for(grains: &[Arc<ClusterIdentity>]) -> Self {
        let mut node = Self::new();
        node.topology(1, [1, 2]);
        let running: Vec<_> = grains.iter().zip(1..).map(|(grain, id)| (grain.stable_hash(), activation(id))).collect();
        node.confirmed(2, &running);
        node
    }
}

fn request(id: u64, identity: &Arc<ClusterIdentity>) -> Input {
    Input::Requested(RequestId::new(id), Arc::clone(identity))
}

fn own_identities(count: usize) -> Vec<Arc<ClusterIdentity>> {
    let owners = rendezvous(1, [1, 2]);
    (0_u32..).map(identity).filter(|identity| owners.owner(identity).unwrap().id == ME).take(count).collect()
}

#[test]
fn first_request_asks_the_previous_owner_for_its_grain() {
    let grains = own_identities(2);
    let mut node = DirectoryNode::waiting_for(&grains);
    let awaited =
        InternalEffect::RequestDrain { member: OTHER, hash: grains[1].stable_hash(), activation: activation(2) };
    assert_eq!(node.output(request(1, &grains[1])).internal, [awaited]);
    assert_eq!(node.output(request(2, &grains[1])), Output::default());
}

#[test]
fn confirmation_is_repeated_only_for_an_overdue_grain() {
    let grains = own_identities(21);
    let mut node = DirectoryNode::waiting_for(&grains);
    // A request always waits, but each only for 100 ms.
    for (grain, id) in grains.iter().zip(1..=20) {
        node.output(request(id, grain));
        assert_eq!(node.elapse(100), []);
        node.output(Input::EndedElsewhere(OTHER, grain.stable_hash(), activation(id), ActivationEpoch::default()));
    }

    node.output(request(21, &grains[20]));
    let effects = [node.elapse(500), node.elapse(500)].concat();
    assert!(effects.contains(&Effect::AskConfirmation(OTHER)), "{effects:?}");
}

#[test]
fn expedited_grain_keeps_its_first_reason_unless_discarded() {
    let mut node = DirectoryNode::losing(1);
    let expedited = |node: &mut DirectoryNode| node.output(InternalInput::Expedite(activation(1))).internal;
    node.output(Input::ShutDown(Duration::from_secs(1)));
    assert_eq!(expedited(&mut node), [InternalEffect::Expedite(activation(1), DeactivationReason::OwnershipMoved)]);
    node.discard(KIND);
    assert_eq!(expedited(&mut node), [InternalEffect::Expedite(activation(1), DeactivationReason::Discarded)]);
}

#[test]
fn only_a_draining_grain_is_expedited() {
    let mut node = DirectoryNode::alone();
    node.runs(1, &alice());
    for id in [1, 2] {
        assert_eq!(node.output(InternalInput::Expedite(activation(id))), Output::default());
    }
    node.output(Input::Halt);
    assert_eq!(node.output(InternalInput::Expedite(activation(1))), Output::default());
}

#[test]
fn local_request_expedites_a_discarded_grain() {
    let mut node = DirectoryNode::alone();
    node.runs(1, &alice());
    node.discard(KIND);
    let expedited = InternalEffect::Expedite(activation(1), DeactivationReason::Discarded);
    assert_eq!(node.output(request(2, &alice())).internal, [expedited]);
}

#[test]
fn place_in_the_queue_does_not_count_towards_the_timeout() {
    let mut node = DirectoryNode::losing(DRAINS_PER_SECOND + 2);
    let last = DRAINS_PER_SECOND as u64 + 2;
    node.later(100);
    node.output(InternalInput::Expedite(activation(last)));

    assert_eq!(node.elapse(400).len(), DRAINS_PER_SECOND);
    assert_eq!(node.elapse(100), [stop(last)], "its timeout counts from the request");
    node.output(Input::Ended(activation(last), DeactivationReason::Unresponsive));
    assert_eq!(node.elapse(899), []);
    assert_eq!(node.elapse(1), [stop(last - 1)]);
}

const LAST: u64 = DRAINS_PER_SECOND as u64 + 1;

/// A node that owns its grains again while it still drains them.
fn regaining() -> DirectoryNode {
    let mut node = DirectoryNode::losing(DRAINS_PER_SECOND + 1);
    node.output(Input::TopologyChanged(rendezvous(3, [1])));
    node
}

#[test]
fn local_request_starts_the_timeout_of_a_returned_grain() {
    let mut node = regaining();
    node.output(request(LAST, &identity(LAST - 1)));
    assert!(node.elapse(500).contains(&stop(LAST)));
}

#[test]
fn requested_deactivation_starts_the_timeout_of_a_queued_grain() {
    let mut node = regaining();
    node.output(InternalInput::DeactivateOnRequest(activation(LAST)));
    assert!(node.elapse(500).contains(&stop(LAST)));
}

#[test]
fn waiting_request_is_reported_at_each_interval() {
    let grains = own_identities(1);
    let mut node = DirectoryNode::waiting_for(&grains);
    node.output(request(1, &grains[0]));
    node.later(500);
    let mut out = Outbox::new();
    node.activations.settle(node.now, &mut out);
    assert!(out.drain_events().any(|event| matches!(event, InternalEvent::Public(Event::Waiting { .. }))));
}

#[test]
fn grains_are_stopped_with_the_cause_of_the_first_halt() {
    let mut node = DirectoryNode::losing(1);
    assert_eq!(node.activations.stop_cause(), Cause::DrainTimeout);
    for cause in [Cause::Fenced, Cause::ImmediateShutdown] {
        assert_eq!(node.output(InternalInput::Halt(cause)).effects, [stop(1)]);
        assert_eq!(node.activations.stop_cause(), Cause::Fenced);
    }
}

#[test]
fn end_of_a_shutdown_can_be_postponed_and_advanced() {
    let mut node = DirectoryNode::losing(1);
    let grace = Duration::from_secs(1);
    node.output(Input::ShutDown(grace));
    node.output(InternalInput::SetDeadlines { grace, limit: 10 * grace, parcel_limit: 10 * grace, awaits_host: false });
    assert_eq!(node.elapse(2_000), []);
    node.output(InternalInput::SetDeadlines {
        grace: Duration::ZERO,
        limit: grace,
        parcel_limit: grace,
        awaits_host: false,
    });
    assert_eq!(node.elapse(1_000), [stop(1)]);
    assert_eq!(node.activations.stop_cause(), Cause::Abandoned);
}
