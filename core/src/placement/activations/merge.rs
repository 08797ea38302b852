//! Decides which state remains if clusters that have merged have the same grain.
//!
//! Each member sends a [`MergeReport`] with its confirmations. The holder with the highest [`Precedence`] keeps its
//! state, and the holders in other clusters lose theirs. A confirmation lists the grains for which its receiver
//! outranks the sender, so one of any two holders sees the other. It decides at once, because another member may be
//! slow to confirm. The owner sees all holders, and decides again before its first fetch. It may have joined during the
//! merge.
//!
//! A state may also have been out of service while the other cluster ran: its member has stalled, or its parcel has
//! waited for a successor. It is then outdated if that cluster has run the grain at all. So the report also has the
//! grains that have [ended](EndedGrains) there.
//!
//! If the owner discards its own activation, the grain moves to it as if it had never run there. A member that has
//! stalled starts no turn for a while after the merge, so its activations are discarded before they answer.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use gristmill_messages::{ActivationEpoch, ActivationId, MemberId, TopologyVersion};

use super::Activations;
use super::internal::{
    ActivationsOut, ConfirmationDetails, EndedGrains, InternalEffect, MergeReport, MergeStart, Precedence, Standing,
};
use super::table::Slot;
use crate::placement::DeactivationReason;
use crate::placement::handover::Confirmation;
use crate::time::Timestamp;
use crate::topology::Topology;

/// Version 0.1.5 reports none. During an upgrade, its members are the existing cluster.
const OF_OLDER_VERSION: Precedence = Precedence {
    is_current: true,
    members: u32::MAX,
    formed_at: Reverse(ActivationEpoch::new(0)),
    oldest: Reverse(MemberId::new(0)),
};

/// How long a member still sends its report after its own handover, for the members that finish later.
const REPORT_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Merges {
    pending: Option<Merge>,
    /// That of this node in a pending or recent merge.
    standing: Option<Standing>,
    finished_at: Timestamp,
    /// The grains that this node has seen end in its cluster. A merge does not clear it.
    ended: EndedGrains,
    /// The slots of other members that have lost a merge. They may have a parcel by the time they are discarded.
    outdated: BTreeSet<Holder>,
}

/// A merge whose handover has not finished.
#[derive(Debug)]
struct Merge {
    /// The version of the first topology with both clusters.
    version: TopologyVersion,
    /// The latest one of each other member.
    reports: BTreeMap<MemberId, MergeReport>,
    /// A member has sent its first report since the last decision.
    has_news: bool,
}

type Holder = (MemberId, ActivationId);

impl Merges {
    /// A merge may move any number of grains, and those ends must not stand for all grains.
    fn note_end(&mut self, hash: u64) {
        if self.ended.has_overflowed {
            return;
        }
        self.ended.hashes.insert(hash);
        if self.standing.is_none() && self.ended.hashes.len() > EndedGrains::CAPACITY {
            self.ended = EndedGrains { hashes: BTreeSet::new(), has_overflowed: true };
        }
    }

    pub(super) fn is_outdated(&self, holder: MemberId, activation: ActivationId) -> bool {
        self.outdated.contains(&(holder, activation))
    }
}

impl Merge {
    const fn new(version: TopologyVersion) -> Self {
        Self { version, reports: BTreeMap::new(), has_news: false }
    }
}

impl Activations {
    /// What this node sends with each [confirmation](super::Effect::Confirm).
    #[doc(hidden)]
    #[must_use]
    pub fn confirmation_details(&self) -> ConfirmationDetails {
        let report = |standing| MergeReport { standing, ended: self.merges.ended.clone() };
        ConfirmationDetails { formed_at: self.handover.clock.formed_at(), merge: self.merges.standing.map(report) }
    }

