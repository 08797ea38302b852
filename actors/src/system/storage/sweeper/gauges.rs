//! Publishes what the sweepers and the counts of calls have found.

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill_core::transaction::{Census, Sweeper, Upkeep};

use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;
use crate::telemetry::{CountedCalls, Telemetry};

/// `tables` has the upkeeps that count the calls of each slot.
pub(super) fn publish(telemetry: &Telemetry, sweepers: &[&Sweeper], tables: &BTreeMap<u8, Vec<&Upkeep>>) {
    let censuses = || tables.values().flatten().copied().map(Upkeep::census);
    let sum = |count: fn(Census) -> u64| censuses().map(count).sum();
    telemetry.metrics.durable_calls_waiting.set(sum(|census| census.waiting));
    telemetry.metrics.durable_calls_failing.set(sum(|census| census.failing));
    telemetry.metrics.durable_calls_scheduled.set(sum(|census| census.scheduled));
    telemetry.metrics.durable_calls_refused.set(sum(|census| census.refused));
    *lock(&telemetry.durable_calls) = summarize(tables);

    let counted = censuses().filter_map(|census| census.oldest);
    let oldest = sweepers.iter().copied().filter_map(Sweeper::oldest).chain(counted).min();
    let wait = oldest.map_or(0, |since| wall_clock().saturating_sub(since));
    telemetry.metrics.stored_calls_wait.set(Duration::from_millis(wait));
}

fn summarize(slots: &BTreeMap<u8, Vec<&Upkeep>>) -> CountedCalls {
    let mut all = CountedCalls::default();
    for (slot, tables) in slots {
        let mut is_counted = true;
        for (summary, counted_at) in tables.iter().copied().map(Upkeep::summary) {
            all.summary.merge(summary);
            is_counted &= counted_at.is_some();
        }
        if is_counted {
            all.slots |= 1 << slot;
        }
        all.at = tables.iter().copied().filter_map(Upkeep::uncounted_since).chain(all.at).min();
    }
    all
}
