//! A planned move keeps the state and the timers of a movable struct grain.

mod commits;
mod crowds;
mod grains;
mod hooks;
mod rollbacks;
mod timers;
mod versions;

use std::time::Duration;

use gristmill::{ClusterConfig, ClusterContext, Kind, OnPanic};
use gristmill_support::log::{capture_log, count_logged, take_log};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::sleep;

use self::grains::{Events, Ledger, RoomClient, Step, hooked, plain};
use crate::harness::{MINUTE, SECOND, eventually, inject, metrics_of, owner_of, run, run_with, without_database};

/// Two members, and a room whose count is 1.
struct Site<'a> {
    world: &'a World,
    context: ClusterContext,
    room: RoomClient,
    events: Events,
}

impl<'a> Site<'a> {
    async fn start(world: &'a World, kind: impl FnOnce(Events) -> Kind) -> Self {
        capture_log();
        take_log();
        let events = Events::default();
        let ledger = world.database().map(|_| Kind::of::<Ledger>());
        let context = world.start(2, ledger.into_iter().chain([kind(events.clone())])).await;
        let site = Self { world, room: RoomClient::new(&context, "a"), context, events };
        site.run([Step::Add(1)]).await;
        site.events.take();
        site
    }

    async fn run(&self, steps: impl Into<Vec<Step>>) {
        self.room.run(steps.into()).await.unwrap();
    }

    /// Returns when the change is in the mailbox.
    async fn enqueue(&self, steps: impl Into<Vec<Step>>) {
        self.room.run(steps.into()).one_way().await.unwrap();
        sleep(SECOND / 10).await;
    }

    async fn owner(&self) -> usize {
        owner_of(self.world, &self.context, ("room", "a")).await
    }

    /// Begins to drain the room's member, and returns when the room has another owner.
    async fn begin_move(&self) {
        let owner = || self.context.owner(("room", "a")).unwrap().id;
        let old = owner();
        let context = self.context.clone();
        tokio::spawn(async move { context.operator("test").drain(old).await });
        eventually(self.world, 10 * SECOND, "the owner changes", async || owner() != old).await;
    }

    async fn assert_kept(&self, count: u32) {
        assert_eq!(self.room.count().deadline(2 * MINUTE).await, Ok(count), "{}", take_log());
        self.assert_losses(0).await;
    }

    async fn assert_lost(&self, cause: &str) {
        assert_eq!(self.room.count().deadline(2 * MINUTE).await, Ok(0));
        self.assert_losses(1).await;
        let log = take_log();
        assert!(log.lines().any(|line| line.contains("moving grain was dropped") && line.contains(cause)), "{log}");
    }

    async fn assert_losses(&self, expected: u64) {
        let metrics = [metrics_of(self.world, 0).await, metrics_of(self.world, 1).await];
        assert_eq!(metrics.iter().map(|it| it.lost_moved_states).sum::<u64>(), expected, "{}", take_log());
        assert_eq!(metrics.map(|it| it.lost_memory_states), [0, 0]);
    }
}

#[test]
fn state_survives_a_drain() {
    for kind in [plain, hooked] {
        run_with(without_database, async |world| {
            let site = Site::start(world, kind).await;
            site.begin_move().await;
            site.assert_kept(1).await;
        });
    }
}

#[test]
fn drain_keeps_the_state_for_a_slow_successor() {
    run(async |world| {
        let site = Site::start(world, plain).await;
        let owner = site.owner().await;
        let member = site.context.owner(("room", "a")).unwrap().id;
        site.enqueue([Step::Hang]).await;

        let drain = async move |context: ClusterContext| context.operator("test").grace(SECOND).drain(member).await;
        let stall = async {
            sleep(SECOND / 2).await;
            inject(world, Action::Stall, 1 - owner, 2 * SECOND).await;
        };
        let (drained, ()) = tokio::join!(world.spawn_on(owner, drain), stall);
        site.assert_kept(1).await;
        assert_eq!(drained.unwrap().unwrap().cut_off, 1);
    });
}

#[test]
fn state_moves_again_without_a_change_in_between() {
    run_with(without_database, async |world| {
        let site = Site::start(world, plain).await;
        for _ in 0..2 {
            inject(world, Action::Restart, site.owner().await, SECOND).await;
            world.await_recovery().await;
        }
        site.assert_kept(1).await;
    });
}

#[test]
fn interceptor_does_not_affect_a_move() {
    for (last_step, count) in [(Step::Add(1), 2), (Step::Hang, 1), (Step::Stop, 0)] {
        run_with(without_database, async |world| {
            let site = Site::start(world, |events| hooked(events).intercept(|_| Ok(()))).await;
            site.enqueue([Step::Sleep(2 * SECOND), last_step.clone()]).await;
            site.begin_move().await;
            sleep(3 * SECOND).await;
            site.assert_kept(count).await;
        });
    }
}

#[test]
fn singleton_keeps_its_state() {
    run_with(without_database, async |world| {
        let site = Site::start(world, |events| hooked(events).singleton("a")).await;
        site.begin_move().await;
        site.assert_kept(1).await;
        assert_eq!(site.events.take(), ["start 1"]);
    });
}

