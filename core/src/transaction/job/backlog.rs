//! The queued jobs of a grain. Only a row for each queue and for each pending cancellation is in memory.
//!
//! Each queued job has a *number*, which increases in the order of arrival. Its call is stored by queue and number, and
//! an index entry by label and id. A turn cannot read either, so it only adds jobs, cancellations and discards. Only a
//! [round](super::round) removes them.
//!
//! A kind with limits queues each new job. Any other kind does so only while the grain has a backlog or a pause, and
//! even then opens a nested job at once if it has room, because the open jobs may be waiting for that one.
//!
//! Since a turn cannot read the index, it does not know whether a cancellation matches a queued job. So while a grain
//! has a backlog, a cancellation that finds nothing is not reported.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use rpds::RedBlackTreeMapSync;

use super::map::TrackedMap;
use super::schema::{Binding, Pause, QueueGroup, QueueSummary, StoredQueue};
use super::turn::{JobError, JobTurn};
use crate::transaction::stored::commit::RowChange;
use crate::transaction::stored::format::{StoredCall, encoded, hash_128};
use crate::transaction::stored::keys::{self, job_rows};
use crate::transaction::stored::schema::Cancellation;
use crate::work::concurrency::{MAX_CANCELLATIONS, MAX_QUEUES};

/// The queues of open jobs can get a row too, beyond the limit for queued ones.
pub(super) const MAX_QUEUE_ROWS: usize = 2 * MAX_QUEUES;

/// A single crash after that of a poison message may be unrelated, and find jobs that only ran beside it.
const CRASHES_UNTIL_PAUSE: u32 = 2;

/// Stands in a row for the time since which the first job has waited: until a round has read it, or if it has none.
pub(super) const UNREAD_TIME: u64 = 0;
pub(super) const UNKNOWN_TIME: u64 = 1;

/// The hash of a queue's name. It is stored, and never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId(pub(super) [u8; 16]);

/// The queues of a grain. A clone shares all that is unchanged.
#[derive(Debug, Clone, Default)]
pub struct Backlog {
    pub(super) queues: TrackedMap<QueueId, StoredQueue>,
    /// By label.
    pub(super) cancellations: RedBlackTreeMapSync<Bytes, Cancellation>,
    next_number: u64,
    length: u64,
    /// The number of rows that [operators see](StoredQueue::is_listed).
    listed: usize,
    /// Increases whenever a stored pause may have changed.
    pub(super) pause_version: u64,
}

/// What the jobs of a queue wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct BindingLimit {
    pub(super) limit: Binding,
    /// It belongs to the grain, and not to the queue.
    pub(super) is_of_grain: bool,
}

/// The value of an index entry: where a job is queued, and the number of steps that it has recorded.
pub(super) struct IndexEntry {
    pub(super) queue: QueueId,
    pub(super) number: u64,
    pub(super) steps: u32,
}

impl QueueId {
    /// Stands for all queues.
    pub const GRAIN: Self = Self([0; 16]);

    /// The queue of the jobs that name none.
    pub const DEFAULT: Self = Self(1_u128.to_be_bytes());

    /// `None` is the default queue.
    #[must_use]
    pub fn of(name: Option<&str>) -> Self {
        name.map_or(Self::DEFAULT, |name| Self(hash_128(&[name.as_bytes()])))
    }

    /// What an operator's command means: `None` is the whole grain.
    pub(super) fn selected(name: Option<&str>) -> Self {
        if name.is_some() { Self::of(name) } else { Self::GRAIN }
    }

    /// The key of a queued job's call.
    pub(super) fn key(self, grain: &ClusterIdentity, number: u64) -> Bytes {
        keys::jobs(grain, &[job_rows::QUEUED, &self.0, &number.to_be_bytes()])
    }

    /// The keys of the calls from this number on.
    pub(super) fn keys_from(self, grain: &ClusterIdentity, number: u64) -> Range<Bytes> {
        self.key(grain, number)..self.key(grain, u64::MAX)
    }
}

