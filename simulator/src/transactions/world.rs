//! The event loop: processes, clients, sweepers, the storage backend, and their faults.

mod activation;
mod io;
mod legacy;
mod struct_grain;
mod turn;

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill_core::transaction::keys::Table;
use gristmill_core::transaction::recovery::{RECEIPT, RECEIPT_LIFETIME};
use gristmill_core::transaction::{
    Due, DurableCallStatus, Entry, Job, Request as SweepRequest, Response, Sweep as SweptRows, Sweeper, Upkeep, Write,
    keys,
};
use gristmill_core::wall_time;
use gristmill_core::{Outbox, Timestamp};
use gristmill_messages::{ClusterIdentity, MemberId};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::io::{Owner, Query};
use super::cell::{Caller, Cell, GrainRequest, Input, Mail};
use super::oracle::{BROKEN, Checked, DAY, Oracle, RELAY, number_of};
use super::storage::{Statement, Storage};
use super::{Defect, Report};
use crate::check::violation::Violation;

/// The true time at which a history begins, in milliseconds since the Unix epoch.
const START: u64 = 1_800_000_000_000;

/// How long clients send requests and faults happen.
const FAULT_PHASE: u64 = 15_000;

/// The time limit for draining. A poison message and a skewed clock take a few minutes each.
const DRAIN_TIMEOUT: u64 = 20 * 60 * 1_000;

/// The time limit for the first call of an inbox. It may be waiting for the backoff of a poison message.
const INBOX_TIMEOUT: u64 = 5 * 60 * 1_000;

pub(super) struct World {
    random: StdRng,
    now: u64,
    faults: Faults,
    defect: Option<Defect>,
    /// The number of names for scheduled calls. Few names cause frequent replacements; many cause long schedules.
    names: u64,
    /// The probability that clients send requests. Under low load, no later commit hides the effect of a late one.
    load: f64,
    /// Which grains are struct grains.
    is_struct: [bool; 4],
    processes: [ProcessSlot; 3],
    cells: Vec<Cell>,
    /// The activation of each grain that messages reach.
    current: [Option<usize>; 4],
    /// For each idempotency key that a client still retries, the target grain.
    unanswered: BTreeMap<usize, usize>,
    last_read: [Option<u64>; 4],
    oracle: Oracle,
    violation: Option<Violation>,
    storage: Storage,
    sweeps: Vec<Sweep>,
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    is_faulty: bool,
    /// The backend reports the positions of appended rows, and has secondary indexes.
    has_shortcuts: bool,
    /// The backend has an old snapshot. It may outlast the faults.
    has_snapshot: bool,
    /// The disk is full until this time.
    full_until: u64,
    report: Report,
    logs: bool,
}

/// The fault probabilities of a history. Each is zero in some histories, so that one fault does not mask another.
#[derive(Debug)]
struct Faults {
    /// Before each effect.
    crash: f64,
    /// For each turn.
    method: f64,
    deletion: f64,
    /// The turn sends more calls than fit in a page.
    burst: f64,
    /// For each call.
    poison: f64,
    /// For each operation.
    storage: f64,
    lost_wake: f64,
    late_wake: f64,
    /// Ten times a second.
    restart: f64,
    deactivation: f64,
    overlap: f64,
    full_disk: f64,
    operator: f64,
    /// An old snapshot appears or is released.
    snapshot: f64,
}

#[derive(Debug, Clone, Copy)]
struct ProcessSlot {
    id: MemberId,
    skew: i64,
    /// The process restarts as soon as its activations have stopped.
    is_leaving: bool,
}

/// A sweeper or an upkeep job, running on a process.
struct Sweep {
    slot: u8,
    duty: Duty,
    process: usize,
    /// `None` from the time its process stops until its next tick.
    machine: Option<SweepMachine>,
    is_waiting: bool,
}

#[derive(Clone, Copy)]
enum Duty {
    Sweeper(SweptRows),
    Upkeep(Job),
}

enum SweepMachine {
    Sweeper(Box<Sweeper>),
    Upkeep(Box<Upkeep>),
}

enum Event {
    /// Generates load and faults ten times a second, until the faults stop.
    Disturb,
    Tick,
    Deliver(usize, Mail),
    Input(usize, Input),
    EndTurn(usize, Caller, Option<usize>),
    EndSave(usize),
    RepeatRead(usize, Caller),
    Drain(usize),
    /// An operation reaches the storage backend.
    Query(Owner, Query),
    /// The response to an operation arrives.
    Answer(Owner, io::Answer),
    LateCommit(Write<Statement>),
    Operator(Write<Statement>),
}

