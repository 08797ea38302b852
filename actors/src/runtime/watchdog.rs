//! Watches the application's runtime from the control thread.
//!
//! The watchdog spawns an empty task, the *heartbeat*, and counts its own ticks until that has run. It does not measure
//! time, so a pause of the whole process does not count. The heartbeat also wakes an idle worker: if a grain blocks the
//! worker that polls the sockets, no other one would take over (tokio-rs/tokio#4730).
//!
//! The heartbeat may wait behind thousands of tasks, so the count restarts whenever the workers make progress.
//!
//! A runtime that stays blocked is *hung*. The watchdog then blocks the control thread too. To the protocols that is an
//! ordinary stall: the lease expires, and the other members take over the grains. A lone member continues afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use gristmill_messages::logging;
use tokio::runtime::Handle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::blocking::BlockingDetector;
use super::tasks::spawn_boxed_on;

/// A fifth of the default probe timeout.
const TICK: Duration = Duration::from_millis(100);

/// How long the runtime may run no task before it counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);

pub(super) struct Watchdog {
    pub(super) application: Handle,
    pub(super) heartbeat: Heartbeat,
    /// `None` if the thread runs no control plane.
    pub(super) hang_timeout: Option<Duration>,
    pub(super) stop: CancellationToken,
}

/// The number of ticks since the heartbeat was spawned or the workers made progress; 0 once it has run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Heartbeat(Arc<AtomicU32>);

impl Heartbeat {
    /// Whether the application's runtime has run no task for some seconds.
    pub(crate) fn is_overdue(&self) -> bool {
        TICK * self.ticks() > BLOCKED_AFTER
    }

    fn restart_count(&self) {
        self.0.fetch_min(1, Ordering::Relaxed);
    }

    fn ticks(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A sample of the runtime's metrics.
pub(crate) struct Progress {
    /// A worker adds to this only between two polls, after up to 61 of them.
    busy: Duration,
    /// The length of the global run queue.
    pub(crate) queued: usize,
}

impl Progress {
    pub(crate) fn of(runtime: &Handle) -> Self {
        let metrics = runtime.metrics();
        #[expect(clippy::disallowed_methods, reason = "a simulation has no watchdog")]
        let busy = (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum();
        Self { busy, queued: metrics.global_queue_depth() }
    }

    /// Takes a new sample, and returns whether a worker has finished a poll since the last one.
    pub(crate) fn advance(&mut self, runtime: &Handle) -> bool {
        let before = std::mem::replace(self, Self::of(runtime));
        self.busy > before.busy || self.queued < before.queued
    }
}

impl Watchdog {
    /// Runs until it is stopped.
    pub(super) async fn run(self) {
        let mut detector = BlockingDetector::default();
        let mut progress = Progress::of(&self.application);
        while self.stop.run_until_cancelled(sleep(TICK)).await.is_some() {
            detector.tick(TICK);
            if progress.advance(&self.application) {
                self.heartbeat.restart_count();
            }
            let delay = TICK * self.heartbeat.0.fetch_add(1, Ordering::Relaxed);
            if delay.is_zero() {
                let heartbeat = self.heartbeat.clone();
                spawn_boxed_on(&self.application, async move { heartbeat.0.store(0, Ordering::Relaxed) });
            }
            if delay == BLOCKED_AFTER {
                logging::warn!(
                    "all worker threads of the runtime have been blocked for {delay:?}: move blocking code to \
                     spawn_blocking"
                );
            }
            if self.hang_timeout.is_some_and(|timeout| delay >= timeout.max(BLOCKED_AFTER)) {
                logging::error!(
                    "the runtime has been blocked for {delay:?}: this member stops responding, so that others take \
                     over its grains"
                );
                self.stall(&mut progress);
            }
        }
    }

    fn stall(&self, progress: &mut Progress) {
        while self.heartbeat.ticks() > 0 && !progress.advance(&self.application) && !self.stop.is_cancelled() {
            std::thread::sleep(TICK);
        }
        self.heartbeat.restart_count();
    }
}
