//! Tells a member's own predecessors and successors from another cluster.

use super::record::{FIRST_GENERATION, Owners};

/// What a member knows about its cluster's ownership.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Standing {
    /// The last generation that its cluster is known to have owned.
    pub(super) generation: Option<u64>,
    /// It has started no turn so long after its last proof of the ownership that another cluster could have taken over.
    pub(super) has_served_only_as_owner: bool,
}

impl Standing {
    /// What a new member [inherits](super::Input::Inherited).
    #[must_use]
    pub const fn generation(self) -> Option<u64> {
        self.generation
    }

    /// Whether these owners have evicted the member in the ordinary way, by the witness. That is no conflict.
    #[must_use]
    pub fn is_succeeded_by(self, owners: &Owners) -> bool {
        self.has_served_only_as_owner && self.shares_witness(owners)
    }

    /// Counts the conflict of a member that may be evicted.
    pub fn count_eviction(self, owners: &mut Owners) {
        owners.count_conflict(self.has_served_only_as_owner || self.shares_witness(owners));
    }

    /// Such owners have waited for the end of the member's lease.
    fn shares_witness(self, owners: &Owners) -> bool {
        owners.has_witness && self.shares_generation(owners)
    }

    /// Such owners descend from the same cluster.
    pub(super) fn shares_generation(self, owners: &Owners) -> bool {
        self.descends_from(owners.generation)
    }

    /// The first generation proves nothing, because all clusters choose it.
    pub(super) fn descends_from(self, generation: u64) -> bool {
        generation > FIRST_GENERATION && self.generation == Some(generation)
    }
}
