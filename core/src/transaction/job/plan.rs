//! Decides which jobs an activation runs, when it takes over those of another runner, and when it may be idle.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use gristmill_messages::MemberId;

use super::message::{JobId, Runner};
use super::table::Jobs;
use super::turn::JobTurn;
use super::wake_up::WAKE_INTERVAL;
use crate::wall_time;

/// How often a runner that has lost its activation reports its jobs.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A runner that has sent no heartbeat for this long loses its jobs.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a queue waits for a job that [keeps crashing](super::crashes), and still runs for an earlier activation.
const CRASHING_JOB_TIMEOUT: Duration = Duration::from_secs(20);

/// What an activation knows about the runners of earlier activations.
#[derive(Debug)]
pub struct Runners {
    me: Runner,
    activated: u64,
    /// The time of each one's last heartbeat.
    heard: BTreeMap<Runner, u64>,
}

/// What an activation has to do for a stored snapshot.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The jobs of which an attempt begins.
    pub start: Vec<JobId>,
    /// The running jobs that were cancelled.
    pub abort: Vec<JobId>,
    /// Another runner is lost, so the grain needs a [wake-up](Runners::wake_up) now.
    pub needs_wake_up: bool,
    /// When to plan again if nothing has changed.
    pub next: Option<u64>,
}

/// Makes the plans of one activation. Each looks only at the jobs that have changed, unless a time has come.
#[derive(Debug, Default)]
pub struct Planner {
    running: BTreeSet<JobId>,
    /// The attempts that have ended since the last plan.
    ended: BTreeSet<JobId>,
    last: Option<LastPlan>,
}

#[derive(Debug, Clone, Copy)]
struct LastPlan {
    /// The number of changes that its jobs had.
    changes: u64,
    made: u64,
    next: Option<u64>,
}

enum Loss {
    Crashed,
    Silent,
}

impl Runners {
    /// For the activation `me`, which begins now.
    #[must_use]
    pub const fn new(me: Runner, now: u64) -> Self {
        Self { me, activated: now, heard: BTreeMap::new() }
    }

    /// Records a heartbeat.
    pub fn heard(&mut self, runner: Runner, now: u64) {
        self.heard.insert(runner, now);
    }

    /// `jobs` must be stored, and include the end of every attempt that is not `running` any longer.
    #[must_use]
    pub fn plan(&self, jobs: &Jobs, running: &BTreeSet<JobId>, now: u64, is_alive: &dyn Fn(MemberId) -> bool) -> Plan {
        let removed = running.iter().filter(|job| !jobs.jobs.contains_key(*job));
        self.plan_for(jobs.jobs.keys().chain(removed), jobs, running, now, is_alive)
    }

