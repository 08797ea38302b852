//! The jobs of a grain, and how turns change them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString as _};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::backlog::{Backlog, MAX_QUEUE_ROWS, QueueId};
use super::children::Children;
use super::failures::{CRASHED, FailingJob, Failures};
use super::head_start::CrashingJobs;
use super::map::TrackedMap;
use super::message::{Divergence, JobId, Message, Position, Refusals, Request, Runner, Step};
use super::schema::{Pause, QueueSelection};
use super::turn::{JobError, JobTurn};
use crate::placement::memory::estimate_jobs;
use crate::transaction::batch::turn::Outgoing;
use crate::transaction::outcome::CallEvent;
use crate::transaction::retry::{self, Replacement};
use crate::transaction::stored::child::job_name;
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::format::{StoredCall, encoded};
use crate::transaction::stored::keys;
use crate::transaction::stored::schema::ChildOutcome;
use crate::wall_time;
use crate::work::concurrency::{MAX_CANCELLATIONS, MAX_CHILDREN, MAX_JOBS_WITH_RESERVE, has_room_for_job};
use crate::work::retry::{backoff, before_fallback, has_expired};

/// The backoff of a held job stops growing at this many failures, so that it resumes within a minute of a deploy.
const MAX_HELD_FAILURES: u32 = 6;

/// A step that asks for a shorter backoff would retry as fast as its failures are stored.
const MIN_RETRY_AFTER: Duration = Duration::from_millis(100);

/// The memory of a queue or a child, for the budget.
const ROW_BYTES: usize = 400;

/// The jobs of a grain that have not ended. A turn changes a clone, whose cost does not depend on their number.
#[derive(Debug, Clone, Default)]
pub struct Jobs {
    /// Those that are open.
    pub(super) jobs: TrackedMap<JobId, StartedJob>,
    pub(super) backlog: Backlog,
    pub(super) children: Children,
    pub(super) crashing: CrashingJobs,
    /// The kind has limits, so each new job is queued.
    is_limited: bool,
    /// This activation has scheduled the wake-up within [`WAKE_INTERVAL`](super::WAKE_INTERVAL), and it has not run
    /// yet.
    pub(super) is_watched: bool,
    /// The schedule has the call [`QUEUE`](super::QUEUE).
    pub(super) has_queue_call: bool,
    /// Until this time, the wake-up is [on standby](Self::stand_by).
    pub(super) standby_until: u64,
    /// The size of the messages of all jobs.
    argument_bytes: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct StartedJob {
    pub(crate) call: Arc<StoredCall>,
    pub(crate) progress: Progress,
    pub(super) queue: QueueId,
    failures: Option<Arc<Failures>>,
}

/// The value of the row that changes with each step. Fields are only ever added.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Progress {
    #[prost(message, required, tag = "1")]
    pub(crate) position: Position,
    /// `None` if the job is free.
    #[prost(message, optional, tag = "2")]
    pub(crate) runner: Option<Runner>,
    /// The end of the backoff.
    #[prost(uint64, tag = "3")]
    pub(crate) retry_at: u64,
    /// The time of the first failure or repeated crash since the last step.
    #[prost(uint64, tag = "4")]
    pub(crate) failing_since: u64,
    /// The number of its runners that have crashed since the last step.
    #[prost(uint32, tag = "5")]
    pub(crate) deaths: u32,
    /// Its last attempt has ended with one of these crashes. Version 0.1.5 drops it.
    #[prost(bool, tag = "6")]
    pub(super) has_crashed: bool,
    /// Its last attempt has diverged, and it waits for another version.
    #[prost(bool, tag = "14")]
    pub(super) is_held: bool,
}

/// The result of validating the request of a runner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// It is to be [applied](Jobs::apply).
    New,
    /// It was already applied.
    Duplicate,
    /// The job has ended, has another runner, or has moved on.
    Stale,
}

impl Jobs {
    /// The rows that an activation loads after the version of its record, and a limit for their number.
    #[must_use]
    pub fn rows(grain: &ClusterIdentity) -> (Range<Bytes>, usize) {
        let limit = 3 * MAX_JOBS_WITH_RESERVE + MAX_QUEUE_ROWS + MAX_CANCELLATIONS + MAX_CHILDREN;
        (keys::jobs(grain, &[b"C"])..keys::jobs(grain, &[b"S"]), limit)
    }

