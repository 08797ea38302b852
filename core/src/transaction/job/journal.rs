//! The recorded steps of a job, as one attempt replays them.

#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::{DecodeError, Message as _};

use super::atomic_step::AtomicStep;
use super::calls::OpenCall;
use super::divergence::ExpectedSteps;
use super::message::{JobId, RecordedParts, Step, StepKind};
use super::order::{Closed, Place, StepOrder};
use super::patch::Patch;
use super::races::Races;
use super::refused::RefusedSteps;
use super::waits::Deadlines;
use crate::transaction::stored::commit::Rows;
use crate::transaction::stored::format::{MAX_STEPS, StoredCall, hash_128};
use crate::transaction::stored::keys;
use crate::transaction::stored::schema::ChildJournal;
use crate::wall_time;

/// The total size of the names and results that a job may record. An attempt loads them all.
pub const MAX_JOURNAL_BYTES: usize = 8 * 1024 * 1024;

/// How much longer than the first time a replay waits for a timeout.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(10);

/// Numbers the steps of an attempt, and finds their records.
#[derive(Debug, Default)]
pub struct Journal {
    /// When steps may begin and return.
    pub order: StepOrder,
    /// Whether the attempt diverges.
    pub expected: ExpectedSteps,
    /// What an operator's retry would run again.
    pub refused: RefusedSteps,
    /// The steps that a timer has dropped. They show how far the job has got, but never make it diverge.
    dropped: ExpectedSteps,
    races: Races,
    deadlines: Deadlines,
    open_calls: BTreeMap<StepKey, OpenCall>,
    recorded: BTreeMap<StepKey, Record>,
    /// The indexes of the records that have started children.
    children: BTreeMap<StepKey, u32>,
    /// How far the children had come whose records are void.
    retried_children: BTreeMap<StepKey, ChildJournal>,
    uses: BTreeMap<String, u32>,
    /// The timeouts that have to be recorded before another step begins.
    timeouts: Vec<StepKey>,
    steps: u32,
    bytes: usize,
}

/// What earlier attempts have done with a step.
#[derive(Debug, PartialEq, Eq)]
pub enum Replay {
    /// It has no result.
    New,
    /// Its result is recorded.
    Recorded,
    /// The job has dropped it and continued, so it neither runs nor returns. The same timer drops it within this time.
    TimedOut(Duration),
}

/// A replay has dropped a step whose result an earlier attempt may have used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("a timeout has dropped it, although its result is recorded: use `job.sleep` as the timer")]
pub struct DroppedResult;

#[derive(Debug)]
struct Record {
    place: Place,
    kind: StepKind,
    value: Bytes,
    parts: Option<Box<RecordedParts>>,
}

/// A [`Step`] without its value.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct StepKey {
    name: String,
    number: u32,
    is_deadline: bool,
}

impl Journal {
    /// The rows of a job with this many steps.
    #[must_use]
    pub fn rows(grain: &ClusterIdentity, job: &JobId, steps: u32) -> Range<Bytes> {
        keys::step(grain, job, 0)..keys::step(grain, job, steps)
    }

    /// The row of one record.
    #[must_use]
    pub fn row(grain: &ClusterIdentity, job: &JobId, index: u32) -> Range<Bytes> {
        keys::only(keys::step(grain, job, index))
    }

    /// Decodes the [rows](Self::rows).
    ///
    /// # Errors
    /// A row is damaged.
    pub fn new(rows: Rows) -> Result<Self, DecodeError> {
        Self::of_job(&StoredCall::default(), rows)
    }

