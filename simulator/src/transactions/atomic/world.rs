//! The event loop: clients, the network, and the faults of activations.

mod activation;
mod io;
mod participant;

use std::collections::BTreeMap;

use gristmill_core::Timestamp;
use gristmill_core::transaction::atomic::{self, Mode};
use gristmill_messages::ClusterIdentity;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::io::{Query, Response};
use super::cell::{Cell, Input, Mail, Message, Sender};
use super::oracle::{GRAINS, Method, Oracle, Reply};
use super::{Defect, Report};
use crate::check::violation::Violation;
use crate::transactions::oracle::Checked;
use crate::transactions::storage::Storage;

/// How long clients begin calls and faults happen.
const FAULT_PHASE: u64 = 10_000;

/// The time limit for the remaining calls.
const DRAIN_TIMEOUT: u64 = 120_000;

/// How long a client waits for an attempt.
const DEADLINE: u64 = 3_000;

pub(super) struct World {
    random: StdRng,
    now: u64,
    faults: Faults,
    is_faulty: bool,
    defect: Option<Defect>,
    /// The probability of a new call. Under low load, no later commit hides the effect of a late one.
    load: f64,
    grains: [ClusterIdentity; GRAINS],
    cells: Vec<Cell>,
    /// The activation of each grain whose member holds the lease.
    current: [Option<usize>; GRAINS],
    /// The attempts that clients wait for, with their counts.
    in_flight: BTreeMap<usize, u32>,
    storage: Storage,
    oracle: Oracle,
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    report: Report,
    logs: bool,
}

/// The fault probabilities of a history. Each is zero in some histories, so that one fault does not mask another.
#[derive(Debug)]
struct Faults {
    /// Before each effect.
    crash: f64,
    /// For each operation.
    storage: f64,
    /// For each message.
    loss: f64,
    delay: f64,
    /// Ten times a second.
    deactivation: f64,
    forced_stop: f64,
    eviction: f64,
}

enum Event {
    /// Generates load and faults ten times a second, until the faults stop.
    Disturb,
    /// A client sends the attempt with this count of a call.
    Attempt(usize, u32),
    Read(usize),
    Deliver(usize, Mail),
    /// The answer to an attempt arrives.
    Reply(Sender, usize, Reply),
    WaitLimit(usize, usize),
    EndMethod(usize),
    Input(usize, Input),
    Crash(usize),
    /// An operation of an activation reaches the storage backend.
    Query(usize, Query),
    Response(usize, Response),
}

impl Faults {
    fn draw(random: &mut StdRng) -> Self {
        let mut draw = |share, most: f64| if random.random_bool(share) { random.random_range(0.0..most) } else { 0.0 };
        Self {
            crash: draw(0.6, 0.03),
            storage: draw(0.7, 0.3),
            loss: draw(0.5, 0.1),
            delay: draw(0.7, 0.3),
            deactivation: draw(0.4, 0.3),
            forced_stop: draw(0.3, 0.2),
            eviction: draw(0.5, 0.4),
        }
    }
}

