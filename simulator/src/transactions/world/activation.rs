//! Drives a [`Machine`] as the cell and the driver of `gristmill` do.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::Arc;

use gristmill_core::transaction::{
    self, Appended, CommitError, Environment, IdempotencyKey, Load, Machine, Record, RowChange, StoredCall,
    TurnOutcome, Verdict, Write, recovery,
};
use gristmill_core::wall_time;
use gristmill_messages::{ActivationEpoch, MemberId};
use prost::Message as _;
use rand::RngExt as _;

use super::io::{Owner, Query};
use super::turn::{MethodResult, count_in, journal, state};
use super::{Event, World};
use crate::transactions::Defect;
use crate::transactions::cell::{Caller, Cell, GrainRequest, Input, Mail, Phase, StorageFault};
use crate::transactions::oracle::{BROKEN, Checked, RELAY, Turn, number_of};
use crate::transactions::reads::State;
use crate::transactions::storage::Statement;

type Effect = transaction::Effect<Caller, Statement, StorageFault>;

impl World {
    /// The activation that a message for the grain reaches.
    pub(super) fn activate(&mut self, grain: usize) -> Option<usize> {
        if let Some(cell) = self.current[grain].filter(|cell| self.cells[*cell].machine.is_some()) {
            return Some(cell);
        }
        let process = self.random.random_range(0..self.processes.len());
        if grain == BROKEN || self.processes[process].is_leaving {
            return None;
        }
        let number = self.cells.len();
        let mut has_overlapped = false;
        for other in self.cells.iter_mut().filter(|other| other.grain == grain && other.machine.is_some()) {
            other.has_overlapped = true;
            has_overlapped = true;
        }
        let epoch = if self.has(Defect::FallingEpochs) { u64::MAX - number as u64 } else { number as u64 + 1 };
        let identity = Arc::new(self.oracle.grains[grain].clone());
        let member = self.processes[process].id;
        let machine = Some(Machine::new(identity, member, ActivationEpoch::new(epoch), self.random.random()));
        self.cells.push(Cell {
            grain,
            process,
            activated: self.now,
            machine,
            mailbox: VecDeque::new(),
            phase: Phase::Idle,
            is_draining: false,
            has_overlapped,
            state: State::default(),
            history: None,
            version: None,
            must_reload: false,
            marked: Vec::new(),
            is_fencing: false,
        });
        self.current[grain] = Some(number);
        self.load_state(number);
        if grain == RELAY {
            self.start_struct(number);
        }
        Some(number)
    }

    /// Runs the cell until it has to wait.
    pub(super) fn step(&mut self, number: usize) {
        self.check_waiting_reads(number);
        while let cell = &mut self.cells[number]
            && let Some(machine) = &cell.machine
            && cell.phase != Phase::Busy
        {
            let is_over = !machine.is_open();
            let is_suspended = machine.is_suspended();
            if (is_over || is_suspended || machine.is_full() || cell.phase == Phase::Paused) && !machine.is_settled() {
                return;
            }
            cell.phase = Phase::Idle;
            if is_over {
                cell.machine = None;
            } else if is_suspended {
                self.resume(number);
            } else if take(&mut cell.must_reload) {
                self.load_state(number);
            } else if let Some(mail) = cell.mailbox.pop_front() {
                self.receive(number, mail);
            } else if cell.is_draining {
                self.close(number);
            } else {
                return;
            }
        }
    }

    pub(super) fn close(&mut self, cell: usize) {
        self.handle(cell, if self.has(Defect::NoRelease) { Input::Abort } else { Input::Close });
    }

    /// Feeds an input to the machine and performs its effects. The process may be killed before each effect.
    pub(super) fn handle(&mut self, cell: usize, input: Input) {
        self.log(|| format!("cell {cell} <- {input:?}"));
        let now = self.machine_clock(self.cells[cell].process);
        let is_immortal = self.has(Defect::ImmortalProcesses);
        let is_alive = |id: MemberId| is_immortal || self.processes.iter().any(|process| process.id == id);
        let horizon = self.horizon();
        let Some(machine) = &mut self.cells[cell].machine else { return };
        let mut out = transaction::Out::new();
        machine.handle(
            Environment { now, is_alive: &is_alive, last_departure: u64::MAX, horizon: &|| horizon },
            input,
            &mut out,
        );
        for effect in out.drain_effects() {
            if self.happens(self.faults.crash) {
                self.crash(self.cells[cell].process);
            }
            if self.cells[cell].machine.is_some() {
                self.log(|| format!("cell {cell} -> {effect:?}"));
                self.perform(cell, effect);
            }
        }
    }