    /// Like [`plan`](Self::plan), for some of the jobs.
    fn plan_for<'a>(
        &self,
        ids: impl Iterator<Item = &'a JobId>,
        jobs: &Jobs,
        running: &BTreeSet<JobId>,
        now: u64,
        is_alive: &dyn Fn(MemberId) -> bool,
    ) -> Plan {
        let is_new_activation = wall_time::distance(self.activated, now) < CRASHING_JOB_TIMEOUT;
        let waiting_queues = if is_new_activation { jobs.crashing_elsewhere(self.me) } else { BTreeSet::new() };
        let mut plan = Plan::default();
        for id in ids {
            let job = match (jobs.jobs.get(id), running.contains(id)) {
                (Some(job), false) => job,
                (None, true) => {
                    plan.abort.push(id.clone());
                    continue;
                }
                (Some(_), true) | (None, false) => continue,
            };
            let next = match (job.progress.runner, jobs.next_attempt(job, now)) {
                (Some(other), _) if other != self.me => {
                    plan.needs_wake_up |= self.loss(other, now, is_alive).is_some();
                    wall_time::after(now, HEARTBEAT_INTERVAL)
                }
                (None, None) => continue,
                (None, Some(time)) if time > now => time,
                (Some(_), _) if job.progress.retry_at > now => job.progress.retry_at,
                _ if waiting_queues.contains(&job.queue) => wall_time::after(now, HEARTBEAT_INTERVAL),
                _ => {
                    plan.start.push(id.clone());
                    continue;
                }
            };
            plan.next = Some(plan.next.map_or(next, |earlier| earlier.min(next)));
        }
        plan
    }

    /// Whether a [wake-up](Self::wake_up) would now find that all jobs only wait, and let the grain be deactivated.
    pub fn are_all_waiting(&self, jobs: &Jobs, waits_until: impl Fn(&JobId) -> Option<u64>, now: u64) -> bool {
        jobs.jobs.iter().all(|(id, job)| {
            let resumes_at = match job.progress.runner {
                None => waits_until(id).or(jobs.next_attempt(job, now)).or(Some(u64::MAX)),
                Some(runner) => waits_until(id).filter(|_| runner == self.me),
            };
            resumes_at.is_some_and(|time| time > wall_time::after(now, WAKE_INTERVAL))
        })
    }

    /// The turn of a wake-up. It frees the jobs of lost runners and those that only wait, and schedules the next one.
    ///
    /// `waits_until` returns the first deadline of a job whose attempt does nothing but wait, and has seen the state of
    /// this turn. `backlog_until` is the same for the queues, if they are [pending](super::Backlog::is_pending).
    pub fn wake_up<S>(
        &self,
        jobs: &mut Jobs,
        waits_until: impl Fn(&JobId) -> Option<u64>,
        backlog_until: Option<u64>,
        is_alive: &dyn Fn(MemberId) -> bool,
        turn: &mut JobTurn<'_, S>,
    ) {
        let now = turn.now;
        let mut first = if jobs.backlog.is_pending() { backlog_until.unwrap_or(now) } else { u64::MAX };
        let before =
            Vec::from_iter(jobs.iter().map(|job| (job.call.id.clone(), job.progress, jobs.next_attempt(job, now))));
        for (id, progress, next_attempt) in before {
            let other = progress.runner.filter(|runner| *runner != self.me);
            let waits = waits_until(&id).filter(|end| *end > wall_time::after(now, WAKE_INTERVAL));
            match other.and_then(|other| self.loss(other, now, is_alive)) {
                Some(Loss::Crashed) => jobs.recover(&id, turn),
                Some(Loss::Silent) => jobs.change(&id, turn, |progress| progress.runner = None),
                None if waits.is_some() && progress.runner == Some(self.me) => {
                    jobs.change(&id, turn, |progress| progress.runner = None);
                }
                None => {}
            }
            let next_attempt = if progress.runner.is_none() { next_attempt.unwrap_or(u64::MAX) } else { now };
            first = first.min(waits.unwrap_or(next_attempt));
        }
        jobs.schedule_wake_up(Some(first).filter(|first| *first > wall_time::after(now, WAKE_INTERVAL)), turn);
    }

    fn loss(&self, runner: Runner, now: u64, is_alive: &dyn Fn(MemberId) -> bool) -> Option<Loss> {
        if runner.member() != self.me.member() && !is_alive(runner.member()) {
            return Some(Loss::Crashed);
        }
        let last_heard = self.heard.get(&runner).copied().unwrap_or(self.activated);
        (wall_time::distance(last_heard, now) > HEARTBEAT_TIMEOUT).then_some(Loss::Silent)
    }
}

impl Planner {
    /// Records the end of an attempt that a plan has started.
    pub fn attempt_ended(&mut self, job: JobId) {
        self.running.remove(&job);
        self.ended.insert(job);
    }

    /// Whether the last plan has seen all changes of these jobs that matter to a plan.
    #[must_use]
    pub fn has_seen(&self, jobs: &Jobs) -> bool {
        self.last.is_some_and(|last| last.changes == jobs.jobs.changes())
    }

    /// Like [`Runners::plan`], but it names each attempt to abort, and each lost runner, only when that is new or a
    /// time has come. `jobs` must descend from those of the last plan.
    #[must_use]
    pub fn plan(&mut self, runners: &Runners, jobs: &Jobs, now: u64, is_alive: &dyn Fn(MemberId) -> bool) -> Plan {
        let mut candidates = take(&mut self.ended);
        let last = self.last.filter(|last| last.made <= now && last.next.is_none_or(|next| now < next));
        let plan = match last.and_then(|last| jobs.jobs.changed_since(last.changes)) {
            Some(changed) => {
                candidates.extend(changed.cloned());
                let plan = runners.plan_for(candidates.iter(), jobs, &self.running, now, is_alive);
                Plan { next: plan.next.into_iter().chain(last.and_then(|last| last.next)).min(), ..plan }
            }
            None => runners.plan(jobs, &self.running, now, is_alive),
        };
        self.running.extend(plan.start.iter().cloned());
        self.last = Some(LastPlan { changes: jobs.jobs.changes(), made: now, next: plan.next });
        plan
    }
}
