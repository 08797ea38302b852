//! Counts and reports what an erasure has done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::{ClusterIdentity, logging};
use tokio::time::Instant;

use crate::node::Node;
use crate::telemetry::statistics::{Level, Note, Subject};

/// The interval doubles, so that a long erasure does not displace the other entries of the event log.
const MIN_LOG_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// What an [erasure](crate::monitoring::Erasure) has deleted, or what its dry run has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErasureCounts {
    /// The number of grains of each kind, including those that have only an activation or a waiting call.
    pub grains: BTreeMap<String, u64>,
    /// The number of calls and series that other grains have scheduled for them.
    pub scheduled_calls: u64,
    /// The kinds that have neither a host nor a selected grain, and so may be misspelled. That is not an error, because
    /// it also applies when the erasure of a removed kind is repeated. It is empty in a report of progress.
    pub unknown_kinds: Vec<String>,
}

impl ErasureCounts {
    /// The number of grains of all kinds.
    #[must_use]
    pub fn total_grains(&self) -> u64 {
        self.grains.values().sum()
    }
}

pub(super) type Observer = Arc<dyn Fn(&ErasureCounts) + Send + Sync>;

pub(super) struct Progress {
    pub(super) counts: ErasureCounts,
    /// The hash of each counted grain, because several searches may find it.
    counted: BTreeSet<u64>,
    description: String,
    observer: Observer,
    started: Instant,
    next_log: Instant,
}

impl Progress {
    pub(super) fn new(description: String, kinds: &[String], observer: Observer) -> Self {
        let counts =
            ErasureCounts { grains: kinds.iter().map(|kind| (kind.clone(), 0)).collect(), ..ErasureCounts::default() };
        let started = Instant::now();
        Self { counts, counted: BTreeSet::new(), description, observer, started, next_log: started + MIN_LOG_INTERVAL }
    }

    pub(super) fn add(&mut self, grains: Vec<ClusterIdentity>, scheduled_calls: u64) {
        let before = self.counted.len();
        for grain in grains {
            if self.counted.insert(grain.stable_hash()) {
                *self.counts.grains.entry(grain.kind).or_default() += 1;
            }
        }
        self.counts.scheduled_calls += scheduled_calls;
        if self.counted.len() > before || scheduled_calls > 0 {
            (self.observer)(&self.counts);
        }
    }

    /// The command-line interface recognizes the entry by its text.
    pub(super) fn log_if_due(&mut self, node: &Node) {
        let now = Instant::now();
        if now < self.next_log {
            return;
        }
        self.next_log = now + (now - self.started).min(MAX_LOG_INTERVAL);
        let deleted = self.counts.total_grains();
        logging::info!(grains = %self.description, deleted, "an erasure is running");
        let text = format!("is erasing {}", self.description);
        node.telemetry.events.log.add(Note::new(Subject::Grains, Level::Info, text, format!("{deleted} so far")));
    }
}