    /// Like [`new`](Self::new), without the records that a retry of the job has made void.
    ///
    /// # Errors
    /// A row is damaged.
    pub fn of_job(call: &StoredCall, rows: Rows) -> Result<Self, DecodeError> {
        let mut journal = Self::default();
        for (index, (_, row)) in (0..).zip(rows) {
            let step = Step::decode(row)?;
            journal.reserve(&step);
            if call.job.as_ref().is_some_and(|job| job.void_steps.contains(&index)) {
                let key = StepKey::of(&step);
                journal.retried_children.extend(step.child.and_then(|child| Some((key, child.journal?))));
                continue;
            }
            journal.refused.recorded(&step, index, None);
            journal.deadlines.add(&step, index);
            journal.note_child(&step, index);
            if !step.is_timeout() {
                journal.order.expect(index);
                journal.expected.add(&step, index);
            } else if step.patch_name().is_none() {
                journal.dropped.add(&Step { number: !step.number, ..step.clone() }, index);
            }
            // Any record of version 0.1.2 may have won a race, whose losers a replay has to reach too.
            let is_concurrent = step.is_concurrent || step.kind() == StepKind::Unknown;
            let place = Place { index, is_concurrent, is_in_order: step.is_in_order };
            let key = StepKey::of(&step);
            journal.recorded.insert(key, Record { place, kind: step.kind(), value: step.value, parts: step.parts });
        }
        Ok(journal)
    }

    /// Opens the next step with this name, and returns it without a value. `None` while another one has the name.
    pub fn open(&mut self, name: &str, kind: StepKind) -> Option<Step> {
        if self.order.open_number(name).is_some() {
            return None;
        }
        let uses = self.uses.entry(name.into()).or_default();
        let step = Step { name: name.into(), number: *uses, kind: kind.into(), ..Step::default() };
        *uses += 1;
        self.refused.open(name);

        let key = StepKey::of(&step);
        let result = self.recorded.get(&key);
        self.order.open(&step, result.map(|record| record.place));
        self.races.step_reached();
        if let Some(record) = result {
            self.races.recorded(record.of(&step), record.place.index, false);
        }

        let mut recorded_kind = result.map_or(StepKind::Unknown, |record| record.kind);
        if let Some(deadline) = self.recorded.get(&StepKey { is_deadline: true, ..key }) {
            self.order.skip(name, deadline.place);
            recorded_kind = StepKind::Wait;
            if result.is_none() {
                self.deadlines.insert(&step, deadline.place.index);
            }
        }
        self.expected.reach(&step, recorded_kind);
        self.dropped.reach(&step, StepKind::Unknown);
        Some(step)
    }

    /// Answers the next use of the patch with this name.
    pub fn patch(&mut self, name: &str) -> Patch {
        let mut record = Step::of_patch(name);
        let uses = self.uses.entry(record.name.clone()).or_default();
        record.number = !*uses;
        *uses += 1;

        if self.recorded.contains_key(&StepKey::of(&record)) {
            Patch::Recorded
        } else if self.has_record_from(self.order.position_of_branch()) {
            Patch::Skipped
        } else {
            Patch::New(record)
        }
    }

    /// The names of the recorded and the dropped steps that are not reached yet.
    #[must_use]
    pub fn unreached_names(&self) -> Vec<String> {
        [self.expected.names(), self.dropped.names()].concat()
    }

    /// Notes that this version has no step with this name, on purpose.
    pub fn remove_step(&mut self, name: &str) {
        self.expected.remove(name);
        self.dropped.remove(name);
        self.deadlines.remove(name);
    }

    /// Adds to a record what else the job is doing. The function must have polled all its branches by now.
    pub fn annotate(&self, record: &mut Step) {
        record.is_concurrent |= self.order.is_concurrent(record);
        record.is_in_order = !self.has_record_from(self.order.position);
        record.other_waits = self.deadlines.other_waits(record);
    }

    fn has_record_from(&self, index: u32) -> bool {
        self.expected.has_record_from(index) || self.dropped.has_record_from(index)
    }

    /// Notes that the next step with this name is a call.
    pub fn expect_call(&mut self, job: &JobId, name: &str, target: &ClusterIdentity, method: &str) {
        self.expect(name, |step| OpenCall::new(job, step, target, method));
    }

    /// The same for an atomic call.
    pub fn expect_atomic_call(&mut self, job: &JobId, name: &str, call: &AtomicStep) {
        self.expect(name, |step| call.open_call(job, step));
    }