impl Backlog {
    pub(super) fn load(grain: &ClusterIdentity, rows: &BTreeMap<Bytes, Bytes>) -> Result<Self, JobError> {
        let mut backlog = Self::default();
        if rows.is_empty() {
            return Ok(backlog);
        }
        for (key, row) in rows.range(keys::prefixed(keys::jobs(grain, &[job_rows::QUEUE]))) {
            let decoded = key.last_chunk().zip(StoredQueue::decode(row.clone()).ok());
            let (id, queue) = decoded.ok_or_else(|| JobError::malformed(key))?;
            backlog.next_number = backlog.next_number.max(queue.end);
            backlog.length = backlog.length.saturating_add(queue.length);
            backlog.listed += usize::from(queue.is_listed());
            backlog.queues.insert(QueueId(*id), queue);
        }

        let prefix = keys::jobs(grain, &[job_rows::CANCELLATION]);
        for (key, row) in rows.range(keys::prefixed(prefix.clone())) {
            let cancellation = Cancellation::decode(row.clone()).map_err(|_| JobError::malformed(key))?;
            backlog.next_number = backlog.next_number.max(cancellation.end);
            backlog.cancellations.insert_mut(key.slice(prefix.len()..), cancellation);
        }
        Ok(backlog)
    }

    /// Whether the grain has queued jobs, pending cancellations or a pause, or a job waits for a limit.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.listed > 0 || !self.cancellations.is_empty()
    }

    /// The number of its rows in memory.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.queues.size() + self.cancellations.size()
    }

    /// The number of queued jobs in a queue, or in the [whole grain](QueueId::GRAIN).
    #[must_use]
    pub fn length(&self, queue: QueueId) -> u64 {
        if queue == QueueId::GRAIN { self.length } else { self.queues.get(&queue).map_or(0, |queue| queue.length) }
    }

    /// The stored pause of exactly this queue, or of the grain.
    pub(super) fn pause_of(&self, queue: QueueId) -> Option<Binding> {
        self.queues.get(&queue)?.pause()
    }

    /// `is_new` is set if the running turn has created the call.
    pub(super) fn enqueue<S>(
        &mut self,
        call: &StoredCall,
        is_new: bool,
        turn: &mut JobTurn<'_, S>,
    ) -> Result<(), JobError> {
        let queue = QueueId::of(call.queue());
        self.check_room(queue)?;
        let number = self.next_number;
        self.change(queue, call.queue(), turn, |row| {
            if row.length == 0 {
                row.start = number;
                row.since = call.waits_since().max(UNKNOWN_TIME);
            }
            row.length = row.length.saturating_add(1);
            row.end = number.saturating_add(1);
        });
        self.next_number = number.saturating_add(1);

        let entry = IndexEntry { queue, number, steps: call.job.as_ref().map_or(0, |job| job.steps) };
        turn.put(queue.key(turn.grain, number), RowChange::Add(encoded(call)));
        // An insert is cheaper than an upsert, but a call that has been stored may have the id of a queued job.
        let write = if is_new { RowChange::Add } else { RowChange::Set };
        turn.put(keys::queued_label(turn.grain, call.label(), &call.id), write(entry.encode()));
        Ok(())
    }

    /// Cancels the jobs with this label that are queued now.
    pub(super) fn cancel<S>(&mut self, label: &[u8], turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        if self.cancellations.size() >= MAX_CANCELLATIONS && !self.cancellations.contains_key(label) {
            return Err(JobError::TooManyCancellations);
        }
        let cancellation = Cancellation { end: self.next_number, next_id: Bytes::new() };
        self.set_cancellation(Bytes::copy_from_slice(label), Some(cancellation), turn);
        Ok(())
    }

    pub(super) fn is_cancelled(&self, call: &StoredCall, number: u64) -> bool {
        self.cancellations.get(call.label()).is_some_and(|cancellation| number < cancellation.end)
    }

    pub(super) fn set_cancellation<S>(&mut self, label: Bytes, next: Option<Cancellation>, turn: &mut JobTurn<'_, S>) {
        let key = keys::jobs(turn.grain, &[job_rows::CANCELLATION, &label]);
        if let Some(cancellation) = next {
            turn.put(key, RowChange::Set(encoded(&cancellation)));
            self.cancellations.insert_mut(label, cancellation);
        } else {
            turn.put(key, RowChange::Clear);
            self.cancellations.remove_mut(&label);
        }
    }

    pub(super) fn pause<S>(&mut self, pause: &Pause, turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        let name = pause.queue.as_deref();
        let queue = QueueId::selected(name);
        if pause.is_paused {
            self.check_room(queue)?;
        }
        self.change(queue, name, turn, |row| row.is_paused = pause.is_paused);
        if !pause.is_paused {
            // The default queue has no name by which it could be resumed.
            self.change(QueueId::of(name), name, turn, StoredQueue::forget_crashes);
        }
        self.pause_version += 1;
        Ok(())
    }

    /// Discards the jobs that are queued now. A [round](super::round) removes them.
    pub(super) fn discard<S>(&mut self, queue: QueueId, turn: &mut JobTurn<'_, S>) {
        let selected = self.queues.keys().filter(|id| queue == QueueId::GRAIN || **id == queue);
        for id in Vec::from_iter(selected.copied()) {
            self.change(id, None, turn, |row| row.discarded_end = row.end);
        }
    }

    /// Stores that a step has begun by this time, so that the next activation keeps the rate.
    pub(super) fn note_step<S>(&mut self, queue: QueueId, name: Option<&str>, time: u64, turn: &mut JobTurn<'_, S>) {
        // The clock was set back if the stored time is well ahead of it.
        let horizon = turn.now.saturating_add(1_000);
        self.change(queue, name, turn, |row| {
            row.last_step = if row.last_step > horizon { time } else { row.last_step.max(time) };
        });
    }

    /// Changes the row of a queue. One without any content is removed.
    pub(super) fn change<S>(
        &mut self,
        queue: QueueId,
        name: Option<&str>,
        turn: &mut JobTurn<'_, S>,
        change: impl FnOnce(&mut StoredQueue),
    ) {
        let before = match self.queues.get(&queue) {
            Some(row) => row.clone(),
            None if self.queues.size() >= MAX_QUEUE_ROWS => return,
            None => StoredQueue { name: name.map(String::from), ..StoredQueue::default() },
        };
        let mut row = before.clone();
        change(&mut row);
        if row == before {
            return;
        }

        self.length = self.length.saturating_sub(before.length).saturating_add(row.length);
        self.listed = self.listed - usize::from(before.is_listed()) + usize::from(row.is_listed());
        let key = keys::jobs(turn.grain, &[job_rows::QUEUE, &queue.0]);
        if row.is_listed() || row.last_step > 0 || row.last_poison > 0 {
            turn.put(key, RowChange::Set(encoded(&row)));
            self.queues.insert(queue, row);
        } else {
            turn.put(key, RowChange::Clear);
            self.queues.remove(&queue);
        }
    }

    /// What the jobs of a queue wait for. A pause comes first, and that of the queue outlasts that of the grain.
    pub(super) fn binding_of(&self, queue: &StoredQueue) -> BindingLimit {
        let unstored = StoredQueue::default();
        let grain = self.queues.get(&QueueId::GRAIN).unwrap_or(&unstored);
        let pauses = [queue.pause().map(BindingLimit::of_queue), grain.pause().map(BindingLimit::of_grain)];
        // Version 0.1.5 also notes an operator's pause, which may have ended since.
        let noted = [queue.binding_limit(), BindingLimit::of_grain(grain.binding())];
        let mut noted = noted.into_iter().filter(|it| !matches!(it.limit, Binding::None | Binding::PausedByOperator));
        let of_program = noted.clone().find(|it| it.limit.is_pause());
        pauses.into_iter().flatten().next().or(of_program).or(noted.next()).unwrap_or_default()
    }

    pub(super) fn summary(&self) -> QueueSummary {
        let mut groups = Vec::new();
        for (id, queue) in self.queues.iter().filter(|(_, queue)| queue.is_listed()) {
            let binding = self.binding_of(queue).limit;
            // Any other limit of the grain shows in the groups of its queues.
            if *id == QueueId::GRAIN && !binding.is_pause() {
                continue;
            }
            let group = QueueGroup {
                binding: binding.into(),
                queues: u64::from(*id != QueueId::GRAIN),
                length: queue.length,
                since: queue.since,
                ..QueueGroup::default()
            };
            group.add_to(&mut groups);
        }
        QueueSummary { groups }
    }

    fn check_room(&self, queue: QueueId) -> Result<(), JobError> {
        let others = self.queues.size() - usize::from(self.queues.contains_key(&QueueId::GRAIN));
        let has_room = others < MAX_QUEUES || queue == QueueId::GRAIN || self.queues.contains_key(&queue);
        if has_room { Ok(()) } else { Err(JobError::TooManyQueues) }
    }
}

