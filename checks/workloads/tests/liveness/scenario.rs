//! What a run consists of: a cluster, its healthy traffic, and what goes wrong.

use std::ops::Range;
use std::time::Duration;

use gristmill_testkit::internal::Action;
use rand::{Rng, RngExt as _};
use serde::{Deserialize, Serialize};

use crate::form::{Form, Lazy};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The end of a fault that lasts for the whole run.
pub(crate) const NEVER: Duration = Duration::from_secs(3_600);

/// The value of [`Speed::reads_per_row`] unless loads are to be the limit.
pub(crate) const CHEAP_READS: u32 = 20;

/// The time after a fault within which the service has to be as before it.
pub(crate) const RECOVERY: Duration = Duration::from_secs(10);

/// The same for the problems of the admin API, which describe the last 15 s.
pub(crate) const REPORT_RECOVERY: Duration = Duration::from_secs(25);

#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) members: usize,
    pub(crate) has_witness: bool,
    pub(crate) warm_up: Duration,
    pub(crate) callers: Callers,
    pub(crate) speed: Speed,
    pub(crate) queues: Queues,
    pub(crate) healthy: Vec<Traffic>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) length: Duration,
}

/// The process that sends all calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Callers {
    Client,
    Member,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Speed {
    pub(crate) rows_per_second: u32,
    pub(crate) latency: Duration,
    /// A member's commits share transactions and end together, as on PostgreSQL.
    pub(crate) has_batches: bool,
    /// This many reads take as long as the write of a row.
    pub(crate) reads_per_row: u32,
}

#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Queues {
    /// The rate of each queue.
    pub(crate) steps_per_second: Option<u32>,
    pub(crate) healthy_jobs: HealthyJob,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HealthyJob {
    #[default]
    Step,
    /// It sleeps for days after its step.
    Sleeping,
    /// Its step succeeds at the second attempt.
    Retried,
}

/// Calls that never wait for an answer before they continue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Traffic {
    pub(crate) form: Form,
    pub(crate) arrivals: Arrivals,
    pub(crate) per_second: f64,
    pub(crate) timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrivals {
    Even,
    Random,
    /// All calls of this period arrive at once.
    Bursts(Duration),
}

#[derive(Debug, Clone)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) period: Range<Duration>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum FaultKind {
    /// No commit ends.
    Stall,
    /// Each commit takes longer, whatever its size.
    SlowCommits(Delay),
    /// Each row takes this many times as long, so that the healthy calls may exceed the capacity.
    LowCapacity(u32),
    /// Each query takes this long, and this traffic runs them.
    SlowQueries { time: Duration, traffic: Traffic },
    /// No query ends, and this traffic runs them.
    LockedTable(Traffic),
    /// The commits of this traffic never end.
    LockedRows(Traffic),
    /// This traffic needs several times the capacity. It may call the method of healthy traffic.
    Flood(Traffic),
    /// Durable calls reach this many new grains, which may then run a job.
    Import { items: u32, has_jobs: bool },
    /// Members join or restart. The period is the time that this may take.
    Deploy(Deploy),
    /// A tenant queues this many jobs in the grain that runs the healthy ones.
    Batch { jobs: u32, behaviour: Behaviour },
    /// An operator erases this many inactive grains that have a hook. The period is the time that this may take.
    Erasure { grains: u32 },
    /// Movable grains fail in `on_activate` during a scale-out.
    BrokenRooms(Defect),
}

/// Why rooms cannot start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Defect {
    /// Their matches are gone, and nobody calls them any more.
    Abandoned,
    /// They are still called, and fail only on the new members.
    BadVersion { is_transient: bool },
}

/// What the jobs of a batch do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Behaviour {
    /// They sleep for days after their step.
    Sleep,
    /// They are in the healthy queue, fail forever, and ask for a retry after this time.
    Fail(Duration),
    /// They are in the healthy queue, and repeat their step forever with this pause.
    Poll(Duration),
    /// One in this many kills its process, after its step has run for a time.
    Crash { one_in: u32, after: Duration },
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Deploy {
    pub(crate) action: Action,
    /// That of the simulation's fault.
    pub(crate) duration: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Delay {
    pub(crate) mean: Duration,
    /// The time over which it grows from zero.
    pub(crate) ramp: Duration,
    /// The fraction by which that of one commit may differ from the mean.
    pub(crate) jitter: f64,
}

/// The calls of healthy traffic or of a fault.
pub(crate) struct Stream<'a> {
    pub(crate) traffic: Traffic,
    pub(crate) fault: Option<&'a Fault>,
}

impl Scenario {
    /// A cluster with a witness, and nothing to do.
    pub(crate) const fn new(members: usize, callers: Callers, speed: Speed) -> Self {
        Self {
            members,
            has_witness: true,
            warm_up: Duration::ZERO,
            callers,
            speed,
            queues: Queues { steps_per_second: None, healthy_jobs: HealthyJob::Step },
            healthy: Vec::new(),
            faults: Vec::new(),
            length: Duration::ZERO,
        }
    }

