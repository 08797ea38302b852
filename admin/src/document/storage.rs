//! The storage backend, as one node or all members see it.

use gristmill::report::NodeReport;
use gristmill::report::internal::{Diagnostics, OperationsReport};
use serde::Serialize;
use serde_json::{Value, json};

use super::format::{Rate, is_failing, time};

/// From the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum StorageState {
    #[default]
    Ok,
    Slow,
    Failing,
    Down,
}

#[derive(Default)]
pub(super) struct Storage<'a> {
    /// The worst state of any node.
    pub(super) state: StorageState,
    pub(super) since: Option<u64>,
    /// The nodes that see this state.
    pub(super) affected: Vec<&'a str>,
    /// Their reads are in a better state.
    pub(super) affects_only_writes: bool,
    pub(super) nodes: usize,
    pub(super) error: Option<&'a str>,
    pub(super) reads: Rate,
    pub(super) writes: Rate,
    pub(super) connections_in_use: u64,
    pub(super) connection_limit: u64,
}

impl<'a> Storage<'a> {
    /// Returns `None` if none of the nodes has a storage backend.
    pub(super) fn of(nodes: impl Iterator<Item = (&'a str, &'a NodeReport, &'a Diagnostics)>) -> Option<Self> {
        let mut all = Self::default();
        for (name, _, node) in nodes {
            let Some(report) = &node.storage else { continue };
            let reads = state(&report.reads);
            let writes = state(&report.writes);
            let worst = reads.0.max(writes.0);
            if worst > all.state {
                (all.state, all.since, all.affected, all.affects_only_writes, all.error) =
                    (worst, None, Vec::new(), true, None);
            }
            if worst == all.state {
                let since = [reads, writes].into_iter().filter(|(state, _)| *state == worst).filter_map(|it| it.1);
                all.since = since.chain(all.since).min();
                all.affects_only_writes &= reads.0 < worst;
                all.error = all.error.or(report.writes.error.as_deref()).or(report.reads.error.as_deref());
                all.affected.push(name);
            }
            all.reads.add(node, &report.reads.recent);
            all.writes.add(node, &report.writes.recent);
            all.connections_in_use += report.connections_in_use;
            all.connection_limit += report.connection_limit;
            all.nodes += 1;
        }
        (all.nodes > 0).then_some(all)
    }

    pub(super) fn json(&self) -> Value {
        let connections = json!({ "in_use": self.connections_in_use, "limit": self.connection_limit });
        json!({
            "state": self.state,
            "since": self.since.map(time),
            "error": self.error,
            "reads": self.reads.json(),
            "writes": self.writes.json(),
            "connections": (self.connection_limit > 0).then_some(connections),
        })
    }
}

fn state(operations: &OperationsReport) -> (StorageState, Option<u64>) {
    match (operations.down_since, operations.slow_since) {
        (Some(since), _) => (StorageState::Down, Some(since)),
        _ if is_failing(&operations.recent) => (StorageState::Failing, None),
        (_, Some(since)) => (StorageState::Slow, Some(since)),
        _ => (StorageState::Ok, None),
    }
}
