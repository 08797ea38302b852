//! A member that only doubts its standing keeps its movable state and its unsaved changes.

mod credentials;
mod predecessors;
mod replacements;
mod rooms;

use std::time::Duration;

use gristmill::{ClusterEvent, ClusterIdentity, GrainClient as _, Unhealthy};
use gristmill_testkit::internal::{Action, Event, Fault, Internals as _, run_once, seeds_or};
use gristmill_testkit::{Probe, Said, Say, World, WorldBuilder};
use tokio::time::sleep;

use self::rooms::{GRAINS, RoomClient, SECOND, kinds, report, visit};

fn builders() -> [WorldBuilder; 2] {
    [World::builder(), World::builder().without_witness()]
}

fn has_seen(world: &World, matches: impl Fn(&ClusterEvent) -> bool) -> bool {
    world.history_from(0).iter().any(|entry| matches!(&entry.event, Event::Cluster(event) if matches(event)))
}

#[test]
fn concurrent_joins_reset_no_room() {
    for seed in seeds_or(6) {
        run_once(World::builder().without_witness(), seed, async |world| {
            let client = world.start(4, kinds()).await;
            for member in 1..4 {
                sleep(2 * SECOND).await;
                world.inject(Fault::new(Action::Crash, member, 3600 * SECOND));
            }
            sleep(2 * SECOND).await;
            assert_eq!(visit(&client).await, [1; GRAINS]);
            for member in 1..4 {
                world.start_now(member);
            }
            world.await_recovery().await;
            assert_eq!(visit(&client).await, [2; GRAINS], "seed {seed}");
        });
    }
}

#[test]
fn drain_trusts_no_answer_from_before_a_stall() {
    run_once(World::builder().without_witness(), 1, async |world| {
        world.start(3, kinds()).await;
        sleep(2 * SECOND).await;
        // Member 1 answers at once, and the command waits for member 0.
        world.inject(Fault::new(Action::Stall, 0, 2 * SECOND));
        let drain = world.spawn_on(2, async |context| context.operator("test").drain(context.id()).await);
        sleep(SECOND / 5).await;
        world.inject(Fault::new(Action::Stall, 2, SECOND));
        world.inject(Fault::new(Action::Crash, 1, 60 * SECOND));
        let result = drain.await.unwrap();
        assert!(result.is_err(), "{result:?}");
        assert!(!has_seen(world, |event| matches!(event, ClusterEvent::Ordered { .. })));
    });
}

#[test]
fn stall_during_an_outage_loses_nothing() {
    for (members, stall) in [(3, SECOND * 3 / 2), (3, 4 * SECOND), (1, 20 * SECOND)] {
        for builder in builders() {
            run_once(builder, 1, async |world| {
                let client = world.start(members, kinds()).await;
                visit(&client).await;
                report(&client).await;
                world.inject(Fault::new(Action::Outage, 0, stall + 30 * SECOND));
                sleep(2 * SECOND).await;
                report(&client).await;
                world.inject(Fault::new(Action::Stall, 0, stall));
                sleep(stall + 5 * SECOND).await;
                if stall > 2 * SECOND {
                    // The member is paused until then.
                    world.await_recovery().await;
                }
                assert_eq!(visit(&client).await, [2; GRAINS]);
                world.await_recovery().await;
                sleep(10 * SECOND).await;
                assert_eq!(visit(&client).await, [3; GRAINS]);
                assert_eq!(report(&client).await, [3; GRAINS]);
            });
        }
    }
}

#[test]
fn stall_that_may_hide_a_takeover_pauses_the_member() {
    for builder in builders() {
        run_once(builder, 1, async |world| {
            let client = world.start(1, kinds()).await;
            let health = async || world.spawn_on(0, async |context| context.health()).await.unwrap();
            visit(&client).await;
            world.inject(Fault::new(Action::Stall, 0, 10 * SECOND));
            sleep(9 * SECOND).await;
            world.inject(Fault::new(Action::Outage, 0, 15 * SECOND));
            sleep(5 * SECOND).await;
            RoomClient::new(&client, "0").visits().await.unwrap_err();
            assert!(matches!(health().await, Err(Unhealthy::Isolated(_))));
            world.await_recovery().await;
            assert_eq!(visit(&client).await, [2; GRAINS]);
            assert_eq!(health().await, Ok(()));
        });
    }
}

#[test]
fn member_replaced_in_a_stall_serves_no_older_state() {
    run_once(World::builder(), 1, async |world| {
        let client = world.start(2, kinds()).await;
        world.inject(Fault::new(Action::Crash, 1, 3600 * SECOND));
        sleep(5 * SECOND).await;
        visit(&client).await;
        world.inject(Fault::new(Action::LoseDatabase, 0, 60 * SECOND));
        sleep(4 * SECOND).await;
        world.inject(Fault::new(Action::Stall, 0, 25 * SECOND));
        sleep(SECOND).await;
        world.start_now(1);
        sleep(20 * SECOND).await;
        let visit_on = |member| world.spawn_on(member, async |it| RoomClient::new(&it, "0").visit().await.ok());
        assert_eq!(visit_on(1).await.unwrap(), Some(1));
        sleep(8 * SECOND).await;
        assert_eq!(visit_on(0).await.unwrap(), None);
    });
}