    /// Decodes the [rows](Self::rows).
    ///
    /// # Errors
    /// A row is damaged.
    pub fn load(grain: &ClusterIdentity, rows: Rows) -> Result<Self, JobError> {
        let rows = BTreeMap::from_iter(rows);
        let calls = keys::prefixed(keys::jobs(grain, &[b"C"]));
        let mut jobs = TrackedMap::default();
        let mut crashing = CrashingJobs::default();
        for (key, row) in rows.range(calls) {
            let job = StartedJob::decode(grain, row, &rows).ok_or_else(|| JobError::malformed(key))?;
            crashing.update(None, job.as_crashing(job.progress));
            jobs.insert(job.call.id.clone(), job);
        }
        let argument_bytes = jobs.values().map(|job| job.call.message.len()).sum();
        let backlog = Backlog::load(grain, &rows)?;
        let children = Children::load(grain, &rows)?;
        let has_queue_call = backlog.is_pending();
        Ok(Self { jobs, backlog, children, crashing, has_queue_call, argument_bytes, ..Self::default() })
    }

    /// Sets whether the kind has limits.
    #[must_use]
    pub fn with_limits(self, is_limited: bool) -> Self {
        Self { is_limited, ..self }
    }

    /// Whether the grain has no open job, and no [pending](Backlog::is_pending) backlog.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.jobs.is_empty() && !self.backlog.is_pending()
    }

    /// Its queues.
    #[must_use]
    pub const fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// Whether the activation needs a [`Scheduler`](super::Scheduler) from now on.
    #[must_use]
    pub fn needs_scheduler(&self) -> bool {
        self.backlog.rows() > 0 || self.is_limited && !self.jobs.is_empty()
    }

    /// Their share of the estimate for the memory budget.
    #[must_use]
    pub fn estimated_memory(&self) -> usize {
        estimate_jobs(self.jobs.size(), self.argument_bytes) + ROW_BYTES * (self.backlog.rows() + self.children.len())
    }

    /// Whether a job may be running, so that the grain is not idle.
    #[must_use]
    pub const fn is_busy(&self) -> bool {
        self.is_watched
    }

    /// Whether each job has a running attempt, and has never failed.
    pub fn are_all_healthy(&self, is_running: impl Fn(&JobId) -> bool) -> bool {
        self.jobs.iter().all(|(id, job)| is_running(id) && job.failures.is_none() && job.failing().is_none())
    }

    /// The call and the position of a job.
    #[must_use]
    pub fn get(&self, job: &JobId) -> Option<(&Arc<StoredCall>, Position)> {
        self.jobs.get(job).map(|job| (&job.call, job.progress.position))
    }

    /// The failures of a job, if it has any.
    #[must_use]
    pub fn failures(&self, job: &JobId) -> Option<&Arc<Failures>> {
        self.jobs.get(job)?.failures.as_ref()
    }

    /// Whether a job is at this position, and has failed there for a day.
    #[must_use]
    pub fn has_expired(&self, job: &JobId, at: Position, now: u64) -> bool {
        let Some(StartedJob { call, progress, .. }) = self.jobs.get(job) else { return false };
        let is_failing = progress.position == at && at.failures > 0 && !progress.is_held;
        is_failing && !call.is_child() && has_expired(progress.failing_since, now)
    }

    /// The jobs that are held, with their errors as the descriptions.
    pub fn held(&self) -> impl Iterator<Item = (&JobId, Divergence)> {
        let held = self.jobs.iter().filter(|(_, job)| job.progress.is_held);
        held.map(|(id, job)| (id, Divergence { description: job.last_error().into(), is_held: true }))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &StartedJob> {
        self.jobs.values()
    }

    /// The jobs that a runner has claimed.
    pub fn claimed_by(&self, runner: Runner) -> impl Iterator<Item = &JobId> {
        self.jobs.iter().filter(move |(_, job)| job.progress.runner == Some(runner)).map(|(id, _)| id)
    }

    /// Whether a runner other than this one has claimed a job.
    #[must_use]
    pub fn has_other_runner(&self, me: Runner) -> bool {
        self.jobs.values().any(|job| job.progress.runner.is_some_and(|runner| runner != me))
    }

    /// Whether a runner has claimed this job.
    #[must_use]
    pub fn is_claimed(&self, job: &JobId, runner: Runner) -> bool {
        self.jobs.get(job).is_some_and(|job| job.progress.runner == Some(runner))
    }

    /// Opens or queues the job of a durable call.
    ///
    /// # Errors
    /// The grain has too many jobs or queues.
    pub fn start<S>(&mut self, mut call: StoredCall, turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        turn.restore_steps(&mut call);
        self.open_or_queue(call, false, turn)
    }

    fn open_or_queue<S>(&mut self, call: StoredCall, is_new: bool, turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        if self.may_be_awaited_by_its_queue(&call) {
            return self.open_child(call, turn);
        }
        // The open jobs of a kind without limits may wait for a nested one, so that must not be queued behind others.
        let may_open = !self.backlog.is_pending() || call.job_depth > 0 && self.has_room(&call);
        if self.is_limited || !may_open {
            self.backlog.enqueue(&call, is_new, turn)?;
            self.watch(turn);
        } else if self.has_room(&call) {
            self.open(call, turn);
        } else {
            return Err(JobError::TooMany);
        }
        Ok(())
    }

    /// Carries out an operator's command.
    ///
    /// # Errors
    /// The grain has too many queues.
    pub fn pause<S>(&mut self, pause: &Pause, turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        self.backlog.pause(pause, turn)?;
        // A pause for crashes has also kept attempts from starting.
        self.jobs.change_all();
        self.schedule_wake_up(None, turn);
        Ok(())
    }

    /// Ends the open jobs now, and the queued ones in the next rounds. None sends its fallback.
    fn discard_queue<S>(&mut self, selection: &QueueSelection, turn: &mut JobTurn<'_, S>) {
        let queue = QueueId::selected(selection.queue.as_deref());
        self.backlog.discard(queue, turn);
        let open = self.iter().filter(|job| queue == QueueId::GRAIN || job.queue == queue);
        for job in Vec::from_iter(open.map(|job| job.call.id.clone())) {
            self.answer(&job, ChildOutcome::default(), turn);
            self.discard(&job, turn);
        }
        self.schedule_wake_up(None, turn);
    }

    fn has_room(&self, call: &StoredCall) -> bool {
        has_room_for_job(call.job_depth, self.jobs.values().map(|job| job.call.job_depth))
    }

    /// A job that was a dead letter resumes after its recorded steps.
    pub(super) fn open<S>(&mut self, call: StoredCall, turn: &mut JobTurn<'_, S>) {
        let id = call.id.clone();
        let steps = call.job.as_ref().map_or(0, |job| job.steps);
        let progress = Progress {
            position: Position { steps, failures: 0 },
            runner: (turn.may_run && !self.holds_back(QueueId::of(call.queue()), turn.now)).then_some(turn.me),
            ..Progress::default()
        };
        let write = if self.jobs.contains_key(&id) { RowChange::Set } else { RowChange::Add };
        turn.put(keys::jobs(turn.grain, &[b"C", &id]), write(encoded(&call)));
        turn.put(keys::jobs(turn.grain, &[b"P", &id]), write(encoded(&progress)));
        self.forget(&id);
        self.argument_bytes += call.message.len();
        self.jobs.insert(id, StartedJob::new(call, progress, None));
        self.watch(turn);
    }

    /// Begins a turn that runs on behalf of a job, so that the jobs which it leads to are nested in this one.
    pub fn act_for<S>(&self, job: &JobId, turn: &mut JobTurn<'_, S>) {
        if let Some(job) = self.jobs.get(job) {
            turn.transaction.set_job_depth(job.call.job_depth.saturating_add(1));
        }
    }

    /// Validates a request that concerns one job, on the activation `me`.
    #[must_use]
    pub fn admit(&self, Message { runner, job, position, request, .. }: &Message, me: Runner) -> Admission {
        if *request == Some(Request::Discard(())) {
            let still_fails =
                |job: &StartedJob| job.failing().is_some() && position.steps == job.progress.position.steps;
            let is_meant = |job: &StartedJob| position.failures == 0 || still_fails(job);
            return if self.jobs.get(job).is_some_and(is_meant) { Admission::New } else { Admission::Stale };
        }
        if matches!(request, Some(Request::Round(()) | Request::Pause(_) | Request::DiscardQueue(_))) {
            return Admission::New;
        }
        if matches!(request, Some(Request::EndWait(_))) {
            let is_unchanged = self.get(job).is_some_and(|(_, at)| at.steps == position.steps);
            return if is_unchanged { Admission::New } else { Admission::Stale };
        }
        // A runner that has lost its activation cannot know what has happened to a free job.
        let job = self.jobs.get(job).filter(|job| job.progress.runner.unwrap_or(me) == *runner);
        match (job.map(|job| job.progress.position), request) {
            (Some(at), Some(Request::Record(_) | Request::Update(_))) if position.steps < at.steps => {
                Admission::Duplicate
            }
            (_, Some(Request::Update(_))) if *runner != me => Admission::Stale,
            (Some(at), _) if at == *position => Admission::New,
            (Some(at), Some(Request::Recovered(()))) if at == Position { failures: 0, ..*position } => {
                Admission::Duplicate
            }
            _ => Admission::Stale,
        }
    }

    /// Applies a request that was [admitted](Self::admit). An update has its value by now.
    pub fn apply<S>(&mut self, mut message: Message, turn: &mut JobTurn<'_, S>) {
        let Message { runner, position, .. } = message;
        let job = message.job.clone();
        match message.request.take() {
            Some(Request::Claim(())) => self.change(&job, turn, |progress| progress.runner = Some(runner)),
            // A deletion sends the fallbacks of the jobs that it finds, but this one has not failed.
            Some(Request::Update(_)) if turn.transaction.is_deletion() => {
                self.answer(&job, ChildOutcome::deleted(), turn);
                self.remove(&job, turn);
            }
            Some(Request::Record(step) | Request::Update(step)) => {
                turn.put(keys::step(turn.grain, &job, position.steps), RowChange::Set(encoded(&step)));
                let position = Position { steps: position.steps.saturating_add(1), failures: 0 };
                self.change(&job, turn, |old| {
                    *old = Progress { position, runner: Some(runner), ..Progress::default() }
                });
            }
            Some(Request::Returned(()) | Request::Discard(())) => {
                self.answer(&job, ChildOutcome { result: message.result, ..ChildOutcome::default() }, turn);
                self.discard(&job, turn);
            }
            Some(Request::DiscardQueue(selection)) => self.discard_queue(&selection, turn),
            Some(Request::Rejected(error)) => {
                self.reject(&job, error, message.refusals.unwrap_or_default(), message.records, turn);
            }
            Some(Request::Failed(error)) => self.fail(error, message, turn),
            Some(Request::Recovered(())) => self.reset_failures(&job, turn),
            // The record is replaced, because a new one would move the position under the job's running steps.
            Some(Request::EndWait(deadline)) => {
                let deadline = Step { value: turn.now.to_string().into(), ..deadline };
                turn.put(keys::step(turn.grain, &job, message.deadline_index), RowChange::Set(encoded(&deadline)));
                self.watch(turn);
            }
            Some(Request::Heartbeat(heartbeat)) => {
                for record in heartbeat.records {
                    if record.runner == runner && record.is_record() && self.admit(&record, turn.me) == Admission::New {
                        self.apply(record, turn);
                    }
                }
                let running = BTreeSet::from_iter(heartbeat.running);
                let ended = self.claimed_by(runner).filter(|job| !running.contains(*job));
                for job in ended.cloned().collect::<Vec<_>>() {
                    self.change(&job, turn, |progress| progress.runner = None);
                }
                if !turn.may_run && running.is_empty() && !self.is_empty() {
                    self.schedule_wake_up(None, turn);
                }
            }
            Some(Request::Round(()) | Request::Pause(_)) | None => {}
        }
    }

    /// Begins the turn of a wake-up that is a scheduled call. If an operator has run it early, all backoffs end.
    pub fn woken<S>(&mut self, call: &StoredCall, turn: &mut JobTurn<'_, S>) {
        let now = turn.now;
        let paused = self.jobs.iter().filter(|(_, job)| call.due > now && job.progress.retry_at > now);
        for job in paused.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.forget_refusals(&job, turn);
            self.change(&job, turn, |progress| progress.retry_at = 0);
        }
    }

    /// Lets the next attempt of a failing job ask again where the last one has stopped at a refusal.
    fn forget_refusals<S>(&mut self, id: &JobId, turn: &mut JobTurn<'_, S>) {
        let job = self.jobs.get_mut(id).filter(|job| job.progress.position.failures > 0);
        let Some(StartedJob { call, failures: Some(failures), .. }) = job else { return };
        let Some(Refusals { steps, answers }) = Arc::make_mut(failures).refusals.take() else { return };
        Arc::make_mut(call).job.get_or_insert_default().void_steps.extend(steps);
        turn.put(keys::jobs(turn.grain, &[b"C", id]), RowChange::Set(encoded(&**call)));
        turn.put(keys::jobs(turn.grain, &[b"F", id]), RowChange::Set(encoded(&**failures)));
        for row in answers {
            turn.put(row, RowChange::Clear);
        }
    }

    /// Ends a turn in which the user's code has run: starts and cancels the jobs that it has sent to its own grain and
    /// cancelled, in the same commit. Returns `None` if the jobs are unchanged.
    ///
    /// A job that waits has to see a saved state even if the process crashes now, so that needs the wake-up.
    ///
    /// # Errors
    /// The grain would have too many jobs, queues or cancellations.
    pub fn end_turn<S>(&self, has_saved: bool, turn: &mut JobTurn<'_, S>) -> Result<Option<Self>, JobError> {
        if turn.transaction.is_deletion() {
            return Ok(None);
        }
        let mut changed: Option<Self> = None;
        for call in take(&mut turn.transaction.calls) {
            let call = match call {
                Outgoing::Send(call) if call.job.is_some() && call.is_for(turn.grain) => {
                    changed.get_or_insert_with(|| self.clone()).open_or_queue(call, true, turn)?;
                    continue;
                }
                Outgoing::Cancel(label, _) if changed.as_ref().unwrap_or(self).may_have_label(&label) => {
                    changed.get_or_insert_with(|| self.clone()).cancel(&label, turn)?;
                    Outgoing::Unschedule(label)
                }
                other => other,
            };
            turn.transaction.calls.push(call);
        }
        if has_saved && changed.is_none() && !self.is_watched && !self.is_empty() {
            changed.insert(self.clone()).schedule_wake_up(None, turn);
        }
        Ok(changed)
    }

    /// Cancels the open and the queued jobs with a label.
    pub(super) fn cancel<S>(&mut self, label: &[u8], turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        if self.backlog.length(QueueId::GRAIN) > 0 {
            self.backlog.cancel(label, turn)?;
            self.watch(turn);
        }
        for job in Vec::from_iter(self.labelled(label).cloned()) {
            self.discard(&job, turn);
        }
        Ok(())
    }

    pub(super) fn change<S>(&mut self, id: &JobId, turn: &mut JobTurn<'_, S>, change: impl FnOnce(&mut Progress)) {
        let Some(job) = self.jobs.get_mut(id) else { return };
        let before = job.progress;
        change(&mut job.progress);
        let progress = job.progress;
        turn.put(keys::jobs(turn.grain, &[b"P", id]), RowChange::Set(encoded(&progress)));
        if self.crashing.update(job.as_crashing(before), job.as_crashing(progress)) {
            self.jobs.change_all();
        }
        // A plan depends on nothing else, so a step needs no new one.
        if progress.runner != before.runner || progress.retry_at != before.retry_at {
            self.jobs.list_change(id.clone());
            self.end_claim(id, before.runner, turn);
        }
        self.watch(turn);
        if cfg!(debug_assertions) {
            self.check_invariants(id, before);
        }
    }

    /// Checks only the job that has changed, so that the cost of a turn does not depend on the number of jobs.
    fn check_invariants(&self, id: &JobId, before: Progress) {
        let Some(StartedJob { call, progress, .. }) = self.jobs.get(id) else { return };
        assert_eq!(call.id, *id, "a job is kept under another id");
        let recorded = progress.position.steps.checked_sub(before.position.steps);
        assert!(matches!(recorded, Some(0 | 1)), "a job has lost or skipped a step");
        assert!(self.is_watched, "a job has changed without a wake-up");
    }

    /// Only its runner knows when a job has last begun a step. For any other, that may have been just now.
    fn end_claim<S>(&mut self, id: &JobId, runner: Option<Runner>, turn: &mut JobTurn<'_, S>) {
        let is_foreign = self.is_limited && runner.is_some_and(|runner| runner != turn.me);
        let Some(job) = self.jobs.get(id).filter(|_| is_foreign) else { return };
        self.backlog.note_step(job.queue, job.call.queue(), turn.now, turn);
        self.backlog.note_step(QueueId::GRAIN, None, turn.now, turn);
    }

    /// Sends the outcome of a job to its parent, if it is a child.
    fn answer<S>(&self, id: &JobId, outcome: ChildOutcome, turn: &mut JobTurn<'_, S>) {
        if let Some(answer) = self.get(id).and_then(|(call, _)| call.answer(outcome, turn.now)) {
            turn.send(answer);
        }
    }

    /// Removes a job from memory.
    fn forget(&mut self, id: &JobId) {
        let Some(job) = self.jobs.get(id) else { return };
        self.argument_bytes -= job.call.message.len();
        if self.crashing.update(job.as_crashing(job.progress), None) {
            self.jobs.change_all();
        }
        self.jobs.remove(id);
    }

    fn labelled(&self, label: &[u8]) -> impl Iterator<Item = &JobId> {
        self.jobs.iter().filter(move |(_, job)| job.call.label() == label).map(|(id, _)| id)
    }

    /// A turn cannot read the labels of queued jobs.
    fn may_have_label(&self, label: &[u8]) -> bool {
        self.backlog.length(QueueId::GRAIN) > 0 || self.labelled(label).next().is_some()
    }

    fn fail<S>(&mut self, error: String, message: Message, turn: &mut JobTurn<'_, S>) {
        let Message { job, failed_steps, divergence, refusals, has_open_calls, retry_after, .. } = message;
        let id = &job;
        let Some(StartedJob { call, progress, failures, .. }) = self.jobs.get_mut(id) else { return };
        let mut position = progress.position;
        let now = turn.now;
        let is_held = divergence.is_some_and(|divergence| divergence.is_held);
        // The time for which a job was held does not count towards its fallback.
        let is_released = progress.is_held && !is_held;
        let failing_since = if position.failures == 0 || is_released { now } else { progress.failing_since };
        if !is_held && !has_open_calls && call.has_fallback() && has_expired(failing_since, now) {
            self.reject(id, error, Refusals::default(), Vec::new(), turn);
            return;
        }

        position.failures = position.failures.saturating_add(1);
        let failures = Arc::make_mut(failures.get_or_insert_default());
        failures.add(&error, &failed_steps);
        failures.refusals = refusals;
        turn.put(keys::jobs(turn.grain, &[b"F", id]), RowChange::Set(encoded(failures)));

        let backoff = backoff(id, if is_held { position.failures.min(MAX_HELD_FAILURES) } else { position.failures });
        let requested = retry_after.filter(|_| !is_held).map(Duration::from_millis);
        let requested =
            requested.map(|delay| if call.has_fallback() { before_fallback(delay, failing_since, now) } else { delay });
        let backoff = requested.map_or(backoff, |delay| delay.max(MIN_RETRY_AFTER));
        let method = job_name(&call.method).into();
        turn.transaction.events.push(CallEvent::Retried { target: turn.grain.clone(), method, error, backoff });

        // The change then schedules the wake-up again, with this failure.
        self.is_watched = false;
        let retry_at = wall_time::after(now, backoff);
        self.change(id, turn, |old| {
            *old = Progress { position, runner: None, retry_at, failing_since, is_held, has_crashed: false, ..*old }
        });
    }

    fn reset_failures<S>(&mut self, id: &JobId, turn: &mut JobTurn<'_, S>) {
        // The change then schedules the wake-up again, without this failure.
        self.is_watched = false;
        self.change(id, turn, |old| {
            let position = Position { failures: 0, ..old.position };
            *old = Progress { position, runner: old.runner, ..Progress::default() };
        });
    }

    /// `records` are those of a child, for its answer.
    pub(super) fn reject<S>(
        &mut self,
        id: &JobId,
        error: String,
        refusals: Refusals,
        records: Vec<Bytes>,
        turn: &mut JobTurn<'_, S>,
    ) {
        let Some(StartedJob { call, progress, .. }) = self.jobs.get(id) else { return };
        let steps = progress.position.steps;
        let mut call = StoredCall { refusals: refusals.answers, ..StoredCall::clone(call) };
        let job = call.job.get_or_insert_default();
        job.steps = steps;
        job.void_steps.extend(refusals.steps);
        job.records = records;

        let (replacement, event) = retry::replace(call, error, turn.now);
        turn.transaction.events.push(event);
        match replacement {
            Replacement::Fallback(call) => {
                turn.send(call);
                self.discard(id, turn);
            }
            Replacement::DeadLetter(key, row) => {
                // An operator's command is conditional on the key, and must fail if the job has recorded more since.
                turn.put([&key[..], &steps.to_be_bytes()].concat().into(), row);
                self.remove(id, turn);
            }
        }
    }

    /// Removes a job with its steps.
    fn discard<S>(&mut self, id: &JobId, turn: &mut JobTurn<'_, S>) {
        turn.clear_steps(id, self.get(id).map_or(0, |(_, position)| position.steps));
        self.remove(id, turn);
    }

    fn remove<S>(&mut self, id: &JobId, turn: &mut JobTurn<'_, S>) {
        if self.failures(id).is_some() {
            turn.put(keys::jobs(turn.grain, &[b"F", id]), RowChange::Clear);
        }
        self.children.cancel(id, turn);
        self.end_claim(id, self.jobs.get(id).and_then(|job| job.progress.runner), turn);
        self.forget(id);
        for row in [b"C", b"P"] {
            turn.put(keys::jobs(turn.grain, &[row, id]), RowChange::Clear);
        }
        self.watch(turn);
    }
}

