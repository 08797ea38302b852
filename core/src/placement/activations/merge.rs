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
use alloc::vec::Vec;

use gristmill_messages::{MemberId, TopologyHash};

use super::Activations;
use super::internal::{ActivationsOut, InternalEffect, MergeSide};
use super::table::SlotState;
use crate::time::Timestamp;
use crate::topology::Topology;

/// A merge whose handover has not finished.
#[derive(Debug)]
pub(super) struct Merge {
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
    pub(super) fn begin_merge(&mut self, side: MergeSide) {
        if self.merge.is_none() {
            let former_members = self.rendezvous.topology().members().iter().map(|member| member.id).collect();
            self.merge = Some(Merge { former_members, stalled_peers: BTreeSet::new() });
            self.merge_side = side;
        }
    }

    pub(super) fn note_stalled_peer(&mut self, member: MemberId, topology: TopologyHash) {
        if let Some(merge) = self.merge.as_mut().filter(|_| topology == self.handover.topology()) {
            merge.stalled_peers.insert(member);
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
        for slot in self.table.iter().filter(|slot| matches!(slot.state, SlotState::Activating | SlotState::Active)) {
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
    }
}
