//! What the tasks of jobs wait for: timers, snapshots, journals, and messages to their grain.

use std::ops::Range;

use gristmill_core::transaction::job::{JobId, Journal, Message, Request as JobRequest};
use gristmill_core::transaction::{Machine, Verdict};
use prost::bytes::Bytes;
use rand::RngExt as _;

use super::{Event, World};
use crate::simulation::transactions::cell::{Caller, GrainRequest, Input, Mail, StorageFault};
use crate::simulation::transactions::host::{Failure, Future, Output};
use crate::simulation::transactions::jobs::WORKER;
use crate::simulation::transactions::reads::State;

/// The longest delay of a message or a stalled read. It exceeds the silence after which a runner loses its jobs.
const MAX_DELAY: u64 = 12_000;

pub(super) enum JobEvent {
    /// An activation reads the rows of its jobs.
    Load(usize),
    /// A task of an activation reads the rows of a journal.
    Scan(usize, Future, Range<Bytes>),
    Deliver(usize),
    Complete(usize, Future, Output),
}

/// One copy of a message to the grain.
#[derive(Debug)]
pub(super) struct JobCall {
    /// The activation of the runner.
    sender: usize,
    future: Future,
    pub(super) message: Message,
    /// What its turn has returned.
    pub(super) reply: Result<Vec<JobId>, Failure>,
}

impl World {
    /// Returns the activation that may continue.
    pub(super) fn dispatch_job(&mut self, event: JobEvent) -> Option<usize> {
        match event {
            JobEvent::Load(cell) => {
                self.cells[cell].machine.as_ref()?;
                self.load_jobs(cell);
                Some(cell)
            }
            JobEvent::Scan(cell, future, range) => {
                let rows = (!self.happens(self.faults.storage / 5.0)).then(|| self.storage.scan(&range, usize::MAX));
                let latency = self.latency();
                self.complete_after(latency, cell, future, Output::Rows(rows));
                None
            }
            JobEvent::Deliver(call) => {
                // A member that hosts an activation does not send its calls to another one.
                let is_active = |cell: &usize| self.cells[*cell].machine.is_some() && !self.cells[*cell].is_draining;
                let cell = Some(self.jobs.calls[call].sender).filter(is_active).or_else(|| self.route(WORKER));
                let cell = cell.filter(|cell| !self.cells[*cell].is_draining);
                match cell {
                    Some(cell) => self.deliver_message(cell, call),
                    None => self.send_reply(call, Err(Failure::NotCommitted)),
                }
                cell
            }
            JobEvent::Complete(cell, future, output) => {
                self.complete(future, output);
                Some(cell)
            }
        }
    }

    pub(super) fn pending(&mut self) -> Future {
        self.jobs.outputs.push(None);
        self.jobs.outputs.len() - 1
    }

    /// The first output counts.
    pub(super) fn complete(&mut self, future: Future, output: Output) {
        self.jobs.outputs[future].get_or_insert(output);
    }

    pub(super) fn output(&self, future: Future) -> Option<Output> {
        self.jobs.outputs[future].clone()
    }

    pub(super) fn is_ready(&self, future: Future) -> bool {
        self.jobs.outputs[future].is_some()
    }

    pub(super) fn sleep(&mut self, cell: usize, duration: u64) -> Future {
        let future = self.pending();
        self.complete_after(duration, cell, future, Output::Elapsed);
        future
    }

    pub(super) fn load_journal(&mut self, cell: usize, job: &JobId, steps: u32) -> Future {
        let future = self.pending();
        let latency = self.latency();
        let rows = Journal::rows(&self.oracle.grains[WORKER], job, steps);
        self.schedule(latency, Event::Job(JobEvent::Scan(cell, future, rows)));
        future
    }

    /// Whether a turn has ended since the snapshot with this revision.
    pub(super) fn has_changed(&self, cell: usize, revision: usize) -> bool {
        self.snapshot(cell).is_some_and(|state| state.revision != revision)
    }

    /// Begins to wait for a stored snapshot.
    pub(super) fn read_snapshot(&mut self, cell: usize) -> Future {
        let future = self.pending();
        self.try_snapshot(cell, future);
        future
    }

    /// The output of [`read_snapshot`](Self::read_snapshot).
    pub(super) fn snapshot_of(&self, cell: usize, read: Future) -> Option<Option<State>> {
        match self.jobs.outputs[read] {
            Some(Output::Snapshot(state)) => Some(state),
            _ => self.cells[cell].machine.is_none().then_some(None),
        }
    }

