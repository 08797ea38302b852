//! Handover: a grain activates on its new owner only after its activation on the previous owner has stopped.
//!
//! Each member computes the owner of an identity from its own topology, and topologies differ for a while. So members
//! *confirm* to each other which topology they have applied.
//!
//! # Rules
//! 1. A new member *serves*, that is, activates grains, once every other member has confirmed its current topology.
//!    From then on the others know it and activate none of its identities. If no member serves yet, the oldest starts,
//!    and its clock assigns the first epochs. A member that gains kinds, as after its warm-up, is new again.
//! 2. The identities of a leaving member activate elsewhere once it has confirmed the topology in which it is leaving.
//!    After that it activates nothing.
//! 3. A confirmation lists the sender's running grains that now belong to the receiver. The receiver activates none of
//!    them until it learns that the old activation has stopped. It asks the sender to drain those first that its
//!    callers wait for.
//! 4. A member that has left or was declared dead runs nothing, and is not asked.
//! 5. When two clusters merge, their members start again at rule 1. A grain that only one of them has run thus moves as
//!    in a join, and `activations/merge.rs` decides about the others. With a storage backend, they also discard their
//!    activations. A new activation then loads its state after the last write of the other cluster. A member that
//!    trusts its peers waits only for the other cluster. In its own, it already owned each grain that it owns now.
//!
//! # Why two members never run the same identity
//! Two serving members know each other. Any member that has confirmed the first one's topology knows the first one. It
//! confirms only a topology with both to the second one, which therefore has to ask the first one too.
//!
//! Of two members that know each other, one (A) ranks higher for an identity, and the other (B) does not activate it.
//! If B activated it before it knew A, B lists it, and A waits for it to stop. When A leaves, B waits for A's
//! confirmation and for the grains that A lists to stop.
//!
//! # Limits
//! The handover does not cover partitions, members that were declared dead but still run, grains that outlast the
//! shutdown grace period, or new members that do not know each other yet when all other members are gone.
//!
//! The simulator checks these rules in random histories: see `docs/internals/simulation.md`.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash, TopologyVersion};

use super::clock::Clock;
use super::rendezvous::Rendezvous;
use crate::outbox::RequestId;
use crate::time::Timestamp;
use crate::topology::Topology;

/// A member's answer to a confirmation request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confirmation {
    /// The [`Topology::handover_hash`] that it has applied.
    pub topology: TopologyHash,
    /// Its running activations whose identities may belong to the receiver, each with the identity's stable hash.
    pub running: Vec<(u64, ActivationId)>,
    /// The epoch that its next activation would have.
    pub clock: ActivationEpoch,
}

/// What waits until no other member runs an identity.
#[derive(Debug)]
pub(super) enum Held {
    Request(HeldRequest),
    /// A parked slot, which starts without a caller.
    Parcel(ActivationId),
}

/// Changes with the topology, and whenever an activation becomes listed. A topology's hash could recur.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct ListingVersion(u64);

/// A request for an identity that another member may still run.
#[derive(Debug)]
pub(super) struct HeldRequest {
    pub(super) request: RequestId,
    pub(super) identity: Arc<ClusterIdentity>,
    pub(super) readiness: Readiness,
}

/// The earliest state of an activation that a request accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    Activating,
    Active,
}

/// One member's handover state, and the requests that wait for it.
#[derive(Debug)]
pub(super) struct Handover {
    me: MemberId,
    pub(super) clock: Clock,
    serves: bool,
    /// Confirmations of earlier topologies do not let this node serve.
    first_version: TopologyVersion,
    rendezvous: Arc<Rendezvous>,
    /// The owners in the last topology that all leaving members have confirmed, and in each one since.
    owners: Vec<Arc<Rendezvous>>,
    hash: TopologyHash,
    changed_at: Timestamp,
    peers: BTreeMap<MemberId, HandoverPeer>,
    listing_version: ListingVersion,
    /// Activations that stopped while confirmations were pending. A delayed confirmation may still list them.
    ended: BTreeSet<(MemberId, ActivationId)>,
    /// Keyed by the stable hash of the identity.
    held: BTreeMap<u64, Vec<Held>>,
    /// The keys of `held` when `ask_at` was last set by [`poll`](Self::poll).
    held_earlier: Vec<u64>,
    /// When to resend confirmation requests.
    ask_at: Option<Timestamp>,
    /// Each member's latest confirmation request for a topology that this node has not applied yet.
    pending_requests: BTreeMap<MemberId, PendingConfirmation>,
}

