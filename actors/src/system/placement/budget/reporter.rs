//! Turns the checks of the budget into a report and warnings.

use std::time::Duration;

use gristmill_core::placement::memory::{Checked, Exceeded, Process};
use gristmill_messages::logging;
use tokio::time::Instant;

use crate::node::Node;
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;
use crate::telemetry::statistics::MemoryReport;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What a check has seen.
pub(super) struct CheckResult {
    pub(super) checked: Checked,
    pub(super) process: Option<Process>,
    pub(super) is_outage: bool,
    pub(super) is_thrashing: bool,
}

#[derive(Default)]
pub(super) struct Reporter {
    exceeded: Condition,
    thrashing: Condition,
}

#[derive(Default)]
struct Condition {
    since: Option<u64>,
    warned_at: Option<Instant>,
}

impl Reporter {
    pub(super) fn report(&mut self, node: &Node, result: &CheckResult) {
        let estimate = result.checked.bytes;
        let budget = node.config.memory_budget;
        let corrected_budget = result.checked.limit as u64;
        let resident = result.process.map(|process| process.resident);
        let limit = result.process.map(|process| process.limit);
        let cause = result.checked.exceeded.map_or("", |exceeded| cause(exceeded, result.is_outage));
        if self.exceeded.update(result.checked.exceeded.is_some()) {
            logging::warn!(estimate, budget, resident, limit, "the memory budget is exceeded: {cause}");
        }
        if self.thrashing.update(result.is_thrashing) {
            logging::warn!(
                budget,
                corrected_budget,
                resident,
                "the memory budget is thrashing: the grains in use do not fit; add memory or members"
            );
        }

        node.telemetry.metrics.grain_memory_bytes.set(estimate as u64);
        *lock(&node.telemetry.statistics.memory) = Some(MemoryReport {
            corrected_budget,
            exceeded_since: self.exceeded.since,
            cause: cause.into(),
            thrashing_since: self.thrashing.since,
        });
    }
}

impl Condition {
    /// Returns whether a warning is due.
    fn update(&mut self, holds: bool) -> bool {
        self.since = holds.then(|| self.since.unwrap_or_else(wall_clock));
        let is_due = holds && self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            self.warned_at = Some(Instant::now());
        }
        is_due
    }
}

const fn cause(exceeded: Exceeded, is_outage: bool) -> &'static str {
    match exceeded {
        _ if is_outage => "no grain is deactivated until the storage backend responds",
        Exceeded::Grains => "the remaining grains are in use or not stored; raise memory_budget or add members",
        Exceeded::Process => {
            "the process has memory that the budget does not free; check concurrent calls, memory grains, unstored \
             fields, running jobs, slow hooks, streams and the rest of the application"
        }
    }
}
