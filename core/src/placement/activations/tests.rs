use super::internal::MergeStart;
use super::*;
use crate::Member;
use crate::topology::Topology;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::vec;
use gristmill_messages::{ActivationEpoch, TopologyVersion};
use proptest::prelude::*;

mod bulk;
mod merge;
mod moves;
mod pacing;

const ME: MemberId = MemberId::new(1);
const KIND: &str = "greeter";
const CONFIG: Config =
    Config { drain_timeout: Duration::from_millis(500), max_waiters: 1_000, max_activations: 100_000 };

fn member(id: u128) -> Member {
    Member::new(MemberId::new(id), format!("127.0.0.1:{}", 7700 + id), [KindName::from(KIND)])
}

fn rendezvous(version: u64, ids: impl IntoIterator<Item = u128>) -> Arc<Rendezvous> {
    let members = ids.into_iter().map(member).collect();
    Arc::new(Rendezvous::new(Arc::new(Topology::new(TopologyVersion::new(version), members, vec![]))))
}

fn activation(id: u64) -> ActivationId {
    ActivationId::try_from(id).unwrap()
}

/// While the clock of a [`DirectoryNode`] does not advance, the epochs equal the ids.
fn location(id: u64) -> Location {
    Location { member: ME, activation: activation(id), epoch: ActivationEpoch::new(id) }
}

fn identity(name: impl ToString) -> Arc<ClusterIdentity> {
    Arc::new(ClusterIdentity::new(KIND, name.to_string()))
}

fn alice() -> Arc<ClusterIdentity> {
    identity("alice")
}

/// The first identity, counted from 0, whose owner among the members is `owner`.
fn owned_by(owner: u128, ids: impl IntoIterator<Item = u128>) -> Arc<ClusterIdentity> {
    let rendezvous = rendezvous(1, ids);
    let mut identities = (0..).map(|number: u32| identity(number));
    identities.find(|identity| rendezvous.owner(identity).unwrap().id == MemberId::new(owner)).unwrap()
}

struct DirectoryNode {
    activations: Activations,
    now: Timestamp,
    events: Vec<Event>,
}

impl DirectoryNode {
    fn new() -> Self {
        let activations = Activations::new(CONFIG, ME, Duration::from_micros(1));
        Self { activations, now: Timestamp::ZERO, events: vec![] }
    }

    /// A node that owns everything.
    fn alone() -> Self {
        let mut node = Self::new();
        assert_eq!(node.topology(1, [1]), []);
        node
    }

    /// The effects of an input, without timers and confirmation requests.
    fn does(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = self.all(input);
        effects.retain(|effect| !matches!(effect, Effect::SetTimer(_) | Effect::AskConfirmation(_)));
        effects
    }

    fn all(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Outbox::new();
        self.activations.handle(self.now, input, &mut out);
        self.activations.check_invariants();
        self.events.extend(out.drain_events());
        out.drain_effects().collect()
    }

    fn topology(&mut self, version: u64, ids: impl IntoIterator<Item = u128>) -> Vec<Effect> {
        self.does(Input::TopologyChanged(rendezvous(version, ids)))
    }

    fn asked(&mut self, id: u64, identity: &Arc<ClusterIdentity>) -> Vec<Effect> {
        self.does(Input::Requested(RequestId::new(id), Arc::clone(identity)))
    }

    fn activated(&mut self, id: u64) -> Vec<Effect> {
        self.does(Input::Activated(activation(id)))
    }

    /// Requests and activates the identity as number `id`.
    fn runs(&mut self, id: u64, identity: &Arc<ClusterIdentity>) {
        self.asked(id, identity);
        self.activated(id);
    }

    fn ended(&mut self, id: u64, reason: DeactivationReason) -> Vec<Effect> {
        self.does(Input::Ended(activation(id), reason))
    }

    fn idle(&mut self, id: u64) -> Vec<Effect> {
        self.does(Input::Deactivate(activation(id), DeactivationReason::Idle))
    }

