//! Plans the next [`Round`]: which queues open jobs, and what is noted for operators.
//!
//! A queue competes for permits only with its open jobs, so each keeps a few ready. Within a queue, the job that was
//! opened first gets the permit.
//!
//! Jobs that fail or sleep stay open, and a grain has room for only 10,000. `MAX_IDLE_JOBS` keeps one queue from taking
//! that room. About 900 such queues still fill it, and the grain then opens no job.

use alloc::collections::{BTreeMap, BinaryHeap};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::limit::{Meter, Micros, micros};
use super::queue::Queue;
use super::{Limits, RECHECK_INTERVAL, Scheduler};
use crate::transaction::job::backlog::{BindingLimit, QueueId, UNREAD_TIME};
use crate::transaction::job::message::Runner;
use crate::transaction::job::round::{Note, Opening, Removal, Round};
use crate::transaction::job::schema::{Binding, StoredQueue};
use crate::transaction::job::table::Jobs;
use crate::work::concurrency::{MAX_JOBS, MAX_TOTAL_JOBS};

/// The number of jobs that a round opens, and that a queue keeps ready. Their calls fit into one commit.
const MAX_OPENINGS: usize = 256;

/// The number of index entries that a round reads for its cancellations, and the number of those.
const MAX_REMOVED_JOBS: usize = 1_024;
const MAX_REMOVALS: usize = 128;

/// The number of rows in which a round notes something.
const MAX_NOTES: usize = 1_024;

/// Beyond [`MAX_JOBS`] open jobs, a queue opens none while this many of its own have no permit. A queue whose jobs keep
/// failing or sleeping thus leaves room for the others.
const MAX_IDLE_JOBS: usize = 10;

/// The most jobs that a queue keeps ready because of its priority.
const MAX_RESERVE: usize = 10;

/// How long before its step can begin a job is opened.
const OPENING_LEAD: Micros = 1_000_000;

/// The time between two rounds with notes, each of which costs a commit.
const NOTE_INTERVAL: Micros = 1_000_000;

/// What an activation has to do for its queues.
#[derive(Debug)]
pub struct RoundPlan {
    /// It may be empty.
    pub round: Round,
    /// When to plan again if nothing has changed.
    pub next: Option<Duration>,
}

/// Why a queue opens no job.
enum Obstacle {
    /// It has enough jobs that are ready.
    Lookahead,
    Until(Micros),
    Limit(BindingLimit),
}

/// A queue that may open a job. The lowest goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    priority: Reverse<i32>,
    open: usize,
    last_opening: u64,
    id: QueueId,
    /// The jobs that it opens in this round so far.
    count: usize,
}

impl Candidate {
    fn new(id: QueueId, queue: &Queue, count: usize) -> Self {
        let priority = Reverse(queue.meter.limit().priority);
        Self { priority, open: queue.meter.open + count, last_opening: queue.last_opening, id, count }
    }
}

impl Scheduler {
    /// Plans for a stored snapshot that has the outcome of the previous round. Grants may follow.
    ///
    /// Its cost is linear in the numbers of open jobs and of queues, and does not depend on the queued jobs.
    pub fn plan(&mut self, limits: Limits<'_>, me: Runner, now: Duration) -> RoundPlan {
        let now = micros(now);
        let jobs = limits.jobs;
        self.observe(limits, me, now);
        self.queues.values_mut().for_each(|queue| queue.end_round(now));

        let (openings, next_opening) = self.plan_openings(jobs, now);
        let (notes, next_note) = self.plan_notes(jobs, now);
        let round = Round { version: limits.version(), openings, removals: plan_removals(jobs), notes };
        RoundPlan { round, next: next_opening.into_iter().chain(next_note).min().map(Duration::from_micros) }
    }

    /// Counts the jobs that a round has read as ready, until their attempts say otherwise. Call it before its turn.
    pub fn expect(&mut self, round: &Round, now: Duration) {
        for (job, queue) in round.jobs() {
            self.add_to(job, queue);
            self.change(job, micros(now), |attempt| attempt.is_new = true);
        }
    }