impl StartedJob {
    fn new(call: StoredCall, progress: Progress, failures: Option<Arc<Failures>>) -> Self {
        Self { queue: QueueId::of(call.queue()), call: Arc::new(call), progress, failures }
    }

    /// Decodes the row of a job's call, and the job's other rows. `None` if one is damaged or missing.
    fn decode(grain: &ClusterIdentity, row: &Bytes, rows: &BTreeMap<Bytes, Bytes>) -> Option<Self> {
        let call = StoredCall::decode(row.clone()).ok()?;
        let progress = Progress::decode(rows.get(&keys::jobs(grain, &[b"P", &call.id]))?.clone()).ok()?;
        let failures = rows.get(&keys::jobs(grain, &[b"F", &call.id])).cloned().map(Failures::decode);
        let failures = failures.transpose().ok()?.map(Arc::new);
        Some(Self::new(call, progress, failures))
    }

    /// `None` unless it has failed since its last step. A single crash does not count, because it is rarely its fault.
    pub(crate) fn failing(&self) -> Option<FailingJob<'_>> {
        let Progress { position, deaths, failing_since, .. } = self.progress;
        let crashes = if deaths > 1 { deaths } else { 0 };
        let attempts = position.failures.saturating_add(crashes);
        let error = if crashes > position.failures { CRASHED } else { self.last_error() };
        // Version 0.1.2 stores no time for a crash.
        let since = if failing_since > 0 { failing_since } else { self.call.waits_since() };
        (attempts > 0).then_some(FailingJob { method: job_name(&self.call.method), attempts, since, error })
    }

    pub(crate) fn last_error(&self) -> &str {
        self.failures.as_ref().map_or("", |failures| &failures.last_error)
    }
}