    /// Discards the activations of a kind. Returns their number and all effects.
    fn discard(&mut self, kind: &str) -> (usize, Vec<Effect>) {
        let mut out = Outbox::new();
        let input = InternalInput::Discard { kinds: vec![kind.into()] };
        self.activations.handle_internal(self.now, input, &mut out);
        let Some(InternalEvent::Discarded(discarded)) = out.drain_events().next() else { panic!("no count") };
        self.activations.check_invariants();
        let public = |effect| if let InternalEffect::Public(effect) = effect { effect } else { panic!("{effect:?}") };
        (discarded, out.drain_effects().map(public).collect())
    }

    /// The effects of restarting the handover, without timers.
    fn restart_handover(&mut self, version: u64) -> Vec<Effect> {
        let mut out = Outbox::new();
        let start = MergeStart { version: TopologyVersion::new(version), ..MergeStart::default() };
        let input = InternalInput::RestartHandover(start);
        self.activations.handle_internal(self.now, input, &mut out);
        bulk::Output::of(out).effects
    }

    /// A member confirms the current topology, and lists these grains as running.
    fn confirmed(&mut self, by: u128, running: &[(u64, ActivationId)]) -> Vec<Effect> {
        let topology = self.activations.topology();
        let clock = ActivationEpoch::default();
        self.does(Input::Confirmed(MemberId::new(by), Confirmation { topology, running: running.into(), clock }))
    }

    fn later(&mut self, milliseconds: u64) {
        self.now = self.now + Duration::from_millis(milliseconds);
    }
}

fn spawn(id: u64, identity: &Arc<ClusterIdentity>) -> Effect {
    Effect::Spawn(location(id), Arc::clone(identity))
}

fn found(request: u64, id: u64) -> Effect {
    Effect::Answer(RequestId::new(request), Ok(location(id)))
}

fn refused(request: u64, refusal: Unresolved) -> Effect {
    Effect::Answer(RequestId::new(request), Err(refusal))
}

fn drain(id: u64, reason: DeactivationReason) -> Effect {
    Effect::Drain(activation(id), reason)
}

fn stop(id: u64) -> Effect {
    Effect::Stop(activation(id))
}

fn announce(id: u64, identity: &Arc<ClusterIdentity>, reason: DeactivationReason) -> Effect {
    Effect::Announce(location(id), Arc::clone(identity), reason)
}

// proves VA-1.2, VA-1.3, VA-2.1
#[test]
fn concurrent_requests_share_one_activation() {
    let mut node = DirectoryNode::alone();
    assert_eq!(node.asked(1, &alice()), [spawn(1, &alice())]);
    assert_eq!(node.asked(2, &alice()), []);
    assert_eq!(node.activated(1), [found(1, 1), found(2, 1)]);
    assert_eq!(node.asked(3, &alice()), [found(3, 1)]);
}

#[test]
fn early_requests_do_not_wait() {
    let mut node = DirectoryNode::alone();
    let early = |id| Input::RequestedEarly(RequestId::new(id), alice());
    assert_eq!(node.does(early(1)), [spawn(1, &alice()), found(1, 1)]);
    assert_eq!(node.does(early(2)), [found(2, 1)]);
    assert_eq!(node.asked(3, &alice()), []);
    assert_eq!(node.activated(1), [found(3, 1)]);
    node.idle(1);
    assert_eq!(node.does(early(4)), [], "the next does not run yet");
}

#[test]
fn early_requests_do_not_overtake_waiting_ones() {
    let mut node = DirectoryNode::alone();
    assert_eq!(node.asked(1, &alice()), [spawn(1, &alice())]);
    assert_eq!(node.does(Input::RequestedEarly(RequestId::new(2), alice())), []);
    assert_eq!(node.activated(1), [found(1, 1), found(2, 1)]);
}

#[test]
fn failed_activation_answers_all_waiters() {
    let mut node = DirectoryNode::alone();
    node.asked(1, &alice());
    node.asked(2, &alice());
    let failure = || Unresolved::ActivationFailed("no disk".into());
    let failed = Input::ActivationFailed(activation(1), failure());
    assert_eq!(node.does(failed), [refused(1, failure()), refused(2, failure())]);
    assert_eq!(node.events, [Event::NotStarted(activation(1), alice(), failure())]);
    assert_eq!(node.asked(3, &alice()), [spawn(2, &alice())]);
    let failure = Unresolved::ActivationFailed("it stopped before it was active: panicked".into());
    assert_eq!(node.ended(2, DeactivationReason::Panicked), [refused(3, failure)]);
    assert!(node.activations.is_empty());
}

