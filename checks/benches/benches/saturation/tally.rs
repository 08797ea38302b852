//! The outcomes of calls, and their statistics.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use gristmill::{CallError, ErrorCode, RequestError};

use crate::{DEADLINE, figure};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Success,
    Overloaded,
    /// A success after the deadline.
    Late,
    /// The runtime was too busy to begin the call before its deadline.
    NotStarted,
    DeadlineExceeded,
    /// Any other error that may have committed.
    Unknown,
    NotDelivered,
    Aborted,
    Other,
}

pub(crate) struct Sample {
    pub(crate) arrival: Instant,
    pub(crate) outcome: Outcome,
    latency: Duration,
}

#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) samples: Vec<Sample>,
    pub(crate) duration: Duration,
}

impl Outcome {
    pub(crate) fn of<T>(result: Result<T, CallError>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(CallError::Failed(RequestError::Overloaded)) => Self::Overloaded,
            Err(CallError::Failed(RequestError::DeadlineExceeded { .. })) => Self::DeadlineExceeded,
            Err(error) if error.may_have_committed() => Self::Unknown,
            Err(CallError::Failed(RequestError::NotDelivered { .. })) => Self::NotDelivered,
            Err(CallError::Failed(RequestError::Rejected(error))) if error.code == ErrorCode::Aborted => Self::Aborted,
            Err(_) => Self::Other,
        }
    }
}

impl Sample {
    pub(crate) fn ended(arrival: Instant, outcome: Outcome) -> Self {
        let latency = arrival.elapsed();
        let is_late = outcome == Outcome::Success && latency > DEADLINE;
        Self { arrival, latency, outcome: if is_late { Outcome::Late } else { outcome } }
    }
}

impl Tally {
    pub(crate) fn calls(&self) -> f64 {
        self.samples.len() as f64
    }

    pub(crate) fn offered(&self) -> f64 {
        self.calls() / self.duration.as_secs_f64()
    }

    /// Allows for the variance of the arrivals.
    pub(crate) fn has_offered(&self, per_second: f64) -> bool {
        self.offered() >= 0.9 * per_second
    }

    pub(crate) fn goodput(&self) -> f64 {
        self.count(Outcome::Success) / self.duration.as_secs_f64()
    }

    /// Returns a quantile in milliseconds, or NaN if no call had this outcome.
    pub(crate) fn latency(&self, outcome: Outcome, quantile: f64) -> f64 {
        let mut latencies: Vec<_> = self.with(outcome).map(|sample| sample.latency).collect();
        latencies.sort_unstable();
        let index = (latencies.len() as f64 * quantile) as usize;
        latencies.get(index).map_or(f64::NAN, |latency| latency.as_secs_f64() * 1e3)
    }

    pub(crate) fn report(&self, case: &str) {
        let share = |metric: &str, count: f64| figure(case, metric, "% of calls", 100.0 * count / self.calls());
        let successes = self.count(Outcome::Success);
        let failures = self.calls() - successes;
        let overloaded = self.count(Outcome::Overloaded);
        figure(case, "offered", "op/s", self.offered());
        figure(case, "goodput", "op/s", self.goodput());
        share("successes", successes);
        figure(case, "successes p99", "ms", self.latency(Outcome::Success, 0.99));
        share("Overloaded", overloaded);
        figure(case, "Overloaded among failures", "%", 100.0 * overloaded / failures);
        figure(case, "Overloaded p50", "ms", self.latency(Outcome::Overloaded, 0.5));
        figure(case, "Overloaded p99", "ms", self.latency(Outcome::Overloaded, 0.99));
        share("other failures", failures - overloaded);
        for outcome in self.samples.iter().map(|sample| sample.outcome).collect::<BTreeSet<_>>() {
            if !matches!(outcome, Outcome::Success | Outcome::Overloaded) {
                share(&format!("other failures: {outcome:?}"), self.count(outcome));
            }
        }
    }

    pub(crate) fn report_relative(&self, case: &str, capacity: f64, intended: f64) {
        let offered = self.offered() / capacity;
        if !self.has_offered(intended * capacity) {
            println!("{case}: offered only {offered:.1}x instead of {intended}x; check the free CPU and IN_FLIGHT");
        }
        figure(case, "capacity", "op/s", capacity);
        figure(case, "offered relative to capacity", "times", offered);
        figure(case, "goodput relative to capacity", "%", 100.0 * self.goodput() / capacity);
        self.report(case);
    }

    fn count(&self, outcome: Outcome) -> f64 {
        self.with(outcome).count() as f64
    }

    fn with(&self, outcome: Outcome) -> impl Iterator<Item = &Sample> {
        self.samples.iter().filter(move |sample| sample.outcome == outcome)
    }
}
