//! Draws the scenario of a seed. It leaves out what no design could serve, and the known limitations of admission
//! control. `docs/internals/workloads.md` lists both.

mod beginnings;
mod tenants;

use std::time::Duration;

use gristmill_testkit::internal::Action;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use crate::database::QUERY_CONNECTIONS;
use crate::form::{Flood, Form, Lazy};
use crate::scenario::{
    Arrivals, CHEAP_READS, Callers, Delay, Deploy, Fault, FaultKind, NEVER, RECOVERY, REPORT_RECOVERY, SECOND,
    Scenario, Speed, Traffic,
};

const HEALTHY: [Form; 16] = [
    Form::Keyed,
    Form::Plain,
    Form::First,
    Form::Atomic,
    Form::Durable,
    Form::Scheduled,
    Form::Published,
    Form::Queued,
    Form::Read,
    Form::FirstRead,
    Form::WriteBehind,
    Form::Hit(Lazy::MemoryChange),
    Form::Hit(Lazy::KeyedMemoryChange),
    Form::Hit(Lazy::StoredChange),
    Form::Hit(Lazy::Read),
    Form::Hit(Lazy::Sender),
];

const FLOODS_OF_QUERIES: [Form; 5] = [
    Form::Flood(Flood::Query),
    Form::Flood(Flood::TwoQueries),
    Form::Flood(Flood::Audit),
    Form::Flood(Flood::AtomicAudit),
    Form::Miss(Lazy::MemoryChange),
];

const TIMEOUTS: [u64; 7] = [400, 1_000, 2_500, 5_000, 5_000, 5_000, 30_000];

/// The rate of calls that write nothing.
const FREE_CALLS_PER_SECOND: f64 = 10.0;

/// The rows that a member with background work keeps in flight. An import has larger commits.
const ROWS_IN_FLIGHT: u32 = 20;
const ROWS_IN_FLIGHT_WITH_IMPORT: u32 = 40;

/// The part of a timeout that a round trip needs beside a flood of calls.
const FLOOD_TIMEOUT: Duration = Duration::from_secs(2);

/// A brief fault begins this much later beside a flood.
const FLOOD_ONSET: Duration = Duration::from_secs(4);

const DEPLOYS: [Action; 4] = [Action::RollingRestart, Action::Surge, Action::ScaleOut, Action::RestartAll];
const DEPLOYS_WITH_SEEDS: [Action; 3] = [Action::LateNetwork, Action::RecycledAddress, Action::ForeignSeed];

/// The time that a member may need to leave, to join, or both.
const MEMBER_CHANGE: Duration = Duration::from_secs(5);

/// The same for all members at once. The longest warm-up exceeds it.
const COLD_START: Duration = Duration::from_secs(10);
const LONG_WARM_UP: Duration = Duration::from_secs(12);

struct Generator {
    random: Xoshiro256PlusPlus,
    scenario: Scenario,
}

pub(crate) fn draw(seed: u64) -> Scenario {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let members = *[1, 1, 2, 3].choose(&mut random).unwrap();
    let speed = Speed {
        rows_per_second: random.random_range(150..250) + 50 * members as u32,
        latency: Duration::from_millis(*[0, 0, 0, 20, 100].choose(&mut random).unwrap()),
        has_batches: random.random(),
        reads_per_row: CHEAP_READS,
    };
    let callers = if random.random_ratio(1, 3) { Callers::Client } else { Callers::Member };
    let mut generator = Generator { random, scenario: Scenario::new(members, callers, speed) };
    if seed.is_multiple_of(8) {
        generator.add_tenants();
        return generator.scenario;
    }
    if seed % 8 == 2 {
        generator.add_deploy();
        generator.add_healthy_traffic();
    } else if matches!(seed % 16, 5 | 14) {
        generator.add_beginnings();
    } else if seed % 32 == 11 {
        generator.add_slow_standby();
    } else {
        generator.add_healthy_traffic();
        generator.add_faults();
    }
    generator.choose_timeouts();
    generator.choose_length();
    generator.scenario
}

