//! Each fault has the effect that its name says.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gristmill::Kind;
use gristmill::monitoring::ClusterEvent;
use gristmill_testkit::World;
use gristmill_testkit::internal::{
    Action, CommitOutcome, Entry, Event, Fault, Host, Internals as _, Run, Version, run_once, search,
};
use tokio::time::sleep;

use crate::shop::{Shop, Wallet};

const SECOND: Duration = Duration::from_secs(1);

/// How often a task on a member wakes in the four seconds after a fault. It sleeps for a tenth of a second.
fn ticks(action: Action, duration: Duration) -> u64 {
    let ticks = Arc::new(AtomicU64::new(0));
    run_once(World::builder(), 0, async |world| {
        Shop::start(world, 1).await;
        let ticks = Arc::clone(&ticks);
        world.spawn_on(0, async move |_| {
            loop {
                sleep(SECOND / 10).await;
                ticks.fetch_add(1, Ordering::Relaxed);
            }
        });
        sleep(SECOND / 20).await;
        world.inject(Fault::new(action, 0, duration));
        sleep(4 * SECOND).await;
    });
    ticks.load(Ordering::Relaxed)
}

/// Injects a fault at member 0 of three, and waits for the recovery.
fn recover_from(actions: &[Action], duration: Duration) -> Run {
    run_once(World::builder(), 0, async |world| {
        world.next_version([Kind::of::<Wallet>()]);
        world.start(3, [Kind::of::<Wallet>()]).await;
        for action in actions {
            world.inject(Fault::new(*action, 0, duration));
        }
        world.settle().await;
    })
}

fn hosts(run: &Run, matches: impl Fn(&Event) -> bool) -> Vec<Host> {
    run.history.iter().filter(|entry| matches(&entry.event)).map(|entry| entry.process.unwrap().host).collect()
}

#[test]
fn tasks_end_in_a_crash_and_pause_in_a_stall() {
    assert_eq!(ticks(Action::ResetConnections, SECOND), 40);
    for crash in [Action::Crash, Action::HostFailure, Action::CrashAll] {
        assert_eq!(ticks(crash, SECOND), 0);
    }
    assert_eq!(ticks(Action::Stall, SECOND + SECOND / 20), 30);
}

#[test]
fn timers_drift() {
    assert_eq!(ticks(Action::ClockFast, 4 * SECOND), 42);
    assert_eq!(ticks(Action::ClockSlow, 4 * SECOND), 38);
}

#[test]
fn grains_read_a_skewed_clock_until_settle() {
    run_once(World::builder(), 0, async |world| {
        let shop = Shop::start(world, 1).await;
        let skew = async || match shop.wallet.time().await.unwrap().duration_since(world.now()) {
            Ok(ahead) => ahead.as_secs_f64().round(),
            Err(behind) => -behind.duration().as_secs_f64().round(),
        };
        for (action, seconds) in [(Action::ClockAhead, 3.0), (Action::ClockBehind, -3.0)] {
            world.inject(Fault::new(action, 0, 3 * SECOND));
            assert_eq!(skew().await, seconds);
        }
        world.settle().await;

        let before = world.now();
        world.jump(3_600 * SECOND);
        assert_eq!(world.now(), before + 3_600 * SECOND);
        assert_eq!(skew().await, 0.0);
    });
}

#[test]
fn only_the_faulty_member_is_evicted() {
    for action in [Action::Stall, Action::Partition, Action::Disconnect] {
        let run = recover_from(&[action], 7 * SECOND);
        let evicted = hosts(&run, |event| matches!(event, Event::Cluster(ClusterEvent::Fenced { .. })));
        assert_eq!(evicted, [Host::Member(0)], "{action:?}");
    }
}

#[test]
fn member_without_the_database_withdraws() {
    let withdrew = |event: &Event| matches!(event, Event::Cluster(ClusterEvent::WithdrawalEnded { .. }));
    assert_eq!(hosts(&recover_from(&[Action::LoseDatabase], 9 * SECOND), withdrew), [Host::Member(0)]);
}

#[test]
fn network_and_database_faults_delay_a_call() {
    for action in [Action::CutLink, Action::SlowNetwork, Action::SlowDatabase, Action::Outage] {
        run_once(World::builder(), 0, async |world| {
            let shop = Shop::start(world, 1).await;
            let latency = async |key| {
                let began = world.elapsed();
                world.retry(|| shop.wallet.deposit(1).once(key)).await;
                world.elapsed() - began
            };
            latency("activation").await;
            let usual = latency("usual").await;
            world.inject(Fault::new(action, 0, SECOND));
            assert!(latency("delayed").await > 2 * usual, "{action:?}");
        });
    }
}

#[test]
fn commit_can_be_lost_unacknowledged_or_late() {
    let test = async |world: &World| {
        drop(Shop::start(world, 1).await.wallet.deposit(1).await);
        world.settle().await;
    };
    let first_commit = |action| {
        let run = search(World::builder(), &test).run(&format!("0/{action}.0.0.2000@commit.any.0.0").parse().unwrap());
        run.history.into_iter().find_map(|Entry { at, event, .. }| match event {
            Event::Commit(sent, outcome) if sent.summary.is_some() => Some((outcome, (at - sent.sent_at).as_secs())),
            _ => None,
        })
    };
    assert_eq!(first_commit("crash"), Some((CommitOutcome::Lost, 0)));
    assert_eq!(first_commit("failed-commit"), Some((CommitOutcome::Lost, 0)));
    assert_eq!(first_commit("crash-after-commit"), Some((CommitOutcome::Unacknowledged, 0)));
    assert_eq!(first_commit("unacknowledged-commit"), Some((CommitOutcome::Unacknowledged, 0)));
    assert_eq!(first_commit("late-commit"), Some((CommitOutcome::Unacknowledged, 2)));
}

#[test]
fn deploys_replace_the_members_in_order() {
    let processes = |actions| {
        let run = recover_from(actions, Duration::ZERO);
        let changes = run.history.iter().filter_map(|entry| match entry.event {
            Event::Ended => Some("stop"),
            Event::Started(Version::First) => Some("first"),
            Event::Started(Version::Next) => Some("next"),
            _ => None,
        });
        changes.skip(3).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(processes(&[Action::RollingUpgrade]), "stop next stop next stop next");
    assert_eq!(processes(&[Action::UpgradeAll]), "stop stop stop next next next");
    assert_eq!(processes(&[Action::Canary, Action::RollingRestart]), "stop next stop next stop first stop first");
    assert_eq!(processes(&[Action::Canary, Action::RollingRollback]), "stop next stop first stop first stop first");
}

#[test]
fn future_of_the_test_is_woken_after_it_yields() {
    run_once(World::builder(), 0, async |world| {
        // With this many futures, `join_all` polls only those that were woken.
        let yields = (0..50).map(async |_| {
            sleep(SECOND).await;
            tokio::task::yield_now().await;
        });
        Shop::start(world, 1).await;
        tokio::time::timeout(2 * SECOND, futures_util::future::join_all(yields)).await.unwrap();
    });
}
