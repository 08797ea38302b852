//! Decides when the steps of an activation's jobs begin, and which queued jobs it opens.
//!
//! A grain has one activation, so its permits exist only in memory, and cannot leak. What an earlier activation may
//! still be doing follows from the stored claims: each counts as a permit, and as a step that has just begun.
//!
//! ```text
//!           plan                 request             grant              begin           finish
//!  queued ────────► new, open ─────────► waiting ─────────► granted ─────────► running ────────► open
//!                                           ▲                  │ the limit has fallen
//!                                           └──────────────────┘
//! ```
//!
//! Opening a job takes a read and a commit, so it needs no permit. Instead, each queue keeps about as many jobs ready
//! as it has recently begun. `now` is the wall clock, as the time since 1970.
//!
//! | caller | calls | snapshot |
//! | --- | --- | --- |
//! | the task for rounds, after every other change and at [`RoundPlan::next`] | `plan`, and `expect` before the turn | stored |
//! | the supervisor, for each attempt | `add` and `remove` | |
//! | an attempt that is in no step, only waits, or whose step is not polled | `settle`, `suspend` or `revoke` | |
//! | a step | `request`, and then `withdraw`, or `begin` and `finish` | |
//! | a step, before `begin` | `agrees_with`, and if that fails `update_limits` | pending, and then stored |
//! | each turn that changes jobs | `store_steps` | its own |
//! | the wake-up, which schedules itself for the earliest result | `waits_until` and `idle_until` | its own |

mod agenda;
mod limit;
mod notes;
mod planning;
mod queue;
mod ranking;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use core::fmt;
use core::time::Duration;

use self::agenda::{Agenda, Observed};
pub use self::limit::Limit;
use self::limit::{Meter, Micros, micros};
pub use self::planning::RoundPlan;
use self::queue::{Attempt, Queue, Stage};
use self::ranking::Ranking;
use super::backlog::QueueId;
use super::message::JobId;
use super::schema::Binding;
use super::table::Jobs;
use super::turn::JobTurn;

/// How soon a grain that waits for a limit is woken in any case, because a deploy may have changed the limit.
pub const RECHECK_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// A queue is [fast](Scheduler::is_fast) if two of its steps can begin within this time.
const FAST_STEPS: Duration = Duration::from_secs(2);

/// The permits of one activation.
#[derive(Debug)]
pub struct Scheduler {
    grain: Meter,
    queues: BTreeMap<QueueId, Queue>,
    attempts: BTreeMap<JobId, Attempt>,
    ranking: Ranking,
    /// Numbers attempts, grants and openings.
    sequence: u64,
    /// The highest [`Queue::used`] at any grant. A queue starts from it, so that being idle earns no credit.
    virtual_time: Micros,
    /// The times of the last steps under a rate, until a stored snapshot has them.
    unstored_steps: BTreeMap<QueueId, u64>,
    /// That of all queues since the last full review.
    lowest_priority: i32,
    /// When the last round with notes was planned.
    last_notes: Micros,
    agenda: Agenda,
    observed: Observed,
}

/// The limits in one snapshot.
#[derive(Clone, Copy)]
pub struct Limits<'a> {
    /// Its jobs.
    pub jobs: &'a Jobs,
    /// The number of changes of its state in this activation.
    pub revision: u64,
    /// Runs the program's method for a named queue, or for the grain. It returns `None` if that has failed.
    pub method: &'a dyn Fn(Option<&str>) -> Option<Limit>,
}

/// A step that has begun, for [`Scheduler::finish`].
#[derive(Debug, Clone, Copy)]
pub struct BegunStep {
    revocations: u32,
}