    /// Until when the queues need no round, unless the state or an open job changes. `None` if they need one now, or
    /// the limits are not those of this snapshot. The time is in milliseconds.
    #[must_use]
    pub fn idle_until(&self, jobs: &Jobs, revision: u64, now: Duration) -> Option<u64> {
        let mut until = micros(now + RECHECK_INTERVAL);
        for (id, row) in jobs.backlog.queues.iter().filter(|(id, row)| **id != QueueId::GRAIN && row.is_listed()) {
            let queue = self.queues.get(id).filter(|queue| self.is_current(queue, jobs, revision))?;
            match self.obstacle(queue, 0, 0, micros(now)) {
                _ if row.length == 0 => {}
                None => return None,
                Some(Obstacle::Until(time)) => until = until.min(time),
                Some(Obstacle::Lookahead | Obstacle::Limit(..)) => {}
            }
        }
        // The jobs of a round count as ready before it is stored, and its commit may fail.
        let has_unstored_round = self.attempts.keys().any(|job| jobs.get(job).is_none());
        let is_planned = self.planned_changes == jobs.jobs.changes() && !has_unstored_round;
        (is_planned && jobs.backlog.cancellations.is_empty()).then_some(until / 1_000)
    }

    /// Opens one job at a time, for the queue with the highest priority, and then with the fewest open jobs.
    fn plan_openings(&mut self, jobs: &Jobs, now: Micros) -> (Vec<Opening>, Option<Micros>) {
        let rows = || jobs.backlog.queues.iter().filter(|(_, row)| row.length > 0);
        let candidates = rows().filter_map(|(id, _)| Some(Candidate::new(*id, self.queues.get(id)?, 0)));
        let mut candidates = BinaryHeap::from_iter(candidates.map(Reverse));

        // A queue reads its first job in any case if it does not know since when that has waited.
        let unread = rows().filter(|(_, row)| row.since == UNREAD_TIME).take(MAX_OPENINGS);
        let mut counts = BTreeMap::from_iter(unread.map(|(id, _)| (*id, 0)));
        let mut total = 0;
        let mut next = None;
        while total < MAX_OPENINGS
            && let Some(Reverse(Candidate { id, count, .. })) = candidates.pop()
        {
            let Some(queue) = self.queues.get(&id).filter(|_| (count as u64) < jobs.backlog.length(id)) else {
                continue;
            };
            match self.obstacle(queue, count, total, now) {
                None => {
                    total += 1;
                    counts.insert(id, count + 1);
                    candidates.push(Reverse(Candidate::new(id, queue, count + 1)));
                }
                Some(Obstacle::Until(time)) => next = next.into_iter().chain([time]).min(),
                Some(Obstacle::Lookahead | Obstacle::Limit(..)) => {}
            }
        }

        self.sequence += 1;
        let mut openings = Vec::new();
        for (id, count) in counts {
            let Some((queue, row)) = self.queues.get_mut(&id).zip(jobs.backlog.queues.get(&id)) else { continue };
            if count > 0 {
                queue.last_opening = self.sequence;
                queue.opening_since = Some(now);
            }
            openings.push(Opening {
                queue: id,
                start: row.start,
                length: row.length,
                count,
                room: count,
                jobs: Vec::new(),
            });
        }
        (openings, next)
    }

    /// Why a queue cannot open a job after `own` of its own, and `total` of all queues.
    fn obstacle(&self, queue: &Queue, own: usize, total: usize, now: Micros) -> Option<Obstacle> {
        let meter = &queue.meter;
        let open = self.grain.open + total;
        let idle = (meter.open + own).saturating_sub(meter.permits);
        let opens_at = self.next_step(queue).saturating_sub(OPENING_LEAD);
        Some(match self.first_binding(queue, Meter::pause) {
            Some(pause) => Obstacle::Limit(pause),
            None if meter.open + own >= meter.limit().max_open => {
                Obstacle::Limit(BindingLimit::of_queue(Binding::MaxOpen))
            }
            None if open >= self.grain.limit().max_open => Obstacle::Limit(BindingLimit::of_grain(Binding::MaxOpen)),
            None if open >= MAX_TOTAL_JOBS || open >= MAX_JOBS && idle >= MAX_IDLE_JOBS => {
                Obstacle::Limit(BindingLimit::of_grain(Binding::OpenJobs))
            }
            None if opens_at > now => Obstacle::Until(opens_at),
            None if queue.ready + own >= self.lookahead(queue, now) => Obstacle::Lookahead,
            None => return None,
        })
    }

