//! Drives the [`Machine`] of a struct grain, as the cell and the driver of `gristmill` do.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::sync::Arc;

use gristmill_core::transaction::recovery::{self, Durability, Resolution, Stage};
use gristmill_core::transaction::{self, Environment, Machine, Record, Snapshot, Transaction, Verdict};
use gristmill_messages::{ActivationEpoch, MemberId};
use rand::RngExt as _;

use super::io::{Query, Writer};
use super::{Event, World};
use crate::transactions::atomic::Defect;
use crate::transactions::atomic::cell::{Cell, Input, Mail, Waiter, reply_after, returned};
use crate::transactions::atomic::oracle::{Method, Reply, State, Step, journal};
use crate::transactions::cell::StorageFault;
use crate::transactions::storage::Statement;

type Effect = transaction::Effect<Waiter, Statement, StorageFault>;

impl World {
    pub(super) fn holds_lease(&self, cell: usize) -> bool {
        self.current[self.cells[cell].grain] == Some(cell)
    }

    /// Returns the activation that has received the mail.
    pub(super) fn deliver(&mut self, grain: usize, mail: Mail) -> Option<usize> {
        // Some nodes still call an evicted activation.
        let oldest = self.cells.iter().position(|cell| cell.grain == grain && cell.machine.is_some());
        let number = oldest.filter(|_| self.random.random_bool(0.3)).unwrap_or_else(|| self.activate(grain));
        if self.cells[number].is_draining {
            self.schedule(20, Event::Deliver(grain, mail));
            return None;
        }
        self.cells[number].mailbox.push_back(mail);
        Some(number)
    }

    fn activate(&mut self, grain: usize) -> usize {
        if let Some(cell) = self.current[grain] {
            return cell;
        }
        let number = self.cells.len();
        let identity = Arc::new(self.grains[grain].clone());
        let epoch = ActivationEpoch::new(number as u64 + 1);
        let machine = Machine::new(identity, MemberId::new(1), epoch, self.random.random());
        self.log(|| format!("cell {number} activates grain {grain}"));
        self.ask(number, Query::Load(machine.begin_load()));
        self.cells.push(Cell {
            grain,
            machine: Some(machine),
            mailbox: VecDeque::new(),
            is_loading: true,
            has_looked_up: false,
            is_draining: false,
            visit: None,
            relays: BTreeMap::new(),
            in_doubt: Vec::new(),
        });
        self.current[grain] = Some(number);
        number
    }

    /// Completes the activation, after the machine has learned the version.
    pub(super) fn start(&mut self, number: usize, record: Option<Record>) {
        let cell = &mut self.cells[number];
        cell.is_loading = false;
        if let Some(machine) = &mut cell.machine {
            machine.set_snapshot(Snapshot::new(State::decode(&record.map(|record| record.data).unwrap_or_default())));
            machine.enable_recovery(Durability::Stored);
        }
    }

    pub(super) fn crash(&mut self, number: usize) {
        self.log(|| format!("cell {number} ends"));
        if self.holds_lease(number) {
            self.current[self.cells[number].grain] = None;
        }
        let cell = &mut self.cells[number];
        cell.machine = None;
        cell.visit = None;
        cell.relays.clear();
    }

    /// Deactivates the grain once its mailbox is empty.
    pub(super) fn drain(&mut self, cell: usize) {
        self.cells[cell].is_draining = true;
        self.step(cell);
    }

    /// Stops the activation in the middle of whatever it does. It gets a moment to fence its part.
    pub(super) fn stop(&mut self, cell: usize) {
        self.cells[cell].is_draining = true;
        self.handle(cell, Input::Close);
        self.abandon_visit(cell);
        let grace = self.random.random_range(0..500);
        self.schedule(grace, Event::Input(cell, Input::Recovery(recovery::Input::Advance(Stage::Ended))));
        self.schedule(grace, Event::Crash(cell));
    }

