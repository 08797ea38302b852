//! The turns that start jobs and handle the messages of their runners, as in `gristmill`.

use gristmill_core::transaction::job::{
    Admission, JOB, JobTurn, Jobs, Message, Request as JobRequest, Runner, Runners,
};
use gristmill_core::transaction::{Machine, Outcome, Transaction};

use super::World;
use crate::simulation::transactions::Defect;
use crate::simulation::transactions::cell::{Caller, GrainRequest, Phase};
use crate::simulation::transactions::host::{Failure, Host, Supervisor};
use crate::simulation::transactions::jobs::{JobAction, WORKER, encode, step_id};
use crate::simulation::transactions::storage::Statement;

/// An update whose closure is about to run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Update {
    call: usize,
    pub(super) action: JobAction,
    is_recorded: bool,
}

/// What is left to do in a turn.
pub(super) enum Rest {
    Nothing,
    Method,
    Update(Update),
}

impl World {
    /// Reads the rows of the jobs, some time after the record.
    pub(super) fn load_jobs(&mut self, cell: usize) {
        let grain = &self.oracle.grains[WORKER];
        let process = self.cells[cell].process;
        let (range, limit) = Jobs::rows(grain);
        let jobs = Jobs::load(grain, self.storage.scan(&range, limit));
        self.cells[cell].phase = Phase::Idle;
        let Some(jobs) = jobs.ok().filter(|_| !self.happens(self.faults.storage / 5.0)) else {
            self.close(cell);
            return;
        };
        let me = Runner::new(self.processes[process].id, cell as u64);
        let host = Host {
            me,
            runners: Runners::new(me, self.clock(process)),
            runs: Default::default(),
            has_claims: false,
            supervisor: Supervisor::Unstarted,
            sends_heartbeats: false,
            heartbeats: Vec::new(),
            reached: 0,
            grace: None,
        };
        self.jobs.hosts.insert(cell, host);
        self.set_jobs(cell, jobs);
        self.start_struct(cell);
    }

    /// Ends a turn that starts a job, is a wake-up, or handles the message of a runner.
    pub(super) fn end_job_turn(&mut self, cell: usize, mut caller: Caller) -> Rest {
        let durable = self.cells[cell].machine.as_ref().and_then(Machine::running_call);
        let scheduled = durable.filter(|call| call.method == JOB).cloned();
        let (call, start) = match (caller.request, durable) {
            (Some(GrainRequest::Job(call)), _) => (Some(call), None),
            (_, Some(call)) if call.method == JOB => (None, None),
            (_, Some(call)) if call.job.is_some() => (None, Some(call.clone())),
            _ => return Rest::Method,
        };

        let state = self.cells[cell].state;
        let mut jobs = self.jobs.tables[state.jobs].clone();
        let message = call.map(|call| self.jobs.calls[call].message.clone()).unwrap_or_default();
        self.cells[cell].phase = Phase::Idle;
        caller.state = state;
        match (call, &message.request) {
            (Some(call), Some(JobRequest::Heartbeat(heartbeat))) => {
                let lost = heartbeat.running.iter().filter(|job| !jobs.is_claimed(job, message.runner));
                self.jobs.calls[call].reply = Ok(lost.cloned().collect());
            }
            (Some(call), Some(_)) => {
                if let Some(rest) = self.admit(cell, call, &jobs, caller) {
                    return rest;
                }
            }
            _ => {}
        }

        let mut transaction = Box::default();
        self.in_turn(cell, &mut transaction, |world, turn| match start {
            Some(call) => {
                let _ = jobs.start(call, turn);
            }
            None if message.request.is_none() => {
                if let Some(call) = &scheduled {
                    jobs.woken(call, turn);
                }
                world.wake_up(cell, &mut jobs, turn);
            }
            None => jobs.apply(message, turn),
        });
        self.set_jobs(cell, jobs);
        self.end_change(cell, caller, Outcome::Returned { name: String::new(), data: Default::default() }, transaction);
        Rest::Nothing
    }

    /// Records the result of an update, which is the number of its turn.
    pub(super) fn end_update(
        &mut self,
        cell: usize,
        Update { call, is_recorded, .. }: Update,
        turn: usize,
        outcome: &Outcome,
        transaction: &mut Transaction<Statement>,
    ) {
        let mut message = self.jobs.calls[call].message.clone();
        let run = self.jobs.hosts.get_mut(&cell).and_then(|host| host.runs.get_mut(&message.job));
        match (outcome, &mut message.request) {
            (Outcome::Returned { .. }, _) if is_recorded => {}
            (Outcome::Returned { .. }, Some(JobRequest::Update(step))) => {
                step.value = encode(turn as u64);
                if let Some(run) = run {
                    run.updated = step.value.clone();
                }
                let mut jobs = self.jobs.tables[self.cells[cell].state.jobs].clone();
                self.in_turn(cell, transaction, |_, turn| jobs.apply(message, turn));
                self.set_jobs(cell, jobs);
            }
            (Outcome::Rejected(_), _) => self.jobs.calls[call].reply = Err(Failure::Final),
            _ => self.jobs.calls[call].reply = Err(Failure::NotCommitted),
        }
    }

