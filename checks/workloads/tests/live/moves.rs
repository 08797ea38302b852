//! A planned move keeps what a grain hands over, and each loss is reported.

mod arrival;
mod interleavings;
mod lobby;
mod successors;

use std::num::NonZeroU32;
use std::sync::Arc;

use futures_util::future::join_all;
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterContext, ErrorCode, MemoryNetwork, Shutdown, ShutdownError,
};
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _};
use tokio::time::sleep;

use self::lobby::{Hooks, Script, add, add_after};
use crate::harness::{MINUTE, SECOND, inject, owner_of, run_with, without_database};

/// Members without a database. Each owns the lobby until it leaves, or a heavier one joins.
#[derive(Default)]
struct Site {
    network: MemoryNetwork,
    script: Script,
    is_hosted: bool,
}

struct Host {
    cluster: Cluster,
    context: ClusterContext,
}

impl Site {
    /// The first member, whose lobby has counted one call.
    async fn first(&self) -> Host {
        let host = self.join(0).await;
        assert_eq!(add(&host.context, 0).await, 1);
        // The older member survives a partition, and an id has the real time in milliseconds.
        std::thread::sleep(SECOND / 1_000);
        host
    }

    async fn join(&self, rank: u32) -> Host {
        let name = format!("host{rank}");
        let config = ClusterConfig::builder("test").network(Arc::new(self.network.host(&name)));
        let kind = if self.is_hosted { self.script.hosted_kind() } else { self.script.kind() };
        let config = config.listen(format!("{name}:7")).kind(kind);
        let config = config.weight([NonZeroU32::MIN, NonZeroU32::MAX][rank as usize]);
        let config = if rank == 0 { config } else { config.seeds(["host0:7"]) };
        let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        Host { cluster, context }
    }
}

impl Host {
    async fn leave(&self) {
        self.cluster.shutdown(Shutdown::graceful(MINUTE)).await.unwrap();
    }

    fn lost(&self) -> u64 {
        self.context.metrics().unwrap().lost_moved_states
    }
}

#[test]
fn drain_gives_up_a_message_that_cannot_be_fetched() {
    run_with(without_database, async |world| {
        let context = world.start(2, [Script::default().kind()]).await;
        add(&context, 0).await;
        let id = context.owner(("lobby", "0")).unwrap().id;
        let holder = owner_of(world, &context, ("lobby", "0")).await;
        world.inject(Fault { action: Action::HangDataLane, member: 1 - holder, peer: holder, duration: 2 * MINUTE });
        sleep(SECOND).await;
        context.operator("test").grace(SECOND).drain(id).await.unwrap();
        assert_eq!(add(&context, 0).await, 1);
        world.heal();
    });
}

#[test]
fn rolling_restart_under_load_loses_nothing() {
    for builder in [World::builder, without_database] {
        run_with(builder, async |world| {
            let script = Script::default();
            let context = world.start(3, [script.kind()]).await;
            let load = join_all((0..12).map(async |name| {
                for count in 1..100 {
                    assert_eq!(add(&context, name).await, count);
                    sleep(SECOND / 10).await;
                }
            }));
            tokio::join!(load, async {
                sleep(SECOND).await;
                inject(world, Action::RollingRestart, 0, SECOND).await;
                world.await_recovery().await;
            });
            for name in 0..12 {
                assert_eq!(add(&context, name).await, 100);
            }
            assert!(script.starts().len() >= 24);
        });
    }
}

#[tokio::test(start_paused = true)]
async fn moved_grain_resumes_without_a_caller() {
    let site = Site::default();
    let first = site.first().await;
    let second = site.join(1).await;
    sleep(SECOND / 100).await;
    assert_eq!(site.script.starts(), [0, 1]);

    add(&first.context, 0).await;
    second.leave().await;
    sleep(SECOND / 100).await;
    assert_eq!(site.script.starts(), [0, 1, 2]);
    assert_eq!(first.lost() + second.lost(), 0);
}

#[tokio::test(start_paused = true)]
async fn crash_restarts_from_the_default() {
    let site = Site::default();
    let first = site.first().await;
    let _second = site.join(1).await;
    assert_eq!(add(&first.context, 0).await, 2);
    site.network.partition("host0", "host1");
    site.network.crash("host1");
    sleep(MINUTE).await;
    assert_eq!(add(&first.context, 0).await, 1);
}