    /// Runs the cell until it has to wait.
    pub(super) fn step(&mut self, number: usize) {
        while let cell = &mut self.cells[number]
            && let Some(machine) = &mut cell.machine
            && !cell.is_loading
        {
            let is_early = self.defect == Some(Defect::EarlyTurn) && machine.has_part() && machine.is_open();
            if is_early && !machine.is_suspended() && matches!(cell.mailbox.front(), Some(Mail::Turn)) {
                cell.mailbox.pop_front();
                self.run_turn(number);
                continue;
            }
            let must_settle = !machine.is_open() || machine.is_suspended() || machine.is_full();
            if cell.visit.is_some() || must_settle && !machine.is_settled() {
                return;
            }
            if !machine.is_open() {
                self.end(number);
                return;
            }
            machine.resume();

            let may_begin_part = machine.may_begin_part() || self.defect == Some(Defect::EarlyPart);
            match cell.mailbox.pop_front_if(|mail| may_begin_part || matches!(mail, Mail::Turn)) {
                Some(Mail::Turn) => self.run_turn(number),
                Some(Mail::Part(message)) => self.begin_part(number, message),
                None if cell.is_draining && cell.mailbox.is_empty() => self.handle(number, Input::Close),
                None => return,
            }
        }
    }

    /// Ends an activation that has settled. Its mail goes to the next one.
    fn end(&mut self, number: usize) {
        for mail in take(&mut self.cells[number].mailbox) {
            self.schedule(1, Event::Deliver(self.cells[number].grain, mail));
        }
        self.crash(number);
    }

    fn run_turn(&mut self, cell: usize) {
        let method = if self.random.random_bool(0.5) { Method::Deposit } else { Method::Withdraw };
        let call = self.oracle.begin_call(vec![(self.cells[cell].grain, method)], false, false);
        let attempt = self.oracle.begin_attempt(call);
        let Some(transaction) = self.run_method(cell, attempt, 0) else { return };
        self.handle(cell, Input::TurnEnded(Waiter::Turn(attempt), returned(), Some(transaction)));
    }

    /// Returns `None` if the method refuses.
    pub(super) fn run_method(
        &mut self,
        cell: usize,
        attempt: usize,
        position: usize,
    ) -> Option<Box<Transaction<Statement>>> {
        let (grain, method) = self.oracle.calls[self.oracle.call_of(attempt)].parts[position];
        let before: State = *self.cells[cell].machine.as_ref()?.snapshot()?.get()?;
        let balance = match method {
            Method::Read | Method::Violate => Some(before.balance),
            Method::Check => Some(before.balance).filter(|balance| *balance > 0),
            Method::Deposit => Some(before.balance + 1),
            Method::Withdraw => before.balance.checked_sub(1),
        };
        let changed = balance.filter(|_| method.is_change());
        let after = changed.map_or(before, |balance| State { balance, stamp: attempt as u32 + 1 });
        self.oracle.ran(attempt, position, Step { grain, cell, before, after });

        let mut transaction = Box::<Transaction<Statement>>::default();
        if changed.is_some() {
            transaction.save(after.encode(), vec![journal(attempt)]);
            transaction.set_snapshot(Snapshot::new(after));
        }
        if method == Method::Violate {
            transaction.execute(Statement { turn: attempt, violates_constraint: true }, 0).ok();
        }
        balance.map(|_| transaction)
    }

    /// Begins a plain read, which bypasses the mailbox. Only an activation with the lease receives one.
    pub(super) fn read(&mut self, grain: usize) {
        let number = self.activate(grain);
        let bounds = self.oracle.begin_read(grain, number);
        let cell = &self.cells[number];
        let Some(machine) = cell.machine.as_ref().filter(|machine| machine.snapshot().is_some()) else { return };
        let lagging = cell.visit.as_ref().and_then(|it| it.before.as_ref()).filter(|_| self.has(Defect::LaggingRead));
        match lagging.or_else(|| machine.stored_snapshot(|| self.now)).cloned() {
            Some(snapshot) => self.reply(number, Waiter::Read(bounds), Verdict::Read(snapshot)),
            None => self.handle(number, Input::Read(Waiter::Read(bounds))),
        }
    }

