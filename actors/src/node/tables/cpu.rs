//! The decision of the [CPU monitor](gristmill_core::admission::cpu), for the paths of calls.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use gristmill_core::admission::cpu::CpuMonitor;

use crate::runtime::sync::lock;

pub(crate) struct CpuLoad {
    monitor: Mutex<CpuMonitor>,
    /// Mirrors [`CpuMonitor::sheds`].
    sheds: AtomicBool,
    long_timeout: Duration,
    has_dropped_call: AtomicBool,
    /// The wall clock time at which the current shortage began.
    pub(crate) short_since: Mutex<Option<u64>>,
}

impl CpuLoad {
    pub(crate) fn new(request_timeout: Duration) -> Self {
        let monitor = CpuMonitor::new(request_timeout);
        Self {
            long_timeout: monitor.long_timeout(),
            monitor: Mutex::new(monitor),
            sheds: AtomicBool::new(false),
            has_dropped_call: AtomicBool::new(false),
            short_since: Mutex::default(),
        }
    }

    /// Whether a new call from outside the grains is shed.
    #[inline]
    pub(crate) fn sheds(&self, timeout: impl FnOnce() -> Option<Duration>) -> bool {
        self.sheds.load(Relaxed) && timeout().is_some_and(|timeout| timeout < self.long_timeout)
    }

    /// Notes that a call was dropped from a queue without having run.
    #[cold]
    pub(crate) fn note_dropped_call(&self) {
        // Each call reads this cache line.
        if !self.has_dropped_call.load(Relaxed) {
            self.has_dropped_call.store(true, Relaxed);
        }
    }

    pub(crate) fn take_has_dropped_call(&self) -> bool {
        self.has_dropped_call.swap(false, Relaxed)
    }

    pub(crate) fn update<T>(&self, input: impl FnOnce(&mut CpuMonitor) -> T) -> T {
        let mut monitor = lock(&self.monitor);
        let output = input(&mut monitor);
        self.sheds.store(monitor.sheds(), Relaxed);
        output
    }
}
