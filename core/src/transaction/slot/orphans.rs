//! Finds the `D` rows that version 0.1.1 has left at the old times of cancelled and replaced calls.
//!
//! Such an *orphan* contains the name of its grain, but only a scan of the slot finds it. A deletion makes that scan
//! until one pass has removed all orphans. The schedule is *clean* from then on, unless that version runs again.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use crate::transaction::changes::Entry;
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::keys;

/// The rows of a page of `D` rows that may be orphans.
#[derive(Debug)]
pub struct PossibleOrphans(BTreeSet<Bytes>);

impl PossibleOrphans {
    /// Version 0.1.1 writes only empty values.
    #[must_use]
    pub fn among(page: Rows) -> Self {
        Self(page.into_iter().filter(|(_, value)| value.is_empty()).map(|(key, _)| key).collect())
    }

    /// The ranges of their calls, which have to be read next.
    #[must_use]
    pub fn calls(&self) -> Vec<Range<Bytes>> {
        self.0.iter().filter_map(|key| keys::parse_due(key)).map(|(_, call)| keys::only(call)).collect()
    }

    /// Removes the rows that list none of these calls. If a grain has just scheduled its call for the old time again,
    /// the [`Upkeep`](crate::transaction::Upkeep) restores the row.
    #[must_use]
    pub fn removals(mut self, calls: Rows) -> Vec<(Bytes, RowChange)> {
        for entry in Entry::all(calls) {
            self.0.remove(&keys::due(&entry.key, entry.call.next));
        }
        self.0.into_iter().map(|key| (key, RowChange::Clear)).collect()
    }
}
