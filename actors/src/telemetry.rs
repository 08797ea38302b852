//! Layer 3: the metrics, statistics and events of a node.

pub(crate) mod event;
pub(crate) mod metrics;
pub(crate) mod statistics;
pub(crate) mod throttle;

use std::fmt::Display;
use std::sync::Arc;

use gristmill_messages::ClusterIdentity;

use self::event::{ClusterEvent, Events};
use self::metrics::Metrics;
use self::statistics::Statistics;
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
}

impl Telemetry {
    pub(crate) fn new(has_metrics: bool, events: Events, statistics: Arc<Statistics>) -> Self {
        Self { metrics: Metrics::new(has_metrics), statistics, events, warnings: Throttle::default() }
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
    pub(crate) async fn run(&self) {
        tokio::join!(self.statistics.run_timer(&self.events.log), self.warnings.log_periodically());
    }
}

/// Like `logging::warn!`, for a warning that can occur once per call. The first argument is the node.
macro_rules! warn_throttled {
    ($node:expr, $($event:tt)+) => {
        if $node.telemetry.warnings.admit() {
            gristmill_messages::logging::warn!($($event)+);
        }
    };
}

pub(crate) use warn_throttled;
