//! The limits of a holder. `checks/workloads/tests/live/moves/` has the interleavings of several members.

use super::bulk::Output;
use super::*;
use crate::placement::activations::parcels::RELEASE_TIMEOUT;
use crate::placement::activations::parking::ANNOUNCEMENT_TIME;
use crate::placement::activations::transfer::LONG_POLL;
use crate::placement::moves::{DropCause, FetchQuery, FetchReply, MARKER};

const OWNER: MemberId = MemberId::new(2);
const GRACE: Duration = Duration::from_secs(8);
const LEASE: Duration = Duration::from_secs(5);

impl DirectoryNode {
    /// A node whose three grains drain for [`OWNER`].
    fn moving() -> Self {
        let mut node = Self::alone();
        for id in 1..=3 {
            node.runs(id, &identity(id));
        }
        let owner = Member::new(OWNER, "owner:7", [KIND.into(), MARKER.into()]);
        let topology = Topology::new(TopologyVersion::new(2), vec![owner], vec![]);
        node.does(Input::TopologyChanged(Arc::new(Rendezvous::new(Arc::new(topology)))));
        node
    }

    /// Only the third grain has flushes.
    fn parks(&mut self, id: u64) -> Output {
        let parcel = SealedParcel { contents: vec![0; 1_000].into(), has_flush: id == 3, failed_starts: 0 };
        self.output(InternalInput::Parked(activation(id), Ok(DeactivationReason::OwnershipMoved), parcel))
    }

    fn holding() -> Self {
        let mut node = Self::moving();
        for id in 1..=3 {
            node.parks(id);
        }
        node
    }

    fn is_fetched(&mut self, released: &[u64]) -> Output {
        let released = released.iter().copied().map(activation).collect();
        let lease_end = self.now + LEASE;
        let query = FetchQuery { request: RequestId::new(0), asker: OWNER, released, batch_bytes: 2_000, lease_end };
        self.output(InternalInput::FetchRequested(query))
    }

    fn leaves(&mut self, parcel_limit: Duration, awaits_host: bool) -> Output {
        self.output(Input::ShutDown(GRACE));
        self.output(InternalInput::SetDeadlines { grace: GRACE, limit: GRACE, parcel_limit, awaits_host })
    }

    fn sees_only(&mut self, version: u64, id: MemberId, kind: &str) -> Output {
        let member = Member::new(id, "other:7", [kind.into(), MARKER.into()]);
        let topology = Topology::new(TopologyVersion::new(version), vec![member], vec![]);
        self.output(Input::TopologyChanged(Arc::new(Rendezvous::new(Arc::new(topology)))))
    }

    fn waits(&mut self, duration: Duration) -> Output {
        self.now = self.now + duration;
        let mut out = Outbox::new();
        self.activations.wake(self.now, &mut out);
        self.activations.wake_parcels(self.now, &mut out);
        self.activations.settle(self.now, &mut out);
        Output::of(out)
    }
}

fn reply(output: &Output) -> &FetchReply {
    let Some(InternalEffect::AnswerFetch(_, Some(reply))) = output.internal.last() else { panic!("{output:?}") };
    reply
}

fn offered(output: &Output) -> Vec<u64> {
    reply(output).offers.iter().map(|offer| offer.activation.get()).collect()
}

fn dropped(id: u64, cause: DropCause) -> InternalEvent {
    InternalEvent::ParcelDropped { identity: identity(id), has_flush: id == 3, cause }
}

#[test]
fn reply_is_bounded_and_begins_with_awaited_grains() {
    let mut node = DirectoryNode::moving();
    node.output(InternalInput::Expedite(activation(3)));
    for id in 1..=3 {
        node.parks(id);
    }
    assert_eq!(offered(&node.is_fetched(&[])), [3, 1]);
    assert_eq!(offered(&node.is_fetched(&[3, 1])), [2]);
    assert!(!reply(&node.is_fetched(&[2])).has_more);
}

#[test]
fn large_parcel_goes_last_and_alone() {
    let mut node = DirectoryNode::moving();
    let large = SealedParcel { contents: vec![0; 3_000].into(), has_flush: false, failed_starts: 0 };
    node.output(InternalInput::Parked(activation(1), Ok(DeactivationReason::OwnershipMoved), large));
    node.parks(2);
    assert_eq!(offered(&node.is_fetched(&[])), [2]);
    assert_eq!(offered(&node.is_fetched(&[2])), [1]);
}

#[test]
fn long_poll_ends_with_a_parcel_or_its_timeout() {
    let mut node = DirectoryNode::moving();
    assert_eq!(node.is_fetched(&[]), Output::default());
    assert!(reply(&node.waits(LONG_POLL)).has_more);
    assert_eq!(node.is_fetched(&[]), Output::default());
    assert_eq!(offered(&node.parks(2)), [2]);
}

#[test]
fn holder_that_has_stalled_refuses_the_fetch() {
    let mut node = DirectoryNode::moving();
    node.is_fetched(&[]);
    node.now = node.now + LEASE;
    assert_eq!(node.parks(1).internal.last(), Some(&InternalEffect::AnswerFetch(RequestId::new(0), None)));
}