// proves VA-2.3, VA-4.1
#[test]
fn deactivation_is_announced() {
    let mut node = DirectoryNode::alone();
    node.runs(1, &alice());
    let reason = DeactivationReason::Panicked;
    assert_eq!(node.ended(1, reason), [announce(1, &alice(), reason)]);
    assert!(node.activations.is_empty());
    let location = location(1);
    assert_eq!(node.events, [Event::Started(location, alice()), Event::Terminated(location, alice(), reason)]);
}

#[test]
fn request_during_a_drain_gets_the_next_activation() {
    let mut node = DirectoryNode::alone();
    node.runs(1, &alice());
    assert_eq!(node.idle(1), [drain(1, DeactivationReason::Idle)]);
    assert_eq!(node.topology(2, [1]), []);
    assert_eq!(node.asked(2, &alice()), [], "never two at once");
    assert_eq!(node.idle(1), [], "it drains already");
    let ended = node.ended(1, DeactivationReason::Idle);
    assert_eq!(ended, [announce(1, &alice(), DeactivationReason::Idle), spawn(2, &alice())]);
    assert_eq!(node.activated(2), [found(2, 2)]);
}

// proves VA-2.2
#[test]
fn identities_of_others_are_refused() {
    let mut node = DirectoryNode::new();
    assert_eq!(node.asked(1, &alice()), [refused(1, Unresolved::NotStarted)]);
    node.topology(1, [1, 2]);
    assert_eq!(node.asked(2, &owned_by(2, [1, 2])), [refused(2, Unresolved::NotOwner)]);
    let unknown = Arc::new(ClusterIdentity::new("printer", "a"));
    assert_eq!(node.asked(3, &unknown), [refused(3, Unresolved::UnknownKind)]);
    assert!(node.activations.is_empty());
}

// proves VA-2.4
#[test]
fn topology_change_drains_only_what_moved() {
    let mut node = DirectoryNode::alone();
    let moves = owned_by(2, [1, 2]);
    let stays = owned_by(1, [1, 2]);
    node.runs(1, &moves);
    node.runs(2, &stays);
    let reason = DeactivationReason::OwnershipMoved;
    assert_eq!(node.topology(2, [1, 2]), [drain(1, reason)]);
    assert_eq!(node.asked(3, &moves), [refused(3, Unresolved::NotOwner)]);
    assert_eq!(node.asked(4, &stays), [found(4, 2)]);
    // It comes back while it drains.
    assert_eq!(node.topology(3, [1]), []);
    assert_eq!(node.asked(5, &moves), []);
    assert_eq!(node.ended(1, reason), [announce(1, &moves, reason), spawn(3, &moves)]);
}

#[test]
fn waiters_learn_the_new_owner() {
    let mut node = DirectoryNode::alone();
    let activating = owned_by(2, [1, 2, 3]);
    let draining = owned_by(3, [1, 2, 3]);
    node.asked(1, &activating);
    node.runs(2, &draining);
    node.idle(2);
    node.asked(3, &draining);
    let moved = drain(1, DeactivationReason::OwnershipMoved);
    assert_eq!(
        node.topology(2, [1, 2, 3]),
        [refused(1, Unresolved::NotOwner), moved, refused(3, Unresolved::NotOwner)]
    );
    assert_eq!(node.activated(1), [], "too late to serve");
    assert_eq!(node.ended(1, DeactivationReason::OwnershipMoved), [], "it was in no cache");
}

#[test]
fn deactivation_may_arrive_before_the_confirmation() {
    let mut node = DirectoryNode::alone();
    let moved = owned_by(2, [1, 2]);
    let other = MemberId::new(2);
    node.topology(2, [1, 2]);
    let leaving = Topology::new(TopologyVersion::new(3), vec![member(1)], vec![]).with_leaving(vec![member(2)]);
    let topology = leaving.handover_hash();
    node.does(Input::TopologyChanged(Arc::new(Rendezvous::new(Arc::new(leaving)))));
    assert_eq!(node.asked(1, &moved), []);
    assert_eq!(
        node.does(Input::EndedElsewhere(other, moved.stable_hash(), activation(9), ActivationEpoch::default())),
        []
    );
    let confirmation = Confirmation {
        topology,
        running: vec![(moved.stable_hash(), activation(9))],
        clock: ActivationEpoch::default(),
    };
    assert_eq!(node.does(Input::Confirmed(other, confirmation)), [spawn(1, &moved)]);
}

