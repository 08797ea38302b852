//! Tells a member's own predecessors and successors from another cluster.

use super::record::{FIRST_GENERATION, Owners};

/// What a member knows about its cluster's ownership.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Standing {
    /// The last generation that its cluster is known to have owned.
    pub(super) generation: Option<u64>,
    /// It was certain of the ownership until a stall, and has started no turn since.
    pub(super) has_only_stalled: bool,
    pub(super) is_failing: bool,
}

impl Standing {
    /// What new members should [inherit](super::Ownership::inherit), because they may be unable to read it.
    #[must_use]
    pub fn generation_to_publish(self) -> Option<u64> {
        self.generation.filter(|_| self.is_failing)
    }

    /// Whether these owners have only evicted the member in its stall, by the witness. That is no conflict.
    #[must_use]
    pub fn is_succeeded_by(self, owners: &Owners) -> bool {
        owners.has_witness && self.has_only_stalled && self.shares_generation(owners)
    }

    /// Counts the conflict of a member that may be evicted. If the owners are its successors, they have waited for the
    /// end of its lease.
    pub fn count_eviction(self, owners: &mut Owners) {
        owners.count_conflict(self.has_only_stalled || self.shares_generation(owners));
    }

    /// Such owners descend from the same cluster.
    pub(super) fn shares_generation(self, owners: &Owners) -> bool {
        owners.generation > FIRST_GENERATION && self.generation == Some(owners.generation)
    }
}
