//! Counts the ticks of typed timers, and reports the timers that lag.

use gristmill_core::timer::Lag;
use gristmill_messages::{ClusterIdentity, logging};

use super::Telemetry;
use super::statistics::KindSlot;

impl Telemetry {
    /// Counts a tick that replaces `missed` others.
    pub(crate) fn count_tick(&self, kind: KindSlot, missed: u64) {
        if let Some(counters) = self.statistics.served.live(kind) {
            counters.add_tick(missed);
        }
    }

    /// Only the first timer of a method is logged, because an overload makes all of them lag.
    #[cold]
    pub(crate) fn timer_lags(&self, identity: &ClusterIdentity, method: &str, Lag { run, due }: Lag) {
        if self.statistics.lagging_timers.add(identity, method, &format!("ran {run} of {due} ticks")) {
            logging::warn!(%identity, method, run, due, "a timer keeps missing ticks");
        }
    }
}
