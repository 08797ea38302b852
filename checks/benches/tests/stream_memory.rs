//! Checks the documented memory use of streams. It has its own test binary because it counts every allocation.
//!
//! The member and its client run in this process, so each figure includes the reader's side.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::alloc::System;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use gristmill::storage::MemoryStorage;
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Kind, View};
use serde::{Deserialize, Serialize};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use tokio::time::sleep;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const STREAMS: usize = 10_000;

/// The documented cost of an idle stream, without the allocator's overhead.
const MAX_IDLE_BYTES: usize = 10_000;

/// Four batches of 64 KiB in buffers that may have twice that capacity, and the buffers of the connection.
const MAX_STOPPED_BYTES: usize = 1 << 20;

/// The number of items that `endless` has produced.
static PRODUCED: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Counter {
    value: u64,
}

#[gristmill::grain]
impl Counter {
    fn add(&mut self) {
        self.value += 1;
    }

    fn watch(&self, view: &View<Self>) -> impl Stream<Item = u64> {
        view.changes().map(|counter| counter.value)
    }

    fn endless(&self, padding: usize) -> impl Stream<Item = (usize, String)> {
        stream::repeat_with(move || (PRODUCED.fetch_add(1, Ordering::Relaxed), "x".repeat(padding)))
    }
}

/// Runs a test with the context of a client. No other test allocates or frees memory meanwhile.
fn alone(test: impl AsyncFnOnce(&ClusterContext)) {
    static RUNNING: Mutex<()> = Mutex::new(());
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let config = || ClusterConfig::builder("bench").request_timeout(Duration::from_secs(60));
        let member = config().storage(MemoryStorage::new()).kind(Kind::of::<Counter>().idle_after(None));
        let (_member, member) = ClusterActor::start_member(member.build().unwrap()).await.unwrap();
        let client = config().seeds([member.address().to_string()]);
        let (_client, client) = ClusterActor::start_client(client.build().unwrap()).await.unwrap();
        test(&client).await;
    });
}

fn growth(region: &Region<'_, System>) -> usize {
    let change = region.change();
    change.bytes_allocated.saturating_sub(change.bytes_deallocated)
}

async fn check_idle_streams(context: &ClusterContext, grains: usize) {
    let grains: Vec<_> = (0..grains).map(|index| CounterClient::new(context, index.to_string())).collect();
    let change_all = || stream::iter(&grains).for_each_concurrent(16, async |grain| grain.add().await.unwrap());
    // The grains are active before the measurement.
    change_all().await;

    let region = Region::new(ALLOCATOR);
    let open = async |grain: &CounterClient| {
        let mut changes = grain.watch().await.unwrap();
        assert_eq!(changes.next().await.unwrap().unwrap(), 1);
        // A waiting reader has a request in flight.
        assert!(changes.next().now_or_never().is_none());
        changes
    };
    let mut streams: Vec<_> = stream::iter(grains.iter().cycle().take(STREAMS)).map(open).buffered(16).collect().await;
    let bytes = growth(&region) / STREAMS;
    println!("{STREAMS} idle streams on {} grains, {bytes} bytes each", grains.len());
    assert!(bytes < MAX_IDLE_BYTES, "{bytes} bytes per stream");

    // They were all open.
    change_all().await;
    for changes in &mut streams {
        assert_eq!(changes.next().await.unwrap().unwrap(), 2);
    }
}

#[test]
#[ignore = "drill"]
fn idle_streams_of_one_grain_cost_under_10_kb_each() {
    alone(async |context| check_idle_streams(context, 1).await);
}

#[test]
#[ignore = "long"]
fn idle_streams_of_many_grains_cost_under_10_kb_each() {
    alone(async |context| check_idle_streams(context, STREAMS).await);
}

#[test]
fn a_stopped_reader_costs_bounded_memory() {
    alone(async |context| {
        let grain = CounterClient::new(context, "endless");
        grain.add().await.unwrap();
        let region = Region::new(ALLOCATOR);
        let mut items = grain.endless(1_000).await.unwrap();
        assert_eq!(items.next().await.unwrap().unwrap().0, 0);

        // The grain stays callable, and stops producing.
        let mut before = None;
        while before != Some(PRODUCED.load(Ordering::Relaxed)) {
            before = Some(PRODUCED.load(Ordering::Relaxed));
            sleep(Duration::from_millis(100)).await;
            grain.add().await.unwrap();
            assert!(growth(&region) < MAX_STOPPED_BYTES, "{} bytes", growth(&region));
        }
        println!("a stopped reader: {before:?} items, {} bytes", growth(&region));

        // Nothing was skipped, and the memory of the items that were read is released.
        for number in 1..3_000 {
            assert_eq!(items.next().await.unwrap().unwrap().0, number);
        }
        assert!(growth(&region) < MAX_STOPPED_BYTES, "{} bytes", growth(&region));
    });
}
