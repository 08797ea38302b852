//! Shares the [CPU monitor](gristmill_core::admission::cpu) of a member with the paths of calls.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_core::admission::cpu::{CpuMonitor, Probe, Sample};
use gristmill_messages::logging;

use crate::runtime::clock::{milliseconds, wall_clock};
use crate::runtime::sync::lock;
use crate::telemetry::statistics::Statistics;

pub(crate) struct CpuLoad {
    state: Mutex<CpuState>,
    /// Mirrors [`CpuMonitor::shed_timeout`] in milliseconds, or is 0.
    shed_timeout: AtomicU64,
    statistics: Arc<Statistics>,
}

struct CpuState {
    monitor: CpuMonitor,
    overloaded_since: Option<u64>,
}

impl CpuLoad {
    pub(crate) fn new(request_timeout: Duration, statistics: Arc<Statistics>) -> Self {
        let monitor = CpuMonitor::new(request_timeout);
        Self {
            state: Mutex::new(CpuState { monitor, overloaded_since: None }),
            shed_timeout: AtomicU64::new(0),
            statistics,
        }
    }

    /// Returns whether a new call is shed, and counts it then. `timeout` is `None` for one that is never shed.
    #[inline]
    pub(crate) fn sheds(&self, timeout: impl FnOnce() -> Option<Duration>) -> bool {
        let limit = self.shed_timeout.load(Relaxed);
        let sheds = limit != 0 && timeout().is_some_and(|timeout| milliseconds(timeout) < limit);
        if sheds {
            self.statistics.cpu_shed_calls.fetch_add(1, Relaxed);
        }
        sheds
    }

    pub(crate) fn overloaded_since(&self) -> Option<u64> {
        lock(&self.state).overloaded_since
    }

    pub(crate) fn interval(&self) -> Duration {
        lock(&self.state).monitor.interval()
    }

    #[cfg(feature = "serde")]
    pub(crate) fn has_lasting_delay(&self) -> bool {
        lock(&self.state).monitor.has_lasting_delay()
    }

    pub(crate) fn tick(&self, sample: Sample) -> Option<Probe> {
        let mut state = lock(&self.state);
        let probe = state.monitor.tick(sample);
        self.publish(&state.monitor);
        let is_overloaded = state.monitor.is_overloaded();
        if is_overloaded == state.overloaded_since.is_some() {
            return probe;
        }
        state.overloaded_since = is_overloaded.then(wall_clock);
        drop(state);
        if is_overloaded {
            logging::warn!("this member is short of CPU, and sheds new calls: add members, or reduce the load");
        } else {
            logging::info!("this member has stopped shedding calls for lack of CPU");
        }
        probe
    }

    pub(crate) fn probe_has_run(&self, probe: Probe) {
        let monitor = &mut lock(&self.state).monitor;
        monitor.probe_has_run(probe);
        self.publish(monitor);
    }

    fn publish(&self, monitor: &CpuMonitor) {
        self.shed_timeout.store(monitor.shed_timeout().map_or(0, milliseconds), Relaxed);
    }
}