impl Faults {
    fn draw(random: &mut StdRng) -> Self {
        let mut draw = |share, most: f64| if random.random_bool(share) { random.random_range(0.0..most) } else { 0.0 };
        Self {
            crash: draw(0.5, 0.01),
            method: draw(0.6, 0.3),
            deletion: draw(0.25, 0.06),
            burst: draw(0.15, 0.1),
            operator: draw(0.3, 0.5),
            poison: draw(0.1, 0.1),
            storage: draw(0.8, 0.25),
            lost_wake: draw(0.5, 1.0),
            restart: draw(0.5, 0.2),
            deactivation: draw(0.5, 0.3),
            overlap: draw(0.3, 0.1),
            full_disk: draw(0.3, 0.03),
            late_wake: draw(0.4, 0.5),
            snapshot: draw(0.3, 0.05),
        }
    }
}

impl World {
    pub(super) fn new(seed: u64, defect: Option<Defect>, logs: bool) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let faults = Faults::draw(&mut random);
        let skew = [0, 0, 300, 300, 3_000, 120_000][random.random_range(0..6)];
        let process = |_| ProcessSlot {
            id: MemberId::new(random.random()),
            skew: random.random_range(-skew..=skew),
            is_leaving: false,
        };
        let processes = std::array::from_fn(process);
        let report =
            Report { violation: None, trace: 0, turns: 0, calls: 0, crashes: 0, late_commits: 0, log: Vec::new() };
        let mut world = Self {
            names: [2, 6, 200][random.random_range(0..3)],
            load: [0.1, 0.4][random.random_range(0..2)],
            has_shortcuts: random.random_bool(0.8),
            has_snapshot: random.random_bool(0.4),
            is_struct: [false, true, random.random_bool(0.5), false],
            random,
            now: START,
            faults,
            defect,
            processes,
            cells: Vec::new(),
            current: [None; 4],
            unanswered: BTreeMap::new(),
            last_read: [None; 4],
            oracle: Oracle::new(skew.cast_unsigned()),
            violation: None,
            storage: Storage::default(),
            sweeps: Vec::new(),
            events: BTreeMap::new(),
            scheduled: 0,
            is_faulty: true,
            full_until: 0,
            report,
            logs,
        };