    /// The number of jobs that a queue keeps ready, so that no permit waits for an opening. A queue with a higher
    /// priority than another also has to win the permits that become free at once.
    fn lookahead(&self, queue: &Queue, now: Micros) -> usize {
        let limit = queue.meter.limit();
        let permits = limit.concurrency.min(self.grain.limit().concurrency);
        let reserve = if limit.priority > self.lowest_priority { permits.min(MAX_RESERVE) } else { 1 };
        (reserve + queue.recent_jobs(now)).min(MAX_OPENINGS)
    }

    /// Returns the notes that are due, or the time at which the next one is.
    fn plan_notes(&mut self, jobs: &Jobs, now: Micros) -> (Vec<Note>, Option<Micros>) {
        let unstored = StoredQueue::default();
        let earliest = self.last_notes.min(now).saturating_add(NOTE_INTERVAL);
        let mut notes = Vec::new();
        let mut next = None;
        let queues = self.queues.iter().map(|(id, queue)| (*id, &queue.meter, Some(queue)));
        for (id, meter, queue) in queues.chain([(QueueId::GRAIN, &self.grain, None)]) {
            let row = jobs.backlog.queues.get(&id).unwrap_or(&unstored);
            let binding = queue.and_then(|queue| self.binding(queue, row, now)).unwrap_or_default();
            let is_unused = row.last_step > 0 && meter.open == 0 && jobs.backlog.length(id) == 0;
            let expiry = meter.end_of_interval().filter(|_| is_unused);
            let changed = (binding != row.binding_limit()).then_some(now);
            match changed.into_iter().chain(expiry).min().map(|time| time.max(earliest)) {
                Some(time) if time <= now && notes.len() < MAX_NOTES => {
                    let expired_step = expiry.filter(|expiry| *expiry <= now).map(|_| row.last_step);
                    notes.push(Note { queue: id, name: self.name_of(id), binding, expired_step });
                }
                time => next = next.into_iter().chain(time).min(),
            }
        }
        if !notes.is_empty() {
            self.last_notes = now;
        }
        (notes, next)
    }

    fn binding(&self, queue: &Queue, row: &StoredQueue, now: Micros) -> Option<BindingLimit> {
        if let Some(pause) = self.first_binding(queue, Meter::pause) {
            return (row.length > 0 || queue.meter.open > 0).then_some(pause);
        }
        // If no step waits, the limit is whatever keeps the next job queued.
        if queue.first().is_none() {
            let obstacle = self.obstacle(queue, 0, 0, now).filter(|_| row.length > 0)?;
            if let Obstacle::Limit(binding) = obstacle {
                return Some(binding);
            }
        }
        let concurrency = self.first_binding(queue, |meter| meter.is_full().then_some(Binding::Concurrency));
        concurrency.or(self.first_binding(queue, |meter| meter.delay(now)))
    }

    /// The queue's own limit comes first.
    fn first_binding(&self, queue: &Queue, check: impl Fn(&Meter) -> Option<Binding>) -> Option<BindingLimit> {
        check(&queue.meter).map(BindingLimit::of_queue).or(check(&self.grain).map(BindingLimit::of_grain))
    }
}

impl Round {
    /// Call it in its turn, because an earlier turn may have paused a queue or lowered its `max_open`.
    pub fn restrict(&mut self, limits: Limits<'_>) {
        if limits.version() == self.version {
            return;
        }
        let mut total = limits.room(QueueId::GRAIN);
        for opening in &mut self.openings {
            opening.room = opening.count.min(total).min(limits.room(opening.queue));
            total -= opening.room;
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
