//! Runs a scenario on a new member, and counts what it costs.

use std::alloc::System;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use gristmill::{ClusterContext, Kind, Timing};
use gristmill_support::wait::{TIMEOUT, Wait};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use tokio::time::sleep;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// More than ten, because buffers and pages grow in steps.
const MAX_GROWTH: usize = 13;

/// A commit takes time, so that turns overlap with it as they do on a database.
const COMMIT_LATENCY: Duration = Duration::from_millis(5);

/// Scenarios run one at a time, because the counters are global.
static RUNNING: Mutex<()> = Mutex::new(());
static OPERATIONS: AtomicUsize = AtomicUsize::new(0);
static HANDLED: AtomicUsize = AtomicUsize::new(0);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    allocations: usize,
    bytes: usize,
    pub(crate) operations: usize,
}

pub(crate) struct Member {
    cluster: TestCluster,
    region: Region<'static, System>,
}

impl Member {
    pub(crate) fn context(&self) -> ClusterContext {
        self.cluster.member(0).context().clone()
    }

    /// Leaves the work so far out of the cost.
    pub(crate) fn end_setup(&mut self) {
        self.region.reset();
        OPERATIONS.store(0, Ordering::Relaxed);
    }

    /// The growth of the heap since the setup.
    pub(crate) fn retained_bytes(&self) -> usize {
        let change = self.region.change();
        change.bytes_allocated.saturating_sub(change.bytes_deallocated)
    }

    async fn start(kind: Kind) -> Self {
        let builder = TestCluster::builder().timing(Timing::lan()).kind(kind.mailbox(NonZeroUsize::MAX));
        let cluster = builder.configure(|config| config.request_timeout(TIMEOUT)).start().await;
        cluster.storage().before(async |operation| {
            OPERATIONS.fetch_add(1, Ordering::Relaxed);
            if matches!(operation, StorageOperation::Commit(_)) {
                sleep(COMMIT_LATENCY).await;
            }
            Ok(())
        });
        HANDLED.store(0, Ordering::Relaxed);
        Self { cluster, region: Region::new(ALLOCATOR) }
    }

    fn cost(&self) -> Cost {
        let change = self.region.change();
        let operations = OPERATIONS.load(Ordering::Relaxed);
        Cost { allocations: change.allocations, bytes: change.bytes_allocated, operations }
    }
}

/// Fails if ten times the size costs much more than ten times as much. Returns the cost of the larger size.
#[track_caller]
pub(crate) fn assert_linear(kind: fn() -> Kind, size: usize, scenario: impl AsyncFn(&mut Member, usize)) -> Cost {
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let [small, large] = [size, 10 * size].map(|size| measure(kind(), async |member| scenario(member, size).await));

    println!("{size}: {small:?}; {}: {large:?}", 10 * size);
    assert!(large.allocations <= MAX_GROWTH * small.allocations, "allocations");
    assert!(large.bytes <= MAX_GROWTH * small.bytes, "allocated bytes");
    // A round of the sweeper may fall into only one of the runs.
    assert!(large.operations <= MAX_GROWTH * small.operations + 100, "storage operations");
    large
}

/// Runs a scenario whose cost does not matter.
pub(crate) fn run(kind: fn() -> Kind, scenario: impl AsyncFnOnce(&mut Member)) {
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    measure(kind(), scenario);
}

/// Counts a piece of work for which no caller waits.
pub(crate) fn count_handled() {
    HANDLED.fetch_add(1, Ordering::Relaxed);
}

pub(crate) async fn until_handled(count: usize) {
    let is_done = async || HANDLED.load(Ordering::Relaxed) >= count;
    Wait::up_to(TIMEOUT).every(COMMIT_LATENCY).until("the work is handled", is_done).await;
}

fn measure(kind: Kind, scenario: impl AsyncFnOnce(&mut Member)) -> Cost {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut member = Member::start(kind).await;
        member.end_setup();
        scenario(&mut member).await;
        member.cost()
    })
}
