//! The jobs that turns send and cancel, an operator's commands, and the end of a history with jobs.

use std::collections::BTreeMap;

use gristmill_core::transaction::job::{JOB, Jobs, Message, Request as JobRequest};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{
    Due, Entry, NewState, Outgoing, RowChange, StoredCall, StoredJob, Transaction, Write,
};
use prost::Message as _;
use prost::bytes::Bytes;
use rand::RngExt as _;

use super::io::MAX_LATENESS;
use super::job_io::JobCall;
use super::{Event, Faults, World};
use crate::simulation::transactions::Defect;
use crate::simulation::transactions::cell::{GrainRequest, Mail};
use crate::simulation::transactions::host::{Host, Output};
use crate::simulation::transactions::jobs::{JobAction, JobOracle, Operation, TrackedJob, WORKER, job_id};
use crate::simulation::transactions::oracle::{Turn, number_of};
use crate::simulation::transactions::storage::Statement;

/// The grain with jobs is deactivated after this long without mail, unless a job may be running.
const IDLE_TIMEOUT: u64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct JobWorld {
    pub(super) is_enabled: bool,
    pub(super) oracle: JobOracle,
    /// By activation.
    pub(super) hosts: BTreeMap<usize, Host>,
    /// Each value that the jobs of a snapshot have had.
    pub(super) tables: Vec<Jobs>,
    pub(super) calls: Vec<JobCall>,
    /// By future.
    pub(super) outputs: Vec<Option<Output>>,
    /// The states with a higher count have the approval.
    pub(super) approval: Option<u64>,
    /// The process that stores the approval is killed.
    crashes_at_approval: bool,
    /// No client reads the grain, so that only its wake-up activates it.
    pub(super) is_unattended: bool,
    pub(super) last_mail: u64,
}

impl World {
    /// Makes this a history with jobs.
    pub(super) fn enable_jobs(&mut self) {
        self.jobs.is_enabled = true;
        self.jobs.tables = vec![Jobs::default()];
        // Under low load, jobs wait undisturbed.
        self.load = [0.02, 0.06][self.random.random_range(0..2)];
        // The search for a defect skips the mixes of faults that would seldom reveal it.
        let needs_no_faults = matches!(self.defect, Some(Defect::AbortOnMove | Defect::NoHeartbeat | Defect::NoClaim));
        if self.random.random_bool(0.2) || needs_no_faults {
            self.jobs.oracle.is_fault_free = true;
            self.faults = Faults { restart: 0.02, deactivation: self.faults.deactivation / 3.0, ..Faults::default() };
            return;
        }
        self.jobs.crashes_at_approval = self.random.random_bool(0.5);
        let mut draw = |most: f64| if self.random.random_bool(0.5) { self.random.random_range(0.0..most) } else { 0.0 };
        self.faults.step = draw(0.7);
        self.faults.operator = draw(0.6);
        self.faults.message = draw(0.15);
        self.faults.stall = draw(0.2);
        self.faults.burst = 0.0;
        // Activations have to last long enough for a wake-up.
        self.faults.restart /= 4.0;
        self.faults.deactivation /= 4.0;
        if self.has(Defect::StaleCommand) {
            self.faults = Faults { step: 0.6, operator: 0.6, ..Faults::default() };
        }
    }

    /// Lets a method send and cancel jobs.
    pub(super) fn draw_job_actions(&mut self, turn: &Turn, clock: u64, transaction: &mut Transaction<Statement>) {
        let grain = turn.grain;
        if !self.jobs.is_enabled || turn.deletes && grain == WORKER {
            return;
        }

        let number = self.oracle.turns.len();
        for _ in 0..2 {
            let label = self.random.random_range(0..4_u64);
            let name = StoredCall::hash_of_name(&format!("job {label}"));
            let (action, outgoing) = if self.happens(if grain == WORKER { 0.1 } else { 0.03 }) {
                let (job, call) = self.new_job(grain, label, clock);
                let stored = StoredJob { label: Bytes::copy_from_slice(&name), steps: 0 };
                (JobAction::Send(job), Outgoing::Send(StoredCall { job: Some(Box::new(stored)), ..call }))
            } else if grain == WORKER && self.happens(0.05) {
                (JobAction::Cancel { label }, Outgoing::Cancel(name, String::new()))
            } else {
                continue;
            };
            transaction.push(outgoing).ok();
            self.jobs.oracle.actions.entry(number).or_default().push(action);
        }
    }

    /// An operator retries or discards a job that is a dead letter. The command may be applied much later.
    pub(super) fn command_dead_job(&mut self) {
        let rows = self.storage.scan(&Table::DeadLetters.of_grain(&self.oracle.grains[WORKER]), usize::MAX);
        let Some(entry) = Entry::all(rows).find(|entry| entry.call.job.is_some()) else { return };
        let mut rows = if self.random.random_bool(0.8) { entry.retry(self.now) } else { entry.discard() };
        if self.has(Defect::LeftSteps) {
            rows.retain(|(_, change)| *change != RowChange::Clear);
        }
        let longest = [100, MAX_LATENESS][self.random.random_range(0..2)];
        let latency = self.random.random_range(0..longest);
        self.schedule(latency, Event::Operator(Write { state: None, rows, statements: Vec::new() }));
    }

