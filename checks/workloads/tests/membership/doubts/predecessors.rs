//! Earlier members that are still named in the database are no other cluster.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};

use gristmill::{GrainClient as _, Shutdown, Timing};
use gristmill_core::ownership;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once, seeds_or};
use gristmill_testkit::storage::StorageOperation;
use gristmill_testkit::{TestCluster, World};
use tokio::time::sleep;

use super::rooms::{GRAINS, RoomClient, SECOND, kinds, visit};

async fn visit_on(world: &World, member: usize) -> u32 {
    world.spawn_on(member, async |context| RoomClient::new(&context, "0").visit().await.unwrap()).await.unwrap()
}

#[test]
fn member_that_misses_a_deploy_resets_no_room() {
    let stalls = seeds_or(3).map(|seed| (seed, Action::Stall, 10 * SECOND));
    for (seed, action, interval) in stalls.chain([(1, Action::Disconnect, 15 * SECOND)]) {
        run_once(World::builder(), seed, async |world| {
            let client = world.start(3, kinds()).await;
            sleep(2 * SECOND).await;
            world.inject(Fault::new(action, 0, 3 * interval + 10 * SECOND));
            for member in 1..3 {
                sleep(interval).await;
                world.inject(Fault::new(Action::Restart, member, SECOND));
            }
            sleep(interval).await;
            assert_eq!(visit(&client).await, [1; GRAINS]);
            world.await_recovery().await;
            sleep(10 * SECOND).await;
            assert_eq!(visit(&client).await, [2; GRAINS], "{action:?}, seed {seed}");
        });
    }
}

#[test]
fn member_that_pauses_through_a_takeover_resets_no_room() {
    for action in [Action::Stall, Action::Disconnect] {
        run_once(World::builder(), 1, async |world| {
            world.start(2, kinds()).await;
            sleep(2 * SECOND).await;
            world.inject(Fault::new(action, 1, 55 * SECOND));
            sleep(10 * SECOND).await;
            world.inject(Fault::new(Action::Crash, 0, SECOND));
            sleep(30 * SECOND).await;
            assert_eq!(visit_on(world, 0).await, 1);
            world.await_recovery().await;
            sleep(15 * SECOND).await;
            assert_eq!(visit_on(world, 0).await, 2, "{action:?}");
        });
    }
}

#[test]
fn lost_read_of_the_owner_admits_no_second_cluster() {
    run_once(World::builder().without_witness(), 1, async |world| {
        world.start(2, kinds()).await;
        sleep(2 * SECOND).await;
        world.inject(Fault::new(Action::Partition, 0, 200 * SECOND));
        world.inject(Fault::new(Action::Crash, 1, 20 * SECOND));
        sleep(15 * SECOND).await;
        // The other member keeps restarting, and challenges the owner each time.
        for visits in 1..20 {
            assert_eq!(visit_on(world, 0).await, visits);
            world.inject(Fault::new(Action::LoseDatabase, 0, SECOND));
            sleep(5 * SECOND).await;
        }
    });
}

#[tokio::test(start_paused = true)]
async fn lost_read_of_a_starting_member_resets_no_room() {
    let [rooms, _] = kinds();
    let mut cluster = TestCluster::builder().timing(Timing::lan()).kind(rooms).start().await;
    cluster.crash(0).await;
    let is_first = AtomicBool::new(true);
    cluster.storage().before(move |operation| {
        let is_read = matches!(operation, StorageOperation::Load(grain) if grain == ownership::record());
        let is_lost = is_read && is_first.swap(false, Ordering::SeqCst);
        async move { if is_lost { pending().await } else { Ok(()) } }
    });
    cluster.restart(0).await;
    assert_eq!(visit(cluster.member(0).context()).await, [1; GRAINS]);
    sleep(10 * SECOND).await;
    assert_eq!(visit(cluster.member(0).context()).await, [2; GRAINS]);
}

#[test]
fn cluster_that_has_served_unnoticed_is_no_predecessor() {
    run_once(World::builder().without_witness(), 1, async |world| {
        world.start(2, kinds()).await;
        world.inject(Fault::new(Action::LoseDatabase, 0, 50 * SECOND));
        for member in 0..2 {
            world.inject(Fault::new(Action::Crash, member, SECOND));
        }
        world.inject(Fault::new(Action::Partition, 0, 200 * SECOND));
        sleep(40 * SECOND).await;
        for (member, visits) in [(0, 1), (1, 1), (1, 2), (1, 3)] {
            assert_eq!(visit_on(world, member).await, visits);
        }
        world.inject(Fault::new(Action::Crash, 1, 200 * SECOND));
        sleep(30 * SECOND).await;
        assert_eq!(visit_on(world, 0).await, 1);
    });
}

