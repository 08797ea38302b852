//! Finds all rows of a grain, so that one commit can remove them.
//!
//! The cost does not depend on other grains, except while orphans of version 0.1.1 may be left. Reminders are stored
//! apart from the rows. The driver removes them just before the commit, so a deletion that fails may already have taken
//! them.
//!
//! # What stays
//! - The grain's durable calls to others name it as their sender until they are handled or discarded.
//! - Each typed topic removes the subscriber's name shortly after the commit.
//! - The other grains of an atomic call keep their copies of its answer until these expire.
//! - The cursor of a maintenance pass or an index build may contain the name until it advances.
//! - If a grain without a record has scheduled the same call from two activations, or after a late commit, one row with
//!   its name can stay until the replaced due time.
//! - The index entries of a state that cannot be decoded stay until the index is rebuilt.
//!
//! A wake that is on its way can activate the grain again. A struct grain runs no hook for it.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use crate::transaction::changes::{Changes, Entry};
use crate::transaction::outcome::CallEvent;
use crate::transaction::retry;
use crate::transaction::stored::child::DELETED;
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::format::StoredCall;
use crate::transaction::stored::keys::{self, RowKind, Table, job_rows};
use crate::transaction::stored::schema::{Cancellation, DiscardedJobs, PendingChild};
use crate::transaction::stored::subscription;

/// The number of rows that are read from one range at a time.
pub(crate) const PAGE: usize = 1_000;

#[derive(Debug)]
pub(crate) struct Deletion {
    /// The key ranges that remain to be read.
    ranges: Vec<Range<Bytes>>,
    /// By the key that is read next.
    checks: BTreeMap<Bytes, DueCheck>,
    /// The queued jobs with these labels and lower numbers are cancelled, and so send no fallback.
    cancelled: BTreeMap<Bytes, u64>,
    /// The same by the hash of their queue, for those that an operator has discarded.
    discarded: BTreeMap<Bytes, u64>,
}

/// The commit requires the `D` row of each scheduled call, so that it fails if the call has moved. But a call may have
/// lost that row. These reads tell the two cases apart, in this order.
#[derive(Debug)]
enum DueCheck {
    /// Reads the `D` row of the call with this key.
    Row { call: Bytes },
    /// Reads the call again, because this `D` row is missing.
    Call { due: Bytes },
}

impl Deletion {
    /// `labels` are those that the deleting turn cancels.
    pub(crate) fn new(grain: &ClusterIdentity, may_have_orphans: bool, labels: impl Iterator<Item = [u8; 16]>) -> Self {
        let mut ranges = vec![
            keys::collections(grain),
            keys::prefixed(keys::jobs(grain, &[])),
            Table::Answers.of_grain(grain),
            Table::DeadLetters.of_grain(grain),
            Table::Schedule.of_grain(grain),
        ];
        if may_have_orphans {
            ranges.push(Table::Due.of_slot(keys::slot(grain)));
        }
        let cancelled = labels.map(|label| (Bytes::copy_from_slice(&label), u64::MAX)).collect();
        Self { ranges, checks: BTreeMap::new(), cancelled, discarded: BTreeMap::new() }
    }

    /// The ranges of the next scan. `None` once all rows are known.
    pub(crate) fn next_ranges(&self) -> Option<Vec<Range<Bytes>>> {
        let ranges = if self.checks.is_empty() {
            self.ranges.clone()
        } else {
            self.checks.keys().cloned().map(keys::only).collect()
        };
        (!ranges.is_empty()).then_some(ranges)
    }

    /// Removes the rows that were read. Calls and jobs of other grains that have a fallback count as rejected.
    pub(crate) fn scanned(
        &mut self,
        grain: &ClusterIdentity,
        rows: Rows,
        changes: &mut Changes,
        now: u64,
    ) -> Vec<CallEvent> {
        if !self.checks.is_empty() {
            self.check_due_rows(rows, changes);
            return Vec::new();
        }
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
            let can_move = !value.is_empty() && (Table::Inbox.has(&key) || Table::DeadLetters.has(&key));
            changes.put(key.clone(), if can_move { RowChange::Remove } else { RowChange::Clear });
            let is_queued_job = self.read_job_row(grain, &key, &value, changes, now);
            if Table::Inbox.has(&key) || Table::Schedule.has(&key) || key.starts_with(&jobs) || is_queued_job {
                for entry in Entry::all(vec![(key, value)]) {
                    if needs_fallback(&entry, grain) {
                        events.push(retry::reject(changes, &entry, DELETED.into(), now));
                    } else if entry.is_scheduled() {
                        let due = keys::due(&entry.key, entry.call.next);
                        changes.put(due.clone(), RowChange::Remove);
                        self.checks.insert(due, DueCheck::Row { call: entry.key });
                    }
                }
            }
        }
        events
    }

    /// Notes a cancellation, or cancels a child. Returns `true` for a queued job that is not cancelled.
    fn read_job_row(&mut self, grain: &ClusterIdentity, key: &Bytes, row: &Bytes, out: &mut Changes, now: u64) -> bool {
        let Some((_, kind)) = keys::classify(key).filter(|_| key.starts_with(b"J")) else { return false };
        match kind {
            RowKind::JobQueue => {
                if let Some(label) = key.strip_prefix(&*keys::jobs(grain, &[job_rows::CANCELLATION])) {
                    let end = Cancellation::decode(row.clone()).unwrap_or_default().end;
                    self.cancelled.entry(key.slice_ref(label)).or_insert(end);
                } else if let Some(queue) = key.strip_prefix(&*keys::jobs(grain, &[job_rows::QUEUE])) {
                    let end = DiscardedJobs::decode(row.clone()).unwrap_or_default().end;
                    self.discarded.insert(key.slice_ref(queue), end);
                }
            }
            RowKind::JobChild => {
                if let Some(child) = PendingChild::decode(row.clone()).ok().filter(|child| child.grain != *grain) {
                    out.send(&child.cancellation(grain, now));
                }
            }
            RowKind::QueuedJob => {
                let call = StoredCall::decode(row.clone()).unwrap_or_default();
                let ends = [self.cancelled.get(call.label()), self.discarded.get(keys::queued_queue(key))];
                return ends.into_iter().flatten().all(|end| keys::queued_number(key) >= *end);
            }
            _ => {}
        }
        false
    }

    fn check_due_rows(&mut self, rows: Rows, changes: &mut Changes) {
        let mut rows = BTreeMap::from_iter(rows);
        for (key, check) in take(&mut self.checks) {
            match (check, rows.remove_entry(&key)) {
                (DueCheck::Row { call }, None) => {
                    self.checks.insert(call, DueCheck::Call { due: key });
                }
                (DueCheck::Call { due }, Some(row)) => {
                    if Entry::all(vec![row]).any(|entry| keys::due(&key, entry.call.next) == due) {
                        changes.put(due, RowChange::Clear);
                    }
                }
                (DueCheck::Row { .. }, Some(_)) | (DueCheck::Call { .. }, None) => {}
            }
        }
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