    /// Whether this node has yet to decide a merge. It must not leave before, because the other members may have
    /// finished theirs, and would then accept its outdated states.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_merging(&self) -> bool {
        self.merges.pending.is_some()
    }

    /// An activation that has lost a merge outdates no other state.
    pub(super) fn note_own_end(&mut self, slot: &Slot) {
        if slot.has_started() && !is_discarded(slot) && !self.local.contains(&slot.identity.kind) {
            self.merges.note_end(slot.hash);
        }
    }

    /// During a join or a merge, the announcement may come from another cluster.
    pub(super) fn note_end_elsewhere(&mut self, hash: u64) {
        if self.handover.serves() && self.merges.standing.is_none() {
            self.merges.note_end(hash);
        }
    }

    /// A node may learn of the other cluster in several steps.
    pub(super) fn begin_merge(&mut self, start: MergeStart) {
        if self.merges.pending.is_some() {
            return;
        }
        let former = self.rendezvous.topology();
        let precedence = Precedence {
            is_current: !start.has_stalled,
            members: u32::try_from(all_members(former).count()).unwrap_or(u32::MAX),
            formed_at: Reverse(self.handover.clock.formed_at()),
            oldest: Reverse(all_members(former).min().unwrap_or(self.me)),
        };
        // A last host stays up while it waits. Any other member leaves, and hands its grains over at once.
        let is_last_host = former.member(self.me).is_some() || former.members().is_empty();
        let awaits_successor = start.awaits_successor && is_last_host;
        self.merges.standing = Some(Standing { precedence, awaits_successor, next_activation: self.next.get() });
        self.merges.pending = Some(Merge::new(start.version));
    }

    pub(super) fn note_details(&mut self, member: MemberId, confirmation: &Confirmation, details: ConfirmationDetails) {
        self.handover.clock.follow_formation(details.formed_at);
        // A confirmation of another topology may have the report of an earlier merge.
        let Some(mut report) = details.merge.filter(|_| confirmation.topology == self.handover.topology()) else {
            return;
        };
        let is_joining = self.merges.standing.is_none() && self.table.len() == 0 && !self.handover.serves();
        if is_joining {
            self.merges.pending.get_or_insert(Merge::new(self.rendezvous.topology().version()));
        }
        let Some(merge) = &mut self.merges.pending else { return };
        if self.merges.standing.is_some_and(|own| !own.precedence.is_current) {
            // The handover omits a listed grain whose end has overtaken the confirmation.
            report.ended.hashes.extend(confirmation.running.iter().map(|(hash, _)| *hash));
        }
        if report.standing.is_out_of_service() {
            // Only a peer may know that one of those grains has ended in this cluster.
            self.handover.end_exemptions();
        }
        merge.has_news |= merge.reports.insert(member, report).is_none();
    }

    /// Whether callers of the other cluster could find activations here that are about to be discarded.
    pub(super) fn may_yield(&self) -> bool {
        let Some((merge, own)) = self.merges.pending.as_ref().zip(self.merges.standing) else { return false };
        let topology = self.rendezvous.topology();
        topology.version() < merge.version || 2 * own.precedence.members as usize <= all_members(topology).count()
    }

    /// Decides among the members that have sent a report, and among all once they have confirmed.
    pub(super) fn resolve_overlaps(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        let Some(mut merge) = self.merges.pending.take() else {
            self.merges.standing.take_if(|_| now.since(self.merges.finished_at) >= REPORT_TIME);
            return;
        };
        let is_complete = self.handover.serves();
        if core::mem::take(&mut merge.has_news) || is_complete {
            let losers = self.losers(&merge);
            self.discard_losers(now, losers, out);
        }
        if is_complete {
            self.merges.finished_at = now;
            let held = self.handover.take_held();
            self.release(held, out);
        } else {
            self.merges.pending = Some(merge);
        }
    }

    fn losers(&self, merge: &Merge) -> BTreeMap<MemberId, Vec<ActivationId>> {
        let own = self.merges.standing.map(|standing| (self.me, (standing, &self.merges.ended)));
        let others = merge.reports.iter().map(|(member, report)| (*member, (report.standing, &report.ended)));
        let reports = Reports(others.chain(own).collect());
        let rivals: BTreeMap<_, _> = reports.0.keys().map(|it| (*it, reports.ends_that_outdate(*it))).collect();

        let mut losers = BTreeMap::<_, Vec<_>>::new();
        for (hash, mut holders) in self.holders() {
            // A holder without a report counts only after the handover, as a member of version 0.1.5.
            holders.retain(|holder| reports.predates_merge(*holder).unwrap_or_else(|| self.handover.serves()));
            let has_ended = |member| rivals.get(&member).is_some_and(|all| all.iter().any(|it| it.may_contain(hash)));
            let mut lost: Vec<_> = holders.extract_if(.., |(member, _)| has_ended(*member)).collect();
            lost.extend(reports.outranked(holders));
            for (member, activation) in lost {
                losers.entry(member).or_default().push(activation);
            }
        }
        losers
    }

    fn discard_losers(
        &mut self,
        now: Timestamp,
        mut losers: BTreeMap<MemberId, Vec<ActivationId>>,
        out: &mut ActivationsOut,
    ) {
        if let Some(own) = losers.remove(&self.me) {
            for activation in &own {
                self.discard_parcel(*activation, out);
            }
            self.discard_activations(now, own, out);
        }
        let outdated = losers.iter().flat_map(|(member, all)| all.iter().map(|activation| (*member, *activation)));
        self.merges.outdated.extend(outdated);
        self.merges.outdated.retain(|(member, _)| self.handover.has_listing(*member));
        for (member, activations) in losers {
            out.effect(InternalEffect::RequestDiscard { member, activations });
        }
    }

    /// The slots that could lose, by the stable hash of their identity. Unless this node's states were out of service,
    /// that takes a slot which another member has listed.
    fn holders(&self) -> BTreeMap<u64, Vec<Holder>> {
        let mut holders = BTreeMap::<_, Vec<_>>::new();
        for (hash, holder) in self.handover.listings() {
            holders.entry(hash).or_default().push(holder);
        }
        let was_out = self.merges.standing.is_some_and(Standing::is_out_of_service);
        for slot in self.table.iter().filter(|slot| !is_discarded(slot)) {
            if holders.contains_key(&slot.hash) || was_out && !self.local.contains(&slot.identity.kind) {
                holders.entry(slot.hash).or_default().push((self.me, slot.activation));
            }
        }
        holders
    }
}

