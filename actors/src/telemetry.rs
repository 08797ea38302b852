//! Layer 3: the metrics, statistics and events of a node.

pub(crate) mod activity;
pub(crate) mod event;
pub(crate) mod incidents;
pub(crate) mod losses;
pub(crate) mod metrics;
pub(crate) mod observer;
pub(crate) mod statistics;
pub(crate) mod throttle;
#[cfg(feature = "serde")]
mod ticks;
pub(crate) mod unhandled;
pub(crate) mod wording;

use std::fmt::Display;
use std::sync::{Arc, Mutex};

use gristmill_core::transaction::inspection::Summary;
use gristmill_messages::ClusterIdentity;

use self::event::{ClusterEvent, Events};
use self::metrics::Metrics;
use self::statistics::{Statistics, StorageMonitor};
use self::throttle::Throttle;
use crate::call::outcome::Outcome;

/// The telemetry of one node instance.
#[derive(Debug)]
pub(crate) struct Telemetry {
    /// Starts at zero with each instance.
    pub(crate) metrics: Metrics,
    /// Shared by all instances of a node, like `events`.
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) events: Events,
    /// Limits the warnings of [`warn_throttled`].
    pub(crate) warnings: Throttle,
    /// Limits the warnings about timeouts, which would crowd out the others.
    pub(crate) timeouts: Throttle,
    /// Limits the warnings about lost data of other versions.
    #[cfg(feature = "serde")]
    pub(crate) losses: throttle::Distinct,
    pub(crate) durable_calls: Mutex<CountedCalls>,
    pub(crate) tally: losses::Tally,
    departed: Mutex<losses::Departed>,
}

/// The durable calls in the slots that a member sweeps.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CountedCalls {
    /// It may include parts of slots that are not yet counted.
    #[prost(message, required, tag = "1")]
    pub summary: Summary,
    /// One bit for each slot that has been counted.
    #[prost(uint32, tag = "2")]
    pub slots: u32,
    /// When the oldest count ended, or when the member took over a slot that it has not counted yet. `None` if it has
    /// no slots, or if the backend has no durable calls.
    #[prost(uint64, optional, tag = "3")]
    pub at: Option<u64>,
}

impl CountedCalls {
    /// The bits of all slots.
    pub const ALL_SLOTS: u32 = (1 << gristmill_core::transaction::keys::SLOTS) - 1;
}

impl Telemetry {
    pub(crate) fn new(has_metrics: bool, events: Events, statistics: Arc<Statistics>) -> Self {
        let mut metrics = Metrics::new(has_metrics);
        metrics.lost_unsaved_states = Arc::clone(&statistics.lost_unsaved_states);
        metrics.lost_memory_states = Arc::clone(&statistics.lost_memory_states);
        metrics.lost_moved_states = Arc::clone(&statistics.lost_moved_states);
        metrics.failed_deactivations = Arc::clone(&statistics.failed_deactivations);
        metrics.lost_messages = Arc::clone(&statistics.lost_messages);
        metrics.missed_topic_messages = Arc::clone(&statistics.missed_topic_messages);
        metrics.unhandled_errors = Arc::clone(&statistics.unhandled_errors);
        Self {
            metrics,
            statistics,
            events,
            warnings: Throttle::default(),
            timeouts: Throttle::default(),
            #[cfg(feature = "serde")]
            losses: throttle::Distinct::default(),
            durable_calls: Mutex::default(),
            tally: losses::Tally::default(),
            departed: Mutex::default(),
        }
    }

    /// Logs an event, adds it to the event log, and sends it to the subscribers.
    pub(crate) fn event(&self, event: ClusterEvent) {
        self.events.publish(event);
    }

    /// Records a failed call, activation or commit for reports.
    pub(crate) fn failure(&self, grain: &ClusterIdentity, method: &str, outcome: Outcome, error: &dyn Display) {
        self.statistics.failures.add(grain, method, outcome, error);
    }

    /// Does the periodic work, until it is dropped.
    pub(crate) async fn run(&self, storage: Option<&StorageMonitor>) {
        tokio::join!(self.statistics.run_timer(&self.events.log, storage), self.warnings.log_periodically());
    }
}

/// Like `logging::warn!`, for a warning that can occur once per call. The first argument is the node.
macro_rules! warn_throttled {
    (in $telemetry:expr, $($event:tt)+) => {
        if $telemetry.warnings.admit() {
            gristmill_messages::logging::warn!($($event)+);
        }
    };
    ($node:expr, $($event:tt)+) => {
        $crate::telemetry::warn_throttled!(in $node.telemetry, $($event)+)
    };
}

pub(crate) use warn_throttled;
