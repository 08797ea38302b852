//! Explains a run whose simulated time has stopped. Such a run cannot be ended, because it blocks its thread.

use std::convert::Infallible;
use std::io::{Write as _, stderr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// In real time.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Dropping it ends the watch.
pub(super) struct Heartbeat {
    has_advanced: Arc<AtomicBool>,
    _running: Sender<Infallible>,
}

pub(super) struct Watchdog {
    has_advanced: Arc<AtomicBool>,
    running: Receiver<Infallible>,
}

pub(super) fn new() -> (Heartbeat, Watchdog) {
    let has_advanced = Arc::<AtomicBool>::default();
    let (sender, running) = channel();
    (Heartbeat { has_advanced: Arc::clone(&has_advanced), _running: sender }, Watchdog { has_advanced, running })
}

impl Heartbeat {
    pub(super) fn beat(&self) {
        self.has_advanced.store(true, Ordering::Relaxed);
    }
}

impl Watchdog {
    /// Returns when the run has ended, or has been reported.
    pub(super) fn watch(self) {
        while self.running.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if !self.has_advanced.swap(false, Ordering::Relaxed) {
                // The test harness would hold back the output of `eprintln!` until the test ends.
                drop(writeln!(
                    stderr(),
                    "{}: simulated time has stopped. Look for a loop without `sleep`, a blocking call, or a \
                     `spawn_blocking` that waits for a task",
                    std::thread::current().name().unwrap_or("simulate")
                ));
                return;
            }
        }
    }
}
