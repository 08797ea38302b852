//! Concurrency, rates, order, priority and fairness.

use gristmill::durable::DurableCallStatus;
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::sleep;

use crate::harness::Rule::{Concurrency, MaxOpen, NotBefore, Priority, Rate};
use crate::harness::{GRAIN, HOUR, MILLISECOND, MINUTE, SECOND, Shape, Task, run, tasks};

#[test]
fn concurrency_of_queues_and_grain_is_reached_and_kept() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(7)]).await;
        test.set("a", &[Concurrency(2)]).await;
        test.enqueue([tasks("a", 0..20, SECOND), tasks("b", 20..70, SECOND)].concat()).await;
        test.await_requests(GRAIN, 70, 13 * SECOND).await;
        test.await_no_rows().await;
        assert_eq!([test.receiver.max_concurrency("a"), test.receiver.max_concurrency(GRAIN)], [2, 7]);
        assert_eq!(test.mailer.done().await.unwrap().len(), 70);
    });
}

#[test]
fn rate_is_reached_and_kept_and_counts_retries() {
    run(async |test| {
        test.set(GRAIN, &[Rate(50, SECOND)]).await;
        test.set("a", &[Rate(5, SECOND)]).await;
        let failing = tasks("b", 20..120, MILLISECOND).into_iter().map(|it| it.shaped(Shape::Failing(1, None)));
        test.enqueue(tasks("a", 0..20, MILLISECOND).into_iter().chain(failing).collect()).await;
        test.await_requests(GRAIN, 220, 5_200 * MILLISECOND).await;
        assert_eq!([test.receiver.max_rate("a", SECOND), test.receiver.max_rate(GRAIN, SECOND)], [5, 50]);
        test.await_no_rows().await;
    });
}

#[test]
fn slow_rate_outlives_its_queue_and_the_activation() {
    run(async |test| {
        test.set("a", &[Rate(1, 3 * MINUTE)]).await;
        test.enqueue(tasks("a", 0..1, MILLISECOND)).await;
        test.await_requests("a", 1, SECOND).await;
        test.eventually(MINUTE, "it is deactivated", async || !test.is_active("smtp").await).await;

        test.enqueue(tasks("a", 1..3, MILLISECOND)).await;
        test.eventually(MINUTE, "its backlog lets it rest", async || !test.is_active("smtp").await).await;
        test.await_requests("a", 2, 3 * MINUTE).await;
        test.inject(Action::Crash).await;
        test.await_requests("a", 3, 4 * MINUTE).await;
        assert_eq!(test.receiver.max_rate("a", 3 * MINUTE), 1);
    });
}

#[test]
fn limits_hold_while_steps_finish_on_the_previous_member() {
    run(async |test| {
        test.set("a", &[Concurrency(3)]).await;
        test.set("b", &[Rate(1, 2 * SECOND)]).await;
        test.enqueue([tasks("a", 0..24, 4 * SECOND), tasks("b", 24..36, 3 * SECOND)].concat()).await;
        test.await_requests("a", 4, MINUTE).await;
        test.inject(Action::RollingRestart).await;
        test.await_no_rows().await;
        assert_eq!([test.receiver.max_concurrency("a"), test.receiver.max_rate("b", 2 * SECOND)], [3, 1]);
        assert_eq!(test.receiver.requests(GRAIN).len(), 36, "a step was repeated");
    });
}

#[test]
fn job_that_sleeps_or_backs_off_holds_no_permit() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(1)]).await;
        let sleeping = Task::new("a", 0, MILLISECOND).shaped(Shape::Sleeping(HOUR));
        let failing = Task::new("a", 1, MILLISECOND).shaped(Shape::Failing(1, Some(HOUR)));
        test.enqueue(vec![sleeping, failing, Task::new("a", 2, MILLISECOND)]).await;
        test.eventually(SECOND, "the last is done", async || test.mailer.done().await.unwrap() == [2]).await;
    });
}

#[test]
fn step_gets_its_own_delay_and_is_listed_as_failing() {
    run(async |test| {
        test.enqueue(vec![Task::new("a", 0, MILLISECOND).shaped(Shape::Failing(2, Some(25 * SECOND)))]).await;
        sleep(SECOND).await;
        let list = async |member: gristmill::ClusterContext| {
            member.durable_calls(DurableCallStatus::Failing).page(10).await.unwrap().calls
        };
        let failing = test.world.spawn_on(0, list).await.unwrap();
        assert!(failing[0].last_error().is_some_and(|error| error.contains("too many requests")), "{failing:?}");

        test.await_requests("a", 3, MINUTE).await;
        for pair in test.receiver.requests("a").windows(2) {
            assert!((25 * SECOND..27 * SECOND).contains(&(pair[1].began - pair[0].began)), "{pair:?}");
        }
    });
}

