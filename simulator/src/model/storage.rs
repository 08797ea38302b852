//! The storage backend that all processes share: the record of its owners, the roster, and the grains' states.

use std::collections::HashMap;
use std::sync::Arc;

use gristmill_core::Timestamp;
use gristmill_core::membership::witness::{Operation, OperationOutcome, Roster};
use gristmill_core::ownership::{Owners, Reading};
use gristmill_messages::ClusterIdentity;

use super::history::ProcessId;

#[derive(Debug, Default)]
pub(crate) struct Storage {
    pub(crate) record: Reading,
    roster: Roster,
    roster_version: Option<u64>,
    states: HashMap<Arc<ClusterIdentity>, Vec<StateWrite>>,
}

/// A write to the state of a grain.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StateWrite {
    pub(crate) by: ProcessId,
    pub(crate) at: Timestamp,
    /// The generation of the owners at that time.
    pub(crate) generation: u64,
    pub(crate) turn: Turn,
}

/// The turn that makes a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// It has just started, under the leases of its process.
    New,
    /// It ends with its activation, and may have outlasted those leases.
    Last,
}

impl Storage {
    /// Replaces the record if it has this version. Returns whether it did.
    pub(crate) fn replace_record(&mut self, version: Option<u64>, owners: Owners) -> bool {
        let is_current = self.record.version == version;
        if is_current {
            self.record = Reading { version: Some(version.map_or(0, |version| version + 1)), owners, is_shared: false };
        }
        is_current
    }

    /// Reads the roster of the witness, or replaces it if it has the expected version.
    pub(crate) fn apply_to_roster(&mut self, operation: Operation) -> OperationOutcome {
        if let Operation::Replace { expected, roster } = operation {
            if expected != self.roster_version {
                return OperationOutcome::Conflict;
            }
            self.roster = roster;
            self.roster_version = Some(expected.map_or(0, |version| version + 1));
        }
        OperationOutcome::Stored { version: self.roster_version, roster: self.roster.clone() }
    }

    /// The version of a grain's state: the number of writes to it.
    pub(crate) fn version(&self, grain: &ClusterIdentity) -> usize {
        self.states.get(grain).map_or(0, Vec::len)
    }

    /// The first write that an activation with this version has missed.
    pub(crate) fn write_after(&self, grain: &ClusterIdentity, version: usize) -> Option<StateWrite> {
        self.states.get(grain)?.get(version).copied()
    }

    /// Writes a grain's state if it has this version, and advances the version. Returns whether it did.
    pub(crate) fn save(
        &mut self,
        grain: &Arc<ClusterIdentity>,
        version: &mut usize,
        by: ProcessId,
        at: Timestamp,
        turn: Turn,
    ) -> bool {
        let writes = self.states.entry(Arc::clone(grain)).or_default();
        let is_current = writes.len() == *version;
        if is_current {
            writes.push(StateWrite { by, at, generation: self.record.owners.generation, turn });
            *version += 1;
        }
        is_current
    }
}
