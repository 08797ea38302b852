//! The open streams of a kind, and the ticks of its typed timers.

use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::runtime::sync::lock;

/// The streams and ticks of a kind on one member.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LiveCounts {
    /// The kind.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// The streams that its grains serve now.
    #[prost(uint64, tag = "2")]
    pub streams: u64,
    /// All ticks since the process started.
    #[prost(message, required, tag = "3")]
    pub total_ticks: TickCounts,
    /// Those in the window of the report.
    #[prost(message, required, tag = "4")]
    pub recent_ticks: TickCounts,
}

/// The ticks that were due.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TickCounts {
    /// Those that began.
    #[prost(uint64, tag = "1")]
    pub run: u64,
    /// Those that a late tick has replaced.
    #[prost(uint64, tag = "2")]
    pub missed: u64,
}

#[derive(Debug, Default)]
pub(crate) struct LiveCounters {
    streams: AtomicU64,
    run_ticks: AtomicU64,
    missed_ticks: AtomicU64,
    window_starts: Mutex<WindowStarts>,
}

/// The totals when the last two windows began.
#[derive(Debug, Default)]
struct WindowStarts {
    previous: TickCounts,
    current: TickCounts,
}

impl LiveCounters {
    pub(crate) fn add_stream(&self) {
        self.streams.fetch_add(1, Relaxed);
    }

    pub(crate) fn remove_stream(&self) {
        self.streams.fetch_sub(1, Relaxed);
    }

    #[cfg(feature = "serde")]
    pub(crate) fn add_tick(&self, missed: u64) {
        self.run_ticks.fetch_add(1, Relaxed);
        self.missed_ticks.fetch_add(missed, Relaxed);
    }

    /// Begins a window.
    pub(super) fn rotate(&self) {
        let mut starts = lock(&self.window_starts);
        *starts = WindowStarts { previous: starts.current, current: self.total_ticks() };
    }

    pub(super) fn report(&self, kind: &str) -> LiveCounts {
        let start = lock(&self.window_starts).previous;
        let total_ticks = self.total_ticks();
        let recent_ticks = TickCounts { run: total_ticks.run - start.run, missed: total_ticks.missed - start.missed };
        LiveCounts { kind: kind.into(), streams: self.streams.load(Relaxed), total_ticks, recent_ticks }
    }

    fn total_ticks(&self) -> TickCounts {
        TickCounts { run: self.run_ticks.load(Relaxed), missed: self.missed_ticks.load(Relaxed) }
    }
}
