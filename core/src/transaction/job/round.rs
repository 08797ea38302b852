//! Opens queued jobs, and removes those that are cancelled or discarded.
//!
//! A *round* is planned from a stored snapshot, reads its rows outside of any turn, and is then stored by one turn. An
//! activation has one round at a time, and nothing else removes a queued job. So the rows still exist in that turn, and
//! their removal is conditional only as a safeguard. The turn does check for cancellations and lower limits.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::backlog::{BindingLimit, IndexEntry, QueueId, UNKNOWN_TIME, UNREAD_TIME};
use super::message::JobId;
use super::table::Jobs;
use super::turn::JobTurn;
use crate::transaction::changes::Changes;
use crate::transaction::outcome::CallEvent;
use crate::transaction::row_read::RowScan;
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::format::StoredCall;
use crate::transaction::stored::keys;
use crate::transaction::stored::schema::{Cancellation, ChildOutcome};
use crate::work::concurrency::MAX_JOBS_WITH_RESERVE;

/// What one turn does with the queues.
#[derive(Debug, Default)]
pub struct Round {
    /// That of the oldest limits with which it may have been planned.
    pub(super) version: Option<u64>,
    pub(super) openings: Vec<Opening>,
    pub(super) removals: Vec<Removal>,
    pub(super) notes: Vec<Note>,
}

/// Opens the first jobs of a queue. It reads one more, to learn since when that has waited.
#[derive(Debug)]
pub(super) struct Opening {
    pub(super) queue: QueueId,
    /// The start and the length of the queue in the snapshot.
    pub(super) start: u64,
    pub(super) length: u64,
    /// The number of jobs that it may remove from the queue, and the number of those that it may open.
    pub(super) max_removed: usize,
    pub(super) max_opened: usize,
    pub(super) jobs: Vec<QueuedJob>,
}

#[derive(Debug)]
pub(super) struct QueuedJob {
    key: Bytes,
    number: u64,
    /// The value of the row if it is damaged.
    call: Result<StoredCall, Bytes>,
}

/// Removes a page of the jobs with a cancelled label.
#[derive(Debug)]
pub(super) struct Removal {
    pub(super) label: Bytes,
    pub(super) cancellation: Cancellation,
    pub(super) limit: usize,
    pub(super) entries: Rows,
}

/// A change of a queue's row that only the scheduler can decide.
#[derive(Debug)]
pub(super) struct Note {
    pub(super) queue: QueueId,
    pub(super) name: Option<String>,
    pub(super) binding: BindingLimit,
    /// The time of a last step that no longer delays another.
    pub(super) expired_step: Option<u64>,
    /// The same for the rejection of a poison message.
    pub(super) expired_poison: Option<u64>,
    /// The queue has no job, so a pause for crashes ends.
    pub(super) is_unused: bool,
}

impl Round {
    /// Whether there is nothing to do.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.openings.is_empty() && self.removals.is_empty() && self.notes.is_empty()
    }

    /// What has to be read for [`set_rows`](Self::set_rows).
    #[must_use]
    pub fn scans(&self, grain: &ClusterIdentity) -> Vec<RowScan> {
        let calls = |it: &Opening| RowScan { keys: it.queue.keys_from(grain, it.start), limit: it.max_removed + 1 };
        let entries = |it: &Removal| {
            let start = keys::queued_label(grain, &it.label, &it.cancellation.next_id);
            RowScan { keys: start..keys::behind(&keys::queued_label(grain, &it.label, &[])), limit: it.limit }
        };
        self.openings.iter().map(calls).chain(self.removals.iter().map(entries)).collect()
    }

    /// Takes the results of the [scans](Self::scans), in their order.
    pub fn set_rows(&mut self, results: Vec<Rows>) {
        let mut results = results.into_iter();
        for (opening, rows) in self.openings.iter_mut().zip(&mut results) {
            opening.jobs = rows.into_iter().map(QueuedJob::decode).collect();
        }
        for (removal, rows) in self.removals.iter_mut().zip(results) {
            removal.entries = rows;
        }
    }

    /// The jobs that it may open, in their order within each queue.
    pub(super) fn jobs(&self) -> impl Iterator<Item = (&JobId, QueueId)> {
        self.openings.iter().flat_map(|opening| {
            let calls = opening.jobs.iter().take(opening.max_opened).flat_map(|job| &job.call);
            calls.map(|call| (&call.id, opening.queue))
        })
    }
}

impl QueuedJob {
    fn decode((key, value): (Bytes, Bytes)) -> Self {
        let number = keys::queued_number(&key);
        let call = StoredCall::decode(value.clone()).ok().filter(|call| call.id.len() == 16).ok_or(value);
        Self { key, number, call }
    }
}

