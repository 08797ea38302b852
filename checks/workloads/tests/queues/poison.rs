//! A batch of jobs that kill their processes.

use std::sync::atomic::Ordering;

use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::harness::Rule::MaxOpen;
use crate::harness::{
    GRAIN, HOUR, MILLISECOND, MINUTE, SECOND, Shape, Task, Test, Unlimited, kind, run, run_on, tasks,
};

fn poison(count: u32) -> Vec<Task> {
    tasks("bad", 0..count, 100 * MILLISECOND).into_iter().map(|task| task.shaped(Shape::Crashing)).collect()
}

fn crashes(test: &Test) -> usize {
    test.receiver.killed.lock().unwrap().len()
}

/// Skips the backoffs until no process has crashed for several of the longest.
async fn await_last_crash(test: &Test) {
    let mut quiet = 0;
    while quiet < 3 {
        let before = crashes(test);
        sleep(15 * SECOND).await;
        test.world.await_recovery().await;
        test.world.jump(MINUTE);
        quiet = if crashes(test) == before { quiet + 1 } else { 0 };
        assert!(crashes(test) <= 14, "the crashes grow with the batch");
    }
}

async fn repair_and_resume(test: &Test, query: &str) {
    let admin = AdminApi::new(&test.world);
    admin.wait_for("cluster", |cluster| cluster["problems"].to_string().contains("have crashed their processes")).await;
    test.receiver.is_repaired.store(true, Ordering::Relaxed);
    assert!(admin.post(&format!("grains/mailer/smtp/resume{query}")).await.status.is_success());
}

#[test]
#[ignore = "drill"]
fn batch_pauses_only_its_queue_until_it_is_resumed() {
    for (count, rules) in [(200, &[][..]), (20, &[MaxOpen(1)])] {
        run(async |test| {
            test.set("bad", rules).await;
            test.enqueue(poison(count)).await;
            await_last_crash(test).await;
            test.enqueue(tasks("good", 1_000..1_010, MILLISECOND)).await;
            test.await_requests("good", 10, SECOND).await;
            test.eventually(MINUTE, "it is deactivated", async || !test.is_active("smtp").await).await;

            repair_and_resume(test, "?queue=bad").await;
            test.eventually(MINUTE, "all have ended", async || test.mailer.count(None).await == Ok((0, 0))).await;
            let list = async |member: gristmill::ClusterContext| member.refused_calls().await.unwrap().len();
            let rejected = test.world.spawn_on(0, list).await.unwrap();
            // Each of the two crashes before the pause can be the eighth of a job.
            assert!((1..=3).contains(&rejected), "{rejected}");
            assert_eq!(test.mailer.done().await.unwrap().len() + rejected, count as usize + 10);
        });
    }
}

#[test]
#[ignore = "drill"]
fn batch_in_a_kind_without_limits_is_paused_too() {
    run_on(
        |_, receiver| kind::<Unlimited>(receiver),
        async |test| {
            test.enqueue(poison(20)).await;
            await_last_crash(test).await;
            repair_and_resume(test, "").await;
            test.eventually(MINUTE, "the others end", async || test.mailer.done().await.unwrap().len() >= 17).await;
        },
    );
}

#[test]
#[ignore = "drill"]
fn single_job_becomes_a_dead_letter_and_pauses_nothing() {
    run(async |test| {
        test.enqueue([tasks("bad", 1..6, 10 * SECOND), poison(1)].concat()).await;
        await_last_crash(test).await;
        assert_eq!(crashes(test), 8);
        assert_eq!(test.mailer.done().await.unwrap().len(), 5);
        test.enqueue(tasks("bad", 6..7, MILLISECOND)).await;
        test.eventually(SECOND, "the queue runs", async || test.receiver.numbers(GRAIN).last() == Some(&6)).await;

        test.world.jump(HOUR);
        test.enqueue(tasks("bad", 7..8, MILLISECOND)).await;
        test.eventually(MINUTE, "no row of a job is left", async || test.rows(b'J').await == 0).await;
    });
}

#[test]
#[ignore = "long"]
fn jobs_that_arrive_one_at_a_time_pause_their_queue() {
    run(async |test| {
        for _ in 0..3 {
            test.enqueue(poison(1)).await;
            await_last_crash(test).await;
        }
        assert_eq!(crashes(test), 13);
    });
}

/// Their steps outlast the crashes, and then run in small groups.
#[test]
#[ignore = "drill"]
fn unrelated_crashes_delay_a_queue_only_for_a_backoff() {
    run(async |test| {
        test.enqueue(tasks("good", 0..40, 10 * MINUTE)).await;
        for _ in 0..5 {
            sleep(20 * SECOND).await;
            test.inject(Action::Crash).await;
        }
        test.enqueue(tasks("good", 100..101, MILLISECOND)).await;
        test.eventually(MINUTE, "a new job runs", async || test.receiver.numbers("good").contains(&100)).await;
    });
}

#[test]
#[ignore = "long"]
fn unrelated_crash_after_one_poison_job_pauses_nothing() {
    run(async |test| {
        test.enqueue([tasks("bad", 1..3, 2 * MINUTE), poison(1)].concat()).await;
        let list =
            async |member: gristmill::ClusterContext| member.refused_calls().await.is_ok_and(|it| !it.is_empty());
        test.eventually(12 * MINUTE, "it is rejected", async || test.world.spawn_on(0, list).await == Ok(true)).await;
        sleep(70 * SECOND).await;
        test.inject(Action::Crash).await;
        test.enqueue(tasks("bad", 100..101, MILLISECOND)).await;
        test.eventually(2 * MINUTE, "a new job runs", async || test.receiver.numbers("bad").contains(&100)).await;
    });
}
