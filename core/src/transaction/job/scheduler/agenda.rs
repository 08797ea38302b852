//! The queues that the next plan has to look at, so that its cost does not depend on the number of the others.
//!
//! A plan *reviews* each queue whose row, open jobs or attempts have changed, or whose timer has expired. The review
//! lists the queue for what it needs: an opening, a read or a note. A change of the grain's state may change any limit,
//! so it causes a *full review* of all queues. Those are spaced by their size, which can delay a higher limit. A lower
//! one applies at once, because each step and each round checks it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem::{replace, take};
use core::time::Duration;

use super::limit::Micros;
use super::queue::{Candidate, Queue};
use super::{Limits, Scheduler};
use crate::transaction::job::backlog::{QueueId, UNREAD_TIME};
use crate::transaction::job::message::{JobId, Runner};
use crate::transaction::job::table::Jobs;
use crate::work::concurrency::share_of_open_jobs;

/// The time after a full review, for each of its queues, in which there is no other.
const FULL_REVIEW_PAUSE: Micros = 200;

#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// The queues that need a review.
    pub(super) changed: BTreeSet<QueueId>,
    timers: BTreeSet<(Micros, QueueId)>,
    /// Those whose own limits let them open a job.
    pub(super) candidates: BTreeSet<Candidate>,
    /// Those that do not know since when their first job has waited.
    pub(super) unread: BTreeSet<QueueId>,
    /// Those with jobs that an operator has discarded.
    pub(super) discarding: BTreeSet<QueueId>,
    /// Those whose rows may need a note.
    pub(super) to_note: BTreeSet<QueueId>,
    /// The jobs that the last round was to open.
    pub(super) expected: Vec<JobId>,
    last_full_review: FullReview,
    last_plan: Micros,
}

/// What all queues had in common when they were last reviewed together.
#[derive(Debug, Default)]
struct FullReview {
    version: Option<u64>,
    share: usize,
    is_outdated: bool,
    /// The earliest time of the next one.
    next: Micros,
}

/// The snapshot of the last plan, as far as a change of it shows only in the difference.
#[derive(Debug, Default)]
pub(super) struct Observed {
    jobs: BTreeMap<JobId, OpenJob>,
    foreign: usize,
    /// The numbers of changes that the open jobs and the rows of the queues had.
    pub(super) job_changes: u64,
    row_changes: u64,
}

#[derive(Debug, Clone, Copy)]
struct OpenJob {
    queue: QueueId,
    /// An earlier activation has claimed it.
    is_foreign: bool,
}

impl Agenda {
    /// The version from which on all queues have their limits.
    pub(super) const fn version(&self) -> Option<u64> {
        self.last_full_review.version
    }
}

impl Scheduler {
    /// Takes note of a stored snapshot, and reviews the queues that need it. Returns when that is necessary again.
    pub(super) fn observe(&mut self, limits: Limits<'_>, me: Runner, now: Micros) -> Option<Micros> {
        let jobs = limits.jobs;
        self.observe_jobs(jobs, me, now);
        self.observe_rows(jobs, now);
        limits.update(&mut self.grain, QueueId::GRAIN, None);
        self.grain.observe(jobs.jobs.size(), self.observed.foreign, stored_step(jobs, QueueId::GRAIN), now);

        let next_full_review = self.review_all(limits, now);
        let due = self.agenda.timers.iter().take_while(|(time, _)| *time <= now);
        self.agenda.changed.extend(due.map(|(_, id)| *id));
        for id in take(&mut self.agenda.changed) {
            self.review(id, limits, now);
        }
        self.agenda.timers.first().map(|(time, _)| *time).into_iter().chain(next_full_review).min()
    }

    fn observe_jobs(&mut self, jobs: &Jobs, me: Runner, now: Micros) {
        let mut changed = take(&mut self.agenda.expected);
        match jobs.jobs.changed_since(self.observed.job_changes) {
            Some(listed) => changed.extend(listed.cloned()),
            None => changed.extend(self.observed.jobs.keys().chain(jobs.jobs.keys()).cloned()),
        }
        self.observed.job_changes = jobs.jobs.changes();

        for id in changed {
            if let Some(before) = self.observed.jobs.remove(&id) {
                self.count(before, -1);
            }
            if let Some(job) = jobs.jobs.get(&id) {
                self.queues.entry(job.queue).or_insert_with(|| Queue::new(job.call.queue()));
                let is_foreign = job.progress.runner.is_some_and(|runner| runner != me);
                let open = OpenJob { queue: job.queue, is_foreign };
                self.count(open, 1);
                self.observed.jobs.insert(id, open);
            } else if self.attempts.get(&id).is_some_and(|attempt| attempt.is_only_expected()) {
                self.remove(&id, Duration::from_micros(now));
            }
        }
    }

