//! Write-behind: what is stored when, and what failures lose.

mod busy;
mod failures;
mod meter;
mod random;

use futures_util::future::join_all;
use gristmill::Kind;
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::sleep;

use self::meter::{DELAY, Meter, MeterClient, NEVER, await_stored, commits_since, is_indexed_at, start, stored};
use crate::harness::{MINUTE, SECOND, eventually, inject, metrics_of, run};

#[test]
fn many_changes_share_one_commit_within_the_delay() {
    run(async |world| {
        let (_, meter) = start(world, 1, DELAY).await;
        let position = world.position();
        for _ in 0..100 {
            meter.add().await.unwrap();
        }
        assert_eq!(commits_since(world, position), 0);

        await_stored(world, DELAY, 100).await;
        sleep(3 * DELAY).await;
        assert_eq!(commits_since(world, position), 1);
    });
}

#[test]
fn stored_state_lags_by_at_most_the_delay() {
    run(async |world| {
        let (_, meter) = start(world, 1, DELAY).await;
        let mut answered = Vec::new();
        for _ in 0..150 {
            meter.add().await.unwrap();
            answered.push(world.elapsed());
            sleep(SECOND / 10).await;
            let due = answered.iter().filter(|time| **time + DELAY <= world.elapsed()).count();
            assert!(stored(world, "main").await.count >= due);
        }

        let before = stored(world, "main").await.count;
        inject(world, Action::Crash, 0, SECOND).await;
        assert!(world.retry(|| meter.state()).await.count >= before);
    });
}

#[test]
fn hanging_turn_delays_no_flush() {
    run(async |world| {
        let (_, meter) = start(world, 1, DELAY).await;
        meter.add().await.unwrap();
        meter.hang().one_way().await.unwrap();
        await_stored(world, DELAY, 1).await;
    });
}

#[test]
fn reads_and_streams_see_a_change_before_indexes() {
    run(async |world| {
        let (context, meter) = start(world, 1, DELAY).await;
        let mut counts = meter.watch().await.unwrap();
        assert_eq!(counts.next().await, Some(Ok(0)));
        for count in 1..=3 {
            meter.add().await.unwrap();
            assert_eq!(meter.state().await.unwrap().count, count);
            assert_eq!(counts.next().await, Some(Ok(count)));
            assert!(!is_indexed_at(world, &context, count).await);

            await_stored(world, DELAY, count).await;
            assert!(is_indexed_at(world, &context, count).await);
        }
        meter.set(9).await.unwrap();
        assert!(is_indexed_at(world, &context, 9).await);
    });
}

#[test]
fn rolling_restart_loses_nothing() {
    run(async |world| {
        let (context, _) = start(world, 3, NEVER).await;
        inject(world, Action::RollingRestart, 0, SECOND).await;
        let report = async |number: u32| {
            let meter = MeterClient::new(&context, number.to_string());
            for count in 1..=60 {
                assert_eq!(meter.add().await, Ok(count));
                sleep(SECOND / 10).await;
            }
        };
        join_all((0..10).map(report)).await;
        assert!(commits_since(world, 0) >= 10, "each grain has moved");
    });
}

#[test]
fn drain_of_a_member_loses_nothing() {
    run(async |world| {
        let (context, meter) = start(world, 2, NEVER).await;
        meter.add().await.unwrap();
        let owner = context.owner(meter::identity("main")).unwrap();
        context.operator("test").drain(owner.id).await.unwrap();
        assert_eq!(stored(world, "main").await.count, 1);
        assert_eq!(meter.add().await, Ok(2));
    });
}

#[test]
fn stop_and_turn_timeout_flush_first() {
    run(async |world| {
        let kind = Kind::of::<Meter>().write_behind_delay(NEVER).turn_timeout(SECOND);
        let meter = MeterClient::new(&world.start(1, [kind]).await, "main");
        meter.add().await.unwrap();
        meter.add_and_stop().await.unwrap();
        await_stored(world, SECOND, 2).await;

        meter.add().await.unwrap();
        meter.hang().await.unwrap_err();
        await_stored(world, SECOND, 3).await;
    });
}

