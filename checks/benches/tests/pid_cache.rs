//! Checks the documented memory use of the PID cache. It has its own test binary because it counts every allocation.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::alloc::System;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Kind};
use gristmill_benches::{Number, NumberGrain};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The documented size of an entry whose kind and name have 16 bytes together, without the allocator's overhead.
const MAX_ENTRY_BYTES: usize = 256;

/// Hash tables grow in powers of two, so a 64th of the default capacity has the same load factor as a full cache.
/// `GRISTMILL_PID_CACHE_ENTRIES=1000000` tests the full capacity, which needs a release build.
fn entries() -> usize {
    std::env::var("GRISTMILL_PID_CACHE_ENTRIES").map_or(1_000_000 / 64, |entries| entries.parse().unwrap())
}

async fn call_each(context: &ClusterContext, grains: usize) {
    let call = async |index: usize| {
        let _: Number = context.request(("number", format!("{index:010}")), Number { value: 1 }).await.unwrap();
    };
    stream::iter(0..grains).for_each_concurrent(16, call).await;
}

// proves VA-5.1
#[tokio::test]
async fn pid_cache_stays_within_its_documented_memory() {
    let config = || ClusterConfig::builder("bench").request_timeout(Duration::from_secs(60));
    let kind = Kind::new("number", NumberGrain::default);
    let (_member, member) = ClusterActor::start_member(config().kind(kind).build().unwrap()).await.unwrap();
    let seeds = [member.address().to_string()];
    let (_client, client) = ClusterActor::start_client(config().seeds(seeds).build().unwrap()).await.unwrap();

    // The member activates the grains first, so that only the client's cache grows during the measurement.
    let entries = entries();
    call_each(&member, entries).await;
    call_each(&client, 100).await;
    let region = Region::new(ALLOCATOR);
    call_each(&client, entries).await;
    let change = region.change();

    let bytes = change.bytes_allocated.saturating_sub(change.bytes_deallocated) / entries;
    println!("{entries} entries, {bytes} bytes each");
    // An entry holds at least its identity, so less means that grains were not cached.
    assert!((64..=MAX_ENTRY_BYTES).contains(&bytes), "{bytes} bytes per entry");
}
