//! An operator discards a queue.

use axum::http::StatusCode;
use gristmill::GrainRef;
use gristmill::durable::ChildError;
use gristmill_admin::{Role, User};
use gristmill_testkit::internal::Action;

use crate::admin::AdminApi;
use crate::harness::Rule::Concurrency;
use crate::harness::{GRAIN, HOUR, MILLISECOND, MINUTE, SECOND, Shape, Task, Test, run, tasks};

const SPAM: &str = "grains/mailer/smtp/discard-jobs?queue=spam";

async fn await_jobs(test: &Test, queue: &str, count: u64) {
    let has_count = async || test.mailer.count(Some(queue.into())).await.is_ok_and(|it| it.0 + it.1 == count);
    test.eventually(MINUTE, "the queue has its jobs", has_count).await;
}

#[test]
fn discard_ends_earlier_jobs_of_its_queue_without_fallbacks() {
    run(async |test| {
        test.set("spam", &[Concurrency(2)]).await;
        test.set("kept", &[Concurrency(0)]).await;
        let sender = test.grain("sender");
        sender.forward("smtp".into(), "mail".into(), tasks("spam", 0..600, HOUR)).await.unwrap();
        test.enqueue(tasks("kept", 1_000..1_003, MILLISECOND)).await;
        await_jobs(test, "spam", 600).await;

        let admin = AdminApi::new(&test.world);
        let plan = admin.get(SPAM).await;
        assert_eq!(plan["queued"].as_u64().unwrap() + plan["open"].as_u64().unwrap(), 600, "{plan}");
        let without_access = AdminApi::of_user(&test.world, User::new("support", Role::Operator));
        assert_eq!(without_access.post(SPAM).await.status, StatusCode::FORBIDDEN);
        await_jobs(test, "spam", 600).await;

        assert_eq!(admin.post(SPAM).await.status, StatusCode::OK);
        test.enqueue(tasks("spam", 2_000..2_001, MILLISECOND)).await;
        test.inject(Action::Crash).await;
        test.set("kept", &[]).await;
        test.await_no_rows().await;
        let mut done = test.mailer.done().await.unwrap();
        done.sort_unstable();
        assert_eq!(done, [1_000, 1_001, 1_002, 2_000]);
        assert_eq!(sender.fallbacks().await.unwrap(), [0; 0]);
    });
}

#[test]
fn discard_of_a_paused_grain_answers_the_parents() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(0)]).await;
        let children = [tasks("spam", 0..2, MILLISECOND), tasks("other", 2..3, MILLISECOND)].concat();
        let parent = Task::new("parents", 0, SECOND).shaped(Shape::Parent("smtp".into(), children, HOUR));
        let campaign = test.grain("campaign");
        campaign.enqueue("parent".into(), vec![parent]).await.unwrap();
        await_jobs(test, "other", 1).await;

        assert_eq!(AdminApi::new(&test.world).post("grains/mailer/smtp/discard-jobs").await.status, StatusCode::OK);
        test.await_no_rows().await;
        assert_eq!(campaign.results().await.unwrap(), [const { Err(ChildError::Cancelled) }; 3]);
    });
}

#[test]
fn deletion_sends_no_fallback_of_a_discarded_job() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(0)]).await;
        let sender = test.grain("sender");
        for first in [0, 1_000] {
            sender.forward("smtp".into(), "mail".into(), tasks("spam", first..first + 1_000, HOUR)).await.unwrap();
        }
        await_jobs(test, "spam", 2_000).await;
        assert_eq!(AdminApi::new(&test.world).post(SPAM).await.status, StatusCode::OK);
        assert_ne!(test.mailer.count(None).await.unwrap(), (0, 0), "the deletion has to find some");
        AsRef::<GrainRef>::as_ref(&test.mailer).delete().await.unwrap();
        test.await_no_rows().await;
        assert_eq!(sender.fallbacks().await.unwrap(), [0; 0]);
    });
}
