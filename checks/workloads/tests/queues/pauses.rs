//! A pause by the program, or by its failure.

use gristmill_testkit::internal::Action;
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::harness::Rule::{Concurrency, Panic, Rate};
use crate::harness::{GRAIN, HOUR, MILLISECOND, MINUTE, SECOND, Shape, Task, run, tasks};

#[test]
fn no_step_begins_once_the_pause_has_returned() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(4)]).await;
        test.enqueue([tasks("a", 0..300, 3 * MILLISECOND), tasks("b", 300..330, 50 * MILLISECOND)].concat()).await;
        test.await_requests("a", 30, 5 * SECOND).await;
        test.set("a", &[Concurrency(0)]).await;
        let begun = test.receiver.requests("a").len();
        assert!(begun < 300);

        test.await_requests("b", 30, 5 * SECOND).await;
        test.eventually(MINUTE, "it is deactivated", async || !test.is_active("smtp").await).await;
        test.inject(Action::Crash).await;
        test.inject(Action::RollingRestart).await;
        test.enqueue(tasks("a", 330..331, MILLISECOND)).await;
        test.world.settle().await;
        assert_eq!(test.receiver.requests("a").len(), begun);

        test.set("a", &[]).await;
        test.await_no_rows().await;
        assert_eq!(test.receiver.requests("a").len(), 301);
    });
}

#[test]
fn resumption_survives_a_crash_after_its_commit() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(0)]).await;
        test.enqueue(tasks("a", 0..5, SECOND)).await;
        test.world.settle().await;
        test.set(GRAIN, &[Concurrency(1)]).await;
        test.inject(Action::Crash).await;
        test.await_no_rows().await;
        assert_eq!(test.mailer.done().await.unwrap().len(), 5);
    });
}

#[test]
fn pause_of_an_empty_queue_keeps_its_rate() {
    run(async |test| {
        for number in 0..2 {
            test.set("a", &[Rate(1, HOUR)]).await;
            test.enqueue(vec![Task::new("a", number, MILLISECOND)]).await;
            sleep(3 * SECOND).await;
            test.set("a", &[Concurrency(0)]).await;
            sleep(3 * SECOND).await;
        }
        assert_eq!(test.receiver.numbers("a"), [0]);
    });
}

#[test]
fn pause_delays_the_call_of_an_open_job() {
    run(async |test| {
        let child = Task::new("a", 1, MILLISECOND).shaped(Shape::Call);
        test.set("a", &[Concurrency(0)]).await;
        // A child in its parent's grain is open at once.
        test.enqueue(vec![Task::new("b", 0, SECOND).shaped(Shape::Parent("smtp".into(), vec![child], MINUTE))]).await;
        sleep(5 * SECOND).await;
        assert_eq!(test.mailer.count(Some("a".into())).await.unwrap(), (0, 1));
        assert_eq!(test.mailer.done().await.unwrap(), [0; 0]);
        test.set("a", &[]).await;
        test.eventually(SECOND, "both are done", async || test.mailer.done().await.unwrap() == [1, 0]).await;
    });
}

#[test]
fn panic_of_the_method_pauses_its_queue_and_is_reported() {
    run(async |test| {
        test.set("a", &[Panic]).await;
        test.enqueue([tasks("a", 0..3, MILLISECOND), tasks("b", 3..6, MILLISECOND)].concat()).await;
        test.await_requests("b", 3, SECOND).await;

        let admin = AdminApi::new(&test.world);
        admin.wait_for("cluster", |cluster| cluster["problems"].to_string().contains("no such plan")).await;
        admin.wait_for("queues?kind=mailer&name=smtp", |page| page["queues"][1]["limit"] == "limit_failed").await;
        assert!(test.receiver.requests("a").is_empty());
        test.set("a", &[]).await;
        test.await_requests("a", 3, SECOND).await;
    });
}