impl Binding {
    const fn is_pause(self) -> bool {
        matches!(self, Self::Paused | Self::PausedByOperator | Self::LimitFailed | Self::Crashed)
    }
}

impl BindingLimit {
    pub(super) const fn of_queue(limit: Binding) -> Self {
        Self { limit, is_of_grain: false }
    }

    pub(super) const fn of_grain(limit: Binding) -> Self {
        Self { limit, is_of_grain: true }
    }
}

impl StoredQueue {
    pub(super) fn binding_limit(&self) -> BindingLimit {
        BindingLimit { limit: self.binding(), is_of_grain: self.is_bound_by_grain }
    }

    /// Whether it is of interest to operators, unlike a row that only keeps a rate.
    pub(super) const fn is_listed(&self) -> bool {
        self.length > 0 || self.pause().is_some() || self.binding != Binding::None as i32
    }

    pub(super) const fn pause(&self) -> Option<Binding> {
        if self.later_crashes >= CRASHES_UNTIL_PAUSE {
            Some(Binding::Crashed)
        } else if self.is_paused {
            Some(Binding::PausedByOperator)
        } else {
            None
        }
    }

    /// Whether its first job may be one that an operator has discarded.
    pub(super) const fn has_discarded_jobs(&self) -> bool {
        self.length > 0 && self.start < self.discarded_end
    }

