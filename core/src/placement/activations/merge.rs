//! Decides which state remains if clusters that have merged have the same grain. No other grain is affected.
//!
//! Each member reports its [`Precedence`] with its confirmations. The holder with the highest one keeps its state, and
//! the holders in other clusters lose theirs. A confirmation lists the grains for which its receiver outranks the
//! sender, so one of any two holders sees the other. It decides at once, because another member may be slow to confirm.
//! The owner sees all holders, and decides again before its first fetch. It may have joined during the merge.
//!
//! If the owner discards its own activation, the grain moves to it as if it had never run there. A member that has
//! stalled starts no turn for a while after the merge, so its activations are discarded before they answer.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyVersion};

use super::Activations;
use super::internal::{ActivationsOut, InternalEffect, Precedence};
use super::table::Slot;
use crate::placement::DeactivationReason;
use crate::placement::handover::Confirmation;
use crate::time::Timestamp;
use crate::topology::Topology;

/// Version 0.1.5 reports none. During an upgrade, its members are the existing cluster.
const OF_OLDER_VERSION: Precedence = Precedence { has_run: true, members: u32::MAX, oldest: Reverse(MemberId::new(0)) };

/// How long a member still reports its precedence after its own handover, for the members that finish later.
const REPORT_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Merges {
    pending: Option<Merge>,
    /// That of this node in a pending or recent merge.
    precedence: Option<Precedence>,
    finished_at: Timestamp,
    /// An activation has ended in this node's cluster, so its slots do not show every grain that it has run.
    has_seen_an_end: bool,
    /// The slots of other members that have lost a merge. They may have a parcel by the time they are discarded.
    outdated: BTreeSet<Holder>,
}

/// A merge whose handover has not finished.
#[derive(Debug)]
struct Merge {
    /// That of the first topology with both clusters.
    version: TopologyVersion,
    /// Includes that of this node, unless it has joined during the merge.
    precedences: BTreeMap<MemberId, Precedence>,
    /// A member has reported its precedence since the last decision.
    has_news: bool,
}

type Holder = (MemberId, ActivationId);

impl Merges {
    /// The ends that a merge itself causes do not count.
    pub(super) const fn note_end(&mut self) {
        self.has_seen_an_end |= self.pending.is_none();
    }

    pub(super) fn is_outdated(&self, holder: MemberId, activation: ActivationId) -> bool {
        self.outdated.contains(&(holder, activation))
    }
}

impl Merge {
    /// Two holders in one cluster have the original and the copy of a parcel, so neither loses to the other.
    fn losers(&self, mut holders: Vec<Holder>) -> Vec<Holder> {
        let precedence = |(member, _): &Holder| *self.precedences.get(member).unwrap_or(&OF_OLDER_VERSION);
        let highest = holders.iter().map(precedence).max();
        holders.retain(|holder| highest.is_some_and(|highest| highest.oldest != precedence(holder).oldest));
        holders
    }

    /// Whether all members of a holder's cluster are leaving, so that its parcels have waited for a successor.
    fn awaits_successor(&self, holder: MemberId, topology: &Topology) -> bool {
        let cluster_of = |member| self.precedences.get(&member).map(|precedence| precedence.oldest);
        let Some(cluster) = cluster_of(holder) else { return false };
        topology.members().iter().all(|member| cluster_of(member.id).is_some_and(|other| other != cluster))
    }
}

impl Activations {
    /// That of this node in a pending or recent merge. It is sent with each [confirmation](super::Effect::Confirm).
    #[doc(hidden)]
    #[must_use]
    pub const fn precedence(&self) -> Option<Precedence> {
        self.merges.precedence
    }

    /// A node may learn of the other cluster in several steps.
    pub(super) fn begin_merge(&mut self, version: TopologyVersion, has_stalled: bool) {
        if self.merges.pending.is_some() {
            return;
        }
        let former = self.rendezvous.topology();
        let precedence = Precedence {
            has_run: !has_stalled,
            members: u32::try_from(all_members(former).count()).unwrap_or(u32::MAX),
            oldest: Reverse(all_members(former).min().unwrap_or(self.me)),
        };
        let precedences = BTreeMap::from([(self.me, precedence)]);
        self.merges.pending = Some(Merge { version, precedences, has_news: false });
        self.merges.precedence = Some(precedence);
    }