    /// The healthy ones come first.
    pub(crate) fn streams(&self) -> Vec<Stream<'_>> {
        let healthy = self.healthy.iter().map(|&traffic| Stream { traffic, fault: None });
        let of_fault = |fault| Some(Stream { traffic: Fault::traffic(fault)?, fault: Some(fault) });
        healthy.chain(self.faults.iter().filter_map(of_fault)).collect()
    }

    pub(crate) fn needs_tables(&self) -> bool {
        self.streams().iter().any(|stream| {
            stream.traffic.runs_queries()
                || matches!(stream.traffic.form, Form::Hit(Lazy::MemoryChange | Lazy::KeyedMemoryChange))
        })
    }

    /// The defect of the rooms, if there are any.
    pub(crate) fn defect(&self) -> Option<Defect> {
        self.faults.iter().find_map(|it| if let FaultKind::BrokenRooms(defect) = it.kind { Some(defect) } else { None })
    }

    /// The time that the database needs for one burst of each healthy stream.
    pub(crate) fn time_of_bursts(&self) -> Duration {
        self.speed.row_time() * self.healthy.iter().map(|traffic| traffic.form.rows() * traffic.burst()).sum::<u32>()
    }

    /// The latency of the database. With batches, it also writes the healthy rows that have arrived within that time.
    pub(crate) fn time_of_batch(&self) -> Duration {
        let Speed { rows_per_second, latency, has_batches, .. } = self.speed;
        let rows: f64 = self.healthy.iter().map(|traffic| f64::from(traffic.form.rows()) * traffic.per_second).sum();
        if has_batches { latency.mul_f64(1.0 + rows / f64::from(rows_per_second)) } else { latency }
    }

    /// The scenarios with one stream or fault less.
    pub(crate) fn smaller(&self) -> Vec<Self> {
        let without = |part: usize| {
            let mut smaller = self.clone();
            match part.checked_sub(self.faults.len()) {
                None => drop(smaller.faults.remove(part)),
                Some(stream) => drop(smaller.healthy.remove(stream)),
            }
            smaller
        };
        (0..self.faults.len() + self.healthy.len()).map(without).collect()
    }
}

impl Speed {
    pub(crate) fn row_time(self) -> Duration {
        SECOND / self.rows_per_second
    }
}

impl Delay {
    pub(crate) const fn constant(mean: Duration) -> Self {
        Self { mean, ramp: Duration::ZERO, jitter: 0.0 }
    }

    pub(crate) fn longest(self) -> Duration {
        self.mean.mul_f64(1.0 + self.jitter)
    }

    /// `elapsed` is the time since the fault began.
    pub(crate) fn draw(self, elapsed: Duration, random: &mut impl Rng) -> Duration {
        let reached = if elapsed < self.ramp { elapsed.div_duration_f64(self.ramp) } else { 1.0 };
        self.mean.mul_f64(reached * (1.0 + self.jitter * random.random_range(-1.0..1.0)))
    }
}

impl Traffic {
    pub(crate) const fn new(form: Form, arrivals: Arrivals, per_second: f64) -> Self {
        Self { form, arrivals, per_second, timeout: DEFAULT_TIMEOUT }
    }

    pub(crate) const fn runs_queries(self) -> bool {
        self.form.queries() > 0
    }

    /// The calls that arrive at once.
    pub(crate) fn burst(self) -> u32 {
        match self.arrivals {
            Arrivals::Even | Arrivals::Random => 1,
            Arrivals::Bursts(period) => (self.per_second * period.as_secs_f64()).max(1.0) as u32,
        }
    }
}

impl Fault {
    pub(crate) const fn traffic(&self) -> Option<Traffic> {
        match self.kind {
            FaultKind::Stall | FaultKind::SlowCommits(_) | FaultKind::LowCapacity(_) => None,
            FaultKind::Import { .. } | FaultKind::Deploy(_) | FaultKind::Batch { .. } => None,
            FaultKind::Erasure { .. } | FaultKind::BrokenRooms(_) => None,
            FaultKind::SlowQueries { traffic, .. }
            | FaultKind::LockedTable(traffic)
            | FaultKind::LockedRows(traffic)
            | FaultKind::Flood(traffic) => Some(traffic),
        }
    }

    pub(crate) const fn traffic_mut(&mut self) -> Option<&mut Traffic> {
        match &mut self.kind {
            FaultKind::Stall | FaultKind::SlowCommits(_) | FaultKind::LowCapacity(_) => None,
            FaultKind::Import { .. } | FaultKind::Deploy(_) | FaultKind::Batch { .. } => None,
            FaultKind::Erasure { .. } | FaultKind::BrokenRooms(_) => None,
            FaultKind::SlowQueries { traffic, .. }
            | FaultKind::LockedTable(traffic)
            | FaultKind::LockedRows(traffic)
            | FaultKind::Flood(traffic) => Some(traffic),
        }
    }

    /// The throughput of slow queries shows only after several of them have ended.
    pub(crate) fn time_to_measure_queries(&self) -> Duration {
        match self.kind {
            FaultKind::SlowQueries { time, traffic } => 4 * traffic.form.queries() * time,
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn lasts(&self) -> bool {
        self.period.end == NEVER
    }
}
