//! Problems of the storage backend.

use gristmill::report::Level;

use super::problem::{About, Facts, Problem};
use super::symptom::Symptom;
use crate::document::format::{duration, error_rate, milliseconds};
use crate::document::storage::{Storage, StorageState};

const DOWN: &str = "Grains cannot activate or save, and durable calls wait. Nothing that was committed is lost.";

const WRITES_DOWN: &str = "Calls that change state fail or time out, and durable calls wait. Reads work, so check its \
                           disk, locks, and synchronous standby.";

pub(super) fn problem(facts: &Facts<'_>) -> Option<Problem> {
    let storage = facts.storage?;
    let new = |level, condition, text| Problem::new(level, condition, About::Storage, text).since(storage.since);
    let (problem, effect) = match storage.state {
        StorageState::Ok => return None,
        StorageState::Down if storage.affects_only_writes => {
            (new(Level::Error, "storage_down", "does not complete writes"), WRITES_DOWN.into())
        }
        StorageState::Down => (new(Level::Error, "storage_down", "is down"), DOWN.into()),
        StorageState::Failing => (new(Level::Error, "storage_failing", "has errors"), error_rates(storage)),
        StorageState::Slow => (new(Level::Warning, "storage_slow", "is slow"), latencies(storage)),
    };
    let outage = (storage.state == StorageState::Down).then(Symptom::of_cluster);
    // Only an overload precedes this problem, and it explains no errors.
    let slowness = (storage.state == StorageState::Slow).then(|| Symptom::of_cluster().waiting());
    Some(problem.effect(with_details(effect, storage)).explains(outage).symptoms(slowness))
}

fn error_rates(storage: &Storage<'_>) -> String {
    let reads = error_rate(&storage.reads.calls) * 100.0;
    let writes = error_rate(&storage.writes.calls) * 100.0;
    format!("{reads:.0} % of reads and {writes:.0} % of writes fail.")
}

fn latencies(storage: &Storage<'_>) -> String {
    let mut medians = Vec::new();
    for (name, rate) in [("reads", &storage.reads), ("writes", &storage.writes)] {
        if let Some(median) = milliseconds(&rate.calls, 0.5) {
            medians.push(format!("{} for {name}", duration(median as u64)));
        }
    }
    format!("Activations and changes wait for it. Median latency: {}.", medians.join(", "))
}

fn with_details(mut effect: String, storage: &Storage<'_>) -> String {
    if storage.affected.len() < storage.nodes {
        effect += &format!(" So far this affects only {}.", storage.affected.join(", "));
    }
    if storage.connection_limit > 0 {
        effect += &format!(" Connections in use: {} of {}.", storage.connections_in_use, storage.connection_limit);
    }
    if let Some(error) = storage.error {
        effect += &format!(" Last error: {error}");
    }
    effect
}
