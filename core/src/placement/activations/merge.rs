//! Decides which state remains if two clusters that have merged both have a grain. No other grain is affected.
//!
//! 1. If only one of the two members has stalled, its state is the older one, and is discarded.
//! 2. Otherwise the state of the larger cluster remains, or in a tie that of the cluster with the oldest member. A pod
//!    that has briefly run alone thus resets no grain.
//!
//! The owner decides, because only it sees both: the confirmations list the grains that it owns. If it discards its own
//! activation, the grain moves to it as if it had never run there. A member that has stalled starts no turn for a while
//! after the merge, so its activations are discarded before they answer.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash, TopologyVersion};

use super::Activations;
use super::internal::{ActivationsOut, InternalEffect, MergeSide};
use super::table::Slot;
use crate::placement::DeactivationReason;
use crate::time::Timestamp;
use crate::topology::Topology;

#[derive(Debug, Default)]
pub(super) struct Merges {
    pending: Option<Merge>,
    /// That of this node in the last merge.
    side: MergeSide,
    /// The slots of other members that have lost in that merge. They may have a parcel by the time they are discarded.
    outdated: BTreeSet<(MemberId, ActivationId)>,
}

/// A merge whose handover has not finished.
#[derive(Debug)]
struct Merge {
    /// That of the first topology with both clusters.
    version: TopologyVersion,
    /// This node's cluster before it.
    former_members: BTreeSet<MemberId>,
    stalled: BTreeSet<MemberId>,
}

type Holder = (MemberId, ActivationId);

impl Merges {
    pub(super) fn is_outdated(&self, holder: MemberId, activation: ActivationId) -> bool {
        self.outdated.contains(&(holder, activation))
    }
}

impl Merge {
    fn was_majority(&self, merged: &Topology) -> bool {
        let members = || merged.members().iter().chain(merged.leaving()).map(|member| member.id);
        let former = members().filter(|member| self.former_members.contains(member)).count();
        let has_oldest = members().min().is_some_and(|oldest| self.former_members.contains(&oldest));
        2 * former + usize::from(has_oldest) > members().count()
    }

    /// Two holders in one cluster have the original and the copy of a parcel, so they win or lose together.
    fn losers(&self, holders: Vec<Holder>, was_majority: bool) -> Vec<Holder> {
        let (own, other): (Vec<_>, Vec<_>) = holders.into_iter().partition(|(id, _)| self.former_members.contains(id));
        let has_run = |holders: &[Holder]| holders.iter().any(|(id, _)| !self.stalled.contains(id));
        if own.is_empty() || other.is_empty() {
            Vec::new()
        } else if (has_run(&own), was_majority) > (has_run(&other), !was_majority) {
            other
        } else {
            own
        }
    }
}

impl Activations {
    /// What this node has reported for its last merge. It is sent with each [confirmation](super::Effect::Confirm).
    #[doc(hidden)]
    #[must_use]
    pub const fn merge_side(&self) -> MergeSide {
        self.merges.side
    }

    /// A node may learn of the other cluster in several steps.
    pub(super) fn begin_merge(&mut self, version: TopologyVersion, side: MergeSide) {
        if self.merges.pending.is_some() {
            return;
        }
        let former = self.rendezvous.topology();
        let former_members = former.members().iter().chain(former.leaving()).map(|member| member.id).collect();
        let stalled = BTreeSet::from_iter((side == MergeSide::Stalled).then_some(self.me));
        self.merges.pending = Some(Merge { version, former_members, stalled });
        self.merges.side = side;
    }

    pub(super) fn note_stalled_peer(&mut self, member: MemberId, topology: TopologyHash) {
        if let Some(merge) = self.merges.pending.as_mut().filter(|_| topology == self.handover.topology()) {
            merge.stalled.insert(member);
        }
    }

    /// Whether callers of the other cluster could find activations here that are about to be discarded.
    pub(super) fn may_yield(&self) -> bool {
        let Some(merge) = &self.merges.pending else { return false };
        let topology = self.rendezvous.topology();
        topology.version() < merge.version || !merge.was_majority(topology)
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

    /// Runs once all members have confirmed the merged topology, and before the first fetch.
    pub(super) fn resolve_overlaps(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        let Some(merge) = self.merges.pending.take_if(|_| self.handover.serves()) else { return };
        let was_majority = merge.was_majority(self.rendezvous.topology());
        let mut losers = BTreeMap::<MemberId, Vec<_>>::new();
        for (member, activation) in self.holders().into_values().flat_map(|all| merge.losers(all, was_majority)) {
            losers.entry(member).or_default().push(activation);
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
        let held = self.handover.take_held();
        self.release(held, out);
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
