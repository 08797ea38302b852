//! Finds all rows of a grain, so that one commit can remove them.

use alloc::vec;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use crate::transaction::changes::{Changes, Entry};
use crate::transaction::outcome::CallEvent;
use crate::transaction::retry;
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::keys::{self, Table};
use crate::transaction::stored::subscription;

/// The number of rows that are read from one range at a time.
pub(crate) const PAGE: usize = 1_000;

#[derive(Debug)]
pub(crate) struct Deletion {
    /// The key ranges that remain to be read.
    pub(crate) ranges: Vec<Range<Bytes>>,
}

impl Deletion {
    pub(crate) fn new(grain: &ClusterIdentity) -> Self {
        let ranges = vec![
            keys::collections(grain),
            // Version 0.1.1 leaves `D` rows at the old times of cancelled calls. Only a scan of the slot finds them.
            Table::Due.of_slot(keys::slot(grain)),
            keys::prefixed(keys::jobs(grain, &[])),
            Table::Answers.of_grain(grain),
            Table::DeadLetters.of_grain(grain),
            Table::Schedule.of_grain(grain),
        ];
        Self { ranges }
    }

    /// Removes the rows that were read. Calls and jobs of other grains that have a fallback count as rejected.
    pub(crate) fn scanned(
        &mut self,
        grain: &ClusterIdentity,
        rows: Rows,
        changes: &mut Changes,
        now: u64,
    ) -> Vec<CallEvent> {
        self.advance(grain, &rows);

        let schedule = Table::Schedule.of_grain(grain);
        let mut events = Vec::new();
        let jobs = keys::jobs(grain, &[b"C"]);
        for (key, value) in rows {
            let is_foreign =
                Table::Due.has(&key) && !keys::parse_due(&key).is_some_and(|(_, of)| schedule.contains(&of));
            // The call that deletes the grain is already removed.
            if is_foreign || changes.rows.contains_key(&key) || changes.schedule.contains_key(&key) {
                continue;
            }

            if let Some(call) = subscription::unsubscription(&key, now) {
                changes.send(&call);
            }

            // The commit must fail if a call is concurrently moved to a key that was not read.
            let can_move =
                Table::Due.has(&key) || !value.is_empty() && (Table::Inbox.has(&key) || Table::DeadLetters.has(&key));
            changes.put(key.clone(), if can_move { RowChange::Remove } else { RowChange::Clear });
            if Table::Inbox.has(&key) || Table::Schedule.has(&key) || key.starts_with(&jobs) {
                for entry in Entry::all(vec![(key, value)]).filter(|entry| needs_fallback(entry, grain)) {
                    events.push(retry::reject(changes, &entry, "the grain was deleted".into(), now));
                }
            }
        }
        events
    }

    /// Keeps the ranges that remain to be read after these rows.
    fn advance(&mut self, grain: &ClusterIdentity, rows: &Rows) {
        for range in take(&mut self.ranges) {
            if let Some((last, _)) = rows.iter().filter(|(key, _)| range.contains(key)).nth(PAGE - 1) {
                self.ranges.push(keys::after(last)..range.end);
            } else if Table::DeadLetters.has(&range.start) {
                // Only now, or a dead letter that an operator retries might be found in neither place.
                self.ranges.push(Table::Inbox.of_grain(grain));
            }
        }
    }
}

/// A call that the grain scheduled itself is cancelled instead. A retried call is recognised by its own id in its key.
fn needs_fallback(entry: &Entry, grain: &ClusterIdentity) -> bool {
    let was_received = !entry.is_scheduled() || entry.key.ends_with(&entry.call.id);
    was_received && entry.call.or.as_ref().is_some_and(|or| !or.is_for(grain))
}
