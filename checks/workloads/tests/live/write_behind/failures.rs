//! Outages, failed commits, stale activations and states that cannot be stored.

use std::time::Duration;

use gristmill::storage::{MemoryStorage, Record};
use gristmill::{ClusterActor, ClusterConfig, Kind, Shutdown, ShutdownError};
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::sleep;

use super::meter::{DELAY, Meter, MeterClient, NEVER, await_stored, commits_since, identity, start, stored};
use crate::harness::{MINUTE, SECOND, eventually, inject, metrics_of, owner_of, run, run_with, with_rejoin};

#[test]
fn grain_answers_in_an_outage_and_stores_afterwards() {
    for action in [Action::Outage, Action::LoseDatabase] {
        run(async |world| {
            let (_, meter) = start(world, 1, DELAY).await;
            meter.add().await.unwrap();
            inject(world, action, 0, 30 * SECOND).await;
            for count in 2..=28 {
                assert_eq!(meter.add().deadline(SECOND / 10).await, Ok(count));
                assert_eq!(meter.state().deadline(SECOND / 10).await.unwrap().count, count);
                sleep(SECOND).await;
            }
            assert!(metrics_of(world, 0).await.unsaved_state_age >= 27 * SECOND);

            await_stored(world, 15 * SECOND, 28).await;
            let is_saved = async || metrics_of(world, 0).await.unsaved_state_age == Duration::ZERO;
            eventually(world, SECOND, "the age is zero", is_saved).await;
        });
    }
}

#[test]
fn commit_in_an_outage_undoes_only_its_own_change() {
    // With and without unsaved state when the outage begins.
    for pause in [Duration::ZERO, DELAY] {
        run(async |world| {
            let (_, meter) = start(world, 1, DELAY).await;
            meter.add().await.unwrap();
            sleep(pause).await;
            inject(world, Action::Outage, 0, 20 * SECOND).await;
            for count in 2..=5 {
                let (failed, added) = tokio::join!(biased; meter.add_and_send(), meter.add());
                assert!(!failed.unwrap_err().may_have_committed());
                assert_eq!(added, Ok(count));
            }

            await_stored(world, MINUTE, 5).await;
            world.settle().await;
            assert_eq!(stored(world, "copy").await.count, 0);
        });
    }
}

#[test]
fn job_that_wakes_in_an_outage_delays_no_change() {
    for action in [Action::Outage, Action::LoseDatabase] {
        run(async |world| {
            let (_, meter) = start(world, 1, DELAY).await;
            meter.alarm_at(8).await.unwrap();
            sleep(SECOND).await;
            meter.add().await.unwrap();
            inject(world, action, 0, 30 * SECOND).await;
            for count in 2..=28 {
                assert_eq!(meter.add().deadline(SECOND / 10).await, Ok(count));
                sleep(SECOND).await;
            }
            await_stored(world, MINUTE, 28).await;
            eventually(world, MINUTE, "the job ends", async || stored(world, "main").await.alarms == 1).await;
        });
    }
}

#[test]
fn stall_in_an_outage_loses_nothing() {
    run(async |world| {
        let (_, meter) = start(world, 1, DELAY).await;
        meter.add().await.unwrap();
        inject(world, Action::Outage, 0, 30 * SECOND).await;
        sleep(3 * SECOND).await;
        inject(world, Action::Stall, 0, 2 * SECOND).await;
        await_stored(world, MINUTE, 1).await;
    });
}

#[test]
fn idleness_and_stop_wait_for_the_end_of_an_outage() {
    run(async |world| {
        let context = world.start(1, [Kind::of::<Meter>().idle_after(SECOND)]).await;
        let stopped = MeterClient::new(&context, "stopped");
        MeterClient::new(&context, "main").add().await.unwrap();
        stopped.add().await.unwrap();
        inject(world, Action::Outage, 0, 40 * SECOND).await;
        stopped.add_and_stop().await.unwrap();

        let have_ended = async || metrics_of(world, 0).await.activations == 0;
        eventually(world, 2 * MINUTE, "both are deactivated", have_ended).await;
        assert_eq!(stored(world, "main").await.count, 1);
        assert_eq!(stored(world, "stopped").await.count, 2);
    });
}

#[test]
fn flushes_with_unknown_outcomes_lose_nothing() {
    run(async |world| {
        let (_, meter) = start(world, 1, SECOND / 5).await;
        inject(world, Action::UnreliableCommits, 0, 10 * SECOND).await;
        for count in 1..=200 {
            assert_eq!(meter.add().await, Ok(count));
            sleep(SECOND / 20).await;
        }
        await_stored(world, 10 * SECOND, 200).await;
    });
}

