//! Plans the next [`Round`]: which queues open jobs, and which jobs are removed.
//!
//! A queue competes for permits only with its open jobs, so each keeps a few ready. Jobs that fail or sleep stay open,
//! so a queue gets only its [share](share_of_open_jobs) of the room that the grain has for them.

use alloc::collections::{BTreeMap, BinaryHeap};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::limit::{Meter, Micros, micros};
use super::queue::{Candidate, Queue, Stage};
use super::{Limits, RECHECK_INTERVAL, Scheduler};
use crate::transaction::job::backlog::QueueId;
use crate::transaction::job::message::Runner;
use crate::transaction::job::round::{Opening, Removal, Round};
use crate::transaction::job::table::Jobs;
use crate::work::concurrency::{MAX_JOBS_WITH_RESERVE, share_of_open_jobs};

/// The number of jobs that a round opens, and that a queue keeps ready. Their calls fit into one commit.
const MAX_OPENINGS: usize = 256;

/// The number of index entries that a round reads for its cancellations, and the number of those.
const MAX_REMOVED_JOBS: usize = 1_024;
const MAX_REMOVALS: usize = 128;

/// The most jobs that a queue keeps ready because of its priority.
const MAX_RESERVE: usize = 10;

/// How long before its step can begin a job is opened.
const OPENING_LEAD: Micros = 1_000_000;

/// What an activation has to do for its queues.
#[derive(Debug)]
pub struct RoundPlan {
    /// It may be empty.
    pub round: Round,
    /// When to plan again if nothing has changed.
    pub next: Option<Duration>,
}

/// Why a queue, or the whole grain, opens no job.
#[derive(Clone, Copy)]
pub(super) enum Obstacle {
    Pause,
    MaxOpen,
    /// It has its share of the open jobs.
    Share,
    Until(Micros),
    /// It has enough jobs that are ready.
    Lookahead,
}

impl Scheduler {
    /// Plans for a stored snapshot that has the outcome of the previous round. Grants may follow.
    ///
    /// Its cost depends on what has changed since the last plan, and not on the numbers of jobs or queues.
    pub fn plan(&mut self, limits: Limits<'_>, me: Runner, now: Duration) -> RoundPlan {
        let now = micros(now);
        let jobs = limits.jobs;
        let next_review = self.observe(limits, me, now);
        let (counts, next_opening) = self.choose_openings(jobs, now);
        let openings = self.plan_openings(counts, jobs, now);
        let (notes, next_note) = self.plan_notes(jobs, now);
        let round = Round { version: self.agenda.version(), openings, removals: plan_removals(jobs), notes };
        let next = [next_review, next_opening, next_note].into_iter().flatten().min();
        RoundPlan { round, next: next.map(Duration::from_micros) }
    }

    /// Counts the jobs that a round has read as ready, until their attempts say otherwise. Call it before its turn.
    pub fn expect(&mut self, round: &Round, now: Duration) {
        for (job, queue) in round.jobs() {
            self.add_to(job, queue);
            self.change(job, micros(now), |attempt| attempt.stage = Stage::New);
            self.agenda.expected.push(job.clone());
        }
    }

    /// Until when the queues need no round, unless the state or an open job changes. `None` if they need one now, or
    /// the limits are not those of this snapshot. The time is in milliseconds.
    #[must_use]
    pub fn idle_until(&self, jobs: &Jobs, revision: u64, now: Duration) -> Option<u64> {
        let mut until = micros(now + RECHECK_INTERVAL);
        let now = micros(now);
        for (id, row) in jobs.backlog.queues.iter().filter(|(id, row)| **id != QueueId::GRAIN && row.is_listed()) {
            let queue = self.queues.get(id).filter(|queue| self.is_current(queue, jobs, revision))?;
            match self.obstacle_of_queue(queue, 0, 0, now).or(obstacle(&self.grain, 0, now)) {
                _ if row.length == 0 => {}
                _ if row.has_discarded_jobs() => return None,
                None => return None,
                Some(Obstacle::Until(time)) => until = until.min(time),
                Some(_) => {}
            }
        }
        // The jobs of a round count as ready before it is stored, and its commit may fail.
        let has_unstored_round = self.attempts.keys().any(|job| jobs.get(job).is_none());
        let is_planned = self.observed.job_changes == jobs.jobs.changes() && !has_unstored_round;
        (is_planned && jobs.backlog.cancellations.is_empty()).then_some(until / 1_000)
    }

    /// Whether a queue is a candidate now, or else the time at which it becomes one.
    pub(super) fn next_opening(
        &self,
        id: QueueId,
        queue: &Queue,
        jobs: &Jobs,
        now: Micros,
    ) -> (Option<Candidate>, Option<Micros>) {
        let has_jobs = jobs.backlog.queues.get(&id).is_some_and(|row| row.length > 0 && !row.has_discarded_jobs());
        if !has_jobs {
            return (None, None);
        }
        if let Some(head_start) = jobs.crashing.head_start(id, now / 1_000) {
            return (None, Some(head_start.until.saturating_mul(1_000)));
        }
        match self.obstacle_of_queue(queue, 0, 0, now) {
            None => (Some(Candidate::new(id, queue, 0)), None),
            Some(Obstacle::Until(time)) => (None, Some(time)),
            Some(_) => (None, None),
        }
    }