#[test]
fn follower_sees_the_state_without_its_skipped_fields() {
    run_with(without_database, async |world| {
        let site = Site::start(world, plain).await;
        let mut states = site.room.watch().follow().await.unwrap();
        assert_eq!(states.next().await, Some(Ok((1, 1))));
        site.begin_move().await;
        assert_eq!(states.next().await, Some(Ok((1, 1))));
    });
}

#[test]
fn grace_period_cuts_off_only_the_hung_turn() {
    run_with(without_database, async |world| {
        let site = Site::start(world, plain).await;
        site.enqueue([Step::Add(10), Step::Hang]).await;
        site.begin_move().await;
        site.assert_kept(1).await;
    });
}

#[test]
fn deactivation_timeout_cuts_off_only_the_hung_turn() {
    run(async |world| {
        let context = world.start(2, [plain(Events::default()).deactivation_timeout(SECOND)]).await;
        inject(world, Action::Crash, 1, MINUTE).await;
        let rooms = Vec::from_iter((0..20).map(|name| RoomClient::new(&context, name.to_string())));
        for room in &rooms {
            world.retry(|| room.count()).await;
            room.run(vec![Step::Add(1)]).await.unwrap();
            room.run(vec![Step::Add(10), Step::Hang]).one_way().await.unwrap();
        }
        world.start_now(1);
        world.await_recovery().await;
        sleep(3 * SECOND).await;
        assert!(metrics_of(world, 1).await.activations > 0);
        for room in &rooms {
            assert_eq!(room.count().await, Ok(1));
        }
    });
}

#[test]
fn grain_that_ends_itself_during_the_drain_does_not_move() {
    for end in [Step::Stop, Step::Delete, Step::Panic] {
        run(async |world| {
            let site = Site::start(world, |events| plain(events).on_panic(OnPanic::Deactivate)).await;
            let owner = site.owner().await;
            site.enqueue([Step::Sleep(3 * SECOND), end.clone()]).await;
            site.begin_move().await;
            sleep(4 * SECOND).await;
            assert_eq!(site.room.count().await, Ok(0));
            assert_eq!(metrics_of(world, owner).await.lost_moved_states, 0);
        });
    }
}

#[test]
fn state_that_cannot_move_is_reported_before_its_move() {
    for (step, cause) in [
        (Step::Pad(16 << 20), "bytes"),
        (Step::SetNan, "not finite"),
        (Step::SetInfinity, "not finite"),
        (Step::AddTupleKey, "key"),
        (Step::BreakSerialize, "a bug"),
    ] {
        run_with(without_database, async |world| {
            let site = Site::start(world, plain).await;
            site.run([step.clone()]).await;
            assert_eq!(count_logged("a movable state cannot move"), 1, "{}", take_log());
            site.run([Step::Add(1)]).await;
            assert_eq!(metrics_of(world, site.owner().await).await.unhandled_errors, 1);
            site.begin_move().await;
            site.assert_lost(cause).await;
        });
    }
}

#[test]
fn large_state_is_checked_periodically() {
    run_with(without_database, async |world| {
        let site = Site::start(world, plain).await;
        site.run([Step::Pad(100_000)]).await;
        site.run([Step::SetNan]).await;
        assert_eq!(count_logged("not finite"), 0);
        eventually(world, MINUTE, "it is reported", async || count_logged("not finite") == 1).await;
    });
}

#[test]
fn large_state_moves() {
    run_with(without_database, async |world| {
        let site = Site::start(world, plain).await;
        site.run([Step::Pad(15 << 20)]).await;
        site.begin_move().await;
        site.assert_kept(1).await;
    });
}

#[test]
fn turn_timeout_undoes_only_the_hung_turn() {
    run_with(without_database, async |world| {
        let site = Site::start(world, |events| hooked(events).turn_timeout(SECOND)).await;
        assert!(site.room.run(vec![Step::Add(10), Step::Hang]).await.unwrap_err().may_have_committed());
        site.assert_kept(1).await;
        assert!(site.events.take().is_empty());
    });
}

#[test]
fn ticks_that_time_out_block_no_change() {
    run_with(without_database, async |world| {
        let site = Site::start(world, |events| plain(events).turn_timeout(SECOND)).await;
        site.run([Step::Repeat(SECOND / 10, vec![Step::Add(10), Step::Hang])]).await;
        sleep(SECOND * 7 / 2).await;
        assert_eq!(metrics_of(world, site.owner().await).await.unhandled_errors, 3);
        site.run([Step::Add(1)]).await;
        site.assert_kept(2).await;
    });
}

#[test]
fn reset_by_idleness_is_explained() {
    run_with(without_database, async |world| {
        let site = Site::start(world, |events| plain(events).idle_after(SECOND)).await;
        eventually(world, MINUTE, "it is idle", async || count_logged("idle_after(None)") == 1).await;
        site.assert_kept(0).await;
    });
}

#[test]
fn local_kind_cannot_be_movable() {
    let error = ClusterConfig::builder("test").kind(plain(Events::default()).local()).build().unwrap_err();
    assert!(error.rule.starts_with("a local kind never moves"), "{error}");
}