// proves VA-1.4 as far as it owns nothing: a blocked member is in no topology
#[test]
fn member_outside_the_topology_owns_nothing() {
    let mut node = DirectoryNode::alone();
    node.runs(1, &alice());
    assert_eq!(node.topology(2, [2]), [drain(1, DeactivationReason::OwnershipMoved)]);
    assert_eq!(node.asked(2, &alice()), [refused(2, Unresolved::NotOwner)]);
}

#[test]
fn stale_topologies_and_unknown_activations_are_ignored() {
    let mut node = DirectoryNode::alone();
    node.topology(5, [1]);
    node.runs(1, &alice());
    assert_eq!(node.topology(4, [2]), []);
    assert_eq!(node.topology(5, [2]), []);
    for id in [1, 9] {
        assert_eq!(node.activated(id), []);
        assert_eq!(node.does(Input::ActivationFailed(activation(id), Unresolved::ActivationFailed("?".into()))), []);
    }
    assert_eq!(node.ended(9, DeactivationReason::Panicked), []);
    assert_eq!(node.idle(9), []);
    assert_eq!(node.asked(2, &alice()), [found(2, 1)]);
}

#[test]
fn waiters_and_activations_are_bounded() {
    let mut node = DirectoryNode::alone();
    node.activations.config = Config { max_waiters: 1, max_activations: 1, ..CONFIG };
    assert_eq!(node.asked(1, &alice()), [spawn(1, &alice())]);
    assert_eq!(node.asked(2, &alice()), [refused(2, Unresolved::Overloaded)]);
    assert_eq!(node.asked(3, &identity("bob")), [refused(3, Unresolved::Overloaded)]);
    assert_eq!(node.activated(1), [found(1, 1)]);
}

// proves VA-3.3
#[test]
fn withdrawn_request_is_not_answered() {
    let mut node = DirectoryNode::alone();
    node.asked(1, &alice());
    node.asked(2, &alice());
    assert_eq!(node.does(Input::Withdrawn(RequestId::new(1), alice())), []);
    assert_eq!(node.activated(1), [found(2, 1)]);
    node.idle(1);
    node.asked(3, &alice());
    assert_eq!(node.does(Input::Withdrawn(RequestId::new(3), alice())), []);
    let ended = node.ended(1, DeactivationReason::Idle);
    assert_eq!(ended, [announce(1, &alice(), DeactivationReason::Idle)], "the next is not needed");
}

#[test]
fn slow_drain_is_stopped() {
    let mut node = DirectoryNode::alone();
    node.runs(1, &alice());
    let timer = SetTimer { after: Duration::from_millis(500), epoch: TimerEpoch::new(1) };
    let idle = DeactivationReason::Idle;
    let drained = node.all(Input::Deactivate(activation(1), idle));
    assert_eq!(drained, [drain(1, idle), Effect::SetTimer(timer)]);
    assert_eq!(node.asked(2, &alice()), [], "it has not ended");
    node.later(500);
    assert_eq!(node.all(Input::TimerFired(timer.epoch)), [stop(1)]);
    let cut_off = DeactivationReason::Unresponsive;
    let next = Location { epoch: ActivationEpoch::new(500_001), ..location(2) };
    assert_eq!(node.ended(1, cut_off), [announce(1, &alice(), cut_off), Effect::Spawn(next, alice())]);
}

/// A node with one active grain, one that drains with a request behind it, and one that activates.
fn busy() -> DirectoryNode {
    let mut node = DirectoryNode::alone();
    node.runs(1, &alice());
    node.runs(2, &identity("bob"));
    node.asked(3, &identity("carol"));
    node.idle(2);
    node.asked(4, &identity("bob"));
    node.events.clear();
    node
}

