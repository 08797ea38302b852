//! Publishes what the sweepers and the counts of calls have found.
//!
//! Dead letters, waiting calls, and scheduled or failing calls are counted in separate, rate-limited passes, normally
//! every 10 s. A pass over many rows takes longer, but does not delay the counts of the other passes.

use std::time::Duration;

use gristmill_core::transaction::{Census, Upkeep};

use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;
use crate::telemetry::{CountedCalls, Telemetry};

/// The totals of the slots that a member owns.
#[derive(Default)]
pub(super) struct Gauges {
    census: Census,
    calls: CountedCalls,
    /// A bit for each slot with a table that no pass has counted yet.
    uncounted_slots: u32,
}

impl Gauges {
    pub(super) fn add_oldest(&mut self, since: Option<u64>) {
        keep_earliest(&mut self.census.oldest, since);
    }

    /// Adds the upkeep that counts the calls in one table of a slot.
    pub(super) fn add_table(&mut self, slot: u8, upkeep: &Upkeep) {
        let Census { waiting, failing, scheduled, refused, oldest } = upkeep.census();
        self.census.waiting += waiting;
        self.census.failing += failing;
        self.census.scheduled += scheduled;
        self.census.refused += refused;
        self.add_oldest(oldest);

        let (summary, counted_at) = upkeep.summary();
        self.calls.summary.merge(summary);
        self.calls.slots |= 1 << slot;
        if counted_at.is_none() {
            self.uncounted_slots |= 1 << slot;
        }
        keep_earliest(&mut self.calls.at, upkeep.uncounted_since());
    }

    pub(super) fn publish(mut self, telemetry: &Telemetry) {
        telemetry.metrics.durable_calls_waiting.set(self.census.waiting);
        telemetry.metrics.durable_calls_failing.set(self.census.failing);
        telemetry.metrics.durable_calls_scheduled.set(self.census.scheduled);
        telemetry.metrics.durable_calls_refused.set(self.census.refused);
        self.calls.slots &= !self.uncounted_slots;
        *lock(&telemetry.durable_calls) = self.calls;

        let wait = self.census.oldest.map_or(0, |since| wall_clock().saturating_sub(since));
        telemetry.metrics.stored_calls_wait.set(Duration::from_millis(wait));
    }
}

fn keep_earliest(earliest: &mut Option<u64>, time: Option<u64>) {
    if let Some(time) = time {
        *earliest = Some(earliest.map_or(time, |earliest| earliest.min(time)));
    }
}
