//! Pins the number of allocations per call: each one adds a few percent to its cost.
#![allow(clippy::unwrap_used)]

use std::alloc::System;

use gristmill::{ClusterActor, ClusterConfig, ClusterContext, GrainRef, Kind};
use gristmill_benches::{Number, NumberGrain, Told};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const CALLS: usize = 20_000;

async fn member(seeds: &[&str]) -> ClusterContext {
    let kind = Kind::new("number", NumberGrain::default);
    let config = ClusterConfig::builder("bench").kind(kind).seeds(seeds.iter().copied()).build().unwrap();
    ClusterActor::start_member(config).await.unwrap().1
}

async fn call(grain: &GrainRef) {
    let _: Number = grain.request(Number { value: 1 }).await.unwrap();
}

/// Returns the allocations per call, averaged over many calls. Rounding removes the members' background work.
async fn allocations(mut call: impl AsyncFnMut()) -> usize {
    for _ in 0..1_000 {
        call().await;
    }
    let region = Region::new(ALLOCATOR);
    for _ in 0..CALLS {
        call().await;
    }
    region.change().allocations / CALLS
}

#[tokio::test]
async fn a_call_allocates_at_most_once() {
    let context = member(&[]).await;
    member(&[&context.address().to_string()]).await;
    let grains = (0..100).map(|index| context.grain(("number", index.to_string())));
    let mut here = None;
    let mut there = None;
    for grain in grains {
        call(&grain).await;
        let is_here = context.owner(grain.identity()).unwrap().id == context.id();
        let place = if is_here { &mut here } else { &mut there };
        place.get_or_insert(grain);
    }
    let here = here.unwrap();
    let there = there.unwrap();
    // The reply channel.
    assert_eq!(allocations(async || call(&here).await).await, 1);
    let tell = async || {
        here.notify(Told { value: 1 }).await.unwrap();
        tokio::task::yield_now().await;
    };
    assert_eq!(allocations(tell).await, 0);
    // The total of both nodes.
    assert_eq!(allocations(async || call(&there).await).await, 1);
}
