//! The storage backend, as one node or all members see it.

use gristmill::report::internal::{OperationsReport, StorageReport};
use serde::Serialize;
use serde_json::{Value, json};

use super::format::{Rate, is_failing, time};
use crate::view::NodeDiagnostics;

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
    pub(super) fn of(nodes: impl Iterator<Item = NodeDiagnostics<'a>>) -> Option<Self> {
        let mut all = Self::default();
        for NodeDiagnostics { name, diagnostics, .. } in nodes {
            let Some(report) = &diagnostics.storage else { continue };
            all.add_state(name, report);
            all.reads.add(diagnostics, &report.reads.recent);
            all.writes.add(diagnostics, &report.writes.recent);
            all.connections_in_use += report.connections_in_use;
            all.connection_limit += report.connection_limit;
            all.nodes += 1;
        }
        (all.nodes > 0).then_some(all)
    }

    /// Keeps the worst state, with the details of the nodes that see it.
    fn add_state(&mut self, node: &'a str, report: &'a StorageReport) {
        let reads = Condition::of(&report.reads);
        let writes = Condition::of(&report.writes);
        let worst = reads.state.max(writes.state);
        if worst < self.state {
            return;
        }
        if worst > self.state {
            self.state = worst;
            self.since = None;
            self.affected.clear();
            self.affects_only_writes = true;
            self.error = None;
        }

        let since = [&reads, &writes].into_iter().filter(|it| it.state == worst).filter_map(|it| it.since);
        self.since = since.chain(self.since).min();
        self.affects_only_writes &= reads.state < worst;
        self.error = self.error.or(report.writes.error.as_deref()).or(report.reads.error.as_deref());
        self.affected.push(node);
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

/// The state of a node's reads or of its writes.
struct Condition {
    state: StorageState,
    since: Option<u64>,
}

impl Condition {
    fn of(operations: &OperationsReport) -> Self {
        if operations.down_since.is_some() {
            Self { state: StorageState::Down, since: operations.down_since }
        } else if is_failing(&operations.recent) {
            Self { state: StorageState::Failing, since: None }
        } else if operations.slow_since.is_some() {
            Self { state: StorageState::Slow, since: operations.slow_since }
        } else {
            Self { state: StorageState::Ok, since: None }
        }
    }
}
