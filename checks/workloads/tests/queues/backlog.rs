//! Counting, cancelling and deleting queued jobs.

use std::time::Duration;

use gristmill::storage::{Commit, Order, RowChange};
use gristmill::{ClusterIdentity, GrainRef};
use gristmill_core::transaction::job::wake_up_id;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::sleep;

use crate::harness::Rule::Concurrency;
use crate::harness::{
    GRAIN, HOUR, MILLISECOND, MINUTE, Mailer, SECOND, Shape, Task, Test, Unlimited, kind, run, run_on, tasks,
};

fn smtp() -> ClusterIdentity {
    ClusterIdentity::new("mailer", "smtp")
}

async fn await_count(test: &Test, queue: Option<&str>, count: (u64, u64)) {
    let has_count = async || test.mailer.count(queue.map(String::from)).await == Ok(count);
    test.eventually(MINUTE, "the jobs are counted", has_count).await;
}

async fn deactivate(test: &Test) {
    AsRef::<GrainRef>::as_ref(&test.mailer).deactivate().await.unwrap();
}

#[test]
fn cancellation_removes_only_earlier_jobs_with_its_name() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(0)]).await;
        for first in [0, 1_000] {
            test.mailer.enqueue("spring".into(), tasks("a", first..first + 900, MILLISECOND)).await.unwrap();
            test.mailer.enqueue("other".into(), tasks("a", first + 900..first + 905, MILLISECOND)).await.unwrap();
        }
        test.mailer.enqueue("spring".into(), tasks("b", 2_000..2_010, MILLISECOND)).await.unwrap();
        assert_eq!(test.mailer.count(None).await.unwrap(), (1_820, 0));
        assert_eq!(test.mailer.count(Some("b".into())).await.unwrap(), (10, 0));

        let later = test.mailer.enqueue("spring".into(), tasks("a", 3_000..3_002, MILLISECOND));
        let resume = test.mailer.set(GRAIN.into(), Vec::new());
        let (cancelled, later, resumed) =
            tokio::join!(biased; test.mailer.cancel("spring".into(), false), later, resume);
        cancelled.and(later).and(resumed).unwrap();
        test.await_no_rows().await;
        let mut numbers = test.receiver.numbers(GRAIN);
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter((900..905).chain(1_900..1_905).chain(3_000..3_002)));
    });
}

#[test]
fn cancellation_of_a_paused_queue_survives_a_crash() {
    run(async |test| {
        test.set("a", &[Concurrency(0)]).await;
        test.enqueue(tasks("a", 0..3_000, MILLISECOND)).await;
        test.mailer.enqueue("kept".into(), tasks("a", 3_000..3_001, MILLISECOND)).await.unwrap();
        test.mailer.cancel("a".into(), false).await.unwrap();
        test.inject(Action::Crash).await;
        test.eventually(MINUTE, "the rows are removed", async || test.rows(b'J').await == 3).await;
        await_count(test, Some("a"), (1, 0)).await;
    });
}

/// A server may send a Unix time as its `Retry-After`.
#[test]
fn long_retry_after_does_not_postpone_the_fallback() {
    run(async |test| {
        let mut tasks = tasks("a", 0..1, MILLISECOND);
        tasks[0].shape = Shape::Failing(u32::MAX, Some(Duration::from_secs(1_800_000_000)));
        let sender = test.grain("sender");
        sender.forward("smtp".into(), "mail".into(), tasks).await.unwrap();
        for (hours, fallbacks) in [(0, 0), (23, 0), (1, 1)] {
            test.world.jump(hours * HOUR);
            sleep(10 * SECOND).await;
            assert_eq!(sender.fallbacks().await.unwrap().len(), fallbacks);
        }
    });
}

#[test]
fn deletion_sends_the_fallbacks_of_jobs_not_cancelled() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(0)]).await;
        let sender = test.grain("sender");
        sender.forward("smtp".into(), "kept".into(), tasks("a", 0..3, MILLISECOND)).await.unwrap();
        sender.forward("smtp".into(), "cancelled".into(), tasks("a", 3..6, MILLISECOND)).await.unwrap();
        await_count(test, None, (6, 0)).await;

        test.mailer.cancel("cancelled".into(), true).await.unwrap();
        test.await_no_rows().await;
        assert_eq!(sender.fallbacks().await.unwrap(), [0, 1, 2]);
    });
}

#[test]
fn recurring_job_does_not_pile_up_in_a_paused_queue() {
    run(async |test| {
        test.set("a", &[Concurrency(0)]).await;
        test.mailer.repeat(Task::new("a", 0, MILLISECOND)).await.unwrap();
        sleep(20 * SECOND).await;
        assert_eq!(test.mailer.count(None).await.unwrap(), (1, 0));
        test.set("a", &[]).await;
        test.await_requests("a", 3, MINUTE).await;
    });
}

#[test]
fn backlog_drains_in_a_version_without_limits() {
    let kinds = |world: &gristmill_testkit::World, receiver: &_| {
        world.next_version([kind::<Unlimited>(receiver)]);
        kind::<Mailer>(receiver)
    };
    run_on(kinds, async |test| {
        test.set(GRAIN, &[Concurrency(0)]).await;
        test.enqueue(tasks("a", 0..30, MILLISECOND)).await;
        test.inject(Action::UpgradeAll).await;
        test.await_no_rows().await;
        assert_eq!(test.mailer.done().await.unwrap().len(), 30);
    });
}

/// Version 0.1.4 removes the wake-up with the last open job.
#[test]
fn backlog_resumes_without_its_wake_up() {
    run(async |test| {
        test.set(GRAIN, &[crate::harness::Rule::NotBefore(test.world.now() + 2 * MINUTE)]).await;
        test.enqueue(tasks("a", 0..3, MILLISECOND)).await;
        test.eventually(MINUTE, "it is deactivated", async || !test.is_active("smtp").await).await;
        let wake_up = Table::Schedule.key(&smtp(), &[&wake_up_id()]);
        test.world.database().unwrap().commit(&Commit::new(None, vec![(wake_up, RowChange::Remove)])).await.unwrap();
        test.await_requests("a", 3, 3 * MINUTE).await;
    });
}

#[test]
fn damaged_or_missing_row_does_not_block_its_queue() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(0)]).await;
        test.enqueue(tasks("a", 0..4, MILLISECOND)).await;
        deactivate(test).await;

        let database = test.world.database().unwrap();
        let queued = keys::queued_jobs(&smtp());
        let rows = database.scan(&queued.start..&queued.end, Order::Ascending, 4).await.unwrap();
        let damage = vec![(rows[0].0.clone(), RowChange::Set("?".into())), (rows[2].0.clone(), RowChange::Remove)];
        database.commit(&Commit::new(None, damage)).await.unwrap();

        test.set(GRAIN, &[]).await;
        await_count(test, None, (0, 0)).await;
        assert_eq!(test.mailer.done().await.unwrap().iter().sum::<u32>(), 1 + 3);
        assert_eq!(test.rows(b'R').await, 1, "the damaged row is a dead letter");
    });
}

#[test]
fn long_name_of_a_queue_fails_the_turn() {
    run(async |test| {
        let error = test.mailer.enqueue(String::new(), tasks(&"x".repeat(1_025), 0..1, SECOND)).await.unwrap_err();
        assert!(error.is_final() && error.to_string().contains("the limit is 1024"), "{error}");
        assert_eq!(test.rows(b'J').await, 0);
    });
}