/// What the members have reported so far, including this node.
struct Reports<'a>(BTreeMap<MemberId, (Standing, &'a EndedGrains)>);

impl Reports<'_> {
    fn precedence(&self, member: MemberId) -> Precedence {
        self.0.get(&member).map_or(OF_OLDER_VERSION, |(standing, _)| standing.precedence)
    }

    /// A member that has finished its handover may have activated the grain again. `None` if it has sent no report.
    fn predates_merge(&self, (member, activation): Holder) -> Option<bool> {
        self.0.get(&member).map(|(standing, _)| activation.get() < standing.next_activation)
    }

    /// Two holders in one cluster have the original and the copy of a parcel, so neither loses to the other.
    fn outranked(&self, mut holders: Vec<Holder>) -> Vec<Holder> {
        let highest = holders.iter().map(|(member, _)| self.precedence(*member)).max();
        holders.retain(|(member, _)| highest.is_some_and(|highest| highest.oldest != self.precedence(*member).oldest));
        holders
    }

    /// The ends in other clusters, if the holder's states were out of service.
    fn ends_that_outdate(&self, holder: MemberId) -> Vec<&EndedGrains> {
        let own = self.precedence(holder);
        let was_out = self.0.get(&holder).is_some_and(|(standing, _)| standing.is_out_of_service());
        // A member may have missed that the oldest member of its cluster has left. So only another time of formation
        // proves that a member is in another cluster.
        let is_foreign = |other: Precedence| other.oldest != own.oldest && other.formed_at != own.formed_at;
        let is_rival = |other: Precedence| was_out && other.is_current && is_foreign(other);
        self.0.values().filter(|(other, _)| is_rival(other.precedence)).map(|(_, ended)| *ended).collect()
    }
}

pub(super) fn is_discarded(slot: &Slot) -> bool {
    slot.state.drain_reason() == Some(DeactivationReason::Discarded)
}

fn all_members(topology: &Topology) -> impl Iterator<Item = MemberId> {
    topology.members().iter().chain(topology.leaving()).map(|member| member.id)
}