    /// Handles the result of a load.
    pub(super) fn loaded(&mut self, number: usize, load: Load, record: Result<Option<Record>, StorageFault>) {
        let mut version = record.clone().map(|record| record.map(|record| record.version));
        let cell = &mut self.cells[number];
        match (load, record) {
            (Load::Grain(_), Ok(record)) => {
                cell.version = record.as_ref().map(|record| record.version);
                cell.phase = Phase::Idle;
                cell.state = State { count: record.map_or(0, |record| count_in(&record.data)), ..State::default() };
            }
            (Load::Grain(_), Err(_)) => {
                cell.phase = Phase::Idle;
                self.close(number);
                return;
            }
            (Load::Check(0), Ok(_)) if self.defect == Some(Defect::BlindCheck) => version = Ok(cell.version),
            (Load::Check(_) | Load::Resolve | Load::Conflict | Load::Doubt, _) => {}
        }
        self.handle(number, Input::Loaded(load, version));
        if matches!(load, Load::Grain(_)) {
            self.start_struct(number);
        }
    }

    /// Handles the completion of a turn's method.
    pub(super) fn end_turn(&mut self, number: usize, caller: Caller, call: Option<usize>) {
        if self.violation.is_some() {
            return;
        }
        if caller.request == Some(GrainRequest::ChangeInMemory) {
            self.end_turn_in_memory(number, caller);
        } else {
            self.end_transactional_turn(number, caller, call);
        }
    }

    fn end_turn_in_memory(&mut self, number: usize, caller: Caller) {
        let outcome = self.draw_outcome(0);
        self.cells[number].phase = Phase::Idle;
        self.end_change(number, caller, outcome, Box::default());
    }

    fn end_transactional_turn(&mut self, number: usize, mut caller: Caller, call: Option<usize>) {
        let Cell { grain, state, process, .. } = self.cells[number];
        let key = if let Some(GrainRequest::Keyed(key)) = caller.request { Some(key) } else { None };
        let turn = Turn { grain, count: state.count, call, key, ..Turn::default() };

        let known = self.oracle.calls.len();
        let MethodResult { outcome, transaction, turn } = self.run_method(turn, self.clock(process));
        for call in &mut self.oracle.calls[known..] {
            call.cell = number;
        }

        let cell = &mut self.cells[number];
        let has_succeeded = matches!(outcome, TurnOutcome::Returned { .. });
        caller.turn = has_succeeded.then_some(turn);
        caller.is_final = !matches!(outcome, TurnOutcome::Failed(_) | TurnOutcome::Interrupted);
        cell.state =
            State { count: cell.state.count + 1, last_turn: caller.turn.or(cell.state.last_turn), ..cell.state };
        cell.phase = if transaction.is_exclusive() { Phase::Paused } else { Phase::Idle };

        if self.has(Defect::EarlyReply) {
            self.reply(number, caller, Verdict::Confirmed);
        }
        if self.cells[number].history.is_some() {
            self.end_change(number, caller, outcome, transaction);
            return;
        }
        self.handle(number, Input::TurnEnded(caller, outcome, Some(transaction)));
    }

    fn load_state(&mut self, number: usize) {
        let cell = &mut self.cells[number];
        if let Some(machine) = cell.machine.as_ref().filter(|_| cell.grain != RELAY) {
            cell.phase = Phase::Busy;
            let load = machine.begin_load();
            self.ask(Owner::Cell(number), Query::Load(load));
        }
    }

    fn receive(&mut self, number: usize, mail: Mail) {
        let Cell { grain, state: State { count, .. }, .. } = self.cells[number];
        let request = match mail {
            Mail::Wake(due) => {
                self.handle(number, Input::Wake(due));
                return;
            }
            Mail::Ticket => {
                self.handle(number, Input::Ticket);
                return;
            }
            Mail::Request(request) => request,
        };
        let caller = Caller { request: Some(request), state: self.cells[number].state, ..Caller::default() };
        match request {
            GrainRequest::Read(_) => self.end_plain_turn(number, caller),
            GrainRequest::Save => {
                let turn = self.oracle.turns.len();
                self.oracle.turns.push(Turn { grain, count, ..Turn::default() });
                self.cells[number].phase = Phase::Busy;
                self.handle(
                    number,
                    Input::Save(Caller { turn: Some(turn), ..caller }, state(count + 1), vec![journal(turn)]),
                );
            }
            GrainRequest::Turn | GrainRequest::ChangeInMemory => self.begin_turn(number, caller, None),
            GrainRequest::Keyed(key) => self.receive_keyed(number, key, caller),
        }
    }

