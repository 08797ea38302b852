//! Names the method that blocks a thread, while it still does.
//!
//! Each thread notes the method that it is about to poll, and numbers its polls. A watchdog that keeps seeing the same
//! number logs the method. A poll costs one uncontended lock, and reads no clock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use gristmill_messages::{ClusterIdentity, logging};

use super::sync::lock;

/// A poll is reported once it has lasted for one to two of these intervals.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// All threads that have run a grain.
static THREADS: Mutex<Vec<Weak<ThreadState>>> = Mutex::new(Vec::new());

thread_local! {
    static THREAD: Arc<ThreadState> = register_thread();
}

/// Aligned to a cache line, to avoid false sharing.
#[derive(Debug, Default)]
#[repr(align(64))]
struct ThreadState {
    /// The number of the running poll, or 0.
    running: AtomicU64,
    last: Mutex<LastPoll>,
}

#[derive(Debug, Default, Clone)]
struct LastPoll {
    number: u64,
    grain: Arc<ClusterIdentity>,
    method: String,
}

/// Finds the polls that last too long.
#[derive(Debug, Default)]
pub(super) struct BlockingDetector {
    since_scan: Duration,
    /// The polls that were running at the last scan.
    seen: Vec<SeenPoll>,
}

#[derive(Debug)]
struct SeenPoll {
    thread: Arc<ThreadState>,
    poll: u64,
}

/// Notes that this thread begins to poll a method.
#[inline]
pub(crate) fn begin_poll(grain: &Arc<ClusterIdentity>, method: &str) {
    THREAD.with(|thread| {
        let mut last = lock(&thread.last);
        last.number += 1;
        if !Arc::ptr_eq(&last.grain, grain) {
            last.grain = Arc::clone(grain);
        }
        method.clone_into(&mut last.method);
        thread.running.store(last.number, Ordering::Relaxed);
    });
}

/// Notes that the poll has returned.
#[inline]
pub(crate) fn end_poll() {
    THREAD.with(|thread| thread.running.store(0, Ordering::Relaxed));
}

/// The method that this thread is polling.
pub(crate) fn current_method() -> String {
    THREAD.with(|thread| lock(&thread.last).method.clone())
}

impl BlockingDetector {
    pub(super) fn tick(&mut self, elapsed: Duration) {
        self.since_scan += elapsed;
        if self.since_scan < SCAN_INTERVAL {
            return;
        }
        self.since_scan = Duration::ZERO;
        for SeenPoll { thread, poll } in self.seen.drain(..) {
            thread.report_if_running(poll);
        }
        for thread in lock(&THREADS).iter().filter_map(Weak::upgrade) {
            let poll = thread.running.load(Ordering::Relaxed);
            if poll != 0 {
                self.seen.push(SeenPoll { thread, poll });
            }
        }
    }
}

impl ThreadState {
    fn report_if_running(&self, poll: u64) {
        let LastPoll { grain, method, .. } = lock(&self.last).clone();
        // Clearing the number reports each poll once, even if the process has several nodes.
        if self.running.compare_exchange(poll, 0, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            logging::warn!(
                identity = %grain,
                method,
                "a method blocks its thread for more than {SCAN_INTERVAL:?}: move the blocking code to spawn_blocking"
            );
        }
    }
}

fn register_thread() -> Arc<ThreadState> {
    let thread = Arc::default();
    let mut threads = lock(&THREADS);
    threads.retain(|thread| thread.strong_count() > 0);
    threads.push(Arc::downgrade(&thread));
    thread
}