#[test]
fn replacing_all_members_in_an_outage_resets_no_room() {
    for action in [Action::Restart, Action::Crash] {
        run_once(World::builder().without_witness(), 1, async |world| {
            let client = world.start(3, kinds()).await;
            world.inject(Fault::new(Action::Outage, 0, 70 * SECOND));
            for member in 0..3 {
                world.inject(Fault::new(action, member, SECOND));
                sleep(20 * SECOND).await;
            }
            assert_eq!(visit(&client).await, [1; GRAINS]);
            world.await_recovery().await;
            sleep(10 * SECOND).await;
            assert_eq!(visit(&client).await, [2; GRAINS], "{action:?}");
        });
    }
}

#[test]
fn loss_of_the_three_oldest_members_resets_no_other_room() {
    run_once(World::builder().without_witness(), 1, async |world| {
        let client = world.start(7, kinds()).await;
        let mut lost = Vec::new();
        for member in 0..3 {
            lost.push(world.spawn_on(member, async |context| context.id()).await.unwrap());
        }
        let is_lost = |it: usize| lost.contains(&client.owner((RoomClient::KIND, &*it.to_string())).unwrap().id);
        let visits: Vec<_> = (0..GRAINS).map(|number| if is_lost(number) { 1 } else { 2 }).collect();
        visit(&client).await;
        world.inject(Fault::new(Action::Outage, 0, 20 * SECOND));
        for member in 0..3 {
            world.inject(Fault::new(Action::Crash, member, 60 * SECOND));
        }
        sleep(40 * SECOND).await;
        assert_eq!(visit(&client).await, visits);
    });
}

#[test]
fn quick_replacement_in_an_outage_resets_no_room() {
    for seed in seeds_or(6) {
        let shutdown = Shutdown::graceful(17 * SECOND).wait_for_successor();
        run_once(World::builder().without_witness().surges().shutdown(shutdown), seed, async |world| {
            let client = world.start(1, kinds()).await;
            visit(&client).await;
            world.inject(Fault::new(Action::Outage, 0, 30 * SECOND));
            world.inject(Fault::new(Action::Surge, 0, SECOND));
            world.await_recovery().await;
            sleep(10 * SECOND).await;
            assert_eq!(visit(&client).await, [2; GRAINS], "seed {seed}");
        });
    }
}

#[test]
fn member_that_outlives_its_cluster_in_a_stall_stops() {
    run_once(World::builder().without_witness(), 1, async |world| {
        world.start(3, kinds()).await;
        sleep(2 * SECOND).await;
        world.inject(Fault::new(Action::Stall, 2, 40 * SECOND));
        sleep(15 * SECOND).await;
        for member in 0..2 {
            world.inject(Fault::new(Action::Crash, member, SECOND));
        }
        sleep(20 * SECOND).await;
        assert_eq!(visit_on(world, 0).await, 1);
        world.await_recovery().await;
        sleep(10 * SECOND).await;
        assert_eq!(visit_on(world, 0).await, 2);
    });
}

#[test]
fn older_member_that_a_seed_has_replaced_in_a_stall_stops() {
    for builder in [World::builder().without_witness(), World::builder().without_database()] {
        run_once(builder, 1, async |world| {
            let [rooms, _] = kinds();
            world.start(2, [rooms]).await;
            let visit_all = async || world.spawn_on(1, async |context| visit(&context).await).await.unwrap();
            for _ in 0..3 {
                visit_all().await;
                sleep(SECOND).await;
            }
            world.inject(Fault::new(Action::Stall, 0, 40 * SECOND));
            sleep(35 * SECOND).await;
            assert_eq!(visit_all().await, [1; GRAINS]);
            sleep(25 * SECOND).await;
            assert_eq!(visit_all().await, [2; GRAINS]);
        });
    }
}

#[test]
fn shutdown_during_a_stall_does_not_stop_the_stalled_member() {
    run_once(World::builder().without_witness(), 1, async |world| {
        world.start(2, kinds()).await;
        sleep(3 * SECOND).await;
        let id = async || world.spawn_on(1, async |context| context.id()).await.unwrap();
        let before = id().await;
        world.inject(Fault::new(Action::Stall, 1, 7 * SECOND));
        sleep(SECOND / 2).await;
        world.inject(Fault::new(Action::Restart, 0, SECOND));
        sleep(30 * SECOND).await;
        assert_eq!(id().await, before);
    });
}