impl Generator {
    /// Together, it needs at most a third of the capacity.
    fn add_healthy_traffic(&mut self) {
        let mut forms = HEALTHY.to_vec();
        forms.shuffle(&mut self.random);
        forms.truncate(self.random.random_range(1..=5));
        if forms.contains(&Form::Hit(Lazy::Sender)) {
            forms.push(Form::Miss(Lazy::Sender));
        }
        let writers = forms.iter().filter(|form| form.rows() > 0).count();
        let rows_per_second = f64::from(self.scenario.speed.rows_per_second) / 3.0 / writers as f64;
        for form in forms {
            let per_second = match form.rows() {
                0 => FREE_CALLS_PER_SECOND,
                // One member runs all jobs of a queue, and shares its part of the database with an import.
                rows if form == Form::Queued => rows_per_second / f64::from(2 * rows * self.scenario.members as u32),
                rows => rows_per_second / f64::from(rows),
            };
            let bursts = Arrivals::Bursts(self.milliseconds(500, 3_000).max(SECOND.div_f64(per_second)));
            let arrivals = self.pick(&[Arrivals::Even, Arrivals::Random, bursts]);
            self.scenario.healthy.push(Traffic::new(form, arrivals, per_second));
        }
    }

    /// The healthy calls of a method share their timeout with those of a fault.
    fn choose_timeouts(&mut self) {
        let sends_durable_calls = |fault: &Fault| match fault.kind {
            FaultKind::Flood(flood) => matches!(flood.form, Form::Durable | Form::Flood(Flood::Durable)),
            kind => matches!(kind, FaultKind::Import { has_jobs: false, .. }),
        };
        if self.scenario.faults.iter().any(sends_durable_calls) {
            // Background work gets half of the capacity, and the calls that send it get half of the rest.
            self.scenario.healthy.iter_mut().for_each(|traffic| traffic.per_second *= 0.5);
        }
        for position in 0..self.scenario.healthy.len() {
            let form = self.scenario.healthy[position].form;
            let shortest = self.shortest_timeout(form);
            let timeouts = TIMEOUTS.map(Duration::from_millis);
            let timeout = self.pick(&timeouts[timeouts.partition_point(|timeout| *timeout < shortest)..]);
            self.scenario.healthy[position].timeout = timeout;
            let of_faults = self.scenario.faults.iter_mut().filter_map(Fault::traffic_mut);
            of_faults.filter(|traffic| traffic.form.as_hit() == form).for_each(|traffic| traffic.timeout = timeout);
        }
    }

    /// The database serves in the order of arrival. So a round trip may wait for some commits of each member, for the
    /// bursts of all streams, and for the queue that a flood of calls keeps there.
    fn shortest_timeout(&self, form: Form) -> Duration {
        let Scenario { members, speed, .. } = self.scenario;
        let is_bulk = |fault: &Fault| matches!(fault.kind, FaultKind::Import { .. } | FaultKind::Erasure { .. });
        let has_import = self.scenario.faults.iter().any(is_bulk);
        let rows = if has_import { ROWS_IN_FLIGHT_WITH_IMPORT } else { ROWS_IN_FLIGHT };
        let round_trip = speed.latency + speed.row_time() * rows * members as u32;
        let bursts = if form.round_trips() == 0 { Duration::ZERO } else { self.scenario.time_of_bursts() };
        let behind_flood = if self.floods().next().is_some() { FLOOD_TIMEOUT } else { Duration::ZERO };
        let varying = self.scenario.faults.iter().find_map(|fault| match fault.kind {
            FaultKind::SlowCommits(delay) if delay.jitter > 0.0 => Some(2 * delay.longest()),
            _ => None,
        });
        (4 * round_trip + behind_flood + varying.unwrap_or_default()) * form.round_trips() + 4 * bursts
    }

    fn floods(&self) -> impl Iterator<Item = Traffic> {
        let floods = self.scenario.faults.iter().filter(|fault| matches!(fault.kind, FaultKind::Flood(_)));
        floods.filter_map(Fault::traffic)
    }