    fn expect(&mut self, name: &str, call: impl FnOnce(Step) -> Option<OpenCall>) {
        let number = self.uses.get(name).copied().unwrap_or_default();
        let step = Step { name: name.into(), number, kind: StepKind::Work.into(), ..Step::default() };
        let key = StepKey::of(&step);
        let Some(call) = call(step) else { return };
        if let Some(record) = self.recorded.get(&key) {
            self.races.recorded(record.of(&call.step), record.place.index, true);
            self.refused.set_answer(call.step, call.key.row);
        } else {
            self.open_calls.insert(key, call);
        }
    }

    /// Whether a step without a result is a call.
    #[must_use]
    pub fn is_open_call(&self, step: &Step) -> bool {
        !self.open_calls.is_empty() && self.open_calls.contains_key(&StepKey::of(step))
    }

    /// The calls that were reached and have no result, including those that the function has dropped.
    #[must_use]
    pub fn open_calls(&self) -> Vec<OpenCall> {
        self.open_calls.values().cloned().collect()
    }

    /// The record of a time limit that has won against a successful call, if the job has not acted on that. Once it is
    /// stored again, the call wins.
    pub fn take_reversal(&mut self) -> Option<Step> {
        // An earlier attempt may have got further than this one.
        self.races.take_reversal().filter(|_| self.expected.divergence().is_none())
    }

    /// Notes that the job's own grain has run the turn with this id, which may be that of an open call.
    pub fn ran_here(&mut self, turn_id: [u8; 16]) {
        for call in self.open_calls.values_mut() {
            let is_its_turn = call.keys().any(|key| key.turn_id() == turn_id);
            call.has_run_here |= is_its_turn;
        }
    }

    /// The name of such a call whose result has to be recorded before this step. It has occupied the grain, so a
    /// step that has ended meanwhile could not be recorded, and must not win a race against it now.
    #[must_use]
    pub fn overtaking_call(&self, step: &Step) -> Option<String> {
        let is_awaited = |step: &Step| self.order.open_steps().any(|open| open == (step.name.as_str(), step.number));
        let mut calls = self.open_calls.values().filter(|call| call.has_run_here && is_awaited(&call.step)).peekable();
        let first = *calls.peek().filter(|_| step.patch_name().is_none())?;
        calls.all(|call| call.step.name != step.name).then(|| first.step.name.clone())
    }

    /// Lets other steps be recorded first, because the function does not poll those calls.
    pub fn forget_overtaking(&mut self) {
        for call in self.open_calls.values_mut() {
            call.has_run_here = false;
        }
    }

    /// Notes that this attempt has stored a record.
    pub fn stored(&mut self, step: &Step, index: u32) {
        self.order.recorded(step, index);
        self.note_child(step, index);
        if self.order.open_number(&step.name) == Some(step.number) {
            self.deadlines.add(step, index);
        }
        let call = self.open_calls.remove(&StepKey::of(step));
        if !step.is_deadline {
            self.races.recorded(step.clone(), index, call.is_some());
        }
        self.refused.recorded(step, index, call.map(|call| call.key.row));
    }

    /// The index of this record of a deadline, if it has started a child.
    #[must_use]
    pub fn child_index(&self, deadline: &Step) -> Option<u32> {
        self.children.get(&StepKey::of(deadline)).copied()
    }

    /// Takes the journal with which the child of this record resumes, after an operator's retry.
    pub fn take_retried_child(&mut self, deadline: &Step) -> Option<ChildJournal> {
        self.retried_children.remove(&StepKey::of(deadline))
    }

    fn note_child(&mut self, record: &Step, index: u32) {
        if record.child.is_some() {
            self.children.insert(StepKey::of(record), index);
        }
    }

    /// Looks up a step that was just opened.
    #[must_use]
    pub fn replay(&self, step: &Step) -> Replay {
        // A result that was in flight at the timeout is recorded too, but has never returned.
        if let Some(timeout) = self.recorded.get(&StepKey::timeout(&step.name, step.number)) {
            let elapsed = str::from_utf8(&timeout.value).ok().and_then(|text| text.parse().ok());
            return Replay::TimedOut(Duration::from_millis(elapsed.unwrap_or_default()) + TIMEOUT_MARGIN);
        }
        if self.recorded.contains_key(&StepKey::of(step)) { Replay::Recorded } else { Replay::New }
    }

