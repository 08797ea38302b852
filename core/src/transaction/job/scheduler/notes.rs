//! What the rows say about the limits that jobs wait for, and when a row is no longer needed.
//!
//! A limit of the grain is noted only in the grain's row. Otherwise each change of it would rewrite all queues.

use alloc::vec::Vec;

use super::Scheduler;
use super::limit::{Meter, Micros};
use super::planning::Obstacle;
use super::queue::Queue;
use crate::transaction::job::backlog::{BindingLimit, QueueId};
use crate::transaction::job::crashes::POISON_WINDOW;
use crate::transaction::job::round::Note;
use crate::transaction::job::schema::{Binding, StoredQueue};
use crate::transaction::job::table::Jobs;
use crate::wall_time;

/// The number of rows in which a round notes something.
const MAX_NOTES: usize = 1_024;

/// The time between two rounds with notes, each of which costs a commit.
const NOTE_INTERVAL: Micros = 1_000_000;

impl Scheduler {
    /// Returns the notes that are due, or the time at which the next one is.
    pub(super) fn plan_notes(&mut self, jobs: &Jobs, now: Micros) -> (Vec<Note>, Option<Micros>) {
        let of_grain = self.next_note(QueueId::GRAIN, jobs, now);
        let first = if self.agenda.to_note.is_empty() { of_grain } else { Some(now) };
        let time = first.map(|time| time.max(self.last_notes.min(now).saturating_add(NOTE_INTERVAL)));
        if time.is_none_or(|time| time > now) {
            return (Vec::new(), time);
        }

        self.last_notes = now;
        let queues = self.agenda.to_note.iter().copied().take(MAX_NOTES);
        let queues = queues.chain(of_grain.filter(|time| *time <= now).map(|_| QueueId::GRAIN));
        let notes = Vec::from_iter(queues.map(|id| self.note(id, jobs, now)));
        self.agenda.changed.extend(notes.iter().map(|note| note.queue));
        (notes, None)
    }

    /// From when the row of a queue, or that of the grain, is out of date.
    pub(super) fn next_note(&self, id: QueueId, jobs: &Jobs, now: Micros) -> Option<Micros> {
        let unstored = StoredQueue::default();
        let row = jobs.backlog.queues.get(&id).unwrap_or(&unstored);
        let is_unused = self.is_unused(id, jobs);
        if self.binding(id, row, is_unused, now) != row.binding_limit() || is_unused && jobs.is_paused_for_crashes(id) {
            return Some(now);
        }
        self.step_expiry(id, row).into_iter().chain(poison_expiry(row)).min().filter(|_| is_unused)
    }

    fn note(&self, id: QueueId, jobs: &Jobs, now: Micros) -> Note {
        let unstored = StoredQueue::default();
        let row = jobs.backlog.queues.get(&id).unwrap_or(&unstored);
        let is_unused = self.is_unused(id, jobs);
        let has_passed = |expiry: Option<Micros>| is_unused && expiry.is_some_and(|time| time <= now);
        Note {
            queue: id,
            name: self.queues.get(&id).and_then(|queue| queue.name.clone()),
            binding: self.binding(id, row, is_unused, now),
            expired_step: has_passed(self.step_expiry(id, row)).then_some(row.last_step),
            expired_poison: has_passed(poison_expiry(row)).then_some(row.last_poison),
            is_unused,
        }
    }

    fn meter(&self, id: QueueId) -> &Meter {
        self.queues.get(&id).map_or(&self.grain, |queue| &queue.meter)
    }

    fn is_unused(&self, id: QueueId, jobs: &Jobs) -> bool {
        self.meter(id).open == 0 && jobs.backlog.length(id) == 0
    }

    fn step_expiry(&self, id: QueueId, row: &StoredQueue) -> Option<Micros> {
        self.meter(id).end_of_interval().filter(|_| row.last_step > 0)
    }

    fn binding(&self, id: QueueId, row: &StoredQueue, is_unused: bool, now: Micros) -> BindingLimit {
        let binding = match (self.meter(id).pause(), self.queues.get(&id)) {
            _ if is_unused => None,
            // The row says so already.
            (Some(Binding::PausedByOperator | Binding::Crashed), _) => None,
            (Some(pause), _) => Some(BindingLimit::of_queue(pause)),
            (None, Some(queue)) => self.binding_of_queue(queue, row, now),
            (None, None) => self.binding_of_grain(now).map(BindingLimit::of_queue),
        };
        binding.unwrap_or_default()
    }

    fn binding_of_queue(&self, queue: &Queue, row: &StoredQueue, now: Micros) -> Option<BindingLimit> {
        // What keeps the next job queued matters only if no step waits, unless the limit is not the program's.
        let of_opening = match self.obstacle_of_queue(queue, 0, 0, now).filter(|_| row.length > 0) {
            Some(Obstacle::Share) => return Some(BindingLimit::of_grain(Binding::OpenJobs)),
            Some(Obstacle::MaxOpen) => Some(Binding::MaxOpen),
            _ => None,
        };
        let binding = match queue.first() {
            Some(_) => binding_of_steps(&queue.meter, now),
            None if row.length > 0 => of_opening.or(binding_of_steps(&queue.meter, now)),
            None => None,
        };
        binding.map(BindingLimit::of_queue)
    }

    fn binding_of_grain(&self, now: Micros) -> Option<Binding> {
        if self.ranking.has_ready() {
            binding_of_steps(&self.grain, now)
        } else if self.agenda.candidates.is_empty() {
            None
        } else if self.grain.open >= self.grain.limit().max_open {
            Some(Binding::MaxOpen)
        } else {
            binding_of_steps(&self.grain, now)
        }
    }
}

fn binding_of_steps(meter: &Meter, now: Micros) -> Option<Binding> {
    meter.is_full().then_some(Binding::Concurrency).or(meter.delay(now))
}

fn poison_expiry(row: &StoredQueue) -> Option<Micros> {
    (row.last_poison > 0).then(|| wall_time::after(row.last_poison, POISON_WINDOW).saturating_mul(1_000))
}
