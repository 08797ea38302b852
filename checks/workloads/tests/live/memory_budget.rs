//! A member above its budget deactivates its least recently used stored grains, and loses nothing by it.

mod grains;

use futures_util::future::join_all;
use gristmill::report::Wanted;
use gristmill::{ClusterContext, ClusterEvent, Kind};
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::internal::{Action, Event, Internals as _};
use gristmill_testkit::{TestCluster, World};
use tokio::time::sleep;

use self::grains::{
    BUDGET, Diary as _, DiaryClient, Page, PageClient, Scratch, ScratchClient, StoredDiary, TEXT_BYTES,
};
use crate::errors::{assert_healthy, problem};
use crate::harness::{MINUTE, SECOND, eventually, inject, metrics_of, run_with};

fn run_with_budget(bytes: usize, test: impl AsyncFn(&World, &ClusterContext) + Sync) {
    let builder = || World::builder().configure(move |config| config.memory_budget(bytes));
    run_with(builder, async |world| {
        let pages = Kind::of::<Page>().singleton("singleton").idle_after(None).write_behind_delay(MINUTE * 10);
        let context = world.start(1, [pages, Kind::of::<Scratch>(), StoredDiary::kind(StoredDiary::default)]).await;
        test(world, &context).await;
    });
}

/// The names of the grains that have been deactivated.
fn deactivated(world: &World) -> Vec<String> {
    let name = |event| match event {
        Event::Cluster(ClusterEvent::ActivationTerminated { identity, .. }) => Some(identity.identity.clone()),
        _ => None,
    };
    world.history_from(0).into_iter().filter_map(|entry| name(entry.event)).collect()
}

fn page(context: &ClusterContext, name: impl ToString) -> PageClient {
    PageClient::new(context, name.to_string())
}

/// Writes three times as much as the budget allows.
async fn scan(context: &ClusterContext) {
    for number in 0..30 {
        page(context, number).write().await.unwrap();
    }
}

/// Like [`scan`], within the first wait limit of an atomic call.
async fn scan_quickly(context: &ClusterContext) {
    for round in 0..3 {
        let writes = join_all((0..10).map(async |number| page(context, 10 * round + number).write().await)).await;
        assert!(writes.iter().all(Result::is_ok), "{writes:?}");
    }
}

/// Exceeds the budget with grains that cannot be deactivated.
async fn visit_memory_grains(context: &ClusterContext, expected_visits: u32) {
    for number in 0..50 {
        assert_eq!(ScratchClient::new(context, number.to_string()).visit().await.unwrap(), expected_visits);
    }
}

#[test]
fn scans_stay_near_the_budget() {
    run_with_budget(BUDGET, async |world, context| {
        let assert_near_budget = async || assert!((8..=12).contains(&metrics_of(world, 0).await.activations));
        scan(context).await;
        assert_near_budget().await;
        for number in 0..30 {
            assert_eq!(page(context, number).size().await.unwrap(), TEXT_BYTES);
            assert_near_budget().await;
        }
        let metrics = metrics_of(world, 0).await;
        assert_eq!(metrics.memory_budget_bytes, BUDGET as u64);
        assert!(metrics.grain_memory_bytes <= BUDGET as u64 && metrics.memory_deactivations >= 48, "{metrics:?}");
    });
}

#[test]
fn reads_and_changes_keep_a_grain_active() {
    run_with_budget(BUDGET, async |world, context| {
        page(context, "read").write().await.unwrap();
        for number in 0..20 {
            page(context, "read").size().await.unwrap();
            page(context, "changed").write().await.unwrap();
            page(context, number).write().await.unwrap();
        }
        let oldest: Vec<_> = (0..10).map(|number| number.to_string()).collect();
        assert_eq!(deactivated(world)[..10], oldest);
    });
}

#[test]
fn atomic_calls_keep_their_grains_active() {
    run_with_budget(BUDGET, async |world, context| {
        let [read, changed] = ["read", "changed"].map(|name| page(context, name));
        read.write().await.unwrap();
        for number in 0..20 {
            context.atomically((read.size(), changed.write())).await.unwrap();
            page(context, number).write().await.unwrap();
        }
        let oldest: Vec<_> = (0..10).map(|number| number.to_string()).collect();
        assert_eq!(deactivated(world)[..10], oldest);
    });
}