#[test]
fn one_open_job_gives_strict_order_despite_faults() {
    run(async |test| {
        test.set("a", &[MaxOpen(1)]).await;
        let mut all = tasks("a", 0..12, 200 * MILLISECOND);
        all[2].shape = Shape::Failing(2, None);
        all[5].shape = Shape::Refusing;
        test.enqueue(all).await;
        test.await_requests("a", 8, MINUTE).await;
        test.inject(Action::Crash).await;
        test.eventually(MINUTE, "all are done", async || test.mailer.done().await.is_ok_and(|it| it.len() == 11)).await;
        assert!(test.receiver.numbers("a").is_sorted(), "{:?}", test.receiver.numbers("a"));
        assert!(test.mailer.done().await.unwrap().is_sorted());
    });
}

#[test]
fn backlog_does_not_delay_the_first_job_of_another_queue() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(5)]).await;
        test.enqueue(tasks("bulk", 0..2_000, 200 * MILLISECOND)).await;
        sleep(SECOND).await;
        let before = test.receiver.requests("bulk").len();
        test.enqueue(tasks("reset", 2_000..2_001, MILLISECOND)).await;
        test.await_requests("reset", 1, 300 * MILLISECOND).await;
        assert!(test.receiver.requests("bulk").len() <= before + 10);
        let (queued, open) = test.mailer.count(None).await.unwrap();
        assert!(queued > 1_900 && open < 20, "{queued} are queued, and {open} open");
    });
}

#[test]
fn higher_priority_gets_each_free_permit() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(2)]).await;
        test.set("urgent", &[Priority(1)]).await;
        test.enqueue(tasks("bulk", 0..20, SECOND)).await;
        sleep(500 * MILLISECOND).await;
        test.enqueue(tasks("urgent", 100..106, 700 * MILLISECOND)).await;
        test.await_requests(GRAIN, 9, MINUTE).await;
        let urgent = test.receiver.numbers(GRAIN).iter().take(8).filter(|number| **number >= 100).count();
        assert_eq!(urgent, 6, "{:?}", test.receiver.numbers(GRAIN));
    });
}

#[test]
fn no_step_begins_before_its_time() {
    run(async |test| {
        let start = test.now();
        test.set(GRAIN, &[NotBefore(test.world.now() + MINUTE)]).await;
        test.enqueue(tasks("a", 0..2, MILLISECOND)).await;
        test.await_requests("a", 2, 2 * MINUTE).await;
        let began = test.receiver.requests("a")[0].began - start;
        assert!((MINUTE..MINUTE + 2 * SECOND).contains(&began), "{began:?}");
    });
}

#[test]
fn concurrent_steps_share_a_permit_and_each_has_a_rate() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(1), Rate(10, SECOND)]).await;
        let all = tasks("a", 0..3, 300 * MILLISECOND).into_iter().map(|task| task.shaped(Shape::Interleaved));
        test.enqueue(all.collect()).await;
        test.await_requests("a", 18, 8 * SECOND).await;
        // A step can be late by a hundredth of the period, without delaying the next.
        assert_eq!(test.receiver.max_rate("a", 90 * MILLISECOND), 1);
        test.await_no_rows().await;
    });
}

#[test]
fn step_that_is_no_longer_polled_loses_its_permit() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(1)]).await;
        test.enqueue(vec![Task::new("a", 0, HOUR).shaped(Shape::PinnedLoser)]).await;
        test.await_requests("a", 1, SECOND).await;
        test.enqueue(tasks("b", 1..2, MILLISECOND)).await;
        test.await_requests("b", 1, 15 * SECOND).await;
    });
}

#[test]
fn call_uses_no_permit_and_no_rate() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(1)]).await;
        test.enqueue(tasks("a", 0..1, HOUR)).await;
        test.await_requests("a", 1, SECOND).await;
        test.enqueue(vec![Task::new("b", 1, MILLISECOND).shaped(Shape::Call)]).await;
        test.eventually(SECOND, "the call is made", async || test.mailer.done().await.unwrap() == [1]).await;
    });
}
