//! What the scheduler knows about one queue, and about the attempts of its open jobs.
//!
//! The job that was opened first gets the next grant, so that few jobs are half done. But no job may starve the new
//! ones by coming back again and again. One that has waited therefore joins the end of the line, and retries get at
//! most every other grant. Neither keeps the queue from opening another job.

use alloc::collections::BTreeSet;
use alloc::string::String;
use core::cmp::Reverse;

use super::limit::{Meter, Micros};
use super::ranking::{Place, Rank};
use crate::transaction::job::backlog::QueueId;
use crate::transaction::job::message::JobId;

/// The throughput of a queue is counted over this many rounds. Opening a job takes up to two: the current round and the
/// next one. The third lets the number of open jobs grow.
const THROUGHPUT_ROUNDS: Micros = 3;
const MIN_THROUGHPUT_PERIOD: Micros = 100_000;

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) name: Option<String>,
    pub(super) meter: Meter,
    /// The attempts that wait for a grant, by seniority.
    waiting: BTreeSet<(Line, u64, JobId)>,
    /// Its last grant has gone to a job that is no retry.
    pub(super) is_retry_next: bool,
    /// Its open jobs, and those of them that an earlier activation has claimed.
    pub(super) open: usize,
    pub(super) foreign: usize,
    pub(super) attempts: usize,
    /// The number of those that are [ready](Attempt::is_ready).
    pub(super) ready: usize,
    /// The total time of its permits, on the scale that all queues share.
    pub(super) used: Micros,
    /// The sequence numbers of its last grant, and of its last opening.
    pub(super) last_grant: u64,
    pub(super) last_opening: u64,
    /// When its last opening was planned. `None` once that round has ended.
    pub(super) opening_since: Option<Micros>,
    pub(super) place: Place,
    /// Its entries in the [agenda](super::agenda).
    pub(super) candidate: Option<Candidate>,
    pub(super) timer: Option<(Micros, QueueId)>,
    throughput: Throughput,
}

/// A queue that may open a job. The lowest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    priority: Reverse<i32>,
    open: usize,
    last_opening: u64,
    pub(super) id: QueueId,
    /// The jobs that it opens in this round so far.
    pub(super) count: usize,
}

/// Where an attempt waits for a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Line {
    /// It has a permit for a concurrent step, and so goes first.
    Sharing,
    Ordinary,
    Retries,
}

/// What an attempt has done since its last step began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// It comes from its queue, and has neither begun a step nor needed anything else.
    New,
    Running,
    /// It has waited for something other than its queue.
    Resumed,
    /// It follows a failed attempt, and has begun no step.
    Retry,
}

/// An attempt of a job, or a job that is being opened.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt {
    pub(super) queue: QueueId,
    pub(super) seniority: u64,
    pub(super) stage: Stage,
    /// One of its steps has asked to begin.
    pub(super) has_request: bool,
    /// One of its steps may begin.
    pub(super) has_grant: bool,
    /// The number of its steps that are running, and count.
    pub(super) steps: u32,
    /// How often its running steps have stopped counting.
    pub(super) revocations: u32,
    /// When it got its permit.
    pub(super) since: Micros,
}

/// The numbers of new jobs that have begun a step or a wait, in the current period and in the one before.
#[derive(Debug, Default)]
struct Throughput {
    began: Micros,
    /// The duration of the last round that has opened jobs of the queue.
    round: Micros,
    current: usize,
    previous: usize,
}

impl Candidate {
    pub(super) fn new(id: QueueId, queue: &Queue, count: usize) -> Self {
        let priority = Reverse(queue.meter.limit().priority);
        Self { priority, open: queue.meter.open + count, last_opening: queue.last_opening, id, count }
    }
}

impl Queue {
    pub(super) fn new(name: Option<&str>) -> Self {
        Self {
            name: name.map(String::from),
            meter: Meter::new(),
            waiting: BTreeSet::new(),
            is_retry_next: false,
            open: 0,
            foreign: 0,
            attempts: 0,
            ready: 0,
            used: 0,
            last_grant: 0,
            last_opening: 0,
            opening_since: None,
            place: Place::None,
            candidate: None,
            timer: None,
            throughput: Throughput::default(),
        }
    }