#[test]
fn grains_in_use_stay_active() {
    run_with_budget(BUDGET, async |world, context| {
        let time = SECOND * 4;
        page(context, "singleton").write().await.unwrap();
        let _stream = page(context, "stream").watch().await.unwrap();
        page(context, "job").start_job(time).await.unwrap();
        let changed = page(context, "change");
        let read = page(context, "read");
        changed.write().await.unwrap();
        let (change, read, ()) = tokio::join!(changed.change_slowly(time), read.read_slowly(time), scan(context));
        change.unwrap();
        read.unwrap();

        let names = deactivated(world);
        assert!(names.len() >= 20 && names.iter().all(|name| name.parse::<u32>().is_ok()), "{names:?}");
    });
}

#[test]
fn grains_of_an_atomic_call_stay_active_until_its_commit() {
    run_with_budget(BUDGET, async |world, context| {
        let [first, second] = ["first", "second"].map(|name| page(context, name));
        let call = context.atomically((first.write(), second.change_slowly(SECOND / 5)));
        let call = tokio::spawn(call);
        scan_quickly(context).await;
        assert!(!call.is_finished(), "the scan is too slow for this test");
        call.await.unwrap().unwrap();
        let names = deactivated(world);
        assert!(names.len() >= 15 && names.iter().all(|name| name.parse::<u32>().is_ok()), "{names:?}");
        assert_eq!(metrics_of(world, 0).await.atomic_fences, 0);

        scan(context).await;
        assert!(deactivated(world).contains(&"first".into()), "it is among the least recently used");
        assert_eq!(first.size().await.unwrap(), TEXT_BYTES);
    });
}

#[test]
fn atomic_calls_larger_than_the_budget_succeed() {
    run_with_budget(BUDGET, async |world, context| {
        let pages: Vec<_> = (0..16).map(|number| page(context, number)).collect();
        context.atomically(pages.iter().map(PageClient::write).collect::<Vec<_>>()).await.unwrap();
        let is_within = async || metrics_of(world, 0).await.activations <= 12;
        eventually(world, SECOND * 6, "the member meets its budget again", is_within).await;

        let sizes = context.atomically(pages.iter().map(PageClient::size).collect::<Vec<_>>()).await.unwrap();
        assert_eq!(sizes, [TEXT_BYTES; 16]);
    });
}

#[test]
fn memory_grains_may_exceed_the_budget() {
    run_with_budget(BUDGET, async |world, context| {
        visit_memory_grains(context, 1).await;
        let is_reported = async || metrics_of(world, 0).await.grain_memory_bytes > BUDGET as u64;
        eventually(world, SECOND * 6, "the excess is reported", is_reported).await;
        visit_memory_grains(context, 2).await;
        sleep(SECOND * 6).await;
        assert!(problem(world, "memory_exceeded").await.to_string().contains("in use or not stored"));
    });
}

#[test]
fn only_a_lasting_outage_is_named_as_the_cause() {
    run_with_budget(BUDGET, async |world, context| {
        let names = async |cause: &str| {
            let report = world.spawn_on(0, async |member| member.report(Wanted::default().diagnostics()).await);
            report.await.unwrap().diagnostics.unwrap().memory.unwrap().cause.contains(cause)
        };
        visit_memory_grains(context, 1).await;
        eventually(world, MINUTE, "the excess is reported", async || names("in use or not stored").await).await;

        // Some of these coincide with a check of the budget.
        for _ in 0..10 {
            inject(world, Action::Outage, 0, SECOND * 2).await;
            for _ in 0..17 {
                sleep(SECOND / 4).await;
                assert!(names("in use or not stored").await);
            }
        }
        inject(world, Action::Outage, 0, SECOND * 20).await;
        eventually(world, SECOND * 15, "the outage is named", async || names("storage backend").await).await;
    });
}

