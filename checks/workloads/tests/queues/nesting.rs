//! Jobs that wait for other jobs, in a grain that is full.

use futures_util::future::join_all;
use gristmill::durable::{DurableCallStatus, Job, JobLimit};
use gristmill::{ClusterContext, Kind, Turn, View};
use gristmill_testkit::internal::Internals as _;
use serde::{Deserialize, Serialize};

use crate::admin::AdminApi;
use crate::harness::Rule::{Concurrency, MaxOpen};
use crate::harness::{GRAIN, HOUR, MILLISECOND, MINUTE, Shape, Task, run, run_on};

/// It has no limits.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Workshop {
    has_help: bool,
    done: u32,
}

#[gristmill::grain]
impl Workshop {
    fn order(&mut self, turn: &Turn<Self>, count: u32) {
        for _ in 0..count {
            turn.send(turn.me().outer());
        }
    }

    fn done(&self) -> u32 {
        self.done
    }

    async fn outer(job: &Job<Self>) {
        job.step("begin", |_| async { Ok(()) }).await;
        job.update("ask", |_, turn| _ = turn.send(turn.me().inner())).await;
        job.until("help", HOUR, |it| it.has_help.then_some(())).await;
        job.update("finish", |it, _| it.done += 1).await;
    }

    async fn inner(job: &Job<Self>) {
        job.update("help", |it, _| it.has_help = true).await;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Family {
    log: Vec<String>,
}

#[gristmill::grain]
impl Family {
    #[call(job_limit)]
    fn limit(&self) -> JobLimit {
        JobLimit::new()
    }

    fn start(&mut self, turn: &Turn<Self>, children: u32) {
        turn.send(turn.me().parent(children));
    }

    fn ask(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().await_deletion());
    }

    fn log(&self, view: &View<Self>) -> (Vec<String>, u64) {
        (self.log.clone(), view.job_count().total())
    }

    async fn parent(job: &Job<Self>, children: u32) {
        let child = async |number: u32| job.child(&number.to_string(), job.me().child()).await;
        tokio::select! {
            biased;
            () = job.sleep("limit", MINUTE) => {}
            _ = join_all((0..children).map(child)) => {}
        }
        job.update("end", |it, _| it.log.push("ended".into())).await;
    }

    async fn child(job: &Job<Self>) {
        job.sleep("wait", HOUR).await;
    }

    async fn await_deletion(job: &Job<Self>) {
        let result = job.child("delete", FamilyClient::new(job, "deleted").delete()).await;
        job.update("end", move |it, _| it.log.push(format!("{result:?}"))).await;
    }

    async fn delete(job: &Job<Self>) -> Option<u32> {
        job.update("delete", |_, turn| turn.delete_grain()).await;
        Some(1)
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Billing {
    sent: u32,
}

#[gristmill::grain]
impl Billing {
    #[call(job_limit)]
    fn limit(&self, _queue: Option<String>) -> JobLimit {
        JobLimit::new()
    }

    fn bill(&mut self, turn: &Turn<Self>, customers: u32) {
        for _ in 0..customers {
            turn.send(turn.me().customer().queue("run"));
        }
    }

    fn remind(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().mail().queue("reminders"));
    }

    fn progress(&self, view: &View<Self>) -> (u64, u32) {
        (view.job_count().open, self.sent)
    }

    async fn customer(job: &Job<Self>) {
        job.sleep("wait", HOUR).await;
        join_all(["a", "b", "c"].map(|name| job.child(name, job.me().invoice().queue("run")))).await;
    }

    async fn invoice(job: &Job<Self>) {
        job.sleep("render", HOUR).await;
        _ = job.child("mail", job.me().mail().queue("run")).await;
    }

    async fn mail(job: &Job<Self>) {
        job.update("count", |it, _| it.sent += 1).await;
    }
}

#[test]
#[ignore = "long"]
fn children_that_fill_a_grain_stop_no_grandchild_or_queue() {
    run_on(
        |_, _| Kind::of::<Billing>(),
        async |test| {
            let billing = BillingClient::new(&test.context, "full");
            let has = async |open, sent| billing.progress().await.is_ok_and(|it| it.0 >= open && it.1 >= sent);
            for _ in 0..3 {
                billing.bill(1_000).await.unwrap();
            }
            test.eventually(MINUTE, "the queue has its share", async || has(2_800, 0).await).await;
            test.world.jump(HOUR + MINUTE);
            test.eventually(MINUTE, "the grain is full", async || has(10_000, 0).await).await;

            billing.remind().await.unwrap();
            test.eventually(MINUTE, "another queue runs", async || has(10_000, 1).await).await;
            test.world.jump(HOUR + MINUTE);
            test.eventually(MINUTE, "grandchildren run", async || has(0, 1_000).await).await;
        },
    );
}

#[test]
fn pause_does_not_deadlock_a_kind_with_nested_jobs() {
    run_on(
        |_, _| Kind::of::<Workshop>(),
        async |test| {
            let workshop = WorkshopClient::new(&test.context, "full");
            let admin = AdminApi::new(&test.world);
            workshop.order(0).await.unwrap();
            assert!(admin.post("grains/workshop/full/pause").await.status.is_success());
            for _ in 0..2 {
                workshop.order(505).await.unwrap();
            }
            assert!(admin.post("grains/workshop/full/resume").await.status.is_success());
            test.eventually(MINUTE, "all are done", async || workshop.done().await == Ok(1_010)).await;
        },
    );
}

#[test]
fn grandchild_in_the_queue_of_its_ancestor_is_opened() {
    run(async |test| {
        let ancestor = |number| {
            let leaf = Task::new("a", number, MILLISECOND);
            let middle = leaf.clone().shaped(Shape::Parent("smtp".into(), vec![leaf.clone()], HOUR));
            leaf.shaped(Shape::Parent("other".into(), vec![middle], HOUR))
        };
        test.set(GRAIN, &[MaxOpen(2), Concurrency(1)]).await;
        test.enqueue((0..5).map(ancestor).collect()).await;
        test.await_no_rows().await;
        assert_eq!(test.receiver.requests(GRAIN).len(), 5);
    });
}

#[test]
fn parent_of_many_children_in_its_grain_times_out() {
    run_on(
        |_, _| Kind::of::<Family>(),
        async |test| {
            let family = FamilyClient::new(&test.context, "large");
            family.start(1_010).await.unwrap();
            test.eventually(2 * MINUTE, "all have ended", async || family.log().await == Ok((vec!["ended".into()], 0)))
                .await;
        },
    );
}

#[test]
#[ignore = "long"]
fn parent_without_room_for_a_child_is_listed_as_failing() {
    run_on(
        |_, _| Kind::of::<Family>(),
        async |test| {
            let family = FamilyClient::new(&test.context, "full");
            for _ in 0..3 {
                family.start(3_400).await.unwrap();
            }
            let list = async |member: ClusterContext| member.durable_calls(DurableCallStatus::Failing).page(1).await;
            let is_failing = async || {
                let failing = test.world.spawn_on(0, list).await.unwrap().unwrap().calls;
                failing.iter().any(|call| call.last_error().is_some_and(|error| error.contains("10000 open jobs")))
            };
            test.eventually(MINUTE, "a parent is failing", is_failing).await;
        },
    );
}

#[test]
fn child_that_deletes_its_grain_has_no_optional_result() {
    run_on(
        |_, _| Kind::of::<Family>(),
        async |test| {
            let family = FamilyClient::new(&test.context, "parent");
            family.ask().await.unwrap();
            test.await_no_rows().await;
            assert_eq!(family.log().await.unwrap().0, [r#"Err(Failed("the grain was deleted"))"#]);
        },
    );
}