#[derive(Debug, Default)]
pub(super) struct Poll {
    /// The members that have not confirmed, or whose grains have yet to stop.
    pub(super) missing: Vec<MemberId>,
    /// Those of them to ask for a confirmation.
    pub(super) to_ask: Vec<MemberId>,
}

#[derive(Debug)]
struct PendingConfirmation {
    request: RequestId,
    topology: TopologyHash,
}

#[derive(Debug, Default)]
struct HandoverPeer {
    /// The newest topology that it has confirmed while this node had the same.
    confirmed: Option<TopologyHash>,
    /// Its clock at its last confirmation.
    clock: ActivationEpoch,
    running: BTreeMap<u64, ActivationId>,
    /// It has asked for a topology that this node had, and so waits for the slots that this node lists.
    has_asked: bool,
    /// It was in this node's cluster before a pending merge, and runs none of its grains unless it leaves.
    is_exempt: bool,
}

impl Handover {
    /// The interval for resending a confirmation request, in case a message was lost.
    const ASK_INTERVAL: Duration = Duration::from_millis(500);

    pub(super) fn new(me: MemberId, since_1970: Duration) -> Self {
        Self {
            me,
            clock: Clock::new(since_1970),
            serves: false,
            first_version: TopologyVersion::default(),
            rendezvous: Arc::default(),
            owners: Vec::new(),
            hash: Topology::default().handover_hash(),
            changed_at: Timestamp::ZERO,
            peers: BTreeMap::new(),
            listing_version: ListingVersion::default(),
            ended: BTreeSet::new(),
            held: BTreeMap::new(),
            held_earlier: Vec::new(),
            ask_at: None,
            pending_requests: BTreeMap::new(),
        }
    }

    pub(super) fn topology_changed(&mut self, now: Timestamp, rendezvous: &Arc<Rendezvous>) {
        let topology = rendezvous.topology();
        let own_records = self.rendezvous.topology().member(self.me).zip(topology.member(self.me));
        if own_records.is_some_and(|(before, after)| !after.kinds.is_subset(&before.kinds)) {
            self.serves = false;
            self.end_exemptions();
        }
        self.changed_at = now;
        self.listing_version.0 += 1;
        self.ask_at = Some(now);
        self.ended.clear();
        self.rendezvous = Arc::clone(rendezvous);
        self.hash = topology.handover_hash();
        self.owners.push(Arc::clone(rendezvous));

        let others: BTreeSet<_> = topology.members().iter().chain(topology.leaving()).map(|member| member.id).collect();
        self.peers.retain(|id, _| others.contains(id));
        for id in others.into_iter().filter(|id| *id != self.me) {
            self.peers.entry(id).or_default();
        }
        self.update_serving();
    }

    /// Stops serving until every member has confirmed the topology with this version, or a later one. A node that
    /// `trusts_peers` does not wait for those beside which it has served.
    pub(super) fn restart(&mut self, now: Timestamp, version: TopologyVersion, trusts_peers: bool) {
        let has_served = core::mem::replace(&mut self.serves, false);
        self.first_version = version;
        self.listing_version.0 += 1;
        self.ask_at = Some(now);
        for peer in self.peers.values_mut() {
            peer.confirmed = None;
            peer.is_exempt |= trusts_peers && has_served && peer.running.is_empty();
        }
        self.update_serving();
    }

    pub(super) fn end_exemptions(&mut self) {
        for peer in self.peers.values_mut() {
            peer.is_exempt = false;
        }
    }

    /// Accepts a confirmation if it is no older than the previous one, matches this node's topology and is still
    /// awaited. Returns the requests to retry.
    pub(super) fn confirmed(&mut self, from: MemberId, confirmation: &Confirmation) -> Vec<Held> {
        self.clock.follow(confirmation.clock);
        let is_awaited = confirmation.topology == self.hash && self.ask_at.is_some();
        let Some(peer) = self.peers.get_mut(&from) else { return Vec::new() };
        if !is_awaited || confirmation.clock < peer.clock {
            return Vec::new();
        }

        peer.confirmed = Some(self.hash);
        peer.clock = confirmation.clock;
        let runs = |(_, activation): &&(u64, ActivationId)| !self.ended.contains(&(from, *activation));
        let running: BTreeMap<_, _> = confirmation.running.iter().filter(runs).copied().collect();
        if running.iter().any(|(identity, activation)| peer.running.get(identity) != Some(activation)) {
            self.listing_version.0 += 1;
        }
        peer.running = running;
        self.update_serving();
        self.take_held()
    }