    fn count(&mut self, job: OpenJob, change: isize) {
        let foreign = if job.is_foreign { change } else { 0 };
        self.observed.foreign = self.observed.foreign.saturating_add_signed(foreign);
        if let Some(queue) = self.queues.get_mut(&job.queue) {
            queue.open = queue.open.saturating_add_signed(change);
            queue.foreign = queue.foreign.saturating_add_signed(foreign);
        }
        self.agenda.changed.insert(job.queue);
    }

    fn observe_rows(&mut self, jobs: &Jobs, now: Micros) {
        let rows = &jobs.backlog.queues;
        match rows.changed_since(self.observed.row_changes) {
            Some(listed) => self.agenda.changed.extend(listed),
            None => self.agenda.changed.extend(self.queues.keys().chain(rows.keys())),
        }
        self.observed.row_changes = rows.changes();
        self.unstored_steps.retain(|id, time| !(*time..=now / 1_000).contains(&stored_step(jobs, *id)));
    }

    /// Returns the time of a full review that has to wait.
    fn review_all(&mut self, limits: Limits<'_>, now: Micros) -> Option<Micros> {
        let version = Some(limits.version());
        let share = share_of_open_jobs(self.grain.open);
        let last = &mut self.agenda.last_full_review;
        // Some queues may be reviewed with another share, even if that returns to the same.
        last.is_outdated |= last.version != version || last.share != share;
        let is_clock_set_back = now < replace(&mut self.agenda.last_plan, now);
        if !is_clock_set_back && (!last.is_outdated || now < last.next) {
            return last.is_outdated.then_some(last.next);
        }
        self.agenda.changed.extend(self.queues.keys());
        self.agenda.last_full_review =
            FullReview { version, share, is_outdated: false, next: now + FULL_REVIEW_PAUSE * self.queues.len() as u64 };
        self.lowest_priority = i32::MAX;
        for (id, queue) in &mut self.queues {
            limits.update(&mut queue.meter, *id, queue.name.as_deref());
            self.lowest_priority = self.lowest_priority.min(queue.meter.limit().priority);
        }
        None
    }

    /// Updates the limit of a queue, and its entries in the agenda and the ranking. It forgets one that is not in use.
    fn review(&mut self, id: QueueId, limits: Limits<'_>, now: Micros) {
        let jobs = limits.jobs;
        let row = jobs.backlog.queues.get(&id).filter(|_| id != QueueId::GRAIN);
        if let Some(row) = row {
            self.queues.entry(id).or_insert_with(|| Queue::new(row.name.as_deref()));
        }
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.end_round(now);
        limits.update(&mut queue.meter, id, queue.name.as_deref());
        queue.meter.observe(queue.open, queue.foreign, stored_step(jobs, id), now);
        self.lowest_priority = self.lowest_priority.min(queue.meter.limit().priority);
        let is_in_use = row.is_some() || queue.attempts + queue.open > 0 || self.unstored_steps.contains_key(&id);
        self.rank(id, now);

        let Some(queue) = self.queues.get(&id) else { return };
        let (candidate, opening_time) = self.next_opening(id, queue, jobs, now);
        let note_time = self.next_note(id, jobs, now);
        let timer = opening_time.into_iter().chain(note_time.filter(|time| *time > now)).min();

        let Self { agenda, queues, .. } = self;
        let Some(queue) = queues.get_mut(&id) else { return };
        relist(&mut agenda.candidates, &mut queue.candidate, candidate);
        relist(&mut agenda.timers, &mut queue.timer, timer.map(|time| (time, id)));
        list_if(&mut agenda.unread, id, row.is_some_and(|row| row.length > 0 && row.since == UNREAD_TIME));
        list_if(&mut agenda.discarding, id, row.is_some_and(|row| row.has_discarded_jobs()));
        list_if(&mut agenda.to_note, id, note_time.is_some_and(|time| time <= now));
        if !is_in_use {
            queues.remove(&id);
        }
    }
}

fn stored_step(jobs: &Jobs, id: QueueId) -> u64 {
    jobs.backlog.queues.get(&id).map_or(0, |row| row.last_step)
}

/// Replaces the entry that a queue has in a set.
fn relist<T: Copy + Ord>(set: &mut BTreeSet<T>, entry: &mut Option<T>, next: Option<T>) {
    if *entry != next {
        if let Some(previous) = entry {
            set.remove(previous);
        }
        set.extend(next);
        *entry = next;
    }
}

fn list_if(set: &mut BTreeSet<QueueId>, id: QueueId, is_listed: bool) {
    if is_listed {
        set.insert(id);
    } else {
        set.remove(&id);
    }
}