    /// One fault lasts, or one ends, or both. They affect different parts of the database.
    fn add_faults(&mut self) {
        let shape = self.random.random_range(0..3);
        if shape != 0 {
            let kind = self.lasting_fault();
            let start = self.milliseconds(1_000, 3_000);
            self.scenario.faults.push(Fault { kind, period: start..NEVER });
        }
        if shape != 1 {
            let (kind, length) = self.brief_fault();
            let after_onset = if self.floods().next().is_some() { FLOOD_ONSET } else { Duration::ZERO };
            let start = after_onset + self.milliseconds(3_000, 7_000);
            self.scenario.faults.push(Fault { kind, period: start..start + length });
        }
    }

    /// The callers run on a client, which no deploy restarts.
    fn add_deploy(&mut self) {
        self.scenario.members = self.random.random_range(3..=4);
        self.scenario.callers = Callers::Client;
        self.scenario.has_witness = self.random.random_ratio(1, 3);
        self.scenario.warm_up = self.pick(&[Duration::ZERO, 2 * SECOND, LONG_WARM_UP]);

        let Scenario { members, has_witness, warm_up, .. } = self.scenario;
        let with_seeds = if has_witness { &[][..] } else { &DEPLOYS_WITH_SEEDS };
        let action = self.pick(&[&DEPLOYS, with_seeds].concat());
        let duration = self.milliseconds(1_000, 8_000);
        let join = warm_up + MEMBER_CHANGE;
        let length = match action {
            // Members that start together have no warm-up.
            Action::RestartAll => COLD_START,
            Action::RollingRestart => join * members as u32,
            Action::Surge => join * (members as u32 + 1) + MEMBER_CHANGE,
            Action::ForeignSeed => join + MEMBER_CHANGE,
            Action::ScaleOut => join + duration + MEMBER_CHANGE,
            _ => join + duration + 3 * MEMBER_CHANGE,
        };
        let start = self.milliseconds(3_000, 7_000);
        let kind = FaultKind::Deploy(Deploy { action, duration });
        self.scenario.faults.push(Fault { kind, period: start..start + length });
    }

    /// A fast database has many calls in flight once its commits are slow, so the window has to open at once.
    fn add_slow_standby(&mut self) {
        self.scenario.speed.rows_per_second = 5_000;
        let form = self.pick(&[Form::Plain, Form::Keyed]);
        let arrivals = self.pick(&[Arrivals::Even, Arrivals::Random]);
        let per_second = self.random.random_range(100.0..200.0) * self.scenario.members as f64;
        self.scenario.healthy.push(Traffic::new(form, arrivals, per_second));

        let kind = FaultKind::SlowCommits(Delay::constant(self.milliseconds(600, 1_200)));
        let start = self.milliseconds(3_000, 7_000);
        self.scenario.faults.push(Fault { kind, period: start..start + 8 * SECOND });
    }

    fn lasting_fault(&mut self) -> FaultKind {
        match self.random.random_range(0..8) {
            0 | 1 => self.slow_queries(),
            2 => FaultKind::LockedTable(self.misses()),
            3 => self.locked_rows(),
            4 => FaultKind::Import { items: 10_000, has_jobs: self.random.random() },
            _ => {
                let flood = self.pick(&[Flood::Keyed, Flood::First, Flood::Atomic, Flood::Durable]);
                FaultKind::Flood(self.flood(Traffic::new(Form::Flood(flood), Arrivals::Random, 0.0)))
            }
        }
    }

