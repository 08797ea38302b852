//! Explains a run that takes long in real time, while it still runs.
//!
//! A run that only waits fails after minutes of simulated time. One whose simulated time has stopped cannot be ended,
//! because it blocks its thread.
//!
//! The notice needs ten real seconds, and a run that is 20 simulated seconds overdue after its faults. It appears even
//! without `--nocapture`, and does not fail the test. A hang does that after 15 simulated minutes.

use std::io::{Write as _, stderr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// In real time.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

const TIME_HAS_STOPPED: &str = "simulated time has stopped. Look for a loop without `sleep`, a blocking call, or a \
                                `spawn_blocking` that waits for a task";

/// Dropping it ends the watch.
pub(super) struct Heartbeat {
    flags: Arc<Flags>,
    explanations: Sender<String>,
}

pub(super) struct Watchdog {
    flags: Arc<Flags>,
    explanations: Receiver<String>,
}

#[derive(Default)]
struct Flags {
    has_advanced: AtomicBool,
    wants_explanation: AtomicBool,
}

pub(super) fn new() -> (Heartbeat, Watchdog) {
    let flags = Arc::<Flags>::default();
    let (sender, explanations) = channel();
    (Heartbeat { flags: Arc::clone(&flags), explanations: sender }, Watchdog { flags, explanations })
}

impl Heartbeat {
    pub(super) fn beat(&self) {
        self.flags.has_advanced.store(true, Ordering::Relaxed);
    }

    /// Real time decides whether `describe` is called, so it must not affect the run.
    pub(super) fn explain(&self, describe: impl FnOnce() -> String) {
        if self.flags.wants_explanation.swap(false, Ordering::Relaxed) {
            // The watch may have ended.
            drop(self.explanations.send(describe()));
        }
    }
}

impl Watchdog {
    /// Returns when the run has ended, or its time has stopped.
    pub(super) fn watch(self) {
        let mut printed = String::new();
        loop {
            match self.explanations.recv_timeout(CHECK_INTERVAL) {
                Ok(explanation) if explanation == printed => {}
                Ok(explanation) => {
                    print(&explanation);
                    printed = explanation;
                }
                Err(RecvTimeoutError::Timeout) => {
                    if !self.flags.has_advanced.swap(false, Ordering::Relaxed) {
                        return print(TIME_HAS_STOPPED);
                    }
                    self.flags.wants_explanation.store(true, Ordering::Relaxed);
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}

/// The test harness would hold back the output of `eprintln!` until the test ends.
fn print(text: &str) {
    drop(writeln!(stderr(), "{}: {text}", std::thread::current().name().unwrap_or("simulate")));
}
