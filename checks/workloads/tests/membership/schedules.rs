//! Random faults. `GRISTMILL_SEEDS` selects other seeds, and `GRISTMILL_REPLAY` repeats a failure.

use std::time::Duration;

use gristmill_testkit::internal::{Internals, replay_if_asked, search, seeds_or};
use gristmill_testkit::{Probe, Said, Say, World, WorldBuilder};
use tokio::time::sleep;

use crate::cluster::{Cluster, rejoining};

const MEMBERS: [usize; 5] = [0, 1, 2, 3, 4];

// proves FT-1, FT-4, FT-5: after faults in any order
#[test]
#[ignore = "drill"]
fn all_agree_after_any_faults() {
    check_seeds(rejoining(), 2, async |world| {
        let mut cluster = Cluster::start(world, MEMBERS.len()).await;
        cluster.load.start();
        // A random fault isolates only one member.
        let mut members = MEMBERS;
        members.rotate_left(world.random(0..MEMBERS.len()));
        let (these, those) = members.split_at(2);
        sleep(Duration::from_secs(world.random(0..6))).await;
        cluster.partition(these, those);
        sleep(Duration::from_millis(world.random(0..15_000))).await;
        world.heal();
        sleep(Duration::from_secs(4)).await;
        cluster.load.stop().await;
        tokio::select! {
            biased;
            () = world.settle() => {}
            () = restart_a_seed_if_all_are_fenced(&mut cluster) => {}
        }
        cluster.agree(&MEMBERS).await;
        cluster.check_invariants();
    });
}

#[test]
#[ignore = "long"]
fn small_clusters_recover_with_the_defaults() {
    for members in 1..=3 {
        check_seeds(World::builder().without_database(), 3, async |world| {
            let context = world.start(members, [Probe::new().kind("test")]).await;
            let call = |grain: u8| context.request::<_, Said>(("test", grain.to_string()), Say::new("hello"));
            for grain in 0..4 {
                let _ = world.retry(|| call(grain)).await;
            }
            world.settle().await;
            for grain in 0..4 {
                call(grain).await.unwrap();
            }
        });
    }
}

/// Only a restarted seed node forms a new cluster. Never returns.
async fn restart_a_seed_if_all_are_fenced(cluster: &mut Cluster) {
    loop {
        sleep(Duration::from_secs(10)).await;
        if MEMBERS.iter().all(|member| cluster.history().is_fenced(*member)) {
            cluster.restart(0);
        }
    }
}

/// Unlike `simulate`, it does not also try a fault at each turn.
fn check_seeds(builder: WorldBuilder, seeds: u64, test: impl AsyncFn(&World) + Sync) {
    let mut search = search(builder, &test);
    if replay_if_asked(&mut search) {
        return;
    }
    search.check_without_faults().unwrap_or_else(|failure| panic!("{failure}"));
    for seed in seeds_or(seeds) {
        let run = search.run_seed(seed);
        search.check(run).unwrap_or_else(|failure| panic!("{failure}"));
    }
}