#[tokio::test(start_paused = true)]
async fn grain_stays_if_its_next_owner_crashes_first() {
    let site = Site::default();
    let first = site.first().await;
    let _second = tokio::join!(add_after(&first.context, 0, "nothing"), async {
        let second = site.join(1).await;
        site.network.partition("host0", "host1");
        second
    });
    sleep(MINUTE).await;
    assert_eq!(site.script.starts(), [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn idleness_and_deactivate_reset_the_grain() {
    let site = Site::default();
    let first = site.first().await;
    sleep(2 * MINUTE).await;
    assert_eq!(add(&first.context, 0).await, 1);
    first.context.grain(("lobby", "0")).deactivate().await.unwrap();
    assert_eq!(add(&first.context, 0).await, 1);
    assert_eq!(first.lost(), 0);
}

#[tokio::test(start_paused = true)]
async fn stop_during_the_drain_resets_the_grain() {
    let site = Site::default();
    let first = site.first().await;
    let _second = tokio::join!(add_after(&first.context, 0, "stop"), site.join(1));
    assert_eq!(add(&first.context, 0).await, 1);
    assert_eq!(first.lost(), 0);
}

#[tokio::test(start_paused = true)]
async fn only_on_deactivate_hands_over() {
    capture_log();
    let site = Site::default();
    let first = site.first().await;
    site.script.set(Hooks::SendNothing);
    let _second = tokio::join!(add_after(&first.context, 0, "hand over"), site.join(1));
    assert_eq!(add(&first.context, 0).await, 1);
    assert!(take_log().contains("hand_over has no effect outside on_deactivate"));
}

#[tokio::test(start_paused = true)]
async fn failed_start_is_retried_with_the_same_state() {
    for is_hosted in [false, true] {
        for hooks in
            [Hooks::FailToStart(ErrorCode::Unavailable), Hooks::FailToStart(ErrorCode::Internal), Hooks::HangAtStart]
        {
            let site = Site { is_hosted, ..Site::default() };
            let _first = site.first().await;
            site.script.set(hooks.clone());
            let _second = site.join(1).await;
            sleep(MINUTE).await;
            site.script.set(Hooks::Work);
            sleep(MINUTE).await;
            assert_eq!(site.script.starts(), [0, 1], "{hooks:?}, hosted: {is_hosted}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn second_move_before_the_start_loses_nothing() {
    for hooks in [Hooks::StartSlowly, Hooks::FailToStart(ErrorCode::Unavailable)] {
        let site = Site::default();
        let first = site.first().await;
        site.script.set(hooks.clone());
        let second = site.join(1).await;
        sleep(SECOND).await;
        second.leave().await;
        site.script.set(Hooks::Work);
        assert_eq!(add(&first.context, 0).await, 2, "{hooks:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_dropped_state_is_logged_and_counted() {
    capture_log();
    for (hooks, cause) in [
        (Hooks::SendTooMuch, "at most 15990784 can move"),
        (Hooks::SendOtherType, "failed to decode"),
        (Hooks::IgnoreMessage, "has not called handed_over"),
    ] {
        let site = Site::default();
        let first = site.first().await;
        site.script.set(hooks.clone());
        let second = site.join(1).await;
        sleep(SECOND).await;
        assert_dropped(cause);
        site.script.set(Hooks::Work);
        assert_eq!(add(&first.context, 0).await, 1, "{hooks:?}");
        assert_eq!(first.lost() + second.lost(), 1, "{hooks:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn successor_reports_the_drop_of_a_member_that_exits() {
    let site = Site::default();
    let first = site.first().await;
    let second = site.join(1).await;
    add(&first.context, 0).await;
    site.script.set(Hooks::SendTooMuch);
    second.leave().await;
    assert_eq!(first.lost(), 1);
    assert_eq!(first.context.metrics().unwrap().departed_lost_moved_states, 1);
}

#[tokio::test(start_paused = true)]
async fn last_host_reports_the_loss_and_does_not_wait() {
    capture_log();
    let site = Site::default();
    let first = site.first().await;
    tokio::time::timeout(2 * SECOND, first.leave()).await.unwrap();
    assert_eq!(site.script.starts(), [0]);
    assert_eq!(first.lost(), 1);
    assert_dropped("no other member hosts its kind");
}

#[tokio::test(start_paused = true)]
async fn shutdown_reports_a_state_that_nobody_has_fetched() {
    capture_log();
    let site = Site::default();
    let first = site.first().await;
    let second = site.join(1).await;
    add(&first.context, 0).await;
    site.network.partition("host0", "host1");
    assert_eq!(second.cluster.shutdown(Shutdown::graceful(SECOND)).await, Err(ShutdownError::CutOff { grains: 1 }));
    assert_eq!(second.lost(), 1);
    assert_dropped("the grace period of the shutdown has expired");
}

#[tokio::test(start_paused = true)]
async fn client_does_not_spin_between_members_that_leave() {
    let site = Site::default();
    let first = site.join(0).await;
    let second = site.join(1).await;
    let config = ClusterConfig::builder("test").network(Arc::new(site.network.host("client"))).seeds(["host0:7"]);
    let (_client, context) = ClusterActor::start_client(config.build().unwrap()).await.unwrap();
    sleep(SECOND).await;

    // A spin stops the paused clock, so only the events can end the test.
    let mut events = context.events();
    let spins = async {
        while context.metrics().unwrap().topology_version < 100 {
            drop(events.next().await);
        }
    };
    tokio::select! {
        biased;
        () = spins => panic!("the client keeps changing its topology"),
        _ = join_all([first.leave(), second.leave()]) => {}
    }
}

#[track_caller]
fn assert_dropped(cause: &str) {
    let log = take_log();
    let is_report = |line: &str| ["moving grain was dropped", "lobby/0", cause].iter().all(|it| line.contains(it));
    assert!(log.lines().any(is_report), "{log}");
}