#[test]
fn sleeping_jobs_count_and_are_freed_at_once() {
    run_with_budget(BUDGET, async |world, context| {
        for number in 0..30 {
            page(context, number).write_later(MINUTE).await.unwrap();
            sleep(SECOND / 5).await;
            assert!(metrics_of(world, 0).await.activations <= 7);
        }
        sleep(MINUTE + SECOND * 5).await;
        for number in 0..30 {
            assert_eq!(page(context, number).size().await.unwrap(), TEXT_BYTES);
        }
    });
}

#[test]
fn thrashing_is_reported_and_a_scan_is_not() {
    run_with_budget(BUDGET, async |world, context| {
        capture_log();
        for number in 100..350 {
            page(context, number).write().await.unwrap();
        }
        assert!(!take_log().contains("thrashing"));

        for _ in 0..15 {
            scan(context).await;
        }
        problem(world, "memory_thrashing").await;
        assert_eq!(take_log().matches("the memory budget is thrashing").count(), 1);
        sleep(MINUTE * 2 + SECOND * 10).await;
        assert_healthy(world).await;
    });
}

#[test]
fn trait_grain_runs_on_deactivate() {
    run_with_budget(BUDGET, async |_, context| {
        let diary = DiaryClient::new(context, "a");
        assert_eq!(diary.last_entry().await.unwrap(), "");
        scan(context).await;
        assert_eq!(diary.last_entry().await.unwrap(), "memory_pressure");
    });
}

#[test]
fn unsaved_state_is_flushed_before_its_deactivation() {
    run_with_budget(BUDGET, async |world, context| {
        for number in 0..100 {
            page(context, number).draft().await.unwrap();
        }
        assert!(metrics_of(world, 0).await.activations < 50);
        for number in 0..100 {
            assert_eq!(page(context, number).size().await.unwrap(), 1);
        }
    });
}

#[test]
fn unsaved_state_survives_an_unnoticed_outage() {
    run_with_budget(BUDGET, async |world, context| {
        page(context, "draft").draft().await.unwrap();
        for number in 0..15 {
            page(context, number).size().await.unwrap();
        }
        inject(world, Action::Outage, 0, SECOND * 30).await;
        // These exceed the budget before their commits fail.
        join_all((0..15).map(async |number| page(context, number).write().await.unwrap_err())).await;
        page(context, "draft").draft().await.expect("it keeps answering");
        world.await_recovery().await;
        assert_eq!(page(context, "draft").size().await.unwrap(), 2);
    });
}

#[test]
fn nothing_is_deactivated_in_an_outage() {
    run_with_budget(BUDGET, async |world, context| {
        page(context, "stored").write().await.unwrap();
        inject(world, Action::Outage, 0, SECOND * 20).await;
        sleep(SECOND).await;
        visit_memory_grains(context, 1).await;
        sleep(SECOND * 15).await;
        assert_eq!(deactivated(world), [""; 0]);
        eventually(world, MINUTE, "it is deactivated afterwards", async || deactivated(world) == ["stored"]).await;
    });
}

#[test]
fn new_activation_gets_its_first_message() {
    run_with_budget(1, async |world, context| {
        // The client learns late of the activations, so the budget is checked before it calls them.
        inject(world, Action::SlowNetwork, 0, SECOND * 4).await;
        let write = async |number| {
            sleep(SECOND / 10 * number).await;
            page(context, number).write().await.unwrap();
        };
        join_all((0..30).map(write)).await;
        assert_eq!(context.metrics().unwrap().retries, 0);
        eventually(world, SECOND * 6, "each is deactivated once", async || deactivated(world).len() == 30).await;
    });
}

#[tokio::test(start_paused = true)]
async fn test_cluster_ignores_the_memory_of_other_tests() {
    const MIB: usize = 1 << 20;
    let builder = TestCluster::builder().members(1).configure(|config| config.memory_budget(8 * MIB));
    let cluster = builder.kind(Kind::of::<Page>().idle_after(None)).start().await;
    let context = cluster.member(0).context();
    let mut other_tests = Vec::new();
    for number in 0..10 {
        page(context, number).write().await.unwrap();
        other_tests.push(std::hint::black_box(vec![1_u8; 8 * MIB]));
        sleep(SECOND / 5).await;
    }
    assert_eq!(context.metrics().unwrap().memory_deactivations, 0);
}