// proves VA-2.5
#[test]
fn shutdown_drains_everything() {
    let mut node = busy();
    let reason = DeactivationReason::ShuttingDown;
    let refused = |id| refused(id, Unresolved::ShuttingDown);
    let effects = node.does(Input::ShutDown(Duration::from_secs(1)));
    assert_eq!(effects, [drain(1, reason), refused(4), refused(3), drain(3, reason)]);
    assert_eq!(node.asked(5, &alice()), [refused(5)]);
    assert_eq!(node.does(Input::ShutDown(Duration::ZERO)), [], "once is enough");
    assert_eq!(node.topology(2, [2]), []);
    node.ended(1, reason);
    node.ended(3, reason);
    assert!(!node.events.contains(&Event::Drained(0)));
    node.ended(2, DeactivationReason::Idle);
    assert_eq!(node.events.last(), Some(&Event::Drained(0)));
    assert_eq!(node.asked(6, &alice()), [refused(6)]);
}

// proves VA-2.5
#[test]
fn shutdown_grace_replaces_the_drain_timeout() {
    let mut node = DirectoryNode::alone();
    let [leaves, stays] = [2, 1].map(|number| owned_by(number, [1, 2]));
    node.runs(1, &leaves);
    node.runs(2, &stays);
    // The node announces that it leaves, and loses its grains one by one.
    let mut effects = node.all(Input::TopologyChanged(rendezvous(2, [1, 2])));
    effects.extend(node.all(Input::ShutDown(Duration::from_secs(60))));
    let timer = |effect: &Effect| match effect {
        Effect::SetTimer(timer) => Some(*timer),
        _ => None,
    };
    while let Some(timer) = effects.iter().find_map(timer) {
        node.now = node.now + timer.after;
        effects = node.all(Input::TimerFired(timer.epoch));
    }
    let cut_off = DeactivationReason::Unresponsive;
    assert_eq!(effects, [stop(1), announce(1, &leaves, cut_off), stop(2), announce(2, &stays, cut_off)]);
    assert_eq!(node.now, Timestamp::from_millis(60_000));
    assert_eq!(node.events.last(), Some(&Event::Drained(2)));
    assert_eq!(node.ended(1, cut_off), [], "late");
}

#[test]
fn selected_kinds_drain_first() {
    let topic = Arc::new(ClusterIdentity::new("topic", "news"));
    let only = |id, version| {
        let member = Member::new(MemberId::new(id), "127.0.0.1:7701", [KIND, "topic"].map(KindName::from));
        let topology = Topology::new(TopologyVersion::new(version), vec![member], vec![]);
        Input::TopologyChanged(Arc::new(Rendezvous::new(Arc::new(topology))))
    };
    let shutdown = (Input::ShutDown(Duration::from_secs(1)), DeactivationReason::ShuttingDown);
    for (input, reason) in [(only(2, 2), DeactivationReason::OwnershipMoved), shutdown] {
        let mut node = DirectoryNode::new();
        node.activations.handle_internal(node.now, InternalInput::DrainFirst("topic".into()), &mut Outbox::new());
        node.does(only(1, 1));
        node.runs(1, &alice());
        node.runs(2, &identity("bob"));
        node.runs(3, &topic);
        assert_eq!(node.does(input), [3, 1, 2].map(|id| Effect::Drain(activation(id), reason)));
    }
}

#[test]
fn halt_stops_everything() {
    let mut node = busy();
    let refused = |id| refused(id, Unresolved::ShuttingDown);
    assert_eq!(node.does(Input::Halt), [stop(1), refused(4), stop(2), refused(3), stop(3)]);
    assert_eq!(node.asked(5, &alice()), [refused(5)]);
    assert_eq!(node.topology(2, [1]), []);
    let cut_off = DeactivationReason::Unresponsive;
    assert_eq!(node.ended(1, cut_off), [announce(1, &alice(), cut_off)]);
    assert_eq!(node.does(Input::ActivationFailed(activation(3), Unresolved::ActivationFailed("cut".into()))), []);
    // A shutdown still waits for the remaining grains, and a second halt interrupts it.
    assert_eq!(node.does(Input::ShutDown(Duration::from_secs(1))), []);
    assert_eq!(node.does(Input::Halt), [stop(2)]);
    assert!(!node.events.contains(&Event::Drained(0)));
    node.ended(2, cut_off);
    assert_eq!(node.events.last(), Some(&Event::Drained(0)));
}