impl World {
    pub(super) fn new(seed: u64, defect: Option<Defect>, logs: bool) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        Self {
            faults: Faults::draw(&mut random),
            load: [0.1, 0.3, 0.8][random.random_range(0..3)],
            random,
            now: 0,
            is_faulty: true,
            defect,
            grains: std::array::from_fn(|grain| ClusterIdentity::new("account", grain.to_string())),
            cells: Vec::new(),
            current: [None; GRAINS],
            in_flight: BTreeMap::new(),
            storage: Storage::default(),
            oracle: Oracle::new(),
            events: BTreeMap::new(),
            scheduled: 0,
            report: Report::default(),
            logs,
        }
    }

    pub(super) fn run(mut self) -> Report {
        self.schedule(0, Event::Disturb);
        self.run_until(FAULT_PHASE);
        self.is_faulty = false;
        self.run_until(FAULT_PHASE + DRAIN_TIMEOUT);

        if let Some(cell) = self.cells.iter().position(Cell::is_blocked) {
            self.check(Err(("A9", format!("cell {cell} is blocked"))));
        }
        if let Some(call) = self.oracle.calls.iter().find(|call| call.has_key && call.answer.is_none()) {
            self.check(Err(("A9", format!("{call:?} has no answer"))));
        }

        let calls = self.oracle.calls.iter().filter(|call| call.is_atomic);
        let refusals = calls.clone().filter(|call| matches!(call.answer, Some(Reply::Refused(_)))).count();
        Report { calls: calls.filter(|call| call.is_stored()).count(), refusals, ..self.report }
    }

    fn run_until(&mut self, end: u64) {
        while self.report.violation.is_none()
            && self.now < end
            && let Some(((time, _), event)) = self.events.pop_first()
        {
            self.now = time;
            if let Some(cell) = self.dispatch(event) {
                self.step(cell);
            }
        }
    }

    /// Returns the activation that may continue.
    fn dispatch(&mut self, event: Event) -> Option<usize> {
        match event {
            Event::Disturb => self.disturb(),
            Event::Attempt(call, count) => self.send_attempt(call, count),
            Event::Read(grain) => self.read(grain),
            Event::Deliver(grain, mail) => return self.deliver(grain, mail),
            Event::Reply(Sender::Client, attempt, reply) => self.receive_reply(attempt, reply),
            Event::Reply(Sender::Cell(cell), attempt, reply) => {
                self.receive_answer(cell, attempt, reply);
                return Some(cell);
            }
            Event::WaitLimit(cell, attempt) => {
                self.reach_wait_limit(cell, attempt);
                return Some(cell);
            }
            Event::EndMethod(cell) => {
                self.end_part(cell);
                return Some(cell);
            }
            Event::Input(cell, input) => {
                self.handle(cell, input);
                return Some(cell);
            }
            Event::Crash(cell) => self.crash(cell),
            Event::Query(cell, query) => self.execute(cell, query),
            Event::Response(cell, response) => {
                self.respond(cell, response);
                return Some(cell);
            }
        }
        None
    }

    fn disturb(&mut self) {
        if !self.is_faulty {
            return;
        }
        self.schedule(100, Event::Disturb);
        if self.random.random_bool(self.load) {
            self.begin_call();
        }

        let grain = self.random.random_range(0..GRAINS);
        let after = self.random.random_range(0..100);
        self.schedule(after, Event::Read(grain));
        if self.random.random_bool(self.load / 2.0) {
            let latency = self.random.random_range(0..40);
            self.schedule(latency, Event::Deliver(grain, Mail::Turn));
        }

        let Some(cell) = self.current[grain] else { return };
        if self.happens(self.faults.deactivation) {
            self.drain(cell);
        } else if self.happens(self.faults.forced_stop) {
            self.stop(cell);
        } else if self.happens(self.faults.eviction) {
            let lasts = self.random.random_range(0..3_000);
            self.log(|| format!("cell {cell} is evicted"));
            self.current[grain] = None;
            self.schedule(lasts, Event::Crash(cell));
        }
    }

    fn begin_call(&mut self) {
        let mut grains: Vec<_> = (0..GRAINS).collect();
        grains.shuffle(&mut self.random);
        grains.truncate(self.random.random_range(1..=GRAINS).max(self.random.random_range(1..=2)));
        if !self.has(Defect::ArgumentOrder) {
            let identities: Vec<_> = grains.iter().map(|grain| &self.grains[*grain]).collect();
            grains = atomic::order(&identities).unwrap_or_default().into_iter().map(|index| grains[index]).collect();
        }

        let only_reads = self.random.random_bool(0.25);
        let mut draw_method = || match self.random.random_range(0..if only_reads { 5 } else { 25 }) {
            0..3 => Method::Read,
            3..6 => Method::Check,
            6..14 => Method::Deposit,
            14..24 => Method::Withdraw,
            _ => Method::Violate,
        };
        let parts: Vec<_> = grains.into_iter().map(|grain| (grain, draw_method())).collect();
        let has_key = parts.iter().any(|(_, method)| method.is_change()) && self.random.random_bool(0.7);
        let call = self.oracle.begin_call(parts, true, has_key);

        let latency = self.random.random_range(0..30);
        self.schedule(latency, Event::Attempt(call, 1));
        if has_key && self.random.random_bool(0.3) {
            let latency = self.random.random_range(0..600);
            self.schedule(latency, Event::Attempt(call, 1));
        }
    }

    fn send_attempt(&mut self, number: usize, count: u32) {
        let attempt = self.oracle.begin_attempt(number);
        let call = &self.oracle.calls[number];
        let mode = if call.has_change() { Mode::Commit } else { Mode::Read };
        let first = call.parts[0].0;
        self.log(|| format!("attempt {attempt} of call {number} begins"));
        self.in_flight.insert(attempt, count);
        // Without a record, nothing excludes a refusal that an overlapping activation stores under the other key.
        let owns_key = self.oracle.had_record(number, first) && self.random.random_bool(0.5);
        let message =
            Message { attempt, count, mode, position: 0, owns_key, writes: Vec::new(), sender: Sender::Client };
        self.transmit(Event::Deliver(first, Mail::Part(message)));
        self.schedule(DEADLINE, Event::Reply(Sender::Client, attempt, Reply::Unknown));
    }

    fn receive_reply(&mut self, attempt: usize, reply: Reply) {
        let Some(count) = self.in_flight.remove(&attempt) else { return };
        self.log(|| format!("attempt {attempt} ends with {reply:?}"));
        let checked = self.oracle.answered(attempt, reply);
        self.check(checked);

        let number = self.oracle.call_of(attempt);
        let call = &self.oracle.calls[number];
        let is_idempotent = call.has_key || !call.has_change();
        if reply == Reply::Aborted || reply == Reply::Unknown && is_idempotent {
            let backoff = self.random.random_range(0..50 << count.min(5));
            self.schedule(backoff, Event::Attempt(number, count + 1));
        } else {
            for (grain, _) in call.parts.clone() {
                self.schedule(0, Event::Read(grain));
            }
        }
    }

    /// Sends a message over the network.
    fn transmit(&mut self, event: Event) {
        let latency = self.latency();
        if !self.happens(self.faults.loss) {
            self.schedule(latency, event);
        }
    }

    fn latency(&mut self) -> u64 {
        let longest = if self.happens(self.faults.delay) { 600 } else { 6 };
        self.random.random_range(0..longest)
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

    fn check(&mut self, checked: Checked) {
        if let Err((rule, what)) = checked
            && self.report.violation.is_none()
        {
            self.log(|| format!("{rule}: {what}"));
            self.report.violation = Some(Violation { at: Timestamp::from_millis(self.now), rule, what });
        }
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        if self.logs {
            self.report.log.push(format!("{:>8} {}", self.now, line()));
        }
    }
}