#[test]
fn crash_in_a_long_outage_costs_only_that_member() {
    for outage in [75, 130].map(Duration::from_secs) {
        run_once(World::builder(), 1, async |world| {
            let client = world.start(3, kinds()).await;
            let crashed = world.spawn_on(2, async |context| context.id()).await.unwrap();
            let survives = |kind, number: usize| client.owner((kind, &*number.to_string())).unwrap().id != crashed;
            let visits: Vec<_> = (0..GRAINS).map(|it| if survives(RoomClient::KIND, it) { 2 } else { 1 }).collect();
            let reports: Vec<_> = (0..GRAINS).map(|it| if survives("truck", it) { 3 } else { 2 }).collect();
            visit(&client).await;
            report(&client).await;
            sleep(2 * SECOND).await;

            world.inject(Fault::new(Action::Outage, 0, outage));
            sleep(SECOND).await;
            report(&client).await;
            world.inject(Fault::new(Action::Crash, 2, SECOND));
            sleep(outage).await;
            world.await_recovery().await;
            assert!(!has_seen(world, |event| matches!(event, ClusterEvent::Fenced { .. })));
            assert_eq!(visit(&client).await, visits);
            assert_eq!(report(&client).await, reports);
        });
    }
}

#[test]
fn paused_member_finds_a_proxy_while_it_leaves() {
    let outage = Fault::new(Action::Outage, 0, 3 * SECOND);
    let shutdown = Fault::new(Action::Restart, 1, 60 * SECOND);
    for (delay, fault) in [(5, outage), (2, shutdown)] {
        run_once(World::builder(), 1, async |world| {
            let client = world.start(3, kinds()).await;
            let crashed = world.spawn_on(2, async |context| context.id()).await.unwrap();
            let survives = |it: usize| client.owner((RoomClient::KIND, &*it.to_string())).unwrap().id != crashed;
            let visits: Vec<_> = (0..GRAINS).map(|number| if survives(number) { 2 } else { 1 }).collect();
            visit(&client).await;
            sleep(6 * SECOND).await;
            world.inject(Fault::new(Action::LoseDatabase, 1, 60 * SECOND));
            world.inject(Fault::new(Action::Crash, 2, 60 * SECOND));
            sleep(delay * SECOND).await;
            world.inject(fault);
            sleep(25 * SECOND).await;
            assert_eq!(visit(&client).await, visits);
        });
    }
}

#[test]
fn member_that_withdraws_while_paused_keeps_its_rooms() {
    run_once(World::builder(), 1, async |world| {
        let client = world.start(3, kinds()).await;
        let crashed = world.spawn_on(2, async |context| context.id()).await.unwrap();
        let survives = |number: usize| client.owner((RoomClient::KIND, &*number.to_string())).unwrap().id != crashed;
        let visits: Vec<_> = (0..GRAINS).map(|number| if survives(number) { 2 } else { 1 }).collect();
        visit(&client).await;
        world.inject(Fault::new(Action::LoseDatabase, 1, 60 * SECOND));
        world.inject(Fault::new(Action::Crash, 2, 60 * SECOND));
        sleep(25 * SECOND).await;
        assert_eq!(visit(&client).await, visits);
    });
}

#[test]
fn stall_during_an_outage_spares_unstored_trait_grains() {
    run_once(World::builder(), 1, async |world| {
        let client = world.start(1, kinds().into_iter().chain([Probe::new().kind("lobby")])).await;
        client.request::<_, Said>(ClusterIdentity::new("lobby", "main"), Say::new("")).await.unwrap();
        report(&client).await;
        world.inject(Fault::new(Action::Outage, 0, 10 * SECOND));
        sleep(2 * SECOND).await;
        world.inject(Fault::new(Action::Stall, 0, SECOND * 3 / 2));
        world.await_recovery().await;
        assert!(has_seen(world, |it| matches!(it, ClusterEvent::ActivationsDiscarded { activations: GRAINS, .. })));
    });
}

/// The old host tells the sender that the activation has stopped. Its state is still in transit then.
#[test]
fn one_way_message_to_a_moving_room_does_not_reset_it() {
    for seed in seeds_or(6) {
        run_once(World::builder().without_database(), seed, async |world| {
            let [rooms, _] = kinds();
            world.start(2, [rooms]).await;
            let clock = world.clone();
            let visits = world.spawn_on(1, async move |context| {
                visit(&context).await;
                clock.inject(Fault::new(Action::Restart, 0, 10 * SECOND));
                for room in (0..GRAINS).cycle().take(1_000) {
                    RoomClient::new(&context, room.to_string()).touch().one_way().await.unwrap();
                    sleep(Duration::from_millis(1)).await;
                }
                visit(&context).await
            });
            assert_eq!(visits.await.unwrap(), [2; GRAINS], "seed {seed}");
        });
    }
}
