//! Child jobs.

use std::time::Duration;

use gristmill::durable::ChildError;
use gristmill::{ClusterIdentity, GrainRef};
use gristmill_testkit::internal::{Action, Internals as _};
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::harness::Rule::{Concurrency, MaxOpen};
use crate::harness::{GRAIN, HOUR, MILLISECOND, MINUTE, MailerClient, SECOND, Shape, Task, Test, run, tasks};

/// Starts a parent of children in the grain `smtp`, and returns the parent's grain.
async fn start_parent(test: &Test, children: Vec<Task>, limit: Duration) -> MailerClient {
    let parent = Task::new("parents", 0, SECOND).shaped(Shape::Parent("smtp".into(), children, limit));
    let grain = test.grain("campaign");
    grain.enqueue("parent".into(), vec![parent]).await.unwrap();
    grain
}

async fn await_children(test: &Test, count: u64) {
    let have_arrived = async || test.mailer.count(None).await.is_ok_and(|(queued, open)| queued + open == count);
    test.eventually(MINUTE, "the children arrive", have_arrived).await;
}

#[test]
fn parent_gets_results_within_the_limits_of_its_children() {
    run(async |test| {
        test.set("a", &[Concurrency(3)]).await;
        let mut children = tasks("a", 0..40, 100 * MILLISECOND);
        children[7].shape = Shape::Refusing;
        children[8].shape = Shape::Failing(2, None);
        let parent = start_parent(test, children, HOUR).await;
        test.await_no_rows().await;

        let mut results = parent.results().await.unwrap();
        assert!(matches!(&results.remove(7), Err(ChildError::Failed(error)) if error.contains("address is blocked")));
        assert_eq!(results, Vec::from_iter((0..7).chain(8..40).map(Ok)));
        assert_eq!([test.receiver.max_concurrency("a"), test.rows(b'R').await], [3, 0]);
    });
}

#[test]
fn waiting_parent_is_deactivated_and_woken_by_the_answer() {
    run(async |test| {
        test.set(GRAIN, &[Concurrency(0)]).await;
        let parent = start_parent(test, tasks("a", 0..2, MILLISECOND), HOUR).await;
        test.eventually(MINUTE, "it is deactivated", async || !test.is_active("campaign").await).await;
        test.inject(Action::RollingRestart).await;
        test.set(GRAIN, &[]).await;
        test.await_no_rows().await;
        assert_eq!(parent.results().await.unwrap(), [Ok(0), Ok(1)]);
    });
}

#[test]
fn end_of_the_parent_cancels_open_and_queued_children() {
    for end in ["cancellation", "deletion", "timeout", "discard"] {
        run(async |test| {
            test.set(GRAIN, &[Concurrency(1)]).await;
            let limit = if end == "timeout" { 3 * SECOND } else { HOUR };
            let parent = start_parent(test, tasks("a", 0..20, HOUR), limit).await;
            await_children(test, 20).await;
            match end {
                "cancellation" => parent.cancel("parent".into(), false).await.unwrap(),
                "deletion" => AsRef::<GrainRef>::as_ref(&parent).delete().await.unwrap(),
                "discard" => {
                    _ = AdminApi::new(&test.world).post("calls/discard?status=running&kind=mailer&name=campaign").await
                }
                _ => {}
            }
            test.await_no_rows().await;
            assert!(test.receiver.requests("a").iter().all(|request| request.ended.is_some()), "{end}");
            assert_eq!(test.mailer.done().await.unwrap(), [0; 0], "{end}");
        });
    }
}

#[test]
fn answer_does_not_create_a_deleted_parent_again() {
    run(async |test| {
        let parent = start_parent(test, tasks("a", 0..30, 20 * MILLISECOND), HOUR).await;
        test.await_requests("a", 10, SECOND).await;
        AsRef::<GrainRef>::as_ref(&parent).delete().await.unwrap();
        test.await_no_rows().await;
        let record = test.world.database().unwrap().load(&ClusterIdentity::new("mailer", "campaign")).await;
        assert_eq!(record, Ok(None));
    });
}

#[test]
fn discarded_or_deleted_child_answers_its_parent() {
    run(async |test| {
        test.set("queued", &[Concurrency(0)]).await;
        let children = vec![Task::new("a", 0, HOUR).shaped(Shape::Failing(0, None)), Task::new("queued", 1, HOUR)];
        let parent = start_parent(test, children, HOUR).await;
        test.await_requests("a", 1, SECOND).await;
        await_children(test, 2).await;

        let admin = AdminApi::new(&test.world);
        assert_eq!(admin.call("job=true&kind=mailer&name=smtp").await["method"], "deliver");
        assert_eq!(admin.post("calls/discard?status=running&kind=mailer&name=smtp").await.body["count"], 1);
        AsRef::<GrainRef>::as_ref(&test.mailer).delete().await.unwrap();
        test.await_no_rows().await;
        let deleted = ChildError::Failed("the grain was deleted".into());
        assert_eq!(parent.results().await.unwrap(), [Err(ChildError::Cancelled), Err(deleted)]);
    });
}

#[test]
fn child_that_deletes_its_grain_answers_its_parent() {
    run(async |test| {
        let parent = start_parent(test, vec![Task::new("a", 1, SECOND).shaped(Shape::Deleting)], HOUR).await;
        test.await_no_rows().await;
        assert_eq!(parent.results().await.unwrap(), [Err(ChildError::Failed("the grain was deleted".into()))]);
    });
}

#[test]
fn child_in_the_queue_of_its_parent_does_not_deadlock() {
    run(async |test| {
        test.set("a", &[MaxOpen(1), Concurrency(1)]).await;
        let parent = Task::new("a", 0, SECOND).shaped(Shape::Parent("smtp".into(), tasks("a", 1..4, SECOND), HOUR));
        test.enqueue(vec![parent, Task::new("a", 4, SECOND)]).await;
        test.await_no_rows().await;
        assert_eq!(test.mailer.done().await.unwrap()[3..], [0, 4]);
        assert_eq!(test.receiver.max_concurrency("a"), 1);
    });
}

#[test]
fn child_that_fails_for_days_is_not_given_up() {
    run(async |test| {
        let child = Task::new("a", 1, MILLISECOND).shaped(Shape::Failing(3, Some(30 * HOUR)));
        let parent = start_parent(test, vec![child], 200 * HOUR).await;
        for attempts in 1..4 {
            test.await_requests("a", attempts, MINUTE).await;
            sleep(SECOND).await;
            test.world.jump(31 * HOUR);
        }
        test.await_no_rows().await;
        assert_eq!(parent.results().await.unwrap(), [Ok(1)]);
    });
}