    pub(super) const fn forget_crashes(&mut self) {
        self.last_poison = 0;
        self.later_crashes = 0;
    }

    /// Notes that queued jobs are gone.
    pub(super) const fn shorten(&mut self, count: u64) {
        self.length = self.length.saturating_sub(count);
        if self.length == 0 {
            self.since = 0;
        }
    }
}

impl QueueGroup {
    /// Adds it to the group with its kind and its binding limit.
    pub(crate) fn add_to(self, groups: &mut Vec<Self>) {
        let Some(known) = groups.iter_mut().find(|it| it.kind == self.kind && it.binding == self.binding) else {
            return groups.push(self);
        };
        known.queues = known.queues.saturating_add(self.queues);
        known.length = known.length.saturating_add(self.length);
        if self.since > 0 && (known.since == 0 || self.since < known.since) {
            known.since = self.since;
            known.name = self.name;
        }
    }
}

impl IndexEntry {
    fn encode(&self) -> Bytes {
        [&self.queue.0[..], &self.number.to_be_bytes(), &self.steps.to_be_bytes()].concat().into()
    }

    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        let (queue, rest) = value.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let steps = u32::from_be_bytes(*rest.first_chunk()?);
        Some(Self { queue: QueueId(*queue), number: u64::from_be_bytes(*number), steps })
    }
}
