//! Problems of the storage backend.

use gristmill::report::Level;

use super::problem::{About, Facts, Problem};
use crate::document::format::{Rate, duration, error_rate, milliseconds};
use crate::document::storage::{Storage, StorageState};

pub(super) fn problem(facts: &Facts<'_>) -> Option<Problem> {
    let storage @ Storage { reads, writes, affects_only_writes, .. } = facts.storage?;
    let (level, condition, text, effect) = match storage.state {
        StorageState::Ok => return None,
        StorageState::Down if *affects_only_writes => (
            Level::Error,
            "storage_down",
            "does not complete writes",
            "Calls that change state fail or time out, and durable calls wait. Reads work, so check its disk, locks, \
             and synchronous standby."
                .into(),
        ),
        StorageState::Down => (
            Level::Error,
            "storage_down",
            "is down",
            "Grains cannot activate or save, and durable calls wait. Nothing that was committed is lost.".into(),
        ),
        StorageState::Failing => {
            let reads = error_rate(&reads.calls) * 100.0;
            let writes = error_rate(&writes.calls) * 100.0;
            let effect = format!("{reads:.0} % of reads and {writes:.0} % of writes fail.");
            (Level::Error, "storage_failing", "has errors", effect)
        }
        StorageState::Slow => {
            let median = |(name, rate): (_, &Rate)| {
                milliseconds(&rate.calls, 0.5).map(|median| format!("{} for {name}", duration(median as u64)))
            };
            let medians: Vec<_> = [("reads", reads), ("writes", writes)].into_iter().filter_map(median).collect();
            let effect = format!("Activations and changes wait for it. Median latency: {}.", medians.join(", "));
            (Level::Warning, "storage_slow", "is slow", effect)
        }
    };
    let mut effect: String = effect;
    if storage.affected.len() < storage.nodes {
        effect += &format!(" So far this affects only {}.", storage.affected.join(", "));
    }
    if storage.connection_limit > 0 {
        effect += &format!(" {} of {} connections are in use.", storage.connections_in_use, storage.connection_limit);
    }
    if let Some(error) = storage.error {
        effect += &format!(" Last error: {error}");
    }
    Some(Problem::new(level, condition, About::Storage, text).since(storage.since).effect(effect))
}
