//! The choice of runs, shrinking, replay, and the reports of tests that are wrong themselves.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gristmill::Kind;
use gristmill_support::process::this_test;
use gristmill_testkit::internal::{Action, Event, Fault, Internals as _, Plan, run_once, search};
use gristmill_testkit::{FaultKind, World, simulate};

use crate::shop::{Shop, TooLittle, Wallet, WalletClient, assert_in_order, failure};

async fn deposits_without_a_key(world: &World) {
    let shop = Shop::start(world, 2).await;
    for _ in 0..3 {
        world.retry(|| shop.wallet.deposit(1)).await;
    }
    world.settle().await;
    assert_eq!(shop.wallet.balance().await, Ok(3));
}

#[test]
fn shrinking_leaves_the_fault_that_matters() {
    let plan = "3/clock-fast.0.0.300@start.any.0.0/stall.1.1.100@commit.any.0.0/restart.1.1.0@commit.any.2.0\
                /crash-after-commit.0.0.200@commit.any.1.0/outage.0.0.300@commit.any.2.20";
    let mut search = search(World::builder(), &deposits_without_a_key);
    let run = search.run(&plan.parse::<Plan>().unwrap());
    assert_eq!(run.plan.actions().len(), 5);
    assert_eq!(search.check(run).unwrap_err().run.plan.actions(), [Action::CrashAfterCommit]);
}

#[test]
fn plan_of_a_random_run_repeats_it() {
    let mut search = search(World::builder().without_fault(FaultKind::Crash), &deposits_without_a_key);
    search.check_without_faults().unwrap();
    let mut traces = BTreeSet::new();
    for seed in 0..4 {
        let run = search.run_seed(seed);
        assert!(!run.plan.actions().is_empty());
        assert!(run.plan.actions().iter().all(|action| action.kind() != Some(FaultKind::Crash)));
        assert_eq!(search.run(&run.plan.to_string().parse().unwrap()).trace(), run.trace());
        assert!(traces.insert(run.trace()));
    }
}