    /// Starts and cancels the jobs of a turn in which the user's code has run.
    pub(super) fn end_method(&mut self, cell: usize, outcome: &Outcome, transaction: &mut Transaction<Statement>) {
        if !matches!(outcome, Outcome::Returned { .. }) {
            return;
        }
        self.cells[cell].state.changes += 1;
        let jobs = self.cells[cell].state.jobs;
        let has_saved = !transaction.is_empty() && !self.has(Defect::UnseenState);
        let changed = self.in_turn(cell, transaction, |world, turn| world.jobs.tables[jobs].end_turn(has_saved, turn));
        if let Some(Ok(Some(jobs))) = changed {
            self.set_jobs(cell, jobs);
        }
    }

    /// Judges a request that concerns one job. Returns `None` if it is to be applied.
    fn admit(&mut self, cell: usize, call: usize, jobs: &Jobs, caller: Caller) -> Option<Rest> {
        let host = self.jobs.hosts.get_mut(&cell)?;
        let message = &self.jobs.calls[call].message;
        let Message { job, request, .. } = message;
        let run = host.runs.get_mut(job);
        self.jobs.calls[call].reply = match (jobs.admit(message, host.me), request, self.defect) {
            (Admission::New, Some(JobRequest::Update(step)), _) => {
                // This may be a late copy of an update that was undone, at the same position as the next one.
                let is_its_own = |closure: &mut _| *closure == step_id(step);
                match run.and_then(|run| Some(JobAction::Update(run.job, run.closure.take_if(is_its_own)?))) {
                    Some(action) => return Some(Rest::Update(Update { call, action, is_recorded: false })),
                    None => Err(Failure::NotCommitted),
                }
            }
            (Admission::New, ..) => return None,
            (Admission::Duplicate, Some(JobRequest::Update(step)), Some(Defect::RepeatedUpdate)) if run.is_some() => {
                let action = JobAction::Update(run?.job, step_id(step));
                return Some(Rest::Update(Update { call, action, is_recorded: true }));
            }
            (Admission::Duplicate, Some(JobRequest::Record(_)), Some(Defect::RepeatedRecord)) => return None,
            (Admission::Stale, Some(JobRequest::Record(_)), Some(Defect::LateRecord)) if jobs.get(job).is_none() => {
                return None;
            }
            (Admission::Duplicate, ..) => Ok(Vec::new()),
            (Admission::Stale, ..) => Ok(vec![job.clone()]),
        };
        self.end_plain_turn(cell, caller);
        Some(Rest::Nothing)
    }

    fn wake_up(&self, cell: usize, jobs: &mut Jobs, turn: &mut JobTurn<'_, Statement>) {
        let host = &self.jobs.hosts[&cell];
        let changes = self.cells[cell].state.changes;
        let waits_until = |job: &_| {
            let run = host.runs.get(job).filter(|_| !self.has(Defect::BusyWait))?;
            run.waits_until(changes)
        };
        host.runners.wake_up(jobs, waits_until, &|id| self.processes.iter().any(|process| process.id == id), turn);
    }

    /// Returns `None` if the grain has no jobs.
    fn in_turn<T>(
        &self,
        cell: usize,
        transaction: &mut Transaction<Statement>,
        change: impl FnOnce(&Self, &mut JobTurn<'_, Statement>) -> T,
    ) -> Option<T> {
        let me = self.jobs.hosts.get(&cell)?.me;
        let process = self.cells[cell].process;
        let grain = &self.oracle.grains[WORKER];
        let may_run = !self.processes[process].is_leaving;
        Some(change(self, &mut JobTurn { grain, me, may_run, now: self.clock(process), transaction }))
    }

    /// Sets the jobs that were loaded, or that a turn is about to leave. The first job starts the supervisor.
    fn set_jobs(&mut self, cell: usize, jobs: Jobs) {
        let Some(host) = self.jobs.hosts.get_mut(&cell) else { return };
        host.has_claims = jobs.claimed_by(host.me).next().is_some();
        if matches!(host.supervisor, Supervisor::Unstarted) && !jobs.is_empty() {
            // No snapshot has this revision.
            host.supervisor = Supervisor::Watching { revision: usize::MAX, wake_up: None, timer: None };
        }
        self.cells[cell].state.jobs = self.jobs.tables.len();
        self.jobs.tables.push(jobs);
    }
}