    /// An operator discards a job that has started. The message may be lost, repeated or delayed.
    pub(super) fn discard_running_job(&mut self) {
        let Some(job) = self.jobs.oracle.jobs.iter().position(|job| job.is_running) else { return };
        let Some(cell) = self.current[WORKER] else { return };
        if self.defect.is_some() || !self.happens(0.1) {
            return;
        }

        self.jobs.oracle.jobs[job].may_be_discarded = true;
        let job = Bytes::copy_from_slice(&job_id(job).to_be_bytes());
        let request = Some(JobRequest::Discard(()));
        self.send_message(cell, &Message { job, request, ..Message::default() });
    }

    /// Deactivates the grain if it is idle, and repeats the approval until it is stored.
    pub(super) fn tick_jobs(&mut self) {
        let is_idle = |cell: &usize| self.snapshot(*cell).is_some_and(|state| !self.jobs.tables[state.jobs].is_busy());
        if let Some(cell) = self.current[WORKER].filter(is_idle)
            && self.now > self.jobs.last_mail + IDLE_TIMEOUT
        {
            self.schedule(0, Event::Drain(cell));
        }
        if self.jobs.approval == Some(self.oracle.counts[WORKER]) {
            self.schedule(0, Event::Deliver(WORKER, Mail::Request(GrainRequest::Turn)));
        }
    }

    /// Checks a commit just after it was applied. `cell` is the activation that waits for it.
    pub(super) fn check_jobs(&mut self, cell: Option<usize>, write: &Write<Statement>) {
        let checked = self.jobs.oracle.committed(cell, write, &mut self.oracle, &self.storage);
        self.check(checked);
        let is_approved = self.jobs.approval.is_some_and(|count| self.oracle.counts[WORKER] > count);
        if let Some(cell) = cell
            && is_approved
            && self.jobs.crashes_at_approval
        {
            self.jobs.crashes_at_approval = false;
            self.crash(self.cells[cell].process);
        }
    }

    /// Checks that all jobs end without a caller, apart from the one change for which some of them wait.
    pub(super) fn drain_jobs(&mut self) {
        let unfinished = |world: &Self| {
            world.jobs.oracle.unfinished(world.jobs.approval.is_some(), &world.oracle.grains[WORKER], &world.storage)
        };
        self.drain_by("J7", unfinished);
        if self.jobs.oracle.has_running() {
            self.drain_by("J10", |world| world.jobs.hosts.keys().next().map(|cell| format!("the active cell {cell}")));
            self.jobs.approval = Some(self.oracle.counts[WORKER]);
            self.drain_by("J7", unfinished);
        }
        self.jobs.is_unattended = false;
    }

    /// Whether a wake names only the wake-up, and finds no activation.
    pub(super) fn is_activating_wake_up(&self, due: &Due) -> bool {
        let [call] = &*due.calls else { return false };
        let row = self.storage.rows.get(&Table::Schedule.key(&self.oracle.grains[WORKER], &[&call.id]));
        let is_active = self.current[WORKER].is_some_and(|cell| self.cells[cell].machine.is_some());
        !is_active && row.is_some_and(|row| StoredCall::decode(&**row).is_ok_and(|call| call.method == JOB))
    }

    pub(super) fn inject_job_defect(&self, Write { state, rows, .. }: &mut Write<Statement>) {
        let is_deletion = state.as_ref().is_some_and(|state| state.new == NewState::Nothing);
        let jobs = &self.jobs.oracle.jobs;
        match self.defect {
            Some(Defect::LostFallback) if is_deletion => rows.retain(|(_, change)| {
                let RowChange::Append(call) = change else { return true };
                let call = StoredCall::decode(&**call).ok().as_ref().and_then(number_of);
                !jobs.iter().any(|job| job.fallback == call && call.is_some())
            }),
            Some(Defect::StaleCommand) if state.is_none() => {
                for (key, change) in rows {
                    if !Table::DeadLetters.has(key) || *change != RowChange::Remove {
                        continue;
                    }
                    let any_steps = keys::prefixed(key.slice(..key.len() - size_of::<u32>()));
                    if let Some((stored, _)) = self.storage.scan(&any_steps, 1).pop() {
                        *key = stored;
                    }
                }
            }
            _ => {}
        }
    }

    fn new_job(&mut self, sender: usize, label: u64, clock: u64) -> (usize, StoredCall) {
        let number = self.jobs.oracle.jobs.len();
        let mut job = TrackedJob::default();
        job.label = label;
        for _ in 0..self.random.random_range(1..3) {
            job.branches.push((0..self.random.random_range(1..5)).map(|_| self.draw_operation()).collect());
        }

        let mut or = None;
        if self.random.random_bool(0.3) {
            let (fallback, call) = self.new_call(sender, sender, 0);
            // It has no position among the calls of its sender.
            self.oracle.calls[fallback].has_failed = true;
            job.fallback = Some(fallback);
            or = Some(Box::new(call));
        }
        self.jobs.oracle.jobs.push(job);
        let call = StoredCall::new(&self.oracle.grains[WORKER], "job", Bytes::new(), job_id(number));
        (number, StoredCall { sent: clock, or, ..call })
    }

    fn draw_operation(&mut self) -> Operation {
        let longest = [2_000, 30_000][self.random.random_range(0..2)];
        match self.random.random_range(0..12) {
            0..6 => Operation::Step,
            6..9 => Operation::Update,
            9 => Operation::Sleep(self.random.random_range(0..longest)),
            10 => Operation::Until(self.random.random_range(0..longest)),
            _ => Operation::Approval,
        }
    }
}
