//! Pins the number of allocations per call: each one adds a few percent to its cost.
#![allow(clippy::unwrap_used)]

use std::alloc::System;

use gristmill::storage::MemoryStorage;
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, GrainRef, Kind, Shutdown};
use gristmill_benches::{Number, NumberGrain, Told};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const CALLS: usize = 500;

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Counter {
    sum: u64,
}

#[gristmill::grain]
impl Counter {
    fn add(&mut self, amount: u64) {
        self.sum += amount;
    }

    async fn add_async(&mut self, amount: u64) {
        self.sum += amount;
    }

    fn get(&self) -> u64 {
        self.sum
    }

    async fn get_async(&self) -> u64 {
        self.sum
    }
}

async fn member(seeds: &[&str]) -> ClusterContext {
    let kind = Kind::new("number", NumberGrain::default);
    let config = ClusterConfig::builder("bench").kind(kind).seeds(seeds.iter().copied()).build().unwrap();
    ClusterActor::start_member(config).await.unwrap().1
}

async fn call(grain: &GrainRef) {
    let _: Number = grain.request(Number { value: 1 }).await.unwrap();
}

/// Returns the median number of allocations of a call. Unlike the mean, it ignores the members' background work.
async fn allocations(mut call: impl AsyncFnMut()) -> usize {
    let mut counts = Vec::new();
    for _ in 0..CALLS {
        let region = Region::new(ALLOCATOR);
        call().await;
        counts.push(region.change().allocations);
    }
    *counts.select_nth_unstable(CALLS / 2).1
}

/// One test, because the allocator counts for the whole process.
#[tokio::test]
async fn calls_keep_their_number_of_allocations() {
    struct_grains().await;
    untyped_grains().await;
}

async fn struct_grains() {
    let config = ClusterConfig::builder("structs").storage(MemoryStorage::new()).kind(Kind::of::<Counter>());
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let counter = CounterClient::new(&context, "warm");
    assert_eq!(allocations(async || counter.add(1).await.unwrap()).await, 20);
    assert_eq!(allocations(async || counter.add_async(1).await.unwrap()).await, 20);
    assert_eq!(allocations(async || _ = counter.get().await.unwrap()).await, 2);
    assert_eq!(allocations(async || _ = counter.get_async().await.unwrap()).await, 4);

    // The first call activates a grain, and the second one finds it cold.
    let counters: Vec<_> = (0..CALLS).map(|name| CounterClient::new(&context, name.to_string())).collect();
    for expected in [48, 24] {
        let mut counters = counters.iter();
        assert_eq!(allocations(async || counters.next().unwrap().add(1).await.unwrap()).await, expected);
    }
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
}

async fn untyped_grains() {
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