#[test]
fn forced_end_of_a_hanging_turn_loses_nothing() {
    run(async |world| {
        let (context, meter) = start(world, 1, NEVER).await;
        meter.add().await.unwrap();
        meter.hang().deadline(SECOND).await.unwrap_err();
        let grain = context.grain(meter::identity("main"));
        let (deactivated, ()) = tokio::join!(grain.deactivate(), await_stored(world, SECOND, 1));
        deactivated.unwrap();
        assert_eq!(world.retry(|| meter.add().deadline(MINUTE)).await, 2);
    });
}

#[test]
fn change_during_a_deactivation_outlasts_its_timeout() {
    run(async |world| {
        let (_, meter) = start(world, 1, NEVER).await;
        meter.add().await.unwrap();
        let deactivate = async {
            sleep(SECOND / 2).await;
            meter.as_ref().deactivate().await
        };
        let stored = await_stored(world, SECOND * 2, 2);
        let (added, hung, ..) = tokio::join!(biased; meter.add_after(SECOND), meter.hang(), deactivate, stored);
        assert!(added.is_ok() && hung.is_err());
        assert_eq!(world.retry(|| meter.add().deadline(MINUTE)).await, 3);
    });
}

#[test]
fn settle_waits_for_the_flush() {
    run(async |world| {
        let (_, meter) = start(world, 1, 5 * SECOND).await;
        meter.add().await.unwrap();
        world.settle().await;
        assert_eq!(stored(world, "main").await.count, 1);
    });
}

#[test]
fn durable_effect_commits_all_before_it() {
    run(async |world| {
        let (_, meter) = start(world, 1, NEVER).await;
        meter.add().await.unwrap();
        meter.add_and_send().await.unwrap();
        assert_eq!(stored(world, "main").await.count, 2);

        // The receiver's method writes behind too, but handles a durable call.
        let is_received = async || stored(world, "copy").await.count == 1;
        eventually(world, SECOND, "the call is committed", is_received).await;
    });
}

#[test]
fn idempotency_key_commits_all_before_it() {
    run(async |world| {
        let (_, meter) = start(world, 1, NEVER).await;
        meter.add().await.unwrap();
        assert_eq!(meter.add().once("second").await, Ok(2));
        assert_eq!(stored(world, "main").await.count, 2);

        meter.add().await.unwrap();
        meter.refuse().once("refused").await.unwrap_err();
        assert_eq!(stored(world, "main").await.count, 3, "the stored refusal depends on that state");
    });
}

#[test]
fn ordinary_change_to_an_equal_state_waits_for_it() {
    run(async |world| {
        let (_, meter) = start(world, 1, NEVER).await;
        meter.add().await.unwrap();
        inject(world, Action::SlowDatabase, 0, 2 * SECOND).await;
        meter.set(1).await.unwrap();
        assert_eq!(stored(world, "main").await.count, 1);
    });
}

#[test]
fn deleted_grain_is_not_flushed_again() {
    run(async |world| {
        let (context, meter) = start(world, 1, DELAY).await;
        meter.set(1).await.unwrap();
        meter.add().await.unwrap();
        context.grain(meter::identity("main")).delete().await.unwrap();

        sleep(2 * DELAY).await;
        assert_eq!(world.database().unwrap().load(&meter::identity("main")).await, Ok(None));
        assert_eq!(world.retry(|| async { context.find(Meter::COUNT).count().await }).await, 0);
        assert_eq!(metrics_of(world, 0).await.lost_unsaved_states, 0);
    });
}

#[test]
fn waiting_job_sees_a_flushed_state_after_a_crash() {
    run(async |world| {
        let (_, meter) = start(world, 1, NEVER).await;
        meter.alarm_at(1).await.unwrap();
        // After its first wake-up, a job that only waits has no other before its deadline.
        sleep(15 * SECOND).await;

        // The crash has to come between the flush and the commit of the job.
        inject(world, Action::SlowDatabase, 0, 2 * SECOND).await;
        meter.add().await.unwrap();
        while stored(world, "main").await.count == 0 {
            sleep(SECOND / 1_000).await;
        }
        inject(world, Action::Crash, 0, SECOND).await;
        eventually(world, MINUTE, "the job ends", async || stored(world, "main").await.alarms == 1).await;
    });
}