impl Jobs {
    /// Stores a round.
    pub fn store_round<S>(&mut self, round: Round, turn: &mut JobTurn<'_, S>) {
        for opening in round.openings {
            self.open_queued(opening, turn);
        }
        for removal in round.removals {
            self.remove_cancelled(removal, turn);
        }
        for Note { queue, name, binding, expired_step, expired_poison, is_unused } in round.notes {
            let resumes = is_unused && self.is_paused_for_crashes(queue);
            self.backlog.change(queue, name.as_deref(), turn, |row| {
                row.set_binding(binding.limit);
                row.is_bound_by_grain = binding.is_of_grain;
                if expired_step == Some(row.last_step) {
                    row.last_step = 0;
                }
                if resumes || expired_poison == Some(row.last_poison) {
                    row.forget_crashes();
                }
            });
            self.backlog.pause_version += u64::from(resumes);
        }
        self.watch(turn);
    }

    fn open_queued<S>(&mut self, opening: Opening, turn: &mut JobTurn<'_, S>) {
        let Opening { queue, mut start, length, max_removed, max_opened, jobs } = opening;
        let Some(row) = self.backlog.queues.get(&queue).filter(|row| row.start == start) else { return };
        let discarded = jobs.iter().take(max_removed).take_while(|job| job.number < row.discarded_end).count();
        // Rows that were deleted by hand would otherwise be read again without end.
        let mut gone = if jobs.len() <= max_removed { length.saturating_sub(jobs.len() as u64) } else { 0 };

        let room = MAX_JOBS_WITH_RESERVE.saturating_sub(self.jobs.size());
        let count = max_removed.min(discarded + max_opened.min(room));
        let mut jobs = jobs.into_iter();
        for (position, job) in jobs.by_ref().take(count).enumerate() {
            start = job.number.saturating_add(1);
            gone += 1;
            self.dequeue(job, position < discarded, turn);
        }
        let next = jobs.next();
        self.backlog.change(queue, None, turn, |row| {
            row.start = next.as_ref().map_or(start, |next| next.number);
            row.since = next.map_or(UNREAD_TIME, |next| {
                next.call.map_or(UNKNOWN_TIME, |call| call.waits_since().max(UNKNOWN_TIME))
            });
            row.shorten(gone);
        });
    }

    fn dequeue<S>(
        &mut self,
        QueuedJob { key, number, call }: QueuedJob,
        is_discarded: bool,
        turn: &mut JobTurn<'_, S>,
    ) {
        let call = match call {
            Ok(call) => call,
            Err(value) => return quarantine(key, value, turn),
        };
        turn.put(key, RowChange::Remove);
        turn.put(keys::queued_label(turn.grain, call.label(), &call.id), RowChange::Clear);
        if is_discarded && let Some(answer) = call.answer(ChildOutcome::default(), turn.now) {
            turn.send(answer);
        }
        if is_discarded || self.backlog.is_cancelled(&call, number) {
            turn.clear_steps(&call.id, call.job.as_ref().map_or(0, |job| job.steps));
        } else {
            self.open(call, turn);
        }
    }

    fn remove_cancelled<S>(&mut self, removal: Removal, turn: &mut JobTurn<'_, S>) {
        let Removal { label, cancellation, limit, entries } = removal;
        // A later cancellation of the label begins again with the first job.
        if self.backlog.cancellations.get(&label) != Some(&cancellation) {
            return;
        }
        let prefix = keys::queued_label(turn.grain, &label, &[]).len();
        let next_id = entries.get(limit - 1).map(|(last, _)| keys::after(&last.slice(prefix..)));
        for (key, value) in entries {
            let entry = IndexEntry::decode(&value);
            if entry.as_ref().is_some_and(|entry| entry.number >= cancellation.end) {
                continue;
            }
            if let Some(entry) = entry {
                self.remove_queued(&key.slice(prefix..), &entry, turn);
            }
            turn.put(key, RowChange::Clear);
        }
        let rest = next_id.map(|next_id| Cancellation { next_id, ..cancellation });
        self.backlog.set_cancellation(label, rest, turn);
    }

    fn remove_queued<S>(&mut self, job: &[u8], entry: &IndexEntry, turn: &mut JobTurn<'_, S>) {
        let IndexEntry { queue, number, steps } = *entry;
        // An opening of the same round may have removed it.
        if self.backlog.queues.get(&queue).is_none_or(|row| row.length == 0 || number < row.start) {
            return;
        }
        turn.put(queue.key(turn.grain, number), RowChange::Clear);
        turn.clear_steps(job, steps);
        self.backlog.change(queue, None, turn, |row| {
            if number == row.start {
                row.since = UNREAD_TIME;
            }
            row.shorten(1);
        });
    }
}

/// Moves a damaged row to the dead letters.
fn quarantine<S>(key: Bytes, value: Bytes, turn: &mut JobTurn<'_, S>) {
    let mut changes = Changes::default();
    let call = changes.quarantine(key, value, turn.grain, turn.now);
    turn.transaction.events.push(CallEvent::quarantined(call));
    for (key, change) in changes.take_rows() {
        turn.put(key, change);
    }
}
