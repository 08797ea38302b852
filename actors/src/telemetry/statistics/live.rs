//! The open streams of a kind, the ticks of its typed timers, and the steps of its jobs.

use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::histogram::{self, AtomicCounts, CallCounts};
#[cfg(feature = "serde")]
use crate::call::outcome::Outcome;
use crate::runtime::sync::lock;

/// The streams, ticks and job steps of a kind on one member.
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
    /// The recorded steps of jobs, and the ends of their attempts, since the process started. None is timed.
    #[prost(message, required, tag = "5")]
    pub total_steps: CallCounts,
    /// Those in the window of the report.
    #[prost(message, required, tag = "6")]
    pub recent_steps: CallCounts,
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
    steps: AtomicCounts,
    step_windows: Mutex<histogram::WindowStarts>,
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

    #[cfg(feature = "serde")]
    pub(crate) fn add_step(&self, outcome: Outcome) {
        self.steps.count(outcome);
    }

    pub(super) fn total_steps(&self) -> CallCounts {
        AtomicCounts::sum([&self.steps])
    }

    /// Begins a window.
    pub(super) fn rotate(&self) {
        lock(&self.step_windows).rotate(self.total_steps());
        let mut starts = lock(&self.window_starts);
        *starts = WindowStarts { previous: starts.current, current: self.total_ticks() };
    }

    pub(super) fn report(&self, kind: &str) -> LiveCounts {
        let start = lock(&self.window_starts).previous;
        let total_ticks = self.total_ticks();
        let recent_ticks = TickCounts { run: total_ticks.run - start.run, missed: total_ticks.missed - start.missed };
        let total_steps = self.total_steps();
        let recent_steps = lock(&self.step_windows).recent(&total_steps);
        LiveCounts {
            kind: kind.into(),
            streams: self.streams.load(Relaxed),
            total_ticks,
            recent_ticks,
            total_steps,
            recent_steps,
        }
    }

    fn total_ticks(&self) -> TickCounts {
        TickCounts { run: self.run_ticks.load(Relaxed), missed: self.missed_ticks.load(Relaxed) }
    }
}