impl Limits<'_> {
    fn version(&self) -> u64 {
        version(self.jobs, self.revision)
    }

    /// The number of further jobs that a queue, or the whole grain, may have open.
    fn room(&self, queue: QueueId) -> usize {
        let name = self.jobs.backlog.queues.get(&queue).and_then(|row| row.name.as_deref());
        match self.of(queue, name) {
            Ok(limit) if limit.is_zero() => 0,
            Ok(Limit { max_open: usize::MAX, .. }) => usize::MAX,
            Ok(limit) => limit.max_open.saturating_sub(self.jobs.open_count(queue) as usize),
            Err(_) => 0,
        }
    }

    fn of(&self, queue: QueueId, name: Option<&str>) -> Result<Limit, Binding> {
        match self.jobs.backlog.pause_of(queue) {
            Some(pause) => Err(pause),
            None if queue == QueueId::DEFAULT => Ok(Limit::NONE),
            None => (self.method)(name).ok_or(Binding::LimitFailed),
        }
    }

    fn update(&self, meter: &mut Meter, queue: QueueId, name: Option<&str>) {
        if meter.version < Some(self.version()) {
            meter.limit = self.of(queue, name);
            meter.version = Some(self.version());
        }
    }

    fn agree_with(&self, meter: &Meter, queue: QueueId, name: Option<&str>) -> bool {
        meter.version.is_some_and(|version| version == self.version() || meter.limit == self.of(queue, name))
    }
}

impl fmt::Debug for Limits<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Limits").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl Default for Scheduler {
    fn default() -> Self {
        Self {
            grain: Meter::new(),
            queues: BTreeMap::new(),
            attempts: BTreeMap::new(),
            ranking: Ranking::default(),
            sequence: 0,
            virtual_time: 0,
            unstored_steps: BTreeMap::new(),
            lowest_priority: 0,
            last_notes: 0,
            agenda: Agenda::default(),
            observed: Observed::default(),
        }
    }
}

impl Scheduler {
    /// Notes that an attempt of a job in this queue has begun.
    pub fn add(&mut self, job: &JobId, queue: Option<&str>, is_retry: bool, now: Duration) {
        let id = QueueId::of(queue);
        self.queues.entry(id).or_insert_with(|| Queue::new(queue));
        self.add_to(job, id);
        self.change(job, micros(now), |attempt| {
            if is_retry {
                attempt.stage = Stage::Retry;
            }
        });
    }

    /// Forgets an attempt that has ended.
    pub fn remove(&mut self, job: &JobId, now: Duration) {
        self.change(job, micros(now), |attempt| *attempt = Attempt::new(attempt.queue, attempt.seniority));
        if let Some(queue) = self.attempts.remove(job).and_then(|attempt| self.queues.get_mut(&attempt.queue)) {
            queue.attempts -= 1;
        }
    }

    /// Notes that an attempt needs no permit for now, so that its queue opens another job.
    pub fn settle(&mut self, job: &JobId, now: Duration) {
        self.change(job, micros(now), |attempt| {
            if attempt.stage == Stage::New {
                attempt.stage = Stage::Running;
            }
        });
    }

    /// Notes that an attempt waits for a time, a condition or a child.
    pub fn suspend(&mut self, job: &JobId, now: Duration) {
        self.change(job, micros(now), |attempt| attempt.stage = Stage::Resumed);
    }

    /// Asks for a grant, unless the attempt has one or has already asked.
    pub fn request(&mut self, job: &JobId, now: Duration) {
        self.sequence += 1;
        let last = self.sequence;
        self.change(job, micros(now), |attempt| {
            if attempt.stage == Stage::Resumed && !attempt.has_request {
                attempt.seniority = last;
            }
            attempt.has_request = true;
        });
    }

    /// Withdraws the request, and returns its grant. Other steps of the attempt have to ask again.
    pub fn withdraw(&mut self, job: &JobId, now: Duration) {
        self.change(job, micros(now), |attempt| {
            attempt.has_request = false;
            attempt.has_grant = false;
        });
    }

    /// Like [`withdraw`](Self::withdraw), and the running steps of the attempt stop counting.
    pub fn revoke(&mut self, job: &JobId, now: Duration) {
        self.change(job, micros(now), |attempt| {
            let revocations = attempt.revocations.wrapping_add(1);
            *attempt = Attempt { revocations, ..Attempt::new(attempt.queue, attempt.seniority) };
        });
    }