    /// Feeds an input to the machine and performs its effects. The process may be killed before each effect.
    pub(super) fn handle(&mut self, number: usize, input: Input) {
        self.log(|| format!("cell {number} <- {input:?}"));
        let cell = &mut self.cells[number];
        let Some(machine) = &mut cell.machine else { return };
        let was_in_doubt = machine.is_in_doubt();
        let mut out = transaction::Out::new();
        machine.handle(
            Environment { now: self.now, is_alive: &|_| true, last_departure: u64::MAX, horizon: &|| None },
            input,
            &mut out,
        );

        let mut effects: Vec<_> = out.drain_effects().collect();
        match (was_in_doubt, machine.is_in_doubt()) {
            (false, true) => cell.in_doubt = hold(&mut effects),
            (true, false) => complete(take(&mut cell.in_doubt), &mut effects),
            _ => {}
        }
        for effect in effects {
            if self.happens(self.faults.crash) {
                self.crash(number);
            }
            if self.cells[number].machine.is_some() {
                self.log(|| format!("cell {number} -> {effect:?}"));
                self.perform(number, effect);
            }
        }
    }

    fn perform(&mut self, cell: usize, effect: Effect) {
        match effect {
            Effect::Prepare => {
                let delay = self.random.random_range(0..2);
                self.schedule(delay, Event::Input(cell, Input::Prepare));
            }
            Effect::Commit(write) => self.ask(cell, Query::Commit(Writer::Machine, vec![write])),
            Effect::Forward(write) => self.forward(cell, write.map(|write| *write)),
            Effect::Scan(_, ranges, limit) => self.ask(cell, Query::LookUp(ranges, limit)),
            Effect::Load(load) => self.ask(cell, Query::Load(load)),
            Effect::RunKeyed(_) => self.begin_method(cell),
            Effect::Reply(waiter, verdict) => self.reply(cell, waiter, verdict),
            Effect::Deactivate => self.cells[cell].is_draining = true,
            Effect::Recovery(recovery::Effect::Fence(write)) => {
                self.report.fences += 1;
                self.ask(cell, Query::Commit(Writer::Fence, vec![*write]));
            }
            Effect::Recovery(recovery::Effect::Backoff(delay)) => {
                self.schedule(delay, Event::Input(cell, Input::Recovery(recovery::Input::Retry)));
            }
            Effect::Recovery(recovery::Effect::Complete(_)) => {}
            other => unreachable!("these grains have no durable calls, flushes or hooks: {other:?}"),
        }
    }

    fn reply(&mut self, cell: usize, waiter: Waiter, verdict: Verdict<StorageFault>) {
        match (waiter, verdict) {
            (Waiter::Read(bounds), Verdict::Read(snapshot)) => {
                let state = snapshot.get().copied().unwrap_or_default();
                self.check(self.oracle.read(self.cells[cell].grain, state, bounds));
            }
            (Waiter::Read(_), _) => {}
            (Waiter::Turn(attempt), verdict) => {
                // The member confirms its lease before it acknowledges a turn that was in doubt.
                let own = if self.holds_lease(cell) { Reply::Returned(attempt) } else { Reply::Unknown };
                let checked = self.oracle.answered(attempt, reply_after(&verdict, own));
                self.check(checked);
            }
            (Waiter::Key, verdict) => self.key_checked(cell, &verdict),
            (Waiter::Part(attempt), _) => self.part_ended(cell, attempt),
            (Waiter::Fence, verdict) => self.fence_ended(cell, &verdict),
            (Waiter::Reply(sender, attempt, own), verdict) => {
                self.transmit(Event::Reply(sender, attempt, reply_after(&verdict, own)));
            }
        }
    }
}

/// Takes the waiters of a commit that is now in doubt.
fn hold(effects: &mut Vec<Effect>) -> Vec<Waiter> {
    let held = effects.extract_if(.., |effect| matches!(effect, Effect::Reply(_, Verdict::Failed(_))));
    held.filter_map(|effect| if let Effect::Reply(waiter, _) = effect { Some(waiter) } else { None }).collect()
}

/// Gives those waiters their verdict.
fn complete(held: Vec<Waiter>, effects: &mut Vec<Effect>) {
    let verdict = effects.iter().find_map(|effect| match effect {
        Effect::Recovery(recovery::Effect::Complete(Resolution::Stored)) => Some(Verdict::Confirmed),
        Effect::Recovery(recovery::Effect::Complete(Resolution::Undone)) => Some(Verdict::Aborted),
        _ => None,
    });
    let verdict = verdict.unwrap_or(Verdict::Failed(StorageFault::MayBeStored));
    effects.extend(held.into_iter().map(|waiter| Effect::Reply(waiter, verdict.clone())));
}