#[test]
fn undeclared_memory_expires_without_any_release() {
    let mut node = DirectoryNode::holding();
    let topology = node.activations.topology();
    node.output(Input::ConfirmationRequested(RequestId::new(9), OWNER, topology, ActivationEpoch::default()));
    assert_eq!(node.waits(RELEASE_TIMEOUT / 2).events, []);
    node.is_fetched(&[1]);
    assert_eq!(node.waits(RELEASE_TIMEOUT / 2).events, []);
    assert_eq!(node.waits(RELEASE_TIMEOUT / 2).events, [dropped(2, DropCause::NotFetched)]);
}

#[test]
fn memory_expires_if_its_owner_never_asks() {
    let mut node = DirectoryNode::holding();
    node.output(InternalInput::KeepMemory);
    assert_eq!(node.waits(RELEASE_TIMEOUT / 2).events, []);
    assert_eq!(node.waits(RELEASE_TIMEOUT / 2).events, [1, 2].map(|id| dropped(id, DropCause::NotFetched)));
    assert_eq!(offered(&node.is_fetched(&[])), [3]);
}

#[test]
fn parcels_wait_for_their_owner_until_the_process_ends() {
    let mut node = DirectoryNode::holding();
    node.output(InternalInput::KeepMemory);
    let topology = node.activations.topology();
    node.output(Input::ConfirmationRequested(RequestId::new(9), OWNER, topology, ActivationEpoch::default()));
    node.leaves(Duration::MAX, true);
    assert_eq!(node.waits(10 * RELEASE_TIMEOUT).events, []);
    node.leaves(GRACE, false);
    assert_eq!(node.waits(GRACE).events[..3], [1, 2, 3].map(|id| dropped(id, DropCause::GracePeriod)));
}

#[test]
fn parcels_wait_for_a_host_that_a_member_can_admit() {
    let mut node = DirectoryNode::holding();
    node.sees_only(3, MemberId::new(3), "other");
    node.leaves(Duration::MAX, true);
    node.sees_only(4, OWNER, KIND);
    assert_eq!(offered(&node.is_fetched(&[])), [1, 2]);
}

#[test]
fn wait_for_a_host_is_optional_and_bounded() {
    for awaits_host in [false, true] {
        let mut node = DirectoryNode::holding();
        node.sees_only(3, MemberId::new(3), "other");
        assert_eq!(node.leaves(Duration::MAX, awaits_host).events, []);
        let output = node.waits(if awaits_host { GRACE } else { ANNOUNCEMENT_TIME });
        assert_eq!(output.events[..3], [1, 2, 3].map(|id| dropped(id, DropCause::NoOwner)));
    }
}

#[test]
fn member_in_its_warm_up_replaces_an_owner_that_has_failed() {
    let warming_up = MemberId::new(3);
    let mut node = DirectoryNode::holding();
    node.leaves(Duration::MAX, false);
    assert_eq!(node.sees_only(3, warming_up, "other").events, []);
    assert_eq!(node.waits(ANNOUNCEMENT_TIME / 2).events, []);
    node.sees_only(4, warming_up, KIND);
    assert_eq!(node.waits(ANNOUNCEMENT_TIME).events, []);
    assert_eq!(node.activations.parked(), 3);
}

#[test]
fn parcels_are_dropped_once_nobody_can_use_them() {
    for (input, cause) in [
        (Input::TopologyChanged(rendezvous(3, [3])), DropCause::OlderOwner),
        (Input::TopologyChanged(rendezvous(3, [])), DropCause::NoOwner),
        (Input::Halt, DropCause::Halted),
    ] {
        let mut node = DirectoryNode::moving();
        node.parks(1);
        assert_eq!(node.output(input).events, [dropped(1, cause)]);
        assert_eq!(node.parks(2).events.last(), Some(&dropped(2, cause)));
        assert_eq!(node.activations.parked(), 0);
    }
}

#[test]
fn discard_drops_memory_and_keeps_flushes() {
    let mut node = DirectoryNode::moving();
    node.parks(1);
    node.parks(3);
    let discarded = node.output(InternalInput::Discard { kinds: vec![KIND.into()] });
    assert_eq!(discarded.events, [dropped(1, DropCause::Outdated), InternalEvent::Discarded(1)]);
    assert_eq!(node.parks(2).events.last(), Some(&dropped(2, DropCause::Outdated)));
    assert_eq!(offered(&node.is_fetched(&[])), [3]);
}

#[test]
fn new_topologies_do_not_postpone_a_failed_start() {
    let mut node = DirectoryNode::alone();
    node.asked(1, &identity(1));
    let parcel = SealedParcel { contents: vec![0].into(), has_flush: false, failed_starts: 6 };
    node.output(InternalInput::Parked(activation(1), Err(Unresolved::ActivationFailed("no".into())), parcel));
    let mut parked = Vec::new();
    for version in 2..5 {
        node.output(Input::TopologyChanged(rendezvous(version, [1])));
        node.waits(Duration::from_secs(1));
        parked.push(node.activations.parked());
    }
    assert_eq!(parked, [1, 1, 0]);
}
