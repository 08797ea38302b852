//! Compares the memory budget with the heap during a scan. It has its own test binary because it counts every
//! allocation.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::alloc::System;

use futures_util::{StreamExt as _, stream};
use gristmill::storage::SqliteStorage;
use gristmill::{ClusterActor, ClusterConfig, Kind};
use gristmill_support::folder::Folder;
use serde::{Deserialize, Serialize};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const BUDGET: usize = 10_000_000;
const CALLERS: usize = 16;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Cart {
    lines: Vec<Line>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    product: String,
    cents: usize,
}

#[gristmill::grain]
impl Cart {
    fn fill(&mut self, lines: usize) {
        self.lines = (0..lines).map(|cents| Line { product: "x".repeat(25), cents }).collect();
    }
}

/// Returns the peak growth of the heap. SQLite does not use Rust's allocator, so the stored states do not count.
async fn peak_of_scan(grains: usize, lines: usize) -> usize {
    let folder = Folder::new("budget");
    let storage = SqliteStorage::open(folder.0.join("grains.db")).unwrap();
    let config = ClusterConfig::builder("bench").storage(storage).kind(Kind::of::<Cart>()).memory_budget(BUDGET);
    let (_member, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();

    let region = Region::new(ALLOCATOR);
    let fill = async |number: usize| {
        CartClient::new(&context, number.to_string()).fill(lines).await.unwrap();
        let change = region.change();
        change.bytes_allocated.saturating_sub(change.bytes_deallocated)
    };
    let heap = stream::iter(0..grains).map(fill).buffer_unordered(CALLERS);
    heap.fold(0, async |peak, bytes| bytes.max(peak)).await
}

#[test]
#[ignore = "drill"]
fn heap_stays_near_the_budget() {
    for (grains, lines) in [(10_000, 0), (5_000, 20), (1_000, 200)] {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let ratio = runtime.block_on(peak_of_scan(grains, lines)) as f64 / BUDGET as f64;
        println!("states of {lines} lines of 50 bytes: the heap peaks at {ratio:.2} of the budget");
        assert!((0.6..1.0).contains(&ratio));
    }
}