    /// Whether an open step has [timed out](Replay::TimedOut), so that the replay continues only after its timer.
    #[must_use]
    pub fn awaits_timeout(&self) -> bool {
        self.order.open_steps().any(|(name, number)| self.recorded.contains_key(&StepKey::timeout(name, number)))
    }

    /// Takes the parts of a recorded atomic step. Call it before [`take`](Self::take).
    pub fn take_parts(&mut self, step: &Step) -> Option<Box<RecordedParts>> {
        self.recorded.get_mut(&StepKey::of(step))?.parts.take()
    }

    /// Takes the value of a step, if an earlier attempt has recorded it.
    pub fn take(&mut self, step: &Step) -> Option<Bytes> {
        self.recorded.remove(&StepKey::of(step)).map(|record| record.value)
    }

    /// Closes a step that has returned or was dropped.
    ///
    /// # Errors
    /// The attempt must fail, because it would take another branch than an earlier one.
    pub fn close(&mut self, name: &str) -> Result<(), DroppedResult> {
        if let Some(number) = self.order.open_number(name) {
            self.deadlines.close(name, number);
        }
        let returned = self.order.returned(name);
        self.refused.close(name, returned);
        if let Some(number) = returned {
            self.races.returned(name, number, self.order.open_steps());
        }
        match self.order.close(name) {
            Closed::Deterministically => {}
            Closed::TimedOut { number } => self.timeouts.push(StepKey::timeout(name, number)),
            Closed::TimedOutInReplay => return Err(DroppedResult),
        }
        Ok(())
    }

    /// Returns the records that have to be stored before another step begins. `elapsed` is the age of the attempt,
    /// which none of its expired timers can exceed.
    pub fn take_timeouts(&mut self, elapsed: Duration) -> Vec<Step> {
        let mut records = Vec::new();
        for key in take(&mut self.timeouts) {
            if self.recorded.contains_key(&key) {
                continue;
            }
            let value = wall_time::millis(elapsed).to_string().into();
            let record = Step { name: key.name, number: key.number, value, ..Step::default() };
            if self.reserve_decision(&record) {
                records.push(record);
            }
        }
        records
    }

    /// Lets no step begin until this timeout or patch is stored. Returns false if the journal is full, in which case
    /// the next step ends the job.
    pub fn reserve_decision(&mut self, record: &Step) -> bool {
        let has_room = self.reserve(record);
        if has_room {
            self.order.await_decision();
        }
        has_room
    }

    /// Whether another step may begin.
    #[must_use]
    pub const fn has_room(&self) -> bool {
        self.steps < MAX_STEPS
    }

    /// The size of the names and results of all records.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.bytes
    }

    /// Counts a step that is about to be recorded. Returns false if it exceeds a limit.
    pub fn reserve(&mut self, step: &Step) -> bool {
        self.steps += 1;
        self.bytes += step.name.len() + step.value.len();
        self.steps <= MAX_STEPS && self.bytes <= MAX_JOURNAL_BYTES
    }
}

impl Record {
    /// That step with this value.
    fn of(&self, step: &Step) -> Step {
        Step { value: self.value.clone(), ..step.clone() }
    }
}

impl StepKey {
    fn of(step: &Step) -> Self {
        Self { name: step.name.clone(), number: step.number, is_deadline: step.is_deadline }
    }

    fn timeout(name: &str, number: u32) -> Self {
        Self { name: name.into(), number: !number, is_deadline: false }
    }
}

impl Step {
    /// The idempotency key of this step of a job. External services store it, so it never changes.
    #[must_use]
    pub fn key(&self, job: &JobId) -> u128 {
        u128::from_be_bytes(hash_128(&[job, self.name.as_bytes(), &self.number.to_be_bytes()]))
    }

    /// The id under which the failures of this step of a job are counted.
    #[must_use]
    pub fn id(&self, job: &JobId) -> u64 {
        (self.key(job) >> 64) as u64
    }
}