    pub(super) fn answer_snapshot(&mut self, cell: usize, future: Future, verdict: &Verdict<StorageFault>) {
        match verdict {
            Verdict::Read(snapshot) => self.found_snapshot(cell, future, snapshot.get().copied()),
            _ => self.try_snapshot(cell, future),
        }
    }

    /// Calls the grain. The message and its reply may be lost, repeated or delayed.
    pub(super) fn send_message(&mut self, sender: usize, message: &Message) -> Future {
        let future = self.pending();
        self.log(|| format!("cell {sender} sends {message:?}"));
        let copies = if self.happens(self.faults.message) { 2 } else { 1 };
        for _ in 0..copies {
            if let Some(latency) = self.transmit() {
                self.schedule(latency, Event::Job(JobEvent::Deliver(self.jobs.calls.len())));
                self.jobs.calls.push(JobCall { sender, future, message: message.clone(), reply: Ok(Vec::new()) });
            }
        }
        // A broken connection ends a call before its deadline.
        let is_early = !self.jobs.oracle.is_fault_free && self.random.random_bool(0.8);
        let timeout = if is_early { self.random.random_range(100..3_000) } else { 30_000 };
        self.complete_after(timeout, sender, future, Output::Reply(Err(Failure::MayHaveCommitted)));
        future
    }

    pub(super) fn answer_message(&mut self, cell: usize, call: usize, verdict: &Verdict<StorageFault>) {
        let JobCall { message, reply, .. } = &self.jobs.calls[call];
        let is_update = matches!(message.request, Some(JobRequest::Update(_)));
        let is_open = self.cells[cell].machine.as_ref().is_some_and(Machine::is_open);
        let reply = match verdict {
            Verdict::Confirmed => reply.clone(),
            Verdict::Failed(StorageFault::MayBeStored) => Err(Failure::MayHaveCommitted),
            // Only a rejected statement leaves the activation open.
            Verdict::Failed(StorageFault::NotStored) if is_update && is_open => Err(Failure::Final),
            _ => Err(Failure::NotCommitted),
        };
        self.send_reply(call, reply);
    }

    /// A heartbeat counts before it waits in the mailbox.
    fn deliver_message(&mut self, cell: usize, call: usize) {
        let now = self.clock(self.cells[cell].process);
        let message = &self.jobs.calls[call].message;
        if let Some(host) = self.jobs.hosts.get_mut(&cell)
            && matches!(message.request, Some(JobRequest::Heartbeat(_)))
        {
            host.runners.heard(message.runner, now);
        }
        self.deliver(cell, Mail::Request(GrainRequest::Job(call)));
    }

    fn send_reply(&mut self, call: usize, reply: Result<Vec<JobId>, Failure>) {
        let JobCall { sender, future, .. } = self.jobs.calls[call];
        if let Some(latency) = self.transmit() {
            self.complete_after(latency, sender, future, Output::Reply(reply));
        }
    }

    /// The latency of a message, or `None` if it is lost.
    fn transmit(&mut self) -> Option<u64> {
        let longest = if self.happens(self.faults.message) { MAX_DELAY } else { 4 };
        (!self.happens(self.faults.message)).then(|| self.random.random_range(0..longest))
    }

    fn try_snapshot(&mut self, cell: usize, future: Future) {
        let now = self.machine_clock(self.cells[cell].process);
        let machine = self.cells[cell].machine.as_ref().filter(|machine| machine.is_open());
        match machine.map(|machine| machine.stored_snapshot(|| now).and_then(|snapshot| snapshot.get().copied())) {
            Some(None) => {
                let caller = Caller { request: Some(GrainRequest::Snapshot(future)), ..Caller::default() };
                self.schedule(0, Event::Input(cell, Input::Read(caller)));
            }
            found => self.found_snapshot(cell, future, found.flatten()),
        }
    }

    /// A task may stall before it uses the snapshot, for example while its member renews the lease.
    fn found_snapshot(&mut self, cell: usize, future: Future, state: Option<State>) {
        if self.happens(self.faults.stall) {
            let stall = self.random.random_range(0..MAX_DELAY);
            self.complete_after(stall, cell, future, Output::Snapshot(state));
            return;
        }
        self.complete(future, Output::Snapshot(state));
    }

    fn complete_after(&mut self, delay: u64, cell: usize, future: Future, output: Output) {
        self.schedule(delay, Event::Job(JobEvent::Complete(cell, future, output)));
    }
}