#[test]
fn late_commit_costs_the_next_activation_nothing() {
    run(async |world| {
        let (_, meter) = start(world, 1, DELAY).await;
        meter.set(1).await.unwrap();
        let delay_commit = async {
            let position = world.position();
            // The commit is sent in the instant of the turn, which is the next event.
            while world.position() == position {
                sleep(SECOND / 1_000).await;
            }
            inject(world, Action::LateCommit, 0, SECOND).await;
        };
        inject(world, Action::SlowDatabase, 0, SECOND / 20).await;
        let (late, ()) = tokio::join!(meter.set(50), delay_commit);
        assert!(late.unwrap_err().may_have_committed());

        let count = meter.add().await.unwrap();
        await_stored(world, DELAY, count).await;
    });
}

#[test]
fn stale_activation_overwrites_nothing_and_reports_it() {
    run(async |world| {
        let (_, meter) = start(world, 1, DELAY).await;
        meter.add().await.unwrap();
        let newer = Record { version: 7, schema: 1, data: r#"{"count":50,"alarms":0,"ratio":0.0}"#.into() };
        world.database().unwrap().replace(&identity("main"), None, Some(newer)).await.unwrap();

        let is_reported = async || metrics_of(world, 0).await.lost_unsaved_states == 1;
        eventually(world, 2 * DELAY, "the loss is reported", is_reported).await;
        assert_eq!(meter.add().await, Ok(51));
    });
}

#[test]
fn activation_without_a_lease_does_not_flush() {
    run(async |world| {
        let (context, meter) = start(world, 3, DELAY).await;
        let owner = owner_of(world, &context, identity("main")).await;
        meter.add().await.unwrap();
        let position = world.position();
        inject(world, Action::Stall, owner, 12 * SECOND).await;
        assert_eq!(world.retry(|| meter.state()).await.count, 0);

        world.await_recovery().await;
        assert_eq!(commits_since(world, position), 0);
    });
}

#[test]
fn eviction_loses_and_counts_what_a_withdrawal_keeps() {
    for (action, kept, lost) in [(Action::LoseDatabase, 1, 0), (Action::Disconnect, 0, 1)] {
        run_with(with_rejoin, async |world| {
            let (context, meter) = start(world, 3, NEVER).await;
            let owner = owner_of(world, &context, identity("main")).await;
            meter.add().await.unwrap();
            inject(world, action, owner, 20 * SECOND).await;
            world.await_recovery().await;

            assert_eq!(world.retry(|| meter.state()).await.count, kept);
            assert_eq!(metrics_of(world, owner).await.lost_unsaved_states, lost);
        });
    }
}

#[test]
fn invalid_state_fails_changes_until_one_repairs_it() {
    run(async |world| {
        let (_, meter) = start(world, 1, DELAY).await;
        meter.add().await.unwrap();
        meter.divide(0.0).await.unwrap();
        sleep(DELAY).await;

        let error = meter.add().await.unwrap_err();
        assert!(error.to_string().contains("the state was not saved"), "{error}");
        assert!(metrics_of(world, 0).await.unsaved_state_age >= DELAY);

        meter.divide(2.0).await.unwrap();
        assert_eq!(stored(world, "main").await.count, 1);
        assert_eq!(meter.add().await, Ok(2));
        await_stored(world, DELAY, 2).await;
    });
}

#[test]
fn reader_leaves_although_the_state_is_invalid() {
    run(async |world| {
        let (_, meter) = start(world, 1, DELAY).await;
        let stream = meter.attend().await.unwrap();
        meter.divide(0.0).await.unwrap();
        sleep(DELAY).await;
        assert_eq!(meter.readers().await, Ok(1));

        drop(stream);
        eventually(world, SECOND, "the reader has left", async || meter.readers().await == Ok(0)).await;
    });
}

#[tokio::test]
async fn shutdown_reports_lost_changes() {
    let config = ClusterConfig::builder("meters").storage(MemoryStorage::new()).kind(Kind::of::<Meter>());
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    MeterClient::new(&context, "valid").add().await.unwrap();
    MeterClient::new(&context, "invalid").divide(0.0).await.unwrap();
    assert_eq!(cluster.shutdown(Shutdown::graceful(MINUTE)).await, Err(ShutdownError::UnsavedState { grains: 1 }));
}