        let mut slots: Vec<_> = world.oracle.grains.iter().map(keys::slot).collect();
        if world.random.random_bool(0.3) {
            slots.push(world.plant_legacy_rows());
        }
        world.add_sweeps(slots);
        world
    }

    fn add_sweeps(&mut self, mut slots: Vec<u8>) {
        slots.sort_unstable();
        slots.dedup();
        // While members disagree, a slot has two owners.
        let owners = if self.faults.overlap > 0.0 { 2 } else { 1 };
        for slot in slots.repeat(owners) {
            let sweep = |duty| Sweep { slot, duty, process: 0, machine: None, is_waiting: false };
            self.sweeps.extend(SweptRows::ALL.map(Duty::Sweeper).map(sweep));
            self.sweeps.push(sweep(Duty::Upkeep(Job::Answers { retention: Duration::from_millis(DAY) })));
            self.sweeps.extend(Job::CALLS.map(Duty::Upkeep).map(sweep));
        }
    }

    pub(super) fn run(mut self) -> Report {
        self.schedule(0, Event::Disturb);
        self.schedule(0, Event::Tick);
        self.run_until(START + FAULT_PHASE, |_| false);

        self.is_faulty = false;
        // Late commits are applied.
        self.run_until(self.now + io::MAX_LATENESS, |_| false);
        self.drain_inboxes();
        // Beside an old snapshot, overdue calls and fallbacks may wait for hours.
        self.has_snapshot = false;
        self.drain(|world| world.oracle.pending(|call| call.target != BROKEN).map(|call| format!("call {call}")));
        self.drain(|world| world.unanswered.first_key_value().map(|(key, _)| format!("the call with key {key}")));
        self.drain_reads();

        self.now += DAY + 10 * 60 * 1_000;
        self.drain(|world| world.oracle.pending(|_| true).map(|call| format!("call {call}")));
        self.drain(|world| world.leftover_row(is_receipt));
        if self.leftover_row(|_| false).is_some() {
            self.now += DAY + wall_time::millis(RECEIPT_LIFETIME) + 10 * 60 * 1_000;
            self.drain(|world| world.leftover_row(|_| false));
        }

        let turns = self.oracle.turns.iter().filter(|turn| turn.is_stored).count();
        Report { violation: self.violation, turns, calls: self.oracle.sent, ..self.report }
    }

    /// Runs until a read of each grain with state has found the stored state.
    fn drain_reads(&mut self) {
        self.last_read = [None; 4];
        let is_stale = |world: &Self, grain: &usize| world.last_read[*grain] != Some(world.oracle.counts[*grain]);
        self.drain(|world| {
            (0..RELAY).find(|grain| is_stale(world, grain)).map(|grain| format!("a read of grain {grain}"))
        });
    }

    /// A row that must not remain once all work has drained.
    fn leftover_row(&self, may_remain: fn(&[u8]) -> bool) -> Option<String> {
        let tables = [Table::Inbox, Table::Schedule, Table::Due, Table::Answers];
        let key = self.storage.rows.keys().find(|key| !may_remain(key) && tables.iter().any(|table| table.has(key)))?;
        Some(format!("the row {}", key.escape_ascii()))
    }

    fn schedule(&mut self, after: u64, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + after, self.scheduled), event);
    }

    /// Draws whether a fault occurs. Always `false` once the faults have stopped.
    fn happens(&mut self, probability: f64) -> bool {
        self.is_faulty && probability > 0.0 && self.random.random_bool(probability)
    }

    fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    const fn clock(&self, process: usize) -> u64 {
        self.now.saturating_add_signed(self.processes[process].skew)
    }

    fn machine_clock(&self, process: usize) -> u64 {
        self.clock(process) + if self.has(Defect::EarlyClock) { 1_000 } else { 0 }
    }

    fn check(&mut self, checked: Checked) {
        if let Err((rule, what)) = checked
            && self.violation.is_none()
        {
            self.log(|| format!("{rule}: {what}"));
            self.violation = Some(Violation { at: Timestamp::from_millis(self.now - START), rule, what });
        }
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        if self.logs {
            self.report.log.push(format!("{:>8} {}", self.now - START, line()));
        }
    }

    fn wake(&mut self, grain: &ClusterIdentity, due: Due) {
        let longest = if self.happens(self.faults.late_wake) { 1_500 } else { 5 };
        let grain = self.oracle.grains.iter().position(|other| other == grain);
        let latency = self.random.random_range(0..longest);
        if let Some(grain) = grain
            && !self.happens(self.faults.lost_wake)
        {
            self.schedule(latency, Event::Deliver(grain, Mail::Wake(due)));
        }
    }

    fn send_read(&mut self, latency: u64, grain: usize) {
        self.schedule(latency, Event::Deliver(grain, Mail::Request(GrainRequest::Read(self.oracle.answered[grain]))));
    }

    /// Kills a process, and starts another one in its place.
    fn crash(&mut self, process: usize) {
        self.log(|| format!("process {process} is killed"));
        self.report.crashes += 1;
        for cell in self.cells.iter_mut().filter(|cell| cell.process == process && cell.machine.is_some()) {
            for call in &cell.marked {
                self.oracle.calls[*call].chargeable_crashes += 1;
            }
            cell.machine = None;
        }
        self.restart(process);
    }

    fn restart(&mut self, process: usize) {
        self.processes[process] =
            ProcessSlot { id: MemberId::new(self.random.random()), is_leaving: false, ..self.processes[process] };
        for sweep in self.sweeps.iter_mut().filter(|sweep| sweep.process == process) {
            sweep.machine = None;
        }
    }

    /// Checks that the calls now in the inboxes are found without a pass over all rows, which an old snapshot delays.
    fn drain_inboxes(&mut self) {
        let inboxes = self.oracle.grains[..BROKEN].iter().map(|grain| Table::Inbox.of_grain(grain));
        let rows: Vec<_> = inboxes.flat_map(|inbox| Entry::all(self.storage.scan(&inbox, 1))).collect();
        let left = |world: &Self| rows.iter().find(|entry| world.storage.rows.contains_key(&entry.key));
        self.run_until(self.now + INBOX_TIMEOUT, |world| left(world).is_none());
        if let Some(entry) = left(self) {
            self.check(Err(("T7", format!("{entry:?} is not found"))));
        }
    }

    /// Runs until `left` reports no remaining work.
    fn drain(&mut self, left: impl Fn(&Self) -> Option<String>) {
        self.run_until(self.now + DRAIN_TIMEOUT, |world| left(world).is_none());
        if let Some(left) = left(self) {
            self.check(Err(("T7", format!("{left} is stuck"))));
        }
    }

    /// Runs until `end`, or until `is_done`, which is checked after each tick.
    fn run_until(&mut self, end: u64, is_done: impl Fn(&Self) -> bool) {
        let mut has_ticked = true;
        while self.violation.is_none()
            && self.now < end
            && !(has_ticked && is_done(self))
            && let Some(((time, _), event)) = self.events.pop_first()
        {
            self.now = self.now.max(time);
            has_ticked = matches!(event, Event::Tick);
            if let Some(cell) = self.dispatch(event) {
                self.step(cell);
            }
        }
    }

    /// Returns the activation that may continue.
    fn dispatch(&mut self, event: Event) -> Option<usize> {
        match event {
            Event::Disturb if self.is_faulty => self.disturb(),
            Event::Disturb => {}
            Event::Tick => self.tick(),
            Event::Deliver(grain, mail) => {
                let cell = self.route(grain)?;
                self.deliver(cell, mail);
                return Some(cell);
            }
            Event::Input(cell, input) => {
                self.handle(cell, input);
                return Some(cell);
            }
            Event::EndTurn(cell, caller, call) => {
                self.cells[cell].machine.as_ref()?;
                self.end_turn(cell, caller, call);
                return Some(cell);
            }
            Event::EndSave(cell) => {
                self.end_save(cell);
                return Some(cell);
            }
            Event::RepeatRead(cell, caller) => {
                self.read(cell, caller);
                return Some(cell);
            }
            Event::Drain(cell) => {
                self.cells[cell].is_draining = true;
                return Some(cell);
            }
            Event::Operator(write) => {
                self.commit_at_once(&write);
            }
            Event::Query(owner, query) => self.execute(owner, query),
            Event::Answer(owner, answer) => return self.answer(owner, answer),
            Event::LateCommit(write) => self.report.late_commits += usize::from(self.commit_at_once(&write)),
        }
        None
    }

    /// The activation that receives a message.
    fn route(&mut self, grain: usize) -> Option<usize> {
        // Some nodes still call an activation that others consider stopped.
        let former = self.cells.iter().position(|cell| cell.grain == grain && cell.machine.is_some());
        former.filter(|_| self.random.random_bool(0.5)).or_else(|| self.activate(grain))
    }

    fn disturb(&mut self) {
        self.schedule(100, Event::Disturb);
        let grain = self.random.random_range(0..BROKEN);
        let process = self.random.random_range(0..self.processes.len());

        let has_requests = self.random.random_bool(self.load);
        // Requests come in bursts, so that they share commits.
        let burst = [1, 1, 4][self.random.random_range(0..3)];
        if has_requests {
            for _ in 0..burst {
                self.send_request(grain);
            }
        }

        self.disturb_activation(grain);
        if self.happens(self.faults.restart) {
            self.begin_leaving(process);
        }
        if self.happens(self.faults.operator) {
            self.retry_failing_call();
        }
        self.has_snapshot ^= self.happens(self.faults.snapshot);
        if self.happens(self.faults.full_disk) {
            self.full_until = self.now + self.random.random_range(0..8_000);
        }
    }

    fn send_request(&mut self, grain: usize) {
        let request = match self.random.random_range(0..10) {
            0..2 => GrainRequest::Read(self.oracle.answered[grain]),
            2 if self.is_struct[grain] => GrainRequest::ChangeInMemory,
            2 if grain != RELAY => GrainRequest::Save,
            2..6 => GrainRequest::Turn,
            _ => GrainRequest::Keyed(self.scheduled as usize),
        };
        let copies = if let GrainRequest::Keyed(key) = request {
            self.unanswered.insert(key, grain);
            self.random.random_range(1..3)
        } else {
            1
        };
        for _ in 0..copies {
            let latency = self.random.random_range(0..30);
            self.schedule(latency, Event::Deliver(grain, Mail::Request(request)));
        }
    }

    /// May deactivate the grain, or let its next activation overlap with the current one.
    fn disturb_activation(&mut self, grain: usize) {
        let Some(cell) = self.current[grain] else { return };
        if self.happens(self.faults.deactivation) {
            self.schedule(0, Event::Drain(cell));
        } else if self.happens(self.faults.overlap) {
            let lasts = self.random.random_range(0..3_000);
            self.current[grain] = None;
            self.schedule(lasts, Event::Drain(cell));
        }
    }

    fn begin_leaving(&mut self, process: usize) {
        self.processes[process].is_leaving = true;
        for cell in 0..self.cells.len() {
            if self.cells[cell].process == process && self.cells[cell].machine.is_some() {
                self.schedule(0, Event::Drain(cell));
            }
        }
    }

    /// An operator retries a failing call immediately, based on a listing that may be stale.
    fn retry_failing_call(&mut self) {
        let rows = [Table::Inbox, Table::Schedule].map(|table| self.storage.scan(&table.all(), usize::MAX)).concat();
        let is_failing = |entry: &Entry| entry.status(self.now) == DurableCallStatus::Failing;
        if let Some(entry) = Entry::all(rows).find(is_failing) {
            let write = Write { state: None, rows: entry.retry(self.now), statements: Vec::new() };
            if let Some(call) = number_of(&entry.call).filter(|_| entry.call.next > self.now) {
                self.oracle.calls[call].has_failed = true;
            }
            let latency = self.random.random_range(0..2_000);
            self.schedule(latency, Event::Operator(write));
        }
    }

    fn tick(&mut self) {
        let pause = self.random.random_range(500..=1_000);
        self.schedule(pause, Event::Tick);
        for process in 0..self.processes.len() {
            let has_cells = self.cells.iter().any(|cell| cell.process == process && cell.machine.is_some());
            if self.processes[process].is_leaving && !has_cells {
                self.restart(process);
            }
        }
        for (key, grain) in self.unanswered.clone() {
            self.schedule(0, Event::Deliver(grain, Mail::Request(GrainRequest::Keyed(key))));
        }
        if pause % 4 == 0 {
            for grain in 0..RELAY {
                self.send_read(0, grain);
            }
        }
        for number in 0..self.sweeps.len() {
            self.tick_sweep(number);
        }
    }

    fn tick_sweep(&mut self, number: usize) {
        let Sweep { slot, duty, is_waiting, .. } = self.sweeps[number];
        if is_waiting || self.has(if matches!(duty, Duty::Upkeep(_)) { Defect::NoUpkeep } else { Defect::NoSweeper }) {
            return;
        }
        if self.sweeps[number].machine.is_none() {
            let machine = match duty {
                Duty::Upkeep(job) => SweepMachine::Upkeep(Box::new(Upkeep::new(job, slot, self.random.random()))),
                Duty::Sweeper(rows) => SweepMachine::Sweeper(Box::new(Sweeper::new(rows, slot))),
            };
            self.sweeps[number].machine = Some(machine);
            self.sweeps[number].process = self.random.random_range(0..self.processes.len());
        }
        self.sweep(number, Response::Tick(self.horizon()));
    }

    fn sweep(&mut self, number: usize, response: Response) {
        let now = self.machine_clock(self.sweeps[number].process);
        let mut out = Outbox::new();
        let ahead = if self.has(Defect::EarlyExpiry) { DAY } else { 0 };
        let sweep = &mut self.sweeps[number];
        sweep.is_waiting = false;
        match &mut sweep.machine {
            Some(SweepMachine::Sweeper(sweeper)) => sweeper.handle(now, response, &mut out),
            Some(SweepMachine::Upkeep(upkeep)) => upkeep.handle(now + ahead, response, &mut out),
            None => {}
        }
        for request in out.drain_effects() {
            let query = match request {
                SweepRequest::Wake(grain, due) => {
                    self.wake(&grain, due);
                    continue;
                }
                SweepRequest::Scan(ranges, limit) => Query::scan(None, ranges, limit),
                SweepRequest::ScanIndex(scan) => Query::Index(scan),
                SweepRequest::Load(record) => Query::Record(record),
                SweepRequest::Commit(Write { state, rows, .. }) => {
                    Query::Commit(Write { state, rows, statements: Vec::new() })
                }
            };
            self.sweeps[number].is_waiting = true;
            self.ask(Owner::Sweep(number), query);
        }
    }
}

fn is_receipt(key: &[u8]) -> bool {
    matches!(keys::classify(key), Some((_, keys::RowKind::Answer { method: RECEIPT })))
}