#[test]
fn discard_drains_activations_in_every_state() {
    let mut node = busy();
    let reason = DeactivationReason::Discarded;
    assert_eq!(node.discard("printer"), (0, vec![]));
    assert_eq!(node.discard(KIND), (3, vec![drain(1, reason), drain(2, reason), drain(3, reason)]));
    assert_eq!(node.asked(5, &alice()), [], "it waits for the next activation");
    assert_eq!(node.ended(1, reason), [announce(1, &alice(), reason), spawn(4, &alice())]);
    assert_eq!(node.activated(4), [found(5, 4)]);
    assert_eq!(node.activated(3), [], "too late to serve");
    assert_eq!(node.ended(3, reason), [spawn(5, &identity("carol"))]);
    assert_eq!(node.activated(5), [found(3, 5)]);
}

#[test]
fn discarded_grain_is_stopped_at_its_first_deadline() {
    let mut node = DirectoryNode::alone();
    let reason = DeactivationReason::Discarded;
    node.runs(1, &alice());
    let timer = SetTimer { after: Duration::from_millis(500), epoch: TimerEpoch::new(1) };
    assert_eq!(node.discard(KIND), (1, vec![drain(1, reason), Effect::SetTimer(timer)]));
    node.later(300);
    assert_eq!(node.discard(KIND), (1, vec![drain(1, reason)]));
    node.later(200);
    assert_eq!(node.all(Input::TimerFired(timer.epoch)), [stop(1)]);
}

#[test]
fn member_that_gains_a_kind_needs_new_confirmations() {
    let mut node = DirectoryNode::new();
    let grain = owned_by(1, [1, 2]);
    let members = vec![Member { kinds: Arc::default(), ..member(1) }, member(2)];
    let topology = Topology::new(TopologyVersion::new(1), members, vec![]);
    node.does(Input::TopologyChanged(Arc::new(Rendezvous::new(Arc::new(topology)))));
    node.confirmed(2, &[]);
    assert!(node.activations.serves());

    node.topology(2, [1, 2]);
    assert_eq!(node.asked(1, &grain), [], "the other member may still run it");
    assert_eq!(node.confirmed(2, &[]), [spawn(1, &grain)]);
}

#[test]
fn restarted_handover_needs_new_confirmations() {
    let mut node = DirectoryNode::new();
    let grain = owned_by(1, [1, 2]);
    let other = MemberId::new(2);
    node.topology(1, [1, 2]);
    node.confirmed(2, &[]);
    assert!(node.activations.serves());
    assert_eq!(node.restart_handover(1), [Effect::AskConfirmation(other)]);
    assert_eq!(node.asked(1, &grain), []);
    assert_eq!(node.confirmed(2, &[(grain.stable_hash(), activation(9))]), [], "the other member still runs it");
    let ended = Input::EndedElsewhere(other, grain.stable_hash(), activation(9), ActivationEpoch::default());
    assert_eq!(node.does(ended), [spawn(1, &grain)]);
}

#[test]
fn restarted_handover_waits_for_its_topology() {
    let mut node = DirectoryNode::alone();
    let grain = owned_by(1, [1, 2, 3]);
    assert_eq!(node.restart_handover(3), []);
    assert_eq!(node.asked(1, &grain), []);
    assert_eq!(node.topology(2, [1, 2]), []);
    assert_eq!(node.confirmed(2, &[]), [], "the topology is too old");
    assert_eq!(node.topology(3, [1, 2, 3]), []);
    assert_eq!(node.confirmed(2, &[]), []);
    assert_eq!(node.confirmed(3, &[]), [spawn(1, &grain)]);
}

#[test]
fn empty_node_is_drained_at_once() {
    for mut node in [DirectoryNode::new(), DirectoryNode::alone()] {
        assert_eq!(node.all(Input::ShutDown(Duration::from_secs(1))), []);
        assert_eq!(node.events, [Event::Drained(0)]);
    }
}

// proves VA-4.3
#[test]
fn only_started_grains_are_counted_per_kind() {
    let mut node = DirectoryNode::alone();
    let count = |node: &DirectoryNode| node.activations.started().map(|(_, count)| count).sum::<usize>();
    node.asked(1, &alice());
    assert_eq!(count(&node), 0);
    node.activated(1);
    assert_eq!(count(&node), 1);
    node.idle(1);
    assert_eq!(count(&node), 1);
    node.ended(1, DeactivationReason::Idle);
    assert_eq!(count(&node), 0);
}

