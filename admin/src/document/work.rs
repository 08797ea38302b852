//! All work of a kind, from two measurements that each miss a part of it.
//!
//! Callers do not see durable calls, timers, topic messages or job steps. Grains do not see the calls that never reach
//! them, nor the time in the mailbox and the commit. Most calls are in both, so a sum would count them twice.

use gristmill::report::CallCounts;
use serde::Serialize;

use super::format::{error_rate, milliseconds};

#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Work {
    /// Per second.
    pub(super) calls: f64,
    pub(super) errors: f64,
    pub(super) p50: Option<f64>,
    pub(super) p99: Option<f64>,
}

impl Work {
    pub(super) fn new(calls: &CallCounts, per_second: f64) -> Self {
        Self {
            calls: per_second,
            errors: error_rate(calls),
            p50: milliseconds(calls, 0.5),
            p99: milliseconds(calls, 0.99),
        }
    }

    /// Takes each value from the measurement in which it is higher.
    pub(super) fn max(self, other: Self) -> Self {
        let longer = |one: Option<f64>, other| if one > other { one } else { other };
        Self {
            calls: self.calls.max(other.calls),
            errors: self.errors.max(other.errors),
            p50: longer(self.p50, other.p50),
            p99: longer(self.p99, other.p99),
        }
    }
}