    /// The attempt that gets its next grant.
    pub(super) fn first(&self) -> Option<&JobId> {
        let first = self.waiting.first()?;
        let takes_retry = self.is_retry_next && first.0 == Line::Ordinary;
        let retry = takes_retry.then(|| self.waiting.range((Line::Retries, 0, JobId::new())..).next()).flatten();
        Some(&retry.unwrap_or(first).2)
    }

    /// Counts the change of an attempt.
    pub(super) fn count(&mut self, job: &JobId, before: Attempt, after: Attempt, now: Micros) {
        let position = |it: Attempt| it.is_waiting().then(|| (it.line(), it.seniority, job.clone()));
        if let Some(position) = position(before) {
            self.waiting.remove(&position);
        }
        self.waiting.extend(position(after));

        before.count_change(after, &mut self.meter);
        self.ready = self.ready + usize::from(after.is_ready()) - usize::from(before.is_ready());
        if before.has_permit() && !after.has_permit() {
            self.used = self.used.saturating_add(now.saturating_sub(before.since));
        }
        if before.stage == Stage::New && after.stage != Stage::New {
            self.throughput.add(now);
        }
    }

    /// Measures the round that has just ended, if it has opened some of its jobs.
    pub(super) const fn end_round(&mut self, now: Micros) {
        if let Some(since) = self.opening_since.take() {
            self.throughput.round = now.saturating_sub(since);
        }
    }

    /// An estimate of the jobs that it starts in the time that opening more jobs takes.
    pub(super) fn recent_jobs(&self, now: Micros) -> usize {
        self.throughput.recent(now)
    }

    pub(super) fn next_place(&self, queue: QueueId, now: Micros) -> Place {
        let Some((line, ..)) = self.waiting.first() else { return Place::None };
        let shares_permit = *line == Line::Sharing;
        if self.meter.pause().is_some() || !shares_permit && self.meter.is_full() {
            return Place::None;
        }
        if self.meter.next_grant() > now {
            return Place::Delayed(self.meter.next_grant(), queue);
        }
        let priority = Reverse(self.meter.limit().priority);
        let rank = Rank { priority, permits: self.meter.permits, used: self.used, last_grant: self.last_grant, queue };
        Place::Ready { rank, shares_permit }
    }
}

impl Attempt {
    pub(super) const fn new(queue: QueueId, seniority: u64) -> Self {
        Self {
            queue,
            seniority,
            stage: Stage::Running,
            has_request: false,
            has_grant: false,
            steps: 0,
            revocations: 0,
            since: 0,
        }
    }

    /// Its concurrent steps share one permit, so that they cannot deadlock.
    pub(super) const fn has_permit(self) -> bool {
        self.has_grant || self.steps > 0
    }

    pub(super) const fn is_waiting(self) -> bool {
        self.has_request && !self.has_grant
    }

    /// Whether no attempt may have begun for it.
    pub(super) fn is_only_expected(self) -> bool {
        self.stage == Stage::New && !self.has_request
    }

    /// Whether it could use a free permit in place of a job that is still queued.
    fn is_ready(self) -> bool {
        (self.stage == Stage::New || self.stage == Stage::Running && self.has_request) && !self.has_permit()
    }

    fn line(self) -> Line {
        match self.stage {
            _ if self.has_permit() => Line::Sharing,
            Stage::Retry => Line::Retries,
            Stage::New | Stage::Running | Stage::Resumed => Line::Ordinary,
        }
    }

    pub(super) fn count_change(self, after: Self, meter: &mut Meter) {
        meter.permits = meter.permits + usize::from(after.has_permit()) - usize::from(self.has_permit());
        meter.grants = meter.grants + usize::from(after.has_grant) - usize::from(self.has_grant);
    }
}

impl Throughput {
    fn add(&mut self, now: Micros) {
        if self.periods_until(now) != Some(0) {
            *self = Self { began: now, current: 0, previous: self.recent(now), ..*self };
        }
        self.current += 1;
    }

    fn recent(&self, now: Micros) -> usize {
        match self.periods_until(now) {
            Some(0) => self.current.max(self.previous),
            Some(1) => self.current,
            _ => 0,
        }
    }

    /// `None` if the wall clock has jumped back.
    fn periods_until(&self, now: Micros) -> Option<u64> {
        Some(now.checked_sub(self.began)? / self.round.saturating_mul(THROUGHPUT_ROUNDS).max(MIN_THROUGHPUT_PERIOD))
    }
}
