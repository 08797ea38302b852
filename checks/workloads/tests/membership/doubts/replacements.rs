//! Without a database, a restarted member forms a new cluster while the majority stalls.

use std::ops::Range;

use futures_util::future::join_all;
use gristmill::{ClusterContext, GrainClient as _, Kind};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once, seeds_or};
use tokio::time::sleep;

use super::rooms::{GRAINS, RoomClient, SECOND, kinds};

const ALL: Range<usize> = 0..GRAINS;
const FIRST_HALF: Range<usize> = 0..GRAINS / 2;

/// Its state does not move.
#[derive(Default, Clone)]
struct Tent {
    visits: u32,
}

#[gristmill::grain(memory)]
impl Tent {
    fn visit(&mut self) -> u32 {
        self.visits += 1;
        self.visits
    }
}

async fn visit_tents_on(world: &World, member: usize) -> Vec<u32> {
    let visit = async |context: ClusterContext| {
        join_all(ALL.map(async |tent| TentClient::new(&context, tent.to_string()).visit().await.unwrap())).await
    };
    world.spawn_on(member, visit).await.unwrap()
}

async fn visit_on(world: &World, member: usize, rooms: Range<usize>) -> Vec<u32> {
    let visit = async |context: ClusterContext| {
        join_all(rooms.map(async |room| RoomClient::new(&context, room.to_string()).visit().await.unwrap())).await
    };
    world.spawn_on(member, visit).await.unwrap()
}

async fn lost_states(world: &World, member: usize) -> u64 {
    world.spawn_on(member, async |context| context.metrics().unwrap().lost_moved_states).await.unwrap()
}

/// The grains have had five visits. Returns a second before the stall ends.
async fn replace_majority(world: &World, restarted: usize, visit: impl AsyncFn() -> Vec<u32>) {
    let [rooms, _] = kinds();
    world.start(3, [rooms, Kind::of::<Tent>().idle_after(None)]).await;
    for _ in 0..5 {
        visit().await;
    }
    for member in 0..3 {
        let action = if member == restarted { Action::Crash } else { Action::Stall };
        world.inject(Fault::new(action, member, if member == restarted { SECOND } else { 30 * SECOND }));
    }
    sleep(29 * SECOND).await;
}

#[test]
fn room_that_the_new_cluster_has_served_does_not_go_back() {
    for seed in seeds_or(6) {
        run_once(World::builder().without_database(), seed, async |world| {
            let restarted = seed as usize % 3;
            replace_majority(world, restarted, async || visit_on(world, 0, ALL).await).await;
            assert_eq!(visit_on(world, restarted, ALL).await, [1; GRAINS]);

            // These calls begin as soon as the member resumes, and before the merge.
            assert_eq!(visit_on(world, (restarted + 1) % 3, ALL).await, [2; GRAINS], "seed {seed}");
            world.await_recovery().await;
            assert_eq!(visit_on(world, restarted, ALL).await, [3; GRAINS], "seed {seed}");
        });
    }
}

#[test]
fn room_does_not_go_back_on_a_member_that_leaves_at_once() {
    for seed in seeds_or(6) {
        run_once(World::builder().without_database(), seed, async |world| {
            let restarted = seed as usize % 3;
            replace_majority(world, restarted, async || visit_on(world, 0, ALL).await).await;
            assert_eq!(visit_on(world, restarted, ALL).await, [1; GRAINS]);

            let drain = async |context: ClusterContext| context.operator("test").drain(context.id()).await.is_ok();
            let drained = world.spawn_on((restarted + 1) % 3, drain);
            let (drained, visits) = tokio::join!(drained, visit_on(world, (restarted + 2) % 3, ALL));
            assert_eq!((drained, visits), (Ok(true), vec![2; GRAINS]), "seed {seed}");
        });
    }
}

#[test]
fn room_that_only_the_stalled_members_have_served_is_kept() {
    for seed in seeds_or(3) {
        run_once(World::builder().without_database(), seed, async |world| {
            let read_owners = async |context: ClusterContext| {
                Vec::from_iter(ALL.map(|it| context.owner((RoomClient::KIND, &*it.to_string())).unwrap().address))
            };
            replace_majority(world, 2, async || visit_on(world, 0, ALL).await).await;
            visit_on(world, 2, FIRST_HALF).await;
            let owners = world.spawn_on(0, read_owners).await.unwrap();
            let has_crashed = |room: usize| owners[room].as_str().starts_with("member-2");
            world.await_recovery().await;

            let visits = |room| match room {
                _ if FIRST_HALF.contains(&room) => 2,
                _ if has_crashed(room) => 1,
                _ => 6,
            };
            assert_eq!(visit_on(world, 0, ALL).await, Vec::from_iter(ALL.map(visits)), "seed {seed}");
            let lost: u64 = join_all((0..3).map(|member| lost_states(world, member))).await.iter().sum();
            assert_eq!(lost, FIRST_HALF.filter(|room| !has_crashed(*room)).count() as u64);
        });
    }
}

#[test]
fn room_that_the_new_cluster_has_deactivated_does_not_go_back() {
    for seed in seeds_or(3) {
        run_once(World::builder().without_database(), seed, async |world| {
            let restarted = seed as usize % 3;
            replace_majority(world, restarted, async || visit_on(world, 0, ALL).await).await;
            visit_on(world, restarted, ALL).await;
            let deactivate = async |context: ClusterContext| {
                for room in ALL {
                    context.grain((RoomClient::KIND, &*room.to_string())).deactivate().await.unwrap();
                }
            };
            world.spawn_on(restarted, deactivate).await.unwrap();
            assert_eq!(visit_on(world, (restarted + 1) % 3, ALL).await, [1; GRAINS], "seed {seed}");
        });
    }
}

#[test]
fn grain_that_does_not_move_is_reset_instead_of_going_back() {
    for seed in seeds_or(6) {
        run_once(World::builder().without_database(), seed, async |world| {
            let restarted = seed as usize % 3;
            replace_majority(world, restarted, async || visit_tents_on(world, 0).await).await;
            assert_eq!(visit_tents_on(world, restarted).await, [1; GRAINS]);
            let visits = visit_tents_on(world, (restarted + 1) % 3).await;
            assert!(visits.iter().all(|visits| *visits <= 2), "seed {seed}: {visits:?}");
        });
    }
}

#[test]
fn member_that_resumes_last_delays_no_decision() {
    for seed in seeds_or(3) {
        run_once(World::builder().without_database(), seed, async |world| {
            let [rooms, _] = kinds();
            world.start(4, [rooms]).await;
            for _ in 0..5 {
                visit_on(world, 0, ALL).await;
            }
            world.inject(Fault::new(Action::Crash, 2, SECOND));
            for (member, seconds) in [(0, 30), (1, 30), (3, 33)] {
                world.inject(Fault::new(Action::Stall, member, seconds * SECOND));
            }
            sleep(29 * SECOND).await;
            assert_eq!(visit_on(world, 2, ALL).await, [1; GRAINS]);
            let visits = visit_on(world, 0, ALL).await;
            assert!(visits.iter().all(|visits| *visits <= 2), "seed {seed}: {visits:?}");
        });
    }
}
