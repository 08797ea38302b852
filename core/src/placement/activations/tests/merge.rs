//! Clusters that merge have run the same grain.

use core::cmp::Reverse;

use super::bulk::Output;
use super::*;
use crate::placement::activations::internal::{ConfirmationDetails, EndedGrains, MergeReport, Precedence, Standing};

const OTHER: MemberId = MemberId::new(2);

/// The oldest member has also formed the cluster: before that of the tested node if it is 0, and otherwise later.
fn precedence(is_current: bool, members: u32, oldest: u128) -> Precedence {
    let formed_at = ActivationEpoch::new(if oldest == 0 { 1 } else { u64::MAX / 2 });
    Precedence { is_current, members, formed_at: Reverse(formed_at), oldest: Reverse(MemberId::new(oldest)) }
}

fn restart(version: u64, has_stalled: bool) -> InternalInput {
    let version = TopologyVersion::new(version);
    InternalInput::RestartHandover(MergeStart { version, has_stalled, awaits_successor: false, trusts_peers: true })
}

fn report(precedence: Precedence, ended: EndedGrains) -> MergeReport {
    MergeReport { standing: Standing { precedence, awaits_successor: false, next_activation: 10 }, ended }
}

fn ended(grain: &ClusterIdentity) -> EndedGrains {
    EndedGrains { hashes: [grain.stable_hash()].into(), has_overflowed: false }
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
        node.output(restart(2, has_stalled));
        node.topology(2, members.iter().copied());
        (node, first)
    }

    /// A member confirms that it runs a grain.
    fn hears_of(&mut self, grain: &ClusterIdentity, member: MemberId, precedence: Precedence) -> Output {
        let running = vec![(grain.stable_hash(), activation(9))];
        self.gets_report(member, running, report(precedence, EndedGrains::default()))
    }

    fn gets_report(&mut self, member: MemberId, running: Vec<(u64, ActivationId)>, report: MergeReport) -> Output {
        let confirmation =
            Confirmation { topology: self.activations.topology(), running, clock: self.activations.clock() };
        let details = ConfirmationDetails { formed_at: report.standing.precedence.formed_at.0, merge: Some(report) };
        self.output(InternalInput::Confirmed(member, confirmation, details))
    }

    fn own_report(&self) -> MergeReport {
        self.activations.confirmation_details().merge.unwrap()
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
fn cluster_keeps_its_age_when_its_members_are_replaced() {
    let (mut node, grain) = DirectoryNode::merging(false, &[0, 1]);
    let with_older_member = Precedence { oldest: Reverse(MemberId::new(0)), ..precedence(true, 1, 2) };
    let output = node.hears_of(&grain, MemberId::new(0), with_older_member);
    assert_eq!((output.effects, output.internal), (vec![], vec![discard_request(MemberId::new(0))]));
}

#[test]
fn member_adopts_the_age_of_the_older_cluster() {
    let (mut node, grain) = DirectoryNode::merging(false, &[1, 2]);
    let own = node.own_report().standing;
    node.hears_of(&grain, OTHER, precedence(true, 1, 0));
    assert_eq!(node.activations.confirmation_details().formed_at, ActivationEpoch::new(1));
    assert_eq!(node.own_report().standing, own);
}

#[test]
fn end_in_the_other_cluster_outdates_only_a_stalled_state() {
    for (has_stalled, other_is_current, is_outdated) in [(true, true, true), (true, false, false), (false, true, false)]
    {
        let (mut node, grain) = DirectoryNode::merging(has_stalled, &[1, 2]);
        let report = report(precedence(other_is_current, 1, 2), ended(&grain));
        let effects = node.gets_report(OTHER, Vec::new(), report).effects;
        assert_eq!(effects, Vec::from_iter(is_outdated.then(own_discard)), "{has_stalled}, {other_is_current}");
    }
}

#[test]
fn end_in_its_own_cluster_outdates_no_waiting_state() {
    for is_own_cluster in [true, false] {
        let merged = rendezvous(2, [1, 2]);
        let grain = (0..).map(identity).find(|grain| merged.owner(grain).is_some_and(|owner| owner.id == ME)).unwrap();
        let mut node = DirectoryNode::alone();
        node.runs(1, &grain);
        let version = TopologyVersion::new(2);
        let start = MergeStart { version, has_stalled: false, awaits_successor: true, trusts_peers: false };
        node.output(InternalInput::RestartHandover(start));
        node.topology(2, [1, 2]);

        let mut other = precedence(true, 1, 2);
        if is_own_cluster {
            other.formed_at = node.own_report().standing.precedence.formed_at;
        }
        let effects = node.gets_report(OTHER, Vec::new(), report(other, ended(&grain))).effects;
        assert_eq!(effects, Vec::from_iter((!is_own_cluster).then(own_discard)), "{is_own_cluster}");
    }
}

#[test]
fn own_end_outdates_the_state_of_a_stalled_member() {
    let (mut node, grain) = DirectoryNode::merging(false, &[1, 2]);
    node.ended(1, DeactivationReason::Idle);
    assert_eq!(node.hears_of(&grain, OTHER, precedence(false, 2, 2)).internal[0], discard_request(OTHER));
}

#[test]
fn end_that_overtakes_its_listing_outdates_a_stalled_state() {
    let (mut node, grain) = DirectoryNode::merging(true, &[1, 2]);
    node.does(Input::EndedElsewhere(OTHER, grain.stable_hash(), activation(9), node.activations.clock()));
    assert_eq!(node.hears_of(&grain, OTHER, precedence(true, 1, 2)).effects, [own_discard()]);
}

#[test]
fn activation_that_loses_a_merge_outdates_no_other() {
    let (mut node, grain) = DirectoryNode::merging(false, &[1, 2]);
    node.hears_of(&grain, OTHER, precedence(true, 2, 2));
    node.ended(1, DeactivationReason::Discarded);
    assert_eq!(node.own_report().ended, EndedGrains::default());
}

#[test]
fn activation_that_began_after_the_merge_remains() {
    let (mut node, grain) = DirectoryNode::merging(false, &[1, 2]);
    node.ended(1, DeactivationReason::Idle);
    let running = vec![(grain.stable_hash(), activation(10))];
    let output = node.gets_report(OTHER, running, report(precedence(false, 2, 2), EndedGrains::default()));
    assert_eq!(output, Output::default());
}

#[test]
fn too_many_ends_before_a_merge_stand_for_all_grains() {
    let capacity = EndedGrains::CAPACITY as u64;
    for (before, during, has_overflowed) in [(capacity, 0, false), (capacity + 1, 0, true), (capacity, 1, false)] {
        let mut node = DirectoryNode::alone();
        node.runs(1, &alice());
        for hash in 0..before {
            node.does(Input::EndedElsewhere(OTHER, hash, activation(9), node.activations.clock()));
        }
        node.output(restart(2, false));
        for _ in 0..during {
            node.ended(1, DeactivationReason::Idle);
        }
        let ended = node.own_report().ended;
        assert_eq!(ended.may_contain(u64::MAX), has_overflowed);
        assert_eq!(ended.may_contain(alice().stable_hash()), has_overflowed || during > 0);
    }
}

#[test]
fn merge_waits_for_own_members_only_beside_a_stalled_one() {
    for is_current in [true, false] {
        let mut node = DirectoryNode::new();
        node.topology(1, [1, 2]);
        node.confirmed(2, &[]);
        node.output(restart(2, false));
        node.topology(2, [1, 2, 3]);
        assert!(!node.activations.serves());
        node.gets_report(MemberId::new(3), Vec::new(), report(precedence(is_current, 1, 3), EndedGrains::default()));
        assert_eq!(node.activations.serves(), is_current);
    }
}

#[test]
fn merge_waits_for_a_former_peer_that_leaves() {
    let mut node = DirectoryNode::new();
    node.topology(1, [1, 2]);
    node.confirmed(2, &[]);
    node.output(restart(2, false));
    let [staying, leaving] = [vec![1, 3], vec![2]].map(|ids| rendezvous(2, ids).topology().members().to_vec());
    let topology = Topology::new(TopologyVersion::new(2), staying, Vec::new()).with_leaving(leaving);
    node.does(Input::TopologyChanged(Arc::new(Rendezvous::new(Arc::new(topology)))));
    node.confirmed(3, &[]);
    assert!(!node.activations.serves());
    node.confirmed(2, &[]);
    assert!(node.activations.serves());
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