    /// A confirmation of another topology may have the precedence of an earlier merge.
    pub(super) fn note_precedence(&mut self, member: MemberId, confirmation: &Confirmation, precedence: Precedence) {
        if confirmation.topology != self.handover.topology() {
            return;
        }
        let is_joining = self.merges.precedence.is_none() && self.table.len() == 0 && !self.handover.serves();
        if is_joining {
            let version = self.rendezvous.topology().version();
            self.merges.pending.get_or_insert(Merge { version, precedences: BTreeMap::new(), has_news: false });
        }
        if let Some(merge) = &mut self.merges.pending {
            merge.has_news |= merge.precedences.insert(member, precedence).is_none();
        }
    }

    /// Whether callers of the other cluster could find activations here that are about to be discarded.
    pub(super) fn may_yield(&self) -> bool {
        let Some((merge, precedence)) = self.merges.pending.as_ref().zip(self.merges.precedence) else { return false };
        let topology = self.rendezvous.topology();
        topology.version() < merge.version || 2 * precedence.members as usize <= all_members(topology).count()
    }

    /// A grain that does not move may end before it is listed. Its end then shows that it has run elsewhere.
    pub(super) fn discard_if_older(
        &mut self,
        now: Timestamp,
        ended: Vec<(Arc<ClusterIdentity>, ActivationEpoch)>,
        out: &mut ActivationsOut,
    ) {
        let mut older = Vec::new();
        for (identity, epoch) in ended {
            let slot = self.table.of_identity(&identity).filter(|slot| !slot.is_parked() && !is_discarded(slot));
            older.extend(slot.filter(|slot| slot.location(self.me).epoch < epoch).map(|slot| slot.activation));
        }
        self.discard_activations(now, older, out);
    }

    /// Decides among the members that have reported their precedence, and among all once they have confirmed.
    pub(super) fn resolve_overlaps(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        let Some(mut merge) = self.merges.pending.take() else {
            self.merges.precedence.take_if(|_| now.since(self.merges.finished_at) >= REPORT_TIME);
            return;
        };
        if self.handover.serves() {
            self.discard_losers(now, &merge, |_| true, out);
            self.merges.finished_at = now;
            let held = self.handover.take_held();
            self.release(held, out);
            return;
        }
        if core::mem::take(&mut merge.has_news) {
            self.discard_losers(now, &merge, |(member, _)| merge.precedences.contains_key(member), out);
        }
        self.merges.pending = Some(merge);
    }

    fn discard_losers(
        &mut self,
        now: Timestamp,
        merge: &Merge,
        is_considered: impl Fn(&Holder) -> bool,
        out: &mut ActivationsOut,
    ) {
        // A grain whose parcel has waited may have run and ended here in that time.
        let topology = self.rendezvous.topology();
        let may_have_ended =
            |member| member != self.me && self.merges.has_seen_an_end && merge.awaits_successor(member, topology);
        let mut losers = BTreeMap::<MemberId, Vec<_>>::new();
        for mut holders in self.holders().into_values() {
            holders.retain(&is_considered);
            let mut lost: Vec<_> = holders.extract_if(.., |(member, _)| may_have_ended(*member)).collect();
            lost.extend(merge.losers(holders));
            for (member, activation) in lost {
                losers.entry(member).or_default().push(activation);
            }
        }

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

    /// The slots of each identity that another member has listed, by its stable hash.
    fn holders(&self) -> BTreeMap<u64, Vec<Holder>> {
        let mut holders = BTreeMap::<_, Vec<_>>::new();
        for (hash, holder) in self.handover.listings() {
            holders.entry(hash).or_default().push(holder);
        }
        for slot in self.table.iter().filter(|slot| !is_discarded(slot)) {
            holders.entry(slot.hash).and_modify(|all| all.push((self.me, slot.activation)));
        }
        holders
    }
}

pub(super) fn is_discarded(slot: &Slot) -> bool {
    slot.state.drain_reason() == Some(DeactivationReason::Discarded)
}

fn all_members(topology: &Topology) -> impl Iterator<Item = MemberId> {
    topology.members().iter().chain(topology.leaving()).map(|member| member.id)
}