    fn brief_fault(&mut self) -> (FaultKind, Duration) {
        let has = |is_kind: fn(&FaultKind) -> bool| self.scenario.faults.iter().any(|fault| is_kind(&fault.kind));
        let has_overload = has(|kind| matches!(kind, FaultKind::Flood(_) | FaultKind::Import { .. }));
        let has_queries = self.scenario.streams().iter().any(|stream| stream.traffic.runs_queries());
        let is_simple = |traffic: &&Traffic| matches!(traffic.form, Form::Keyed | Form::Atomic | Form::Durable);
        let spiking = self.scenario.healthy.iter().find(is_simple).copied();
        match (self.random.random_range(0..8), spiking) {
            (0..2, Some(traffic)) if !has_overload => {
                (FaultKind::Flood(self.flood(traffic)), self.milliseconds(1_000, 4_000))
            }
            (2, _) if !has_queries => (FaultKind::LockedTable(self.misses()), self.milliseconds(2_000, 10_000)),
            (3, _) if !has_overload => {
                let import = FaultKind::Import { items: self.random.random_range(20..80), has_jobs: true };
                (import, SECOND)
            }
            (4, _) if !has_overload => {
                (FaultKind::LowCapacity(self.random.random_range(4..10)), self.milliseconds(3_000, 8_000))
            }
            (choice, _) if choice % 3 != 0 && self.floods().next().is_none() => {
                let mut delay = Delay::constant(self.milliseconds(200, 1_200));
                if !has_overload {
                    delay.ramp = if self.random.random() { self.milliseconds(1_000, 10_000) } else { Duration::ZERO };
                    delay.jitter = self.pick(&[0.0, 0.0, 0.5]);
                }
                (FaultKind::SlowCommits(delay), delay.ramp + self.milliseconds(3_000, 12_000))
            }
            _ => (FaultKind::Stall, self.milliseconds(300, 2_800)),
        }
    }

    /// They need either a part of the connections, or several times as many.
    fn slow_queries(&mut self) -> FaultKind {
        let time = self.milliseconds(300, 1_500);
        let capacity = (QUERY_CONNECTIONS * self.scenario.members) as f64 / time.as_secs_f64();
        let traffic = if self.random.random() {
            let misses = self.misses();
            // They succeed, so their rows add to those of the healthy calls.
            let most = f64::from(self.scenario.speed.rows_per_second) / 20.0 / f64::from(misses.form.rows());
            Traffic { per_second: most.min(capacity / 4.0), ..misses }
        } else {
            let form = self.pick(&FLOODS_OF_QUERIES);
            Traffic::new(form, Arrivals::Random, 3.0 * capacity / f64::from(form.queries()))
        };
        FaultKind::SlowQueries { time, traffic }
    }

    /// Prefers a method that also has healthy calls.
    fn misses(&mut self) -> Traffic {
        let per_second = self.random.random_range(1.0..20.0);
        let of_healthy = self.scenario.healthy.iter().find_map(|traffic| match traffic.form {
            Form::Hit(Lazy::Sender) => None,
            Form::Hit(lazy) => Some(Traffic::new(Form::Miss(lazy), Arrivals::Random, per_second)),
            _ => None,
        });
        of_healthy.unwrap_or(Traffic::new(Form::Flood(Flood::Query), Arrivals::Random, per_second))
    }

    /// A part of the grains of healthy traffic is affected, if it has changes of one grain.
    fn locked_rows(&mut self) -> FaultKind {
        let is_simple = |traffic: &&Traffic| matches!(traffic.form, Form::Keyed | Form::Plain | Form::First);
        let fallback = Traffic::new(Form::Keyed, Arrivals::Random, 20.0);
        let traffic = *self.scenario.healthy.iter().find(is_simple).unwrap_or(&fallback);
        FaultKind::LockedRows(Traffic { per_second: traffic.per_second / 4.0, arrivals: Arrivals::Random, ..traffic })
    }

    fn flood(&mut self, traffic: Traffic) -> Traffic {
        let capacity = f64::from(self.scenario.speed.rows_per_second) / f64::from(traffic.form.rows());
        Traffic { per_second: self.random.random_range(2.0..4.0) * capacity, arrivals: Arrivals::Random, ..traffic }
    }

    /// Some runs continue until the problems must have ended too.
    fn choose_length(&mut self) {
        let end = |fault: &Fault| if fault.lasts() { fault.period.start + 5 * SECOND } else { fault.period.end };
        let last_end = self.scenario.faults.iter().map(end).max().unwrap();
        let lasts = self.scenario.faults.iter().any(Fault::lasts);
        let recovery = if !lasts && self.random.random() { REPORT_RECOVERY } else { RECOVERY };
        let queries: Duration = self.scenario.faults.iter().map(Fault::time_to_measure_queries).sum();
        self.scenario.length = last_end + recovery + queries + 5 * SECOND;
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        *values.choose(&mut self.random).unwrap()
    }

    fn milliseconds(&mut self, shortest: u64, longest: u64) -> Duration {
        Duration::from_millis(self.random.random_range(shortest..=longest))
    }
}