#[test]
fn variable_replays_a_failure_in_another_process() {
    if std::env::var_os("GRISTMILL_TEST_CHILD").is_some() {
        return simulate(deposits_without_a_key);
    }
    let child = |variable, value| {
        let output = this_test().env("GRISTMILL_TEST_CHILD", "1").env(variable, value).output().unwrap();
        assert!(!output.status.success());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let report = failure(World::builder(), deposits_without_a_key);
    let (_, plan) = report.split_once("GRISTMILL_REPLAY=").unwrap();
    assert_in_order(&child("GRISTMILL_REPLAY", plan), &[&report]);

    assert_in_order(&child("GRISTMILL_REPLAY", "0/crash.0.0.200@step-end.any.0.0"), &["has not reached"]);
    assert_in_order(&child("GRISTMILL_REPLAY", "0/crash"), &["GRISTMILL_REPLAY is malformed"]);
    assert_in_order(&child("GRISTMILL_SEEDS", "many"), &["GRISTMILL_SEEDS is `many`"]);
}

#[test]
fn each_commit_gets_a_crash_also_after_settle() {
    let crashes = Mutex::new(Vec::new());
    World::builder().seeds(0).simulate(async |world| {
        let shop = Shop::start(world, 1).await;
        world.retry(|| shop.wallet.deposit(1).once("first")).await;
        world.settle().await;
        assert_eq!(shop.wallet.deposit(0).await, Ok(1));
        drop(shop.wallet.deposit(1).await);
        world.retry(|| shop.wallet.deposit(1).once("third")).await;

        let history = world.history_from(0);
        let lost = history.iter().filter(|entry| matches!(entry.event, Event::Commit(..))).map(ToString::to_string);
        crashes.lock().unwrap().extend(lost.filter(|line| line.contains("wallet/alice: LOST")));
    });
    let crashes = crashes.into_inner().unwrap();
    assert_eq!(crashes.len(), 3);
    assert_in_order(&crashes.concat(), &[r#"{"cents":1}"#, r#"{"cents":2}"#, r#"{"cents":3}"#]);
}

#[test]
fn report_shows_where_two_runs_diverge() {
    let outside = AtomicU64::new(1);
    let report = failure(World::builder(), async |world| {
        let shop = Shop::start(world, 1).await;
        assert_eq!(shop.wallet.deposit(outside.fetch_add(1, Ordering::Relaxed)).await, Ok(1));
    });
    assert_in_order(&report, &["without any fault", "first:", r#"{"cents":1}"#, "second:", r#"{"cents":2}"#]);
}

#[test]
fn panic_of_a_grain_fails_the_run() {
    let report = failure(World::builder(), async |world| drop(Shop::start(world, 1).await.wallet.audit().await));
    assert_in_order(&report, &["turn audit", "panicked at", "shop.rs", "the wallet is empty"]);
}

#[test]
fn retry_returns_a_refusal_and_reports_a_final_error() {
    let report = failure(World::builder(), async |world| {
        let shop = Shop::start(world, 1).await;
        assert_eq!(world.retry(|| shop.wallet.withdraw(1)).await, Err(TooLittle));
        for cents in [1, 2] {
            world.retry(|| shop.wallet.deposit(cents).once("reused")).await;
        }
    });
    assert_in_order(&report, &["without any fault", "search.rs", "a retry cannot help"]);
}

#[test]
fn misuse_says_what_to_change() {
    let wallets = || [Kind::of::<Wallet>()];
    let start = async |world: &World| drop(world.start(1, wallets()).await);
    assert_in_order(&failure(World::builder().without_database(), start), &["invalid", "#[grain(memory)]"]);
    assert_in_order(&failure(World::builder().tables("CREATE"), start), &["cannot create the tables"]);
    assert_in_order(&failure(World::builder(), async |_| {}), &["call `world.start"]);

    let report = failure(World::builder(), async |world| {
        start(world).await;
        world.next_version(wallets());
    });
    assert_in_order(&report, &["search.rs", "call `next_version` before `start`"]);
}

#[test]
fn test_that_polls_for_ever_is_reported() {
    let report = failure(World::builder(), async |world| {
        loop {
            world.retry(async || Ok::<_, gristmill::CallError>(())).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    assert_in_order(&report, &["the test hangs", "a future of its own", "after `retry` at", "search.rs"]);
}

#[test]
fn mock_that_panics_in_its_destructor_is_reported() {
    struct Mock;

    impl Drop for Mock {
        fn drop(&mut self) {
            panic!("expected one call");
        }
    }

    let report = failure(World::builder(), async |world| {
        let mock = Mock;
        let kind = Kind::of::<Wallet>().intercept(move |_| {
            let _owned = &mock;
            Ok(())
        });
        world.start(1, [kind]).await;
    });
    assert_in_order(&report, &["a destructor panicked", "expected one call", "GRISTMILL_REPLAY"]);
}

#[test]
fn plain_calls_after_settle_succeed_and_are_current() {
    let test = async |world: &World| {
        let context = world.start(2, [Kind::of::<Wallet>()]).await;
        let alice = WalletClient::new(&context, "alice");
        drop(alice.deposit_for_both(1).await);
        drop(alice.balance().await);
        world.settle().await;
        assert_eq!(alice.balance().await.unwrap(), WalletClient::new(&context, "bob").balance().await.unwrap());
    };
    let run = search(World::builder(), &test).run(&"0/late-commit.0.0.200@commit.any.0.0".parse().unwrap());
    assert_eq!(run.violation, None);

    let test = async |world: &World| {
        let shop = Shop::start(world, 2).await;
        drop(shop.wallet.deposit(1).await);
        world.settle().await;
        shop.wallet.deposit(1).await.unwrap();
    };
    let run = search(World::builder(), &test).run(&"0/cut-link.0.0.5300@commit.any.0.0".parse().unwrap());
    assert_eq!(run.violation, None);
}

#[test]
fn next_version_keeps_the_other_kinds() {
    let run = run_once(World::builder(), 0, async |world| {
        world.next_version([Kind::of::<Wallet>()]);
        let shop = Shop::start(world, 1).await;
        world.inject(Fault::new(Action::UpgradeAll, 0, Duration::ZERO));
        world.settle().await;
        world.note("an order arrives");
        shop.order.place(500).await.unwrap();
    });
    let history: String = run.history.iter().map(ToString::to_string).collect();
    assert_in_order(&history, &["starts the next version", "an order arrives", "turn place"]);
}

#[test]
fn random_numbers_follow_the_seed() {
    let draw = |seed| {
        let drawn = AtomicU64::new(0);
        run_once(World::builder(), seed, async |world| drawn.store(world.random(0..u64::MAX), Ordering::Relaxed));
        drawn.into_inner()
    };
    assert_eq!(draw(1), draw(1));
    assert_ne!(draw(1), draw(2));
}

#[tokio::test]
async fn production_settings_work_inside_an_async_test() {
    let builder = World::builder().configure(|config| {
        config.secret("sixteen bytes, at least").listen("127.0.0.1:0").request_timeout(Duration::from_secs(1))
    });
    let mut search = search(builder, &deposits_without_a_key);
    search.check_without_faults().unwrap();
    assert!(search.divergence.is_none(), "{:?}", search.divergence);
}
