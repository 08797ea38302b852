//! The jobs of a grain, and how turns change them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::failures::{CRASHED, FailingJob, Failures};
use super::map::JobMap;
use super::message::{Divergence, JobId, Message, Position, Refusals, Request, Runner, Step};
use crate::placement::memory::estimate_jobs;
use crate::transaction::batch::turn::{Outgoing, Transaction};
use crate::transaction::changes::STANDBY;
use crate::transaction::outcome::CallEvent;
use crate::transaction::retry::{self, Replacement};
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::format::{JOB, MAX_STEPS, StoredCall, encoded, hash_128};
use crate::transaction::stored::keys;
use crate::wall_time;
use crate::work::concurrency::{MAX_JOBS, MAX_TOTAL_JOBS, has_room_for_job};
use crate::work::poison::{self, AfterCrash};
use crate::work::retry::{backoff, has_expired};

/// How soon the wake-up is due while a job runs.
pub const WAKE_INTERVAL: Duration = Duration::from_secs(10);

/// The backoff of a held job stops growing at this many failures, so that it resumes within a minute of a deploy.
const MAX_HELD_FAILURES: u32 = 6;

/// The jobs of a grain that have not ended. A turn changes a clone, whose cost does not depend on their number.
#[derive(Debug, Clone, Default)]
pub struct Jobs {
    pub(super) jobs: JobMap<StartedJob>,
    /// This activation has scheduled the wake-up within [`WAKE_INTERVAL`], and it has not run yet.
    is_watched: bool,
    /// Until this time, that wake-up is [on standby](Self::stand_by).
    standby_until: u64,
    /// The size of the messages of all jobs.
    argument_bytes: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct StartedJob {
    pub(crate) call: Arc<StoredCall>,
    pub(crate) progress: Progress,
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
    /// Its last attempt has diverged, and it waits for another version.
    #[prost(bool, tag = "14")]
    is_held: bool,
}

/// A running turn of a grain with jobs.
#[derive(Debug)]
pub struct JobTurn<'a, S> {
    /// The grain.
    pub grain: &'a ClusterIdentity,
    /// Its activation.
    pub me: Runner,
    /// False if the member is stopping, so that new jobs are left to the next activation.
    pub may_run: bool,
    /// The wall clock.
    pub now: u64,
    /// The changes of the turn.
    pub transaction: &'a mut Transaction<S>,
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

/// A turn or an activation must fail.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JobError {
    /// The grain has too many jobs.
    #[error("a grain has at most {MAX_JOBS} jobs at a time; spread them over several grains")]
    TooMany,
    /// A row is damaged.
    #[error("the stored row {0} is not part of a job")]
    Malformed(String),
}

impl Jobs {
    /// The rows that an activation loads after the version of its record, and a limit for their number.
    #[must_use]
    pub fn rows(grain: &ClusterIdentity) -> (Range<Bytes>, usize) {
        (keys::jobs(grain, &[b"C"])..keys::jobs(grain, &[b"Q"]), 3 * MAX_TOTAL_JOBS)
    }

    /// Decodes the [rows](Self::rows).
    ///
    /// # Errors
    /// A row is damaged.
    pub fn load(grain: &ClusterIdentity, rows: Rows) -> Result<Self, JobError> {
        let rows = BTreeMap::from_iter(rows);
        let calls = keys::prefixed(keys::jobs(grain, &[b"C"]));
        let mut jobs = JobMap::default();
        for (key, row) in rows.range(calls) {
            let job = StartedJob::decode(grain, row, &rows)
                .ok_or_else(|| JobError::Malformed(format!("{}", key.escape_ascii())))?;
            jobs.insert(job.call.id.clone(), job);
        }
        let argument_bytes = jobs.values().map(|job| job.call.message.len()).sum();
        Ok(Self { jobs, is_watched: false, standby_until: 0, argument_bytes })
    }

    /// Whether the grain has no jobs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Their share of the estimate for the memory budget.
    #[must_use]
    pub fn estimated_memory(&self) -> usize {
        estimate_jobs(self.jobs.size(), self.argument_bytes)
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
        let Some(StartedJob { progress, .. }) = self.jobs.get(job) else { return false };
        progress.position == at && at.failures > 0 && !progress.is_held && has_expired(progress.failing_since, now)
    }

