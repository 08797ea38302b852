//! Clusters that merge have run the same grain.

use core::cmp::Reverse;

use super::bulk::Output;
use super::*;
use crate::placement::activations::internal::Precedence;

const OTHER: MemberId = MemberId::new(2);

const fn precedence(has_run: bool, members: u32, oldest: u128) -> Precedence {
    Precedence { has_run, members, oldest: Reverse(MemberId::new(oldest)) }
}

impl DirectoryNode {
    /// A node that has run alone, and owns its two grains in a merge with these members. Returns the first grain.
    fn merging(has_stalled: bool, members: &[u128]) -> (Self, Arc<ClusterIdentity>) {
        let merged = rendezvous(2, members.iter().copied());
        let mut grains = (0..).map(identity).filter(|grain| merged.owner(grain).is_some_and(|owner| owner.id == ME));
        let first = grains.next().unwrap();
        let mut node = Self::alone();
        node.runs(1, &first);
        node.runs(2, &grains.next().unwrap());
        node.output(InternalInput::RestartHandover { version: TopologyVersion::new(2), has_stalled });
        node.topology(2, members.iter().copied());
        (node, first)
    }

    /// A member confirms that it runs a grain.
    fn hears_of(&mut self, grain: &ClusterIdentity, member: MemberId, precedence: Precedence) -> Output {
        let running = vec![(grain.stable_hash(), activation(9))];
        let confirmation =
            Confirmation { topology: self.activations.topology(), running, clock: self.activations.clock() };
        self.output(InternalInput::ConfirmedAfterMerge(member, confirmation, precedence))
    }
}

fn discard_request(member: MemberId) -> InternalEffect {
    InternalEffect::RequestDiscard { member, activations: vec![activation(9)] }
}

fn own_discard() -> Effect {
    Effect::Drain(activation(1), DeactivationReason::Discarded)
}

#[test]
fn state_of_a_stalled_member_or_smaller_cluster_is_discarded() {
    for (has_stalled, other, prevails) in [
        (false, precedence(true, 1, 2), true),
        (false, precedence(true, 1, 0), false),
        (false, precedence(true, 2, 2), false),
        (false, precedence(false, 2, 2), true),
        (true, precedence(true, 1, 2), false),
        (true, precedence(false, 1, 2), true),
        (true, precedence(false, 2, 2), false),
    ] {
        let (mut node, grain) = DirectoryNode::merging(has_stalled, &[1, 2]);
        let output = node.hears_of(&grain, OTHER, other);
        let expected = if prevails { (vec![], vec![discard_request(OTHER)]) } else { (vec![own_discard()], vec![]) };
        assert_eq!((output.effects, output.internal), expected, "{has_stalled}, {other:?}");
    }
}

#[test]
fn one_state_of_three_clusters_remains() {
    let (mut node, grain) = DirectoryNode::merging(false, &[1, 2, 3]);
    node.hears_of(&grain, OTHER, precedence(true, 1, 2));
    let output = node.hears_of(&grain, MemberId::new(3), precedence(true, 2, 3));
    assert_eq!((output.effects, output.internal), (vec![own_discard()], vec![discard_request(OTHER)]));
}

#[test]
fn older_state_is_discarded_before_all_members_confirm() {
    let (mut node, grain) = DirectoryNode::merging(true, &[1, 2, 3]);
    assert_eq!(node.hears_of(&grain, OTHER, precedence(true, 1, 2)).effects, [own_discard()]);
}

#[test]
fn member_that_joins_during_a_merge_decides_as_the_owner() {
    let merged = rendezvous(2, [1, 2, 3]);
    let grain = (0..).map(identity).find(|grain| merged.owner(grain).is_some_and(|owner| owner.id == ME)).unwrap();
    let mut node = DirectoryNode::new();
    node.topology(2, [1, 2, 3]);
    node.hears_of(&grain, OTHER, precedence(false, 2, 2));
    let output = node.hears_of(&grain, MemberId::new(3), precedence(true, 1, 3));
    assert_eq!(output.internal, [discard_request(OTHER)]);
}

#[test]
fn later_confirmation_discards_nothing() {
    let (mut node, grain) = DirectoryNode::merging(true, &[1, 2]);
    node.confirmed(2, &[]);
    node.topology(3, [1, 2]);
    assert_eq!(node.hears_of(&grain, OTHER, precedence(true, 1, 2)), Output::default());
}

#[test]
fn grain_that_drains_is_discarded_too() {
    let (mut node, grain) = DirectoryNode::merging(true, &[1, 2]);
    node.does(Input::Deactivate(activation(1), DeactivationReason::Idle));
    assert_eq!(node.hears_of(&grain, OTHER, precedence(true, 1, 2)).effects, [own_discard()]);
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