    /// Makes the next grant, if the limits allow one. Call it until it returns `None` after any other change, and at
    /// the [time of the next one](Self::next_grant).
    pub fn grant(&mut self, now: Duration) -> Option<JobId> {
        let now = micros(now);
        while let Some((_, queue)) = self.ranking.first_delayed().filter(|(time, _)| *time <= now) {
            self.rank(queue, now);
        }
        if self.grain.pause().is_some() || self.grain.next_grant() > now {
            return None;
        }
        let queue = self.queues.get_mut(&self.ranking.winner(&self.grain)?)?;
        let job = queue.first()?.clone();

        self.sequence += 1;
        queue.last_grant = self.sequence;
        queue.is_retry_next = self.attempts.get(&job).is_some_and(|attempt| attempt.stage != Stage::Retry);
        self.virtual_time = self.virtual_time.max(queue.used);
        queue.used = self.virtual_time;
        queue.meter.grant(now);
        self.grain.grant(now);
        self.change(&job, now, |attempt| attempt.has_grant = true);
        Some(job)
    }

    /// When a step that waits for a time can get its grant.
    #[must_use]
    pub fn next_grant(&self) -> Option<Duration> {
        let ready = self.ranking.winner(&self.grain).map(|_| 0);
        let first = ready.or(self.ranking.first_delayed().map(|(time, _)| time));
        first
            .filter(|_| self.grain.pause().is_none())
            .map(|time| Duration::from_micros(time.max(self.grain.next_grant())))
    }

    /// Whether one step of the attempt may [begin](Self::begin).
    #[must_use]
    pub fn has_grant(&self, job: &JobId) -> bool {
        self.attempts.get(job).is_some_and(|attempt| attempt.has_grant)
    }

    /// Whether the attempt has a permit, or has asked for one.
    #[must_use]
    pub fn is_in_use(&self, job: &JobId) -> bool {
        self.attempts.get(job).is_some_and(|attempt| attempt.has_permit() || attempt.has_request)
    }

    /// Whether the attempt's queue or its grain is paused, or their limits are not known yet.
    #[must_use]
    pub fn is_paused(&self, job: &JobId) -> bool {
        self.grain.pause().is_some() || self.queue_of(job).is_none_or(|(_, queue)| queue.meter.pause().is_some())
    }

    /// Whether the steps of an attempt's queue may follow each other so closely that none should wait for a commit.
    #[must_use]
    pub fn is_fast(&self, job: &JobId, now: Duration) -> bool {
        let is_fast = |meter: &Meter| meter.second_step(micros(now)) <= micros(now + FAST_STEPS);
        is_fast(&self.grain) && self.queue_of(job).is_some_and(|(_, queue)| is_fast(&queue.meter))
    }

    /// Uses the grant, immediately before the work of a step. Without one, or if the limits no longer allow the step,
    /// the attempt keeps waiting. Otherwise its other steps have to ask again.
    pub fn begin(&mut self, job: &JobId, now: Duration) -> Option<BegunStep> {
        let now = micros(now);
        let attempt = *self.attempts.get(job).filter(|attempt| attempt.has_grant)?;
        let meter = &mut self.queues.get_mut(&attempt.queue)?.meter;
        if !meter.may_begin(attempt.steps > 0, now) || !self.grain.may_begin(attempt.steps > 0, now) {
            self.change(job, now, |attempt| attempt.has_grant = false);
            return None;
        }

        self.unstored_steps.extend(meter.begin(now).map(|time| (attempt.queue, time)));
        self.unstored_steps.extend(self.grain.begin(now).map(|time| (QueueId::GRAIN, time)));
        self.change(job, now, |it| {
            *it = Attempt { stage: Stage::Running, has_request: false, has_grant: false, steps: it.steps + 1, ..*it };
        });
        Some(BegunStep { revocations: attempt.revocations })
    }

    /// Notes that the work of a step has ended, in whatever way.
    pub fn finish(&mut self, job: &JobId, step: BegunStep, now: Duration) {
        self.change(job, micros(now), |attempt| {
            attempt.steps = attempt.steps.saturating_sub((attempt.revocations == step.revocations).into());
        });
    }

    /// Whether the limits of an attempt are the same in a snapshot that may not be stored yet.
    #[must_use]
    pub fn agrees_with(&self, job: &JobId, limits: Limits<'_>) -> bool {
        limits.agree_with(&self.grain, QueueId::GRAIN, None)
            && self.queue_of(job).is_some_and(|(id, queue)| limits.agree_with(&queue.meter, id, queue.name.as_deref()))
    }