    /// The jobs that are held, with their errors as the descriptions.
    pub fn held(&self) -> impl Iterator<Item = (&JobId, Divergence)> {
        let held = self.jobs.iter().filter(|(_, job)| job.progress.is_held);
        held.map(|(id, job)| (id, Divergence { description: job.last_error().into(), is_held: true }))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &StartedJob> {
        self.jobs.values()
    }

    /// The method and the error of the failing job that a [wake-up](Self::schedule_wake_up) names.
    pub(crate) fn failing_in(wake_up: &StoredCall) -> Option<(&str, &str)> {
        let text = wake_up.last_error.as_str();
        match wake_up.failing_job.as_deref() {
            Some("") => None,
            Some(name) => Some((name, text.strip_prefix(&error_prefix(name)).unwrap_or(text))),
            // In a row of version 0.1.2, only the text has the name.
            None => text.strip_prefix("job `")?.split_once("`: "),
        }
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

    /// Starts the job of a durable call. One that was a dead letter resumes after its recorded steps.
    ///
    /// # Errors
    /// The grain has too many jobs.
    pub fn start<S>(&mut self, call: StoredCall, turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        if !has_room_for_job(call.job_depth, self.jobs.values().map(|job| job.call.job_depth)) {
            return Err(JobError::TooMany);
        }
        let id = call.id.clone();
        let steps = call.job.as_ref().map_or(0, |job| job.steps);
        let progress = Progress {
            position: Position { steps, failures: 0 },
            runner: turn.may_run.then_some(turn.me),
            ..Progress::default()
        };
        turn.put(keys::jobs(turn.grain, &[b"C", &id]), RowChange::Set(encoded(&call)));
        self.argument_bytes = self.argument_bytes - self.argument_bytes_of(&id) + call.message.len();
        self.jobs.insert(id.clone(), StartedJob { call: Arc::new(call), progress, failures: None });
        self.change(&id, turn, |_| {});
        Ok(())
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
            Some(Request::Update(_)) if turn.transaction.is_deletion() => self.remove(&job, turn),
            Some(Request::Record(step) | Request::Update(step)) => {
                turn.put(keys::step(turn.grain, &job, position.steps), RowChange::Set(encoded(&step)));
                let position = Position { steps: position.steps.saturating_add(1), failures: 0 };
                self.change(&job, turn, |old| {
                    *old = Progress { position, runner: Some(runner), ..Progress::default() }
                });
            }
            Some(Request::Returned(()) | Request::Discard(())) => self.discard(&job, turn),
            Some(Request::Rejected(error)) => self.reject(&job, error, message.refusals.unwrap_or_default(), turn),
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
                    let is_record = record.runner == runner && matches!(record.request, Some(Request::Record(_)));
                    if is_record && self.admit(&record, turn.me) == Admission::New {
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
            None => {}
        }
    }

    /// Frees a job whose runner has crashed. A job that crashes its process is treated like such a durable call.
    pub(super) fn recover<S>(&mut self, job: &JobId, turn: &mut JobTurn<'_, S>) {
        let deaths = self.jobs.get(job).map_or(0, |job| job.progress.deaths).saturating_add(1);
        let retry_at = match poison::after_crash(job, deaths) {
            AfterCrash::Retry => 0,
            AfterCrash::Pause(backoff) => wall_time::after(turn.now, backoff),
            AfterCrash::Reject => {
                let error = "DEADLY: it has repeatedly crashed its process".into();
                return self.reject(job, error, Refusals::default(), turn);
            }
        };
        let failing_since = self.jobs.get(job).and_then(StartedJob::failing).map_or(turn.now, |job| job.since);
        self.change(job, turn, |old| *old = Progress { runner: None, deaths, retry_at, failing_since, ..*old });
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

    /// Schedules the wake-up for a time, or within [`WAKE_INTERVAL`]. It is listed as a failing call while a job fails,
    /// with the attempts and the error of the job that has failed most often since its last step. It counts as
    /// sent when that job began to fail, or else when the oldest job started.
    pub(super) fn schedule_wake_up<S>(&mut self, later: Option<u64>, turn: &mut JobTurn<'_, S>) {
        self.is_watched = later.is_none() && !self.is_empty();
        self.standby_until = 0;
        // A member that is stopping runs no job, so the next owner has to find the wake-up due.
        let due = later.or_else(|| (!turn.may_run).then_some(turn.now));
        turn.transaction.calls.push(self.wake_up(turn.grain, due, turn.now));
    }

    /// Puts the wake-up that this turn has scheduled on standby. The sweeper keeps finding it, so it reactivates the
    /// grain after a crash. But this activation need not run it, and operators do not see it as late.
    pub fn stand_by<S>(&mut self, turn: &mut JobTurn<'_, S>) {
        if let Some(Outgoing::Schedule(_, call)) = turn.transaction.calls.last_mut().filter(|_| self.is_watched) {
            call.next = call.due;
            call.due = wall_time::after(call.due, STANDBY);
            self.standby_until = wall_time::after(turn.now, STANDBY);
        }
    }

    /// See [`stand_by`](Self::stand_by).
    #[must_use]
    pub const fn is_on_standby(&self, now: u64) -> bool {
        now < self.standby_until
    }

    /// The wake-up that a flush schedules, so that a job that waits sees its state even if the process crashes then.
    #[must_use]
    pub fn wake_up_for_flush(&self, grain: &ClusterIdentity, now: u64) -> Option<Outgoing> {
        (!self.is_empty() && !self.is_watched).then(|| self.wake_up(grain, None, now))
    }

    fn wake_up(&self, grain: &ClusterIdentity, later: Option<u64>, now: u64) -> Outgoing {
        let id = wake_up_id();
        if self.is_empty() {
            return Outgoing::Unschedule(id);
        }

        let mut call = StoredCall::new(grain, JOB, Bytes::new(), u128::from_be_bytes(id));
        call.sender = Some(grain.clone());
        call.due = later.unwrap_or(wall_time::after(now, WAKE_INTERVAL));
        call.sent = self.jobs.values().map(|job| job.call.waits_since()).fold(now, u64::min);
        if let Some(job) = self.jobs.values().filter_map(StartedJob::failing).max_by_key(|job| job.attempts) {
            call.failures = job.attempts;
            call.sent = job.since.min(now);
            call.failing_job = Some(job.method.into());
            call.last_error = error_prefix(job.method) + job.error;
        }
        Outgoing::Schedule(id, call)
    }

    /// Ends a turn in which the user's code has run: starts and cancels the jobs that it has sent to its own grain and
    /// cancelled, in the same commit. Returns `None` if the jobs are unchanged.
    ///
    /// A job that waits has to see a saved state even if the process crashes now, so that needs the wake-up.
    ///
    /// # Errors
    /// The grain would have too many jobs.
    pub fn end_turn<S>(&self, has_saved: bool, turn: &mut JobTurn<'_, S>) -> Result<Option<Self>, JobError> {
        if turn.transaction.is_deletion() {
            return Ok(None);
        }
        let mut changed: Option<Self> = None;
        for call in take(&mut turn.transaction.calls) {
            let call = match call {
                Outgoing::Send(call) if call.job.is_some() && call.is_for(turn.grain) => {
                    changed.get_or_insert_with(|| self.clone()).start(call, turn)?;
                    continue;
                }
                Outgoing::Cancel(label, what) => match &*changed.as_ref().unwrap_or(self).labelled(&label) {
                    [] => Outgoing::Cancel(label, what),
                    jobs => {
                        for job in jobs {
                            changed.get_or_insert_with(|| self.clone()).discard(job, turn);
                        }
                        Outgoing::Unschedule(label)
                    }
                },
                other => other,
            };
            turn.transaction.calls.push(call);
        }
        if has_saved && changed.is_none() && !self.is_watched && !self.is_empty() {
            changed.insert(self.clone()).schedule_wake_up(None, turn);
        }
        Ok(changed)
    }

    pub(super) fn change<S>(&mut self, id: &JobId, turn: &mut JobTurn<'_, S>, change: impl FnOnce(&mut Progress)) {
        let Some(StartedJob { progress, .. }) = self.jobs.get_mut(id) else { return };
        let before = *progress;
        change(progress);
        turn.put(keys::jobs(turn.grain, &[b"P", id]), RowChange::Set(encoded(progress)));
        // A plan depends on nothing else, so a step needs no new one.
        if progress.runner != before.runner || progress.retry_at != before.retry_at {
            self.jobs.list_change(id.clone());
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

    fn watch<S>(&mut self, turn: &mut JobTurn<'_, S>) {
        if !self.is_watched || self.is_empty() {
            self.schedule_wake_up(None, turn);
        }
    }

    fn argument_bytes_of(&self, id: &JobId) -> usize {
        self.jobs.get(id).map_or(0, |job| job.call.message.len())
    }

    fn labelled(&self, label: &[u8]) -> Vec<JobId> {
        let has_label = |job: &StartedJob| job.call.job.as_ref().is_some_and(|job| job.label == label);
        self.jobs.iter().filter(|(_, job)| has_label(job)).map(|(id, _)| id.clone()).collect()
    }

    fn fail<S>(&mut self, error: String, message: Message, turn: &mut JobTurn<'_, S>) {
        let Message { job, failed_steps, divergence, refusals, has_open_calls, .. } = message;
        let id = &job;
        let Some(StartedJob { call, progress, failures }) = self.jobs.get_mut(id) else { return };
        let mut position = progress.position;
        let now = turn.now;
        let is_held = divergence.is_some_and(|divergence| divergence.is_held);
        // The time for which a job was held does not count towards its fallback.
        let is_released = progress.is_held && !is_held;
        let failing_since = if position.failures == 0 || is_released { now } else { progress.failing_since };
        if !is_held && !has_open_calls && call.or.is_some() && has_expired(failing_since, now) {
            self.reject(id, error, Refusals::default(), turn);
            return;
        }

        position.failures = position.failures.saturating_add(1);
        let failures = Arc::make_mut(failures.get_or_insert_default());
        failures.add(&error, &failed_steps);
        failures.refusals = refusals;
        turn.put(keys::jobs(turn.grain, &[b"F", id]), RowChange::Set(encoded(failures)));

        let backoff = backoff(id, if is_held { position.failures.min(MAX_HELD_FAILURES) } else { position.failures });
        let method = call.method.clone();
        turn.transaction.events.push(CallEvent::Retried { target: turn.grain.clone(), method, error, backoff });

        // The change then schedules the wake-up again, with this failure.
        self.is_watched = false;
        let retry_at = wall_time::after(now, backoff);
        self.change(id, turn, |old| {
            *old = Progress { position, runner: None, retry_at, failing_since, is_held, ..*old }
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

    fn reject<S>(&mut self, id: &JobId, error: String, refusals: Refusals, turn: &mut JobTurn<'_, S>) {
        let Some(StartedJob { call, progress, .. }) = self.jobs.get(id) else { return };
        let steps = progress.position.steps;
        let mut call = StoredCall { refusals: refusals.answers, ..StoredCall::clone(call) };
        let job = call.job.get_or_insert_default();
        job.steps = steps;
        job.void_steps.extend(refusals.steps);

        let (replacement, event) = retry::replace(call, error, turn.now);
        turn.transaction.events.push(event);
        match replacement {
            Replacement::Fallback(call) => {
                turn.transaction.calls.push(Outgoing::Send(call));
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
        let steps = self.get(id).map_or(0, |(_, position)| position.steps);
        // A damaged row may claim billions of steps.
        for index in 0..steps.min(MAX_STEPS) {
            turn.put(keys::step(turn.grain, id, index), RowChange::Clear);
        }
        self.remove(id, turn);
    }

    fn remove<S>(&mut self, id: &JobId, turn: &mut JobTurn<'_, S>) {
        if self.failures(id).is_some() {
            turn.put(keys::jobs(turn.grain, &[b"F", id]), RowChange::Clear);
        }
        self.argument_bytes -= self.argument_bytes_of(id);
        self.jobs.remove(id);
        for row in [b"C", b"P"] {
            turn.put(keys::jobs(turn.grain, &[row, id]), RowChange::Clear);
        }
        self.watch(turn);
    }
}

impl StartedJob {
    /// Decodes the row of a job's call, and the job's other rows. `None` if one is damaged or missing.
    fn decode(grain: &ClusterIdentity, row: &Bytes, rows: &BTreeMap<Bytes, Bytes>) -> Option<Self> {
        let call = StoredCall::decode(row.clone()).ok()?;
        let progress = Progress::decode(rows.get(&keys::jobs(grain, &[b"P", &call.id]))?.clone()).ok()?;
        let failures = rows.get(&keys::jobs(grain, &[b"F", &call.id])).cloned().map(Failures::decode);
        let failures = failures.transpose().ok()?.map(Arc::new);
        Some(Self { call: Arc::new(call), progress, failures })
    }

    /// `None` unless it has failed since its last step. A single crash does not count, because it is rarely its fault.
    pub(crate) fn failing(&self) -> Option<FailingJob<'_>> {
        let Progress { position, deaths, failing_since, .. } = self.progress;
        let crashes = if deaths > 1 { deaths } else { 0 };
        let attempts = position.failures.saturating_add(crashes);
        let error = if crashes > position.failures { CRASHED } else { self.last_error() };
        // Version 0.1.2 stores no time for a crash.
        let since = if failing_since > 0 { failing_since } else { self.call.waits_since() };
        (attempts > 0).then_some(FailingJob { method: &self.call.method, attempts, since, error })
    }

    pub(crate) fn last_error(&self) -> &str {
        self.failures.as_ref().map_or("", |failures| &failures.last_error)
    }
}

impl<S> JobTurn<'_, S> {
    /// Changes a row. It needs the grain's record, whose version fences stale activations, but does not count against
    /// the limits of a turn.
    fn put(&mut self, key: Bytes, change: RowChange) {
        self.transaction.changes = self.transaction.changes.max(1);
        self.transaction.rows.insert(key, change);
    }
}

/// The id of the wake-up in the schedule of its grain.
#[must_use]
pub fn wake_up_id() -> [u8; 16] {
    hash_128(&[JOB.as_bytes(), &[]])
}

/// What precedes the error of a job in the wake-up. Version 0.1.2 parses it, so it never changes.
fn error_prefix(job: &str) -> String {
    format!("job `{job}`: ")
}