    fn receive_keyed(&mut self, number: usize, key_number: usize, caller: Caller) {
        let cell = &self.cells[number];
        let key = |key: usize| IdempotencyKey::new(&self.oracle.grains[cell.grain], "run", &key.to_string(), b"");
        let Some(first) = key(key_number) else { return };
        if !cell.machine.as_ref().is_some_and(|machine| machine.needs_lookup(&first)) {
            self.handle(number, Input::KeyedCall(first, caller));
            return;
        }
        let behind = cell.mailbox.iter().filter_map(|mail| match mail {
            Mail::Request(GrainRequest::Keyed(other)) => key(*other),
            _ => None,
        });
        let keys = [first].into_iter().chain(behind).collect();
        self.cells[number].mailbox.push_front(Mail::Request(GrainRequest::Keyed(key_number)));
        self.cells[number].phase = Phase::Busy;
        self.handle(number, Input::LookUp(keys));
    }

    fn end_plain_turn(&mut self, number: usize, caller: Caller) {
        let now = self.machine_clock(self.cells[number].process);
        if self.cells[number].machine.as_mut().is_some_and(|machine| machine.end_plain_turn(|| now)) {
            self.reply(number, caller, Verdict::Confirmed);
            return;
        }
        self.handle(
            number,
            Input::TurnEnded(caller, TurnOutcome::Returned { name: String::new(), data: Default::default() }, None),
        );
    }

    fn begin_turn(&mut self, cell: usize, caller: Caller, call: Option<usize>) {
        self.cells[cell].phase = Phase::Busy;
        self.begin_change(cell);
        let takes = if self.random.random_bool(0.2) { self.random.random_range(0..60) } else { 0 };
        self.schedule(takes, Event::EndTurn(cell, caller, call));
    }

    fn perform(&mut self, number: usize, effect: Effect) {
        let cell = &mut self.cells[number];
        match effect {
            Effect::Prepare => {
                let delay = self.random.random_range(0..2);
                self.schedule(delay, Event::Input(number, Input::Prepare));
            }
            Effect::Commit(write) => self.send_commit(number, write),
            Effect::Scan(scan, ranges, limit) => self.ask(Owner::Cell(number), Query::scan(Some(scan), ranges, limit)),
            Effect::Load(load) => self.ask(Owner::Cell(number), Query::Load(load)),
            Effect::Enqueue => {
                if !cell.is_draining {
                    cell.mailbox.push_back(Mail::Ticket);
                }
            }
            Effect::Pause => {
                cell.mailbox.push_front(Mail::Ticket);
                cell.phase = Phase::Paused;
            }
            Effect::RunTurn(call) => self.run_durable_call(number, &call),
            Effect::RunKeyed(caller) => self.begin_turn(number, caller, None),
            Effect::Reply(caller, verdict) if caller.arrival.is_some() => self.answer_read(number, caller, verdict),
            Effect::Reply(caller, verdict) => self.reply(number, caller, verdict),
            Effect::SetTimer(delay) => self.schedule(wall_time::millis(delay), Event::Input(number, Input::Timer)),
            Effect::WakeGrain(grain, due) => self.wake(&grain, due),
            Effect::Reload if cell.history.is_some() => self.check(Err(("R7", format!("cell {number} is reloaded")))),
            Effect::Reload if self.defect == Some(Defect::NoReload) => {}
            Effect::Reload => {
                cell.must_reload = true;
                cell.phase = Phase::Paused;
            }
            Effect::Deactivate => cell.is_draining = true,
            Effect::Recovery(effect) => self.recover(number, effect),
            Effect::Forward(_) => unreachable!("only the simulation of real nodes has atomic calls"),
            Effect::WriteBehind(_) => unreachable!("only the simulation of real nodes writes behind"),
        }
    }

    /// Sends a commit, and records its attempt markers.
    fn send_commit(&mut self, number: usize, write: Write<Statement>) {
        for (_, change) in &write.rows {
            if let RowChange::Set(value) = change
                && let Ok(call) = StoredCall::decode(value.clone())
                && !call.running_on.is_empty()
                && let Some(call) = number_of(&call)
            {
                self.cells[number].marked.push(call);
            }
        }
        self.ask(Owner::Cell(number), Query::Commit(write));
    }