    /// Takes the limits of an attempt from a stored snapshot, unless they are from a later one.
    pub fn update_limits(&mut self, job: &JobId, limits: Limits<'_>, now: Duration) {
        let Some(id) = self.attempts.get(job).map(|attempt| attempt.queue) else { return };
        // Only a plan counts the claims of earlier activations.
        if let Some(queue) = self.queues.get_mut(&id).filter(|queue| queue.meter.version.is_some()) {
            limits.update(&mut queue.meter, id, queue.name.as_deref());
            limits.update(&mut self.grain, QueueId::GRAIN, None);
            self.rank(id, micros(now));
            self.agenda.changed.insert(id);
        }
    }

    /// Until when a step of the attempt cannot begin, unless the state changes. `None` if that depends on other jobs,
    /// or the limits are not those of this snapshot. The time is in milliseconds.
    #[must_use]
    pub fn waits_until(&self, job: &JobId, jobs: &Jobs, revision: u64, now: Duration) -> Option<u64> {
        let attempt = self.attempts.get(job)?;
        let queue = self.queues.get(&attempt.queue)?;
        if !self.is_current(queue, jobs, revision) || !attempt.is_waiting() && !self.is_paused(job) {
            return None;
        }
        Some(self.next_step(queue).min(micros(now + RECHECK_INTERVAL)) / 1_000)
    }

    /// Adds the times of the last steps to a turn that changes jobs. The end of a claim is never stored without them.
    pub fn store_steps<S>(&self, jobs: &mut Jobs, turn: &mut JobTurn<'_, S>) {
        for (id, time) in &self.unstored_steps {
            let name = self.queues.get(id).and_then(|queue| queue.name.as_deref());
            jobs.backlog.note_step(*id, name, *time, turn);
        }
    }

    fn is_current(&self, queue: &Queue, jobs: &Jobs, revision: u64) -> bool {
        [&self.grain, &queue.meter].iter().all(|meter| meter.version == Some(version(jobs, revision)))
    }

    /// The earliest time of a queue's next step.
    fn next_step(&self, queue: &Queue) -> Micros {
        let next = |meter: &Meter| if meter.pause().is_some() { Micros::MAX } else { meter.next_grant() };
        next(&self.grain).max(next(&queue.meter))
    }

    fn queue_of(&self, job: &JobId) -> Option<(QueueId, &Queue)> {
        let id = self.attempts.get(job)?.queue;
        Some((id, self.queues.get(&id)?))
    }

    fn add_to(&mut self, job: &JobId, id: QueueId) {
        if let Some(queue) = self.queues.get_mut(&id).filter(|_| !self.attempts.contains_key(job)) {
            self.sequence += 1;
            queue.attempts += 1;
            self.attempts.insert(job.clone(), Attempt::new(id, self.sequence));
        }
    }

    /// Every change of an attempt passes through here, so that all counts follow from the attempts.
    fn change(&mut self, job: &JobId, now: Micros, change: impl FnOnce(&mut Attempt)) {
        let Some(attempt) = self.attempts.get_mut(job) else { return };
        let Some(queue) = self.queues.get_mut(&attempt.queue) else { return };
        let before = *attempt;
        change(attempt);
        if !before.has_permit() {
            attempt.since = now;
        }
        if queue.first().is_none() {
            queue.used = queue.used.max(self.virtual_time);
        }
        queue.count(job, before, *attempt, now);
        before.count_change(*attempt, &mut self.grain);
        self.rank(before.queue, now);
        self.agenda.changed.insert(before.queue);
    }

    fn rank(&mut self, id: QueueId, now: Micros) {
        if let Some(queue) = self.queues.get_mut(&id) {
            let next = queue.next_place(id, now);
            self.ranking.set(&mut queue.place, next);
        }
    }
}

/// Increases with each change that can affect a limit. Both terms only grow between the stored snapshots of an
/// activation.
const fn version(jobs: &Jobs, revision: u64) -> u64 {
    revision + jobs.backlog.pause_version
}
