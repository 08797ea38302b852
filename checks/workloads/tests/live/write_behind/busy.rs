//! Write-behind in a grain that also has a backlog, hooks, timers, a subscription or callers that commit.

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{join_all, try_join_all};
use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{ClusterContext, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::meter::{self, Meter, MeterClient, NEVER, await_stored, stored};
use crate::harness::{MINUTE, SECOND, eventually, inject, metrics_of, owner_of, run, run_seeds, run_with};

const NEWS: Topic<u32> = Topic::durable("news");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Van {
    unsent: u32,
    news: u32,
    hangs_when_parked: bool,
}

#[gristmill::grain]
impl Van {
    #[call(write_behind)]
    fn report(&mut self) {
        self.unsent += 1;
    }

    #[call(write_behind)]
    fn break_down(&mut self, turn: &Turn<Self>) {
        self.hangs_when_parked = true;
        turn.start_timer(SECOND, turn.me().report());
    }

    fn subscribe(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&NEWS);
    }

    #[call(subscriber)]
    async fn hear(&mut self, _news: u32) {
        // Commits that follow each other more closely are pipelined, and their failure ends the activation.
        sleep(SECOND * 3 / 10).await;
        self.news += 1;
    }

    fn news(&self) -> u32 {
        self.news
    }

    #[call(on_deactivate)]
    async fn park(&mut self, turn: &Turn<Self>) {
        if self.hangs_when_parked {
            sleep(NEVER).await;
        }
        for _ in 0..std::mem::take(&mut self.unsent) {
            turn.send(MeterClient::new(turn, "main").add());
        }
    }
}

async fn start_van(world: &World) -> (ClusterContext, VanClient) {
    let context = world.start(1, [Kind::of::<Van>(), Kind::of::<Meter>()]).await;
    let van = VanClient::new(&context, "a");
    (context, van)
}

/// Calls ten times a second for 25 s. Returns the second in which the last slow call has ended.
async fn end_of_delays(world: &World, call: impl AsyncFn()) -> u64 {
    let began = world.elapsed();
    let mut end = Duration::ZERO;
    while world.elapsed() < began + 25 * SECOND {
        let before = world.elapsed();
        call().await;
        if world.elapsed() - before > SECOND / 3 {
            end = world.elapsed() - began;
        }
        sleep(SECOND / 10).await;
    }
    end.as_secs()
}

#[test]
fn backlog_that_outlasts_a_deactivation_loses_nothing() {
    for is_restart in [true, false] {
        run_seeds(2, async |world| {
            let (context, meter) = meter::start(world, 2, NEVER).await;
            let owner = owner_of(world, &context, meter::identity("main")).await;
            let calls = join_all((0..300).map(|_| meter.add_after(SECOND / 25).deadline(2 * MINUTE)));
            let deactivate = async {
                sleep(SECOND / 5).await;
                inject(world, Action::SlowDatabase, 0, 12 * SECOND).await;
                if is_restart {
                    inject(world, Action::Restart, owner, SECOND).await;
                } else {
                    meter.as_ref().deactivate().await.unwrap();
                }
            };
            let (answers, ()) = tokio::join!(calls, deactivate);

            let acknowledged = answers.iter().flatten().count();
            assert!((250..300).contains(&acknowledged), "one turn is cut off, but {acknowledged} have succeeded");
            assert_eq!(world.retry(|| meter.add().once("last")).await, acknowledged + 1);
        });
    }
}

#[test]
fn stopped_turn_in_an_outage_costs_no_earlier_change() {
    run(async |world| {
        let (_, meter) = meter::start(world, 1, NEVER).await;
        meter.add().await.unwrap();
        inject(world, Action::Outage, 0, 40 * SECOND).await;
        meter.hang().deadline(SECOND).await.unwrap_err();
        meter.as_ref().deactivate().await.unwrap();
        await_stored(world, MINUTE, 1).await;
    });
}

#[test]
fn on_deactivate_waits_for_a_flush_that_is_retried() {
    run(async |world| {
        let (_, van) = start_van(world).await;
        van.report().await.unwrap();
        inject(world, Action::Outage, 0, 9 * SECOND).await;
        // The flush has failed before the hook begins.
        sleep(7 * SECOND).await;
        van.as_ref().deactivate().await.unwrap();
        await_stored(world, 10 * SECOND, 1).await;
    });
}

#[test]
fn budget_stops_the_hanging_hook_of_a_ticking_grain() {
    run_with(
        || World::builder().configure(|config| config.memory_budget(1)),
        async |world| {
            let (_, van) = start_van(world).await;
            van.break_down().await.unwrap();
            eventually(world, MINUTE, "it has ended", async || metrics_of(world, 0).await.activations == 0).await;
            assert_eq!(metrics_of(world, 0).await.lost_unsaved_states, 0);
        },
    );
}

#[test]
fn pending_durable_messages_delay_changes_only_at_first() {
    for action in [Action::Outage, Action::LoseDatabase] {
        run(async |world| {
            let (context, van) = start_van(world).await;
            van.subscribe().await.unwrap();
            try_join_all((0..20).map(|number| NEWS.publish(&context, &number))).await.unwrap();
            van.report().await.unwrap();

            inject(world, action, 0, 30 * SECOND).await;
            let end = end_of_delays(world, async || van.report().await.unwrap()).await;
            assert!(end < 6, "{action:?} delays changes for {end} s");
            world.settle().await;
            assert_eq!(van.news().await, Ok(20));
        });
    }
}

#[test]
fn commits_in_a_known_outage_delay_no_read() {
    for action in [Action::Outage, Action::LoseDatabase] {
        run(async |world| {
            let (_, meter) = meter::start(world, 1, SECOND).await;
            meter.set(1).await.unwrap();
            sleep(SECOND).await;

            inject(world, action, 0, 30 * SECOND).await;
            let meter = &meter;
            let commits = join_all((4..25).map(async |number: u32| {
                sleep(number * SECOND).await;
                meter.set(1).await.expect("an equal state needs no commit");
                meter.set(2).await.unwrap_err();
                meter.add().once(number.to_string()).await.unwrap_err();
            }));
            let (end, _) = tokio::join!(end_of_delays(world, async || _ = meter.state().await.unwrap()), commits);
            assert_eq!(end, 0, "{action:?} delays reads");

            world.await_recovery().await;
            world.retry(|| meter.set(3)).await;
            assert_eq!(stored(world, "main").await.count, 3);
        });
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Worker;

#[gristmill::grain]
impl Worker {
    fn begin(&mut self, turn: &Turn<Self>, time: Duration) {
        turn.send(turn.me().work(time));
    }

    async fn work(job: &Job<Self>, time: Duration) {
        job.step("work", |_| sleep(time).map(Ok)).await;
    }
}

#[test]
fn timeout_at_the_start_of_a_shutdown_loses_nothing() {
    run(async |world| {
        let context = world.start(1, [Kind::of::<Meter>().write_behind_delay(NEVER), Kind::of::<Worker>()]).await;
        let meter = MeterClient::new(&context, "main");
        // The shutdown waits for this step before it drains the grains.
        WorkerClient::new(&context, "worker").begin(14 * SECOND).await.unwrap();
        sleep(SECOND / 2).await;
        meter.add().await.unwrap();

        inject(world, Action::Outage, 0, 11 * SECOND).await;
        meter.as_ref().deactivate().await.unwrap();
        // One second before the deactivation times out.
        sleep(9 * SECOND).await;
        inject(world, Action::Restart, 0, SECOND).await;
        await_stored(world, MINUTE, 1).await;
    });
}