#[test]
fn slot_size_is_as_documented() {
    assert_eq!(size_of::<Slot>(), 40);
}

/// An input, or the passing of time. Numbers select among the existing items.
#[derive(Debug, Clone)]
enum DirectoryStep {
    Topology(u8),
    Request(u8, bool),
    Withdraw(u8),
    Activated(u8),
    Failed(u8),
    Ended(u8),
    Deactivate(u8),
    Later(u16),
    Junk(u64),
}

fn step() -> impl Strategy<Value = DirectoryStep> {
    prop_oneof![
        2 => (0_u8..16).prop_map(DirectoryStep::Topology),
        8 => (0_u8..6, any::<bool>()).prop_map(|(name, early)| DirectoryStep::Request(name, early)),
        1 => any::<u8>().prop_map(DirectoryStep::Withdraw),
        4 => any::<u8>().prop_map(DirectoryStep::Activated),
        1 => any::<u8>().prop_map(DirectoryStep::Failed),
        3 => any::<u8>().prop_map(DirectoryStep::Ended),
        2 => any::<u8>().prop_map(DirectoryStep::Deactivate),
        1 => (0_u16..700).prop_map(DirectoryStep::Later),
        1 => any::<u64>().prop_map(DirectoryStep::Junk),
    ]
}

#[test]
fn only_a_new_member_requests_confirmations() {
    let asks = |node: &mut DirectoryNode| {
        let effects = node.all(Input::TopologyChanged(rendezvous(2, 1..=100)));
        effects.into_iter().filter(|effect| matches!(effect, Effect::AskConfirmation(_))).count()
    };
    assert_eq!((asks(&mut DirectoryNode::alone()), asks(&mut DirectoryNode::new())), (0, 99));
}

/// The running grains and the pending requests.
#[derive(Default)]
struct World {
    now: Timestamp,
    /// With their identity, and whether they are early.
    requests: BTreeMap<RequestId, (Arc<ClusterIdentity>, bool)>,
    /// Identity and whether it has activated.
    grains: BTreeMap<ActivationId, (Arc<ClusterIdentity>, bool)>,
    timer: Option<(Timestamp, TimerEpoch)>,
    started: BTreeSet<ActivationId>,
    terminated: BTreeSet<ActivationId>,
    drained: usize,
}

impl World {
    fn feed(&mut self, activations: &mut Activations, input: Input) {
        let mut out = Outbox::new();
        activations.handle(self.now, input, &mut out);
        activations.check_invariants();
        let mut asked = vec![];
        for effect in out.drain_effects() {
            match effect {
                Effect::AskConfirmation(member) => asked.push(member),
                Effect::Confirm(..) => panic!("no member has asked"),
                Effect::Spawn(Location { activation, .. }, identity) => {
                    assert!(self.grains.values().all(|(alive, _)| *alive != identity), "{identity} is already active");
                    assert!(self.grains.insert(activation, (identity, false)).is_none(), "{activation} is used twice");
                }
                Effect::Answer(request, answer) => {
                    let (identity, early) = self.requests.remove(&request).expect("answered once");
                    if let Ok(location) = answer {
                        let (grain, activated) = &self.grains[&location.activation];
                        assert!(*grain == identity && (*activated || early));
                    }
                }
                Effect::Drain(activation, _) | Effect::Stop(activation) => {
                    assert!(self.grains.contains_key(&activation), "asked to stop {activation}, which is gone");
                }
                Effect::Announce(location, ..) => assert!(self.started.contains(&location.activation)),
                Effect::SetTimer(timer) => self.timer = Some((self.now + timer.after, timer.epoch)),
            }
        }
        for event in out.drain_events() {
            match event {
                Event::Started(location, _) => assert!(self.started.insert(location.activation)),
                Event::Terminated(location, ..) => assert!(self.terminated.insert(location.activation)),
                Event::NotStarted(..) | Event::Waiting { .. } => {}
                Event::Drained(_) => self.drained += 1,
            }
        }
        assert!(activations.len() >= self.grains.len() || self.drained > 0, "a grain without a slot");
        for member in asked {
            let topology = activations.handover.topology();
            let running = vec![];
            let clock = ActivationEpoch::default();
            let confirmation = Confirmation { topology, running, clock };
            self.feed(activations, Input::Confirmed(member, confirmation));
        }
    }