    /// Opens one job at a time, for the queue with the highest priority, and then with the fewest open jobs.
    fn choose_openings(&mut self, jobs: &Jobs, now: Micros) -> (BTreeMap<QueueId, usize>, Option<Micros>) {
        let mut listed = self.agenda.candidates.iter().copied().peekable();
        let mut chosen = BinaryHeap::<Reverse<Candidate>>::new();
        let mut counts = BTreeMap::new();
        let mut total = 0;
        while total < MAX_OPENINGS {
            let next = listed.next_if(|first| chosen.peek().is_none_or(|Reverse(other)| first < other));
            let Some(Candidate { id, count, .. }) = next.or_else(|| Some(chosen.pop()?.0)) else { break };
            match obstacle(&self.grain, total, now) {
                Some(Obstacle::Until(time)) => return (counts, Some(time)),
                Some(_) => break,
                None => {}
            }
            let queue = self.queues.get(&id).filter(|_| (count as u64) < jobs.backlog.length(id));
            if let Some(queue) = queue.filter(|queue| self.obstacle_of_queue(queue, count, total, now).is_none()) {
                total += 1;
                counts.insert(id, count + 1);
                chosen.push(Reverse(Candidate::new(id, queue, count + 1)));
            }
            // A candidate that has met an obstacle since its review would otherwise be tried in each plan.
            self.agenda.changed.insert(id);
        }
        (counts, None)
    }

    /// A queue also reads its first job to learn since when that has waited, and those that are discarded.
    fn plan_openings(&mut self, mut counts: BTreeMap<QueueId, usize>, jobs: &Jobs, now: Micros) -> Vec<Opening> {
        let discarding = self.agenda.discarding.iter().scan(MAX_OPENINGS as u64, |left, id| {
            let count = jobs.backlog.length(*id).min(*left);
            *left -= count;
            (count > 0).then_some((*id, count as usize))
        });
        let discarding = BTreeMap::from_iter(discarding);
        for id in self.agenda.unread.iter().take(MAX_OPENINGS).chain(discarding.keys()) {
            counts.entry(*id).or_default();
        }

        self.sequence += 1;
        let mut openings = Vec::new();
        for (id, max_opened) in counts {
            let Some((queue, row)) = self.queues.get_mut(&id).zip(jobs.backlog.queues.get(&id)) else { continue };
            if max_opened > 0 {
                queue.last_opening = self.sequence;
                queue.opening_since = Some(now);
            }
            let max_removed = discarding.get(&id).copied().unwrap_or(max_opened);
            openings.push(Opening {
                queue: id,
                start: row.start,
                length: row.length,
                max_removed,
                max_opened,
                jobs: Vec::new(),
            });
        }
        openings
    }

    /// Why a queue cannot open a job after `own` of its own, and `total` of all queues.
    pub(super) fn obstacle_of_queue(&self, queue: &Queue, own: usize, total: usize, now: Micros) -> Option<Obstacle> {
        let idle = (queue.meter.open + own).saturating_sub(queue.meter.permits);
        let open = self.grain.open + total;
        // The children of another queue may have filled the grain.
        let may_use_reserve = queue.meter.open + own == 0 && open < MAX_JOBS_WITH_RESERVE;
        match obstacle(&queue.meter, own, now) {
            limit @ Some(Obstacle::Pause | Obstacle::MaxOpen) => limit,
            _ if idle >= share_of_open_jobs(open) && !may_use_reserve => Some(Obstacle::Share),
            None if queue.ready + own >= self.lookahead(queue, now) => Some(Obstacle::Lookahead),
            time => time,
        }
    }

    /// The number of jobs that a queue keeps ready, so that no permit waits for an opening. A queue with a higher
    /// priority than another also has to win the permits that become free at once.
    fn lookahead(&self, queue: &Queue, now: Micros) -> usize {
        let limit = queue.meter.limit();
        let permits = limit.concurrency.min(self.grain.limit().concurrency);
        let reserve = if limit.priority > self.lowest_priority { permits.min(MAX_RESERVE) } else { 1 };
        (reserve + queue.recent_jobs(now)).min(MAX_OPENINGS)
    }
}

/// Which limit of the program keeps a queue, or the grain, from opening a job after this many.
fn obstacle(meter: &Meter, opened: usize, now: Micros) -> Option<Obstacle> {
    let time = meter.next_grant().saturating_sub(OPENING_LEAD);
    if meter.pause().is_some() {
        Some(Obstacle::Pause)
    } else if meter.open + opened >= meter.limit().max_open {
        Some(Obstacle::MaxOpen)
    } else {
        (time > now).then_some(Obstacle::Until(time))
    }
}

impl Round {
    /// Call it in its turn, because an earlier turn may have paused a queue or lowered its `max_open`.
    pub fn restrict(&mut self, limits: Limits<'_>) {
        if Some(limits.version()) == self.version {
            return;
        }
        let mut total = limits.room(QueueId::GRAIN);
        for opening in &mut self.openings {
            opening.max_opened = opening.max_opened.min(total).min(limits.room(opening.queue));
            total -= opening.max_opened;
        }
    }
}

fn plan_removals(jobs: &Jobs) -> Vec<Removal> {
    let cancellations = &jobs.backlog.cancellations;
    let limit = MAX_REMOVED_JOBS / cancellations.size().clamp(1, MAX_REMOVALS);
    let mut removals = Vec::new();
    for (label, cancellation) in cancellations.iter().take(MAX_REMOVALS) {
        removals.push(Removal { label: label.clone(), cancellation: cancellation.clone(), limit, entries: Vec::new() });
    }
    removals
}
