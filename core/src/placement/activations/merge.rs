//! Decides which activation remains if two clusters that have merged both run a grain. No other grain is affected.
//!
//! 1. If only one of the two members has stalled, its state is the older one, and is discarded.
//! 2. Otherwise the state of the larger cluster remains, or in a tie that of the cluster with the oldest member. A pod
//!    that has briefly run alone thus resets no grain.
//!
//! The owner decides, because only it sees both activations: the confirmations list the grains that it owns. If it
//! discards its own, the grain moves to it as if it had never run there. A member that has stalled starts no turn for a
//! while after the merge, so its activations are discarded before they answer.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use gristmill_messages::{ActivationEpoch, ClusterIdentity, MemberId, TopologyHash, TopologyVersion};

use super::Activations;
use super::internal::{ActivationsOut, InternalEffect, MergeSide};
use super::table::Slot;
use crate::placement::DeactivationReason;
use crate::time::Timestamp;
use crate::topology::Topology;

/// A merge whose handover has not finished.
#[derive(Debug)]
pub(super) struct Merge {
    /// That of the first topology with both clusters.
    version: TopologyVersion,
    /// This node's cluster before it.
    former_members: BTreeSet<MemberId>,
    stalled_peers: BTreeSet<MemberId>,
}

impl Merge {
    fn was_majority(&self, merged: &Topology) -> bool {
        let is_former = |member: &MemberId| self.former_members.contains(member);
        let members = || merged.members().iter().map(|member| member.id);
        let former = members().filter(is_former).count();
        2 * former + usize::from(members().min().is_some_and(|oldest| is_former(&oldest))) > merged.members().len()
    }
}

impl Activations {
    /// What this node has reported for its last merge. It is sent with each [confirmation](super::Effect::Confirm).
    #[doc(hidden)]
    #[must_use]
    pub const fn merge_side(&self) -> MergeSide {
        self.merge_side
    }

    /// A node may learn of the other cluster in several steps.
    pub(super) fn begin_merge(&mut self, version: TopologyVersion, side: MergeSide) {
        if self.merge.is_none() {
            let former_members = self.rendezvous.topology().members().iter().map(|member| member.id).collect();
            self.merge = Some(Merge { version, former_members, stalled_peers: BTreeSet::new() });
            self.merge_side = side;
        }
    }

    /// Whether callers of the other cluster would find activations here that are about to be discarded.
    pub(super) fn may_yield(&self) -> bool {
        let topology = self.rendezvous.topology();
        self.merge.as_ref().is_some_and(|merge| topology.version() < merge.version || !merge.was_majority(topology))
    }

    pub(super) fn note_stalled_peer(&mut self, member: MemberId, topology: TopologyHash) {
        if let Some(merge) = self.merge.as_mut().filter(|_| topology == self.handover.topology()) {
            merge.stalled_peers.insert(member);
        }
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
            let slot = self.table.of_identity(&identity).filter(|slot| may_start_turns(slot));
            older.extend(slot.filter(|slot| slot.location(self.me).epoch < epoch).map(|slot| slot.activation));
        }
        if !older.is_empty() {
            self.discard_activations(now, older, out);
        }
    }

    /// Runs once all members have confirmed the merged topology, and before the first fetch.
    pub(super) fn resolve_overlaps(&mut self, now: Timestamp, out: &mut ActivationsOut) {
        let Some(merge) = self.merge.take_if(|_| self.handover.serves()) else { return };
        let was_majority = merge.was_majority(self.rendezvous.topology());
        let prevails_over = |member| match (self.merge_side, merge.stalled_peers.contains(&member)) {
            (MergeSide::Running, true) => true,
            (MergeSide::Stalled, false) => false,
            (MergeSide::Running, false) | (MergeSide::Stalled, true) => was_majority,
        };

        let listed: BTreeMap<_, _> = self.handover.listings().collect();
        let mut own = Vec::new();
        let mut others = BTreeMap::<MemberId, Vec<_>>::new();
        for slot in self.table.iter().filter(|slot| may_start_turns(slot)) {
            match listed.get(&slot.hash) {
                Some(&(member, activation)) if prevails_over(member) => {
                    others.entry(member).or_default().push(activation);
                }
                Some(_) => own.push(slot.activation),
                None => {}
            }
        }

        for (member, mut activations) in others {
            activations.sort_unstable();
            out.effect(InternalEffect::RequestDiscard { member, activations });
        }
        if !own.is_empty() {
            self.discard_activations(now, own, out);
        }
        let held = self.handover.take_held();
        self.release(held, out);
    }
}

/// A grain that drains still handles its mailbox.
fn may_start_turns(slot: &Slot) -> bool {
    !slot.is_parked() && slot.state.drain_reason() != Some(DeactivationReason::Discarded)
}