    fn grain(&self, choice: u8) -> Option<ActivationId> {
        self.grains.keys().nth(usize::from(choice) % self.grains.len().max(1)).copied()
    }

    fn later(&mut self, activations: &mut Activations, by: Duration) {
        let until = self.now + by;
        while let Some((at, epoch)) = self.timer.filter(|(at, _)| *at <= until) {
            self.now = self.now.max(at);
            self.timer = None;
            self.feed(activations, Input::TimerFired(epoch));
        }
        self.now = until;
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]
    #[test]
    fn one_activation_per_identity_and_answer_per_request(
        steps in proptest::collection::vec(step(), 1..120), halts_before in 1_u64..240, patient in any::<bool>(),
    ) {
        let config = Config { max_waiters: 3, max_activations: 5, ..CONFIG };
        let mut activations = Activations::new(config, ME, Duration::ZERO);
        let mut world = World::default();
        let mut drawn = 0_u64;
        for (version, step) in (1..).zip(steps) {
            if version == halts_before {
                world.feed(&mut activations, Input::Halt);
                prop_assert!(world.requests.is_empty(), "{:?} wait for what never comes", world.requests);
            }
            let input = match step {
                DirectoryStep::Topology(members) => {
                    let ids = (0..4_u128).filter(|bit| members >> bit & 1 == 1).map(|bit| bit + 1);
                    Input::TopologyChanged(rendezvous(version, ids))
                }
                DirectoryStep::Request(name, early) => {
                    drawn += 1;
                    let request = RequestId::new(drawn);
                    let identity = identity(name);
                    world.requests.insert(request, (Arc::clone(&identity), early));
                    if early { Input::RequestedEarly(request, identity) } else { Input::Requested(request, identity) }
                }
                DirectoryStep::Withdraw(choice) => {
                    let waiting = world.requests.len().max(1);
                    let chosen = world.requests.keys().nth(usize::from(choice) % waiting).copied();
                    let Some(request) = chosen else { continue };
                    let (identity, _) = world.requests.remove(&request).unwrap();
                    Input::Withdrawn(request, identity)
                }
                DirectoryStep::Activated(choice) => {
                    let Some(activation) = world.grain(choice) else { continue };
                    if let Some(grain) = world.grains.get_mut(&activation) {
                        grain.1 = true;
                    }
                    Input::Activated(activation)
                }
                DirectoryStep::Failed(choice) => {
                    let Some(activation) = world.grain(choice) else { continue };
                    // A cell reports this only of a grain that has not activated.
                    if world.grains.get(&activation).is_none_or(|grain| grain.1) { continue }
                    world.grains.remove(&activation);
                    Input::ActivationFailed(activation, Unresolved::ActivationFailed("?".into()))
                }
                DirectoryStep::Ended(choice) => {
                    let Some(activation) = world.grain(choice) else { continue };
                    world.grains.remove(&activation);
                    Input::Ended(activation, DeactivationReason::Stopped)
                }
                DirectoryStep::Deactivate(choice) => {
                    let Some(activation) = world.grain(choice) else { continue };
                    Input::Deactivate(activation, DeactivationReason::Idle)
                }
                DirectoryStep::Later(milliseconds) => {
                    world.later(&mut activations, Duration::from_millis(milliseconds.into()));
                    continue;
                }
                DirectoryStep::Junk(id) => match ActivationId::try_from(id | 1 << 40) {
                    Ok(activation) if id % 2 == 0 => Input::Ended(activation, DeactivationReason::Panicked),
                    Ok(activation) => Input::Activated(activation),
                    Err(_) => continue,
                },
            };
            world.feed(&mut activations, input);
        }
        world.feed(&mut activations, Input::ShutDown(Duration::from_secs(1)));
        prop_assert!(world.requests.is_empty(), "{:?} were never answered", world.requests);
        while let Some(activation) = world.grain(0).filter(|_| patient) {
            world.grains.remove(&activation);
            world.feed(&mut activations, Input::Ended(activation, DeactivationReason::ShuttingDown));
        }
        world.later(&mut activations, Duration::from_secs(1));
        prop_assert_eq!(world.drained, 1);
        prop_assert!(activations.is_empty());
        prop_assert_eq!(&world.started, &world.terminated, "each start has its end");
    }
}
