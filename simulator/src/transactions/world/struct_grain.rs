//! Drives the snapshots and reads of a struct grain, as the driver of `gristmill` does.

use std::collections::VecDeque;
use std::mem::take;

use gristmill_core::transaction::recovery::{self, Durability};
use gristmill_core::transaction::{Machine, Snapshot, Transaction, TurnOutcome, Verdict};
use gristmill_core::wall_time;
use rand::RngExt as _;

use super::io::{Owner, Query};
use super::{Event, World};
use crate::transactions::Defect;
use crate::transactions::cell::{Caller, Cell, GrainRequest, Input, Mail, StorageFault};
use crate::transactions::oracle::RELAY;
use crate::transactions::reads::{History, State};
use crate::transactions::storage::Statement;

impl World {
    /// Sets the first snapshot if the grain is a struct grain, and starts the reads that have waited for the load.
    pub(super) fn start_struct(&mut self, number: usize) {
        let Cell { grain, state, .. } = self.cells[number];
        if !self.is_struct[grain] || self.cells[number].history.is_some() {
            return;
        }
        if !self.has(Defect::LateSnapshot) {
            self.set_snapshot(number, state);
        }
        let cell = &mut self.cells[number];
        if let Some(machine) = &mut cell.machine {
            machine.enable_recovery(if grain == RELAY { Durability::Memory } else { Durability::Stored });
        }
        cell.history = Some(History::new(state));
        let (reads, others): (VecDeque<_>, _) = take(&mut cell.mailbox).into_iter().partition(Mail::is_read);
        cell.mailbox = others;
        for read in reads {
            self.deliver(number, read);
        }
    }

    pub(super) fn recover(&mut self, number: usize, effect: recovery::Effect<Statement>) {
        match effect {
            recovery::Effect::Fence(write) => {
                self.cells[number].is_fencing = true;
                self.ask(Owner::Cell(number), Query::Commit(*write));
            }
            recovery::Effect::Backoff(delay) => {
                self.schedule(wall_time::millis(delay), Event::Input(number, Input::Recovery(recovery::Input::Retry)));
            }
            recovery::Effect::Complete(_) => {}
            recovery::Effect::Commit(_) => unreachable!("only the simulation of real nodes has flushes and hooks"),
        }
    }

    /// Continues after a failed commit, from the state that the machine has kept.
    pub(super) fn resume(&mut self, number: usize) {
        let kept = self.snapshot(number);
        let Cell { machine: Some(machine), history: Some(history), .. } = &mut self.cells[number] else { return };
        machine.resume();
        let checked = kept.map_or(Ok(()), |kept| history.recovered(kept, &mut self.oracle));
        self.check(checked);
    }

    /// Puts mail into the mailbox. A read of a loaded struct grain bypasses it, also while the activation drains.
    pub(super) fn deliver(&mut self, number: usize, mail: Mail) {
        let is_queued = self.has(Defect::QueuedRead);
        let cell = &mut self.cells[number];
        match (mail, &cell.history) {
            (Mail::Request(request @ GrainRequest::Read(_)), Some(history)) if !is_queued => {
                let arrival = Some(history.arrives(&self.oracle));
                self.read(number, Caller { request: Some(request), arrival, ..Caller::default() });
            }
            _ if cell.is_draining => {}
            (mail, _) => cell.mailbox.push_back(mail),
        }
    }

    /// Makes one attempt to get a snapshot for a read.
    pub(super) fn read(&mut self, number: usize, caller: Caller) {
        if self.has(Defect::LateSnapshot) && self.snapshot(number).is_none() {
            self.set_snapshot(number, self.cells[number].state);
        }
        let now = self.machine_clock(self.cells[number].process);
        let Cell { machine: Some(machine), history: Some(history), .. } = &mut self.cells[number] else { return };
        history.waiting += 1;
        let snapshot = match self.defect {
            Some(Defect::EarlyRead) => machine.snapshot().cloned(),
            Some(Defect::LaggingRead) => Some(Snapshot::new(history.answered)),
            _ => machine.stored_snapshot(|| now).cloned(),
        };
        match snapshot {
            Some(snapshot) => {
                self.log(|| format!("cell {number} reads {:?} for {caller:?}", snapshot.get::<State>()));
                self.answer_read(number, caller, Verdict::Read(snapshot));
            }
            None => self.handle(number, Input::Read(caller)),
        }
    }

