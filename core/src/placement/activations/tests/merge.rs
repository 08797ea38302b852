//! Two clusters that merge have run the same grain.

use super::bulk::Output;
use super::*;
use crate::placement::activations::internal::MergeSide::{Running, Stalled};

const OTHER: MemberId = MemberId::new(2);

/// This node has run alone. It owns its two grains, and [`OTHER`] runs the first one too.
fn merge(own_side: MergeSide, other_side: MergeSide, members: &[u128]) -> (DirectoryNode, Output) {
    let merged = rendezvous(2, members.iter().copied());
    let mut grains = (0..).map(identity).filter(|grain| merged.owner(grain).is_some_and(|owner| owner.id == ME));
    let shared = grains.next().unwrap();
    let mut node = DirectoryNode::alone();
    node.runs(1, &shared);
    node.runs(2, &grains.next().unwrap());

    node.output(InternalInput::RestartHandover(TopologyVersion::new(2), own_side));
    node.topology(2, members.iter().copied());
    for member in &members[2..] {
        node.confirmed(*member, &[]);
    }
    if other_side == Stalled {
        node.output(InternalInput::PeerStalled(OTHER, node.activations.topology()));
    }
    let output = node.hears_of(&shared);
    (node, output)
}

impl DirectoryNode {
    fn hears_of(&mut self, grain: &ClusterIdentity) -> Output {
        let running = vec![(grain.stable_hash(), activation(9))];
        let confirmation =
            Confirmation { topology: self.activations.topology(), running, clock: self.activations.clock() };
        self.output(Input::Confirmed(OTHER, confirmation))
    }
}

#[test]
fn state_of_a_stalled_member_or_a_minority_is_discarded() {
    let oldest_half = [1, 2].as_slice();
    let minority = [1, 2, 3].as_slice();
    for (own_side, other_side, members, prevails) in [
        (Running, Running, oldest_half, true),
        (Running, Running, minority, false),
        (Running, Stalled, minority, true),
        (Stalled, Running, oldest_half, false),
        (Stalled, Stalled, oldest_half, true),
        (Stalled, Stalled, minority, false),
    ] {
        let (_, output) = merge(own_side, other_side, members);
        let request = InternalEffect::RequestDiscard { member: OTHER, activations: vec![activation(9)] };
        let discard = Effect::Drain(activation(1), DeactivationReason::Discarded);
        let expected = if prevails { (vec![], vec![request]) } else { (vec![discard], vec![]) };
        assert_eq!((output.effects, output.internal), expected, "{own_side:?}, {other_side:?}, {members:?}");
    }
}

#[test]
fn later_confirmation_discards_nothing() {
    let (mut node, _) = merge(Stalled, Running, &[1, 2]);
    node.topology(3, [1, 2]);
    let (_, second) = node.activations.occupants().find(|(id, _)| *id == activation(2)).unwrap();
    let second = Arc::clone(second);
    assert_eq!(node.hears_of(&second), Output::default());
}

#[test]
fn grain_that_drains_is_discarded_too() {
    let mut node = DirectoryNode::alone();
    let grain = owned_by(1, [1, 2]);
    node.runs(1, &grain);
    node.does(Input::Deactivate(activation(1), DeactivationReason::Idle));
    node.output(InternalInput::RestartHandover(TopologyVersion::new(2), Stalled));
    node.topology(2, [1, 2]);
    assert_eq!(node.hears_of(&grain).effects, [Effect::Drain(activation(1), DeactivationReason::Discarded)]);
}

#[test]
fn end_of_a_later_activation_discards_the_own_one() {
    let mut node = DirectoryNode::alone();
    node.runs(1, &alice());
    let mut ends = |epoch| node.output(InternalInput::EndedDuringStall(vec![(alice(), epoch)])).effects;
    assert_eq!(ends(ActivationEpoch::default()), []);
    assert_eq!(ends(ActivationEpoch::new(u64::MAX)), [Effect::Drain(activation(1), DeactivationReason::Discarded)]);
}

#[test]
fn minority_reveals_its_activation_only_if_it_remains() {
    let merged = rendezvous(2, [1, 2, 3]);
    let grain = (0..).map(identity).find(|grain| merged.owner(grain).is_some_and(|owner| owner.id == ME)).unwrap();
    let mut node = DirectoryNode::alone();
    node.runs(1, &grain);
    node.restart_handover(2);
    assert_eq!(node.asked(7, &grain), []);
    node.topology(2, [1, 2, 3]);
    assert_eq!(node.confirmed(2, &[]), []);
    assert!(matches!(node.confirmed(3, &[])[..], [Effect::Answer(_, Ok(_))]));
}