    /// Handles a confirmation request. Returns the request to answer now: this one, or, if it has to wait, the earlier
    /// one from the same member that it replaces.
    pub(super) fn asked(&mut self, by: MemberId, request: RequestId, topology: TopologyHash) -> Option<RequestId> {
        if topology == self.hash {
            self.record_request(by);
            return Some(request);
        }
        let earlier = self.pending_requests.insert(by, PendingConfirmation { request, topology })?;
        Some(earlier.request)
    }

    /// Removes the confirmation requests that can be answered now, and those from members that are gone.
    pub(super) fn take_due_requests(&mut self) -> Vec<(MemberId, RequestId)> {
        let due: Vec<_> = self
            .pending_requests
            .extract_if(.., |by, pending| pending.topology == self.hash || !self.peers.contains_key(by))
            .map(|(by, pending)| (by, pending.request))
            .collect();
        for (by, _) in &due {
            self.record_request(*by);
        }
        due
    }

    fn record_request(&mut self, by: MemberId) {
        if let Some(peer) = self.peers.get_mut(&by) {
            peer.has_asked = true;
        }
    }

    /// Whether a member has asked this node which of its grains are here.
    pub(super) fn was_asked_by(&self, member: MemberId) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.has_asked)
    }

    /// Records that an activation on another member has stopped. Returns the requests that waited for it.
    pub(super) fn ended(&mut self, on: MemberId, identity: u64, activation: ActivationId) -> Vec<Held> {
        if self.ask_at.is_some() {
            self.ended.insert((on, activation));
        }

        let Some(peer) = self.peers.get_mut(&on) else { return Vec::new() };
        // The announcement may be a delayed one about an earlier activation.
        if peer.running.get(&identity) != Some(&activation) {
            return Vec::new();
        }
        peer.running.remove(&identity);
        self.held.remove(&identity).unwrap_or_default()
    }

    /// Queues a request, unless `limit` are already waiting for the same identity.
    pub(super) fn hold(&mut self, identity: u64, request: HeldRequest, limit: usize) -> bool {
        let held = self.held.entry(identity).or_default();
        let has_room = held.len() < limit;
        if has_room {
            held.push(Held::Request(request));
        }
        has_room
    }

    pub(super) fn hold_parcel(&mut self, identity: u64, activation: ActivationId) {
        self.held.entry(identity).or_default().push(Held::Parcel(activation));
    }

    pub(super) const fn listing_version(&self) -> ListingVersion {
        self.listing_version
    }

    /// Whether a member has listed an activation whose end is not known yet.
    pub(super) fn has_listing(&self, member: MemberId) -> bool {
        self.peers.get(&member).is_some_and(|peer| !peer.running.is_empty())
    }

    pub(super) fn is_listed(&self, member: MemberId, identity: u64, activation: ActivationId) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.running.get(&identity) == Some(&activation))
    }

    pub(super) fn is_held(&self, identity: u64) -> bool {
        self.held.contains_key(&identity)
    }

    /// The activations of an identity that other members have listed, and whose end is not known yet.
    pub(super) fn running_elsewhere(&self, identity: u64) -> impl Iterator<Item = (MemberId, ActivationId)> {
        self.peers.iter().filter_map(move |(id, peer)| Some((*id, *peer.running.get(&identity)?)))
    }

    /// The same for all identities.
    pub(super) fn listings(&self) -> impl Iterator<Item = (u64, (MemberId, ActivationId))> {
        let peers = self.peers.iter();
        peers.flat_map(|(id, peer)| peer.running.iter().map(|(identity, activation)| (*identity, (*id, *activation))))
    }

    pub(super) fn withdraw(&mut self, request: RequestId, identity: u64) {
        if let Some(held) = self.held.get_mut(&identity) {
            held.retain(|held| !matches!(held, Held::Request(held) if held.request == request));
            if held.is_empty() {
                self.held.remove(&identity);
            }
        }
    }

    /// How many identities have requests that wait.
    pub(super) fn held(&self) -> usize {
        self.held.len()
    }

    pub(super) fn take_held(&mut self) -> Vec<Held> {
        core::mem::take(&mut self.held).into_values().flatten().collect()
    }

    /// Removes the requests that wait, and leaves the parcels.
    pub(super) fn take_requests(&mut self) -> Vec<RequestId> {
        let mut requests = Vec::new();
        for (identity, all) in core::mem::take(&mut self.held) {
            for held in all {
                match held {
                    Held::Request(held) => requests.push(held.request),
                    Held::Parcel(activation) => self.hold_parcel(identity, activation),
                }
            }
        }
        requests
    }

    /// Selects the local identities that `receiver` has to wait for. It asks a member that stays only once, so that
    /// answer covers every identity for which it outranks this node. It asks a leaving member after each topology
    /// change.
    pub(super) fn belongs_to(&self, receiver: MemberId) -> impl Fn(&str, u64) -> bool {
        let topology = self.rendezvous.topology();
        let rendezvous = if topology.member(self.me).is_some() {
            let both = topology.members().iter().filter(|member| [self.me, receiver].contains(&member.id));
            Arc::new(Rendezvous::new(Arc::new(Topology::new(topology.version(), both.cloned().collect(), Vec::new()))))
        } else {
            Arc::clone(&self.rendezvous)
        };
        move |kind, identity| rendezvous.owner_of_key(kind, identity).is_some_and(|owner| owner.id == receiver)
    }

    /// Whether this node may activate an identity that it owns, because no other member can be running it.
    pub(super) fn may_start(&self, kind: &str, identity: u64) -> bool {
        let is_mine = |by: &Arc<Rendezvous>| by.owner_of_key(kind, identity).is_some_and(|owner| owner.id == self.me);
        self.serves
            && self.owners.iter().all(is_mine)
            && !self.peers.values().any(|peer| peer.running.contains_key(&identity))
    }

    pub(super) const fn serves(&self) -> bool {
        self.serves
    }

    pub(super) const fn topology(&self) -> TopologyHash {
        self.hash
    }

    pub(super) fn since_change(&self, now: Timestamp) -> Duration {
        now.since(self.changed_at)
    }

    /// When [`poll`](Self::poll) is due.
    pub(super) const fn ask_at(&self) -> Option<Timestamp> {
        self.ask_at
    }

    /// If a poll is due, returns the members that this node waits for.
    ///
    /// A confirmation costs time in proportion to the member's grains. One that has confirmed is therefore asked again
    /// only if a grain that it has listed has been awaited for a whole interval.
    pub(super) fn poll(&mut self, now: Timestamp) -> Option<Poll> {
        let is_active = self.rendezvous.topology().member(self.me).is_some();
        let waits = is_active && (!self.serves || !self.held.is_empty());
        if waits && self.ask_at.is_none() {
            self.ask_at = Some(now + Self::ASK_INTERVAL);
            self.held_earlier = self.held.keys().copied().collect();
        }
        if self.ask_at.is_none_or(|at| now < at) {
            return None;
        }

        let mut overdue = core::mem::replace(&mut self.held_earlier, self.held.keys().copied().collect());
        overdue.retain(|identity| self.is_held(*identity));

        let mut poll = Poll::default();
        for (id, peer) in self.peers.iter().filter(|_| is_active) {
            let leaves = self.rendezvous.topology().member(*id).is_none();
            let needed = (!self.serves || leaves) && peer.confirmed != Some(self.hash);
            // Its clock may have started since it confirmed.
            let is_oldest = !self.serves && self.peers.keys().next() == Some(id);
            if needed || is_oldest || overdue.iter().any(|identity| peer.running.contains_key(identity)) {
                poll.to_ask.push(*id);
            }
            if needed || is_oldest || waits && !peer.running.is_empty() {
                poll.missing.push(*id);
            }
        }
        self.ask_at = (waits || !poll.missing.is_empty()).then_some(now + Self::ASK_INTERVAL);
        Some(poll)
    }

    /// Starts serving once all members have confirmed, and drops earlier owners once all leaving members have.
    fn update_serving(&mut self) {
        let topology = self.rendezvous.topology();
        let may_serve = topology.version() >= self.first_version && topology.member(self.me).is_some();
        let is_exempt = |id, peer: &HandoverPeer| peer.is_exempt && topology.member(id).is_some();
        let is_known = self.peers.iter().all(|(id, peer)| is_exempt(*id, peer) || peer.confirmed == Some(self.hash));
        if !self.serves && may_serve && is_known {
            if self.peers.keys().all(|other| self.me < *other) {
                self.clock.start();
            }
            if self.clock.has_started() {
                self.serves = true;
                self.clock.follow_formation(self.clock.read());
                self.end_exemptions();
            }
        }
        let confirmed = |id: &MemberId| self.peers.get(id).is_some_and(|peer| peer.confirmed == Some(self.hash));
        if self.rendezvous.topology().leaving().iter().all(|member| confirmed(&member.id)) {
            self.owners.drain(..self.owners.len().saturating_sub(1));
        }
    }
}