    pub(super) fn answer_read(&mut self, number: usize, caller: Caller, verdict: Verdict<StorageFault>) {
        let Cell { grain, has_overlapped, machine: Some(machine), history: Some(history), .. } =
            &mut self.cells[number]
        else {
            return;
        };
        let Caller { request: Some(GrainRequest::Read(answered)), arrival: Some(arrival), .. } = caller else { return };
        history.waiting -= 1;
        let arrival = if machine.is_in_doubt() { arrival.before_late_commit() } else { arrival };
        let snapshot = match (&verdict, self.defect) {
            (Verdict::Read(_), Some(Defect::SettledRead)) if !machine.is_settled() => None,
            (Verdict::Read(snapshot), _) => Some(snapshot),
            (_, Some(Defect::ReadOfDeletedGrain)) if machine.is_broken() && !machine.is_void() => machine.snapshot(),
            (Verdict::Failed(_), Some(Defect::ReadAfterFailedCommit)) => machine.snapshot(),
            _ => None,
        };
        let mut checked = history.waited(arrival);
        if let Some(&state) = snapshot.and_then(Snapshot::get::<State>) {
            self.last_read[*grain] = Some(state.count);
            checked = checked
                .and_then(|()| history.read(state, arrival, &self.oracle))
                .and_then(|()| self.oracle.read(*grain, state.count, if *has_overlapped { 0 } else { answered }))
                .and_then(|()| state.last_turn.map_or(Ok(()), |turn| self.oracle.confirmed(turn)));
        } else if machine.is_open() {
            self.schedule(1, Event::RepeatRead(number, caller));
        }
        self.check(checked);
    }

    /// Checks that only commits make reads wait.
    pub(super) fn check_waiting_reads(&mut self, number: usize) {
        if let Cell { machine: Some(machine), history: Some(history), mailbox, .. } = &self.cells[number]
            && machine.is_settled()
        {
            self.check(history.settled(mailbox.iter().any(Mail::is_read)));
        }
    }

    /// Clones the snapshot for a turn, if the grain is a struct grain.
    pub(super) fn begin_change(&mut self, number: usize) {
        let Some(state) = self.snapshot(number) else { return };
        let Some(history) = &self.cells[number].history else { return };
        self.check(history.begins(state));
        self.cells[number].state = state;
        // Most turns and commits are so short that the clients' own reads would seldom meet them.
        if self.happens(0.5) {
            let grain = self.cells[number].grain;
            let latency = self.random.random_range(0..20);
            self.send_read(latency, grain);
        }
    }

    /// Ends the turn of a struct grain, whose method has changed the clone in its cell.
    pub(super) fn end_change(
        &mut self,
        number: usize,
        mut caller: Caller,
        outcome: TurnOutcome,
        mut transaction: Box<Transaction<Statement>>,
    ) {
        let now = self.machine_clock(self.cells[number].process);
        let Cell { machine: Some(machine), history: Some(history), state, .. } = &mut self.cells[number] else {
            return;
        };
        let has_succeeded = matches!(outcome, TurnOutcome::Returned { .. });
        let changed = history.ended(*state, has_succeeded);
        caller.state = history.current;
        // The machine must ignore the snapshot of a failed turn.
        transaction.set_snapshot(Snapshot::new(changed));
        if self.defect == Some(Defect::KeptFailure) && !has_succeeded {
            machine.set_snapshot(Snapshot::new(changed));
        }
        let is_done = has_succeeded
            && match self.defect {
                Some(Defect::LostChangeInMemory) => transaction.is_empty() && machine.end_plain_turn(|| now),
                _ => machine.end_turn_in_memory(&mut transaction, || now),
            };
        if is_done {
            self.reply(number, caller, Verdict::Confirmed);
            return;
        }
        self.handle(number, Input::TurnEnded(caller, outcome, Some(transaction)));
    }

    pub(super) fn set_snapshot(&mut self, number: usize, state: State) {
        if let Some(machine) = &mut self.cells[number].machine {
            machine.set_snapshot(Snapshot::new(state));
        }
    }

    fn snapshot(&self, number: usize) -> Option<State> {
        self.cells[number].machine.as_ref().and_then(Machine::snapshot)?.get().copied()
    }
}