    fn run_durable_call(&mut self, number: usize, call: &StoredCall) {
        self.cells[number].mailbox.push_front(Mail::Ticket);
        let process = self.cells[number].process;
        let Some(call) = number_of(call) else { return };
        let checked = self.oracle.begins(call, self.clock(process));
        self.check(checked);
        if self.oracle.calls[call].is_poison {
            self.crash(process);
            return;
        }
        self.begin_turn(number, Caller::default(), Some(call));
    }

    pub(super) fn reply(&mut self, number: usize, caller: Caller, verdict: Verdict<StorageFault>) {
        if let Some(history) = &mut self.cells[number].history
            && verdict == Verdict::Confirmed
        {
            history.confirmed(caller.state);
        }
        let Caller { request: Some(request), turn, state, is_final, .. } = caller else { return };
        let checked = self.check_reply(number, caller, request, &verdict);
        self.check(checked);

        let is_answered = matches!(verdict, Verdict::Duplicate(_)) || verdict == Verdict::Confirmed && is_final;
        match request {
            GrainRequest::Keyed(key) if is_answered => {
                self.unanswered.remove(&key);
                self.send_read(1, self.cells[number].grain);
            }
            GrainRequest::Save => {
                let cell = &mut self.cells[number];
                if verdict == Verdict::Confirmed {
                    cell.state = State { count: state.count + 1, last_turn: turn, ..state };
                }
                self.schedule(0, Event::EndSave(number));
            }
            GrainRequest::Keyed(_) | GrainRequest::Read(_) | GrainRequest::Turn | GrainRequest::ChangeInMemory => {}
        }
    }

    fn check_reply(
        &mut self,
        number: usize,
        caller: Caller,
        request: GrainRequest,
        verdict: &Verdict<StorageFault>,
    ) -> Checked {
        let Cell { grain, has_overlapped, .. } = self.cells[number];
        let Caller { turn, state: State { count, last_turn, .. }, .. } = caller;
        match (verdict, request) {
            (Verdict::Confirmed, GrainRequest::Read(answered)) => {
                self.last_read[grain] = Some(count);
                let is_stored = last_turn.map_or(Ok(()), |turn| self.oracle.confirmed(turn));
                is_stored.and(self.oracle.read(grain, count, if has_overlapped { 0 } else { answered }))
            }
            (Verdict::Confirmed, GrainRequest::ChangeInMemory) => {
                last_turn.map_or(Ok(()), |turn| self.oracle.confirmed(turn))
            }
            (Verdict::Confirmed, _) => turn.map_or(Ok(()), |turn| self.oracle.confirmed(turn)),
            (Verdict::Duplicate(answer), _) if answer.error.is_empty() => {
                self.oracle.confirmed(u64::decode(answer.data.clone()).unwrap_or_default() as usize)
            }
            (Verdict::Duplicate(_) | Verdict::Read(_) | Verdict::Failed(StorageFault::MayBeStored), _) => Ok(()),
            (Verdict::Failed(StorageFault::NotStored) | Verdict::Aborted, _) => {
                turn.map_or(Ok(()), |turn| self.oracle.denied(turn))
            }
            (Verdict::KeyReused, _) => Err(("T4", "a duplicate was mistaken for a different call".into())),
        }
    }

    /// Completes the method that called `save`.
    pub(super) fn end_save(&mut self, cell: usize) {
        self.cells[cell].phase = Phase::Idle;
        self.end_plain_turn(cell, Caller::default());
    }

    /// Handles the outcome of a commit. A stopping activation's commit has no state and only removes markers.
    pub(super) fn committed(
        &mut self,
        number: usize,
        result: Result<Vec<Appended>, CommitError<StorageFault>>,
        has_state: bool,
    ) {
        if take(&mut self.cells[number].is_fencing) {
            let input = if result.is_ok() { recovery::Input::Fenced } else { recovery::Input::FenceFailed };
            self.handle(number, Input::Recovery(input));
            return;
        }

        let cell = &self.cells[number];
        if result.is_err() && !has_state {
            // The marker remains, and counts as a crash if the process stops before the next attempt.
            for call in &cell.marked {
                self.oracle.calls[*call].chargeable_crashes += 1;
            }
        }

        let mut rejected = None;
        if let Some(history) = &mut self.cells[number].history {
            history.commits += 1;
            if matches!(result, Err(CommitError::Statement(..))) {
                rejected = Some(history.rejected());
            }
        }
        self.handle(number, Input::Committed(result));
        if let Some(state) = rejected.filter(|_| self.has(Defect::NoRestore)) {
            self.set_snapshot(number, state);
        }
    }
}
