//! Stuck work is a problem that an operator can act on. One cause is one problem, and whatever hangs is reported.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use gristmill::durable::{DurableCallStatus, Job};
use gristmill::{Call, Grain, GrainContext, GrainError, Kind, Reply, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::harness::{
    DAY, MINUTE, SECOND, Service, Task, Work, WorkerClient, await_workers, calls, crash, distribute, eventually, matrix,
};

const STUCK: Task = 0;

matrix!(failing_work_is_listed_retried_and_discarded);
async fn failing_work_is_listed_retried_and_discarded(world: &World, work: Work) {
    let service = Service::new(world, async |_, it| if it.task == STUCK { Err("no route".into()) } else { Ok(()) });
    let context = world.start(1, [service.kind()]).await;
    let admin = AdminApi::new(world);
    let worker = WorkerClient::new(&context, "worker");
    worker.submit(work, vec![STUCK, 1, 2, 3]).await.unwrap();
    admin.call("status=failing").await;
    world.jump(MINUTE);

    let consequence = if work == Work::Subscription { "is 4 messages behind" } else { "recent_errors" };
    let problem = admin.only_problem(&["failing_calls", "no route", consequence]).await;
    assert_eq!(problem["filter"], json!({ "status": "failing", "kind": "worker" }));
    let gauge = world.spawn_on(0, async |member| member.metrics().unwrap().durable_calls_failing);
    assert_eq!(gauge.await.unwrap(), 1);
    assert_is_listed(world, &admin, work).await;

    // The backoffs alone would take minutes.
    let is_retried = async || {
        admin.post("calls/retry?status=failing").await;
        service.attempts_of(STUCK).len() >= 10
    };
    eventually(world, 20 * SECOND, "ten attempts", is_retried).await;

    discard(world, &admin, "status=failing").await;
    world.settle().await;
    assert_eq!(worker.done().await.unwrap().len(), 3);
    world.jump(MINUTE);
    admin.wait_for("cluster", |cluster| cluster["problems"] == json!([])).await;
}

matrix!(overload_is_one_problem_that_names_its_work);
async fn overload_is_one_problem_that_names_its_work(world: &World, work: Work) {
    let context = world.start(1, [Service::taking(world, SECOND / 100).kind()]).await;
    let admin = AdminApi::new(world);
    world.inject(Fault::new(Action::LimitedDatabase, 0, MINUTE));
    let submit = async |task: Task| {
        WorkerClient::new(&context, task.to_string()).submit(work, vec![task]).deadline(MINUTE).await.unwrap();
    };
    let texts = ["overloaded", "worker submit: ", " in the background: ", "storage_slow"];
    let (_, problem) = tokio::join!(join_all((0..120).map(submit)), admin.only_problem(&texts));
    assert_eq!([&problem["condition"], &problem["level"]], ["overloaded", "warn"]);

    world.heal();
    admin.wait_for("cluster", |cluster| cluster["problems"] == json!([])).await;
}

/// With this seed, the calls are counted before the wake-up has run.
#[test]
fn overdue_wake_up_of_a_failing_job_is_one_problem() {
    let case = async |world: &World| failing_work_is_listed_retried_and_discarded(world, Work::Job).await;
    gristmill_testkit::internal::run_once(World::builder(), 2, case);
}

async fn assert_is_listed(world: &World, admin: &AdminApi, work: Work) {
    let call = admin.call(&format!("status=failing&method={}&error=route", method(work))).await;
    assert_eq!(call["message"]["value"], json!({ "task": STUCK }));
    let topic = if work == Work::Subscription { json!(["tasks/worker", 3]) } else { json!([null, null]) };
    assert_eq!(json!([call["topic"], call["behind"]]), topic);

    let in_code = calls(world, DurableCallStatus::Failing).await.remove(0);
    assert!(in_code.last_error().unwrap().contains("no route"));
    if work != Work::Job {
        assert_eq!(in_code.method(), method(work));
        assert_eq!(in_code.message(), r#"{"task":0}"#);
    }
}

matrix!(crashing_work_is_failing_and_can_be_retried);
async fn crashing_work_is_failing_and_can_be_retried(world: &World, work: Work) {
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fix = Arc::clone(&is_fixed);
    let service = Service::new(world, move |world, _| {
        let is_fixed = is_fixed.load(Ordering::Relaxed);
        async move {
            sleep(SECOND / 2).await;
            if is_fixed { Ok(()) } else { crash(&world).await }
        }
    });
    let context = world.start(1, [service.kind()]).await;
    let admin = AdminApi::new(world);
    let workers = distribute(&context, work, [STUCK]).await;

    // The sixth backoff is at least 16 s.
    let list = format!("calls?status=failing&method={}", method(work));
    admin.wait_for(&list, |page| page["calls"][0]["attempts"] == 6).await;
    admin.only_problem(&["failing_calls"]).await;

    fix.store(true, Ordering::Relaxed);
    assert_eq!(admin.post("calls/retry?status=failing").await.body["count"], 1);
    await_workers(world, 3 * SECOND, &workers).await;
}

matrix!(hung_handler_is_one_problem: durable_call, scheduled_call, subscription);
async fn hung_handler_is_one_problem(world: &World, work: Work) {
    let context = world.start(1, [hanging(world).kind()]).await;
    let admin = AdminApi::new(world);
    let worker = WorkerClient::new(&context, "worker");
    worker.submit(work, vec![STUCK, 1, 2]).await.unwrap();

    let problem = admin.only_problem(&[&format!("\"has been running {}", method(work)), "backlog"]).await;
    assert_eq!(problem["condition"], "stuck");

    let page = admin.wait_for("calls?status=waiting&kind=worker", |page| page["calls"][0].is_object()).await;
    let call = page["calls"].as_array().unwrap().iter().find(|it| it["message"]["value"]["task"] == STUCK).unwrap();
    discard(world, &admin, &format!("id={}", call["id"].as_str().unwrap())).await;
    admin.post("grains/worker/worker/end").await;
    eventually(world, MINUTE, "the others are done", async || worker.done().await.is_ok_and(|it| it == [1, 2])).await;
}

matrix!(step_on_the_previous_member_is_reported: job);
async fn step_on_the_previous_member_is_reported(world: &World, work: Work) {
    let service = hanging(world);
    let context = world.start(2, [service.kind()]).await;
    let admin = AdminApi::new(world);
    let names = Vec::from_iter((0..10).map(|number| number.to_string()));
    let owner = |name: &String| context.owner(("worker", name)).unwrap().address.to_string();

    let drained = owner(&names[0]);
    admin.post(&format!("members/{drained}/drain")).await;
    for name in &names {
        WorkerClient::new(&context, name).submit(work, vec![STUCK]).await.unwrap();
    }
    admin.post(&format!("members/{drained}/host")).await;

    let has_moved = |it: &Value| it["step"] == "request" && it["member"] != owner(&it["name"].as_str().unwrap().into());
    let is_reported = |it: &Value| has_moved(it) && it["ms"].as_u64() > Some(15_000);
    admin.wait_for("cluster", |cluster| cluster["running"].as_array().unwrap().iter().any(is_reported)).await;

    assert_eq!(admin.post("calls/discard?status=running").await.body["count"], 10);
    admin.wait_for("cluster", |cluster| cluster["running"] == json!([])).await;
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Importer;

#[gristmill::grain]
impl Importer {
    fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().hang_first());
        turn.send(turn.me().hang_later());
        turn.send(turn.me().wait());
    }

    async fn hang_first(_job: &Job<Self>) {
        pending::<()>().await;
    }

    async fn hang_later(job: &Job<Self>) {
        job.sleep("pause", SECOND).await;
        pending::<()>().await;
    }

    async fn wait(job: &Job<Self>) {
        tokio::join!(job.sleep("short", SECOND), job.sleep("long", DAY));
    }
}

matrix!(hang_between_steps_is_reported_but_no_wait: job);
async fn hang_between_steps_is_reported_but_no_wait(world: &World, _: Work) {
    let context = world.start(1, [Kind::of::<Importer>()]).await;
    let admin = AdminApi::new(world);
    ImporterClient::new(&context, "importer").start().await.unwrap();

    let cluster = admin.wait_for("cluster", |cluster| cluster["running"][0]["ms"].as_u64() > Some(4_000)).await;
    let running = cluster["running"].as_array().unwrap().iter().map(|it| json!([it["method"], it["step"]]));
    assert_eq!(
        Value::from_iter(running),
        json!([["hang_first", "(between steps)"], ["hang_later", "(between steps)"]])
    );

    admin.post("calls/discard?status=running").await;
    admin.wait_for("cluster", |cluster| cluster["running"] == json!([])).await;
}

matrix!(slow_subscriber_is_a_problem_after_a_restart: subscription);
async fn slow_subscriber_is_a_problem_after_a_restart(world: &World, work: Work) {
    let context = world.start(1, [Service::taking(world, SECOND).kind()]).await;
    let admin = AdminApi::new(world);
    WorkerClient::new(&context, "worker").submit(work, (0..200).collect()).await.unwrap();
    admin.wait_for("calls?method=publish", |page| page["calls"] == json!([])).await;
    world.inject(Fault::new(Action::Restart, 0, SECOND));

    let problem = admin.only_problem(&["messages behind the topic tasks/worker"]).await;
    assert_eq!(json!([problem["condition"], problem["who"]]), json!(["topic_backlog", "worker/worker"]));
}

matrix!(outage_is_one_problem);
async fn outage_is_one_problem(world: &World, work: Work) {
    let service = Service::taking(world, SECOND);
    let context = world.start(2, [service.kind()]).await;
    let admin = AdminApi::new(world);
    let workers = distribute(&context, work, 0..3).await;
    eventually(world, MINUTE, "the work has begun", async || service.attempts().len() == 3).await;
    world.inject(Fault::new(Action::Outage, 0, 5 * MINUTE));
    workers[0].ping().await.unwrap_err();

    let problem = admin.only_problem(&["storage_down", "configuration", "\"who\":\"worker\""]).await;
    assert_eq!(problem["condition"], "storage_down");
}

pub(crate) struct Broken;

impl Grain for Broken {
    async fn on_activate(&mut self, _: &GrainContext) -> Result<(), GrainError> {
        Err(GrainError::internal("no licence"))
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        unreachable!("it never activates")
    }
}

matrix!(
    #[ignore = "drill"]
    kind_that_cannot_activate_is_one_problem
);
async fn kind_that_cannot_activate_is_one_problem(world: &World, work: Work) {
    let service = Service::taking(world, DAY);
    world.next_version([Kind::new("worker", || Broken)]);
    let context = world.start(1, [service.kind()]).await;
    distribute(&context, work, 0..3).await;
    world.inject(Fault::new(Action::UpgradeAll, 0, SECOND));
    assert_obstacle(world, work, "cannot activate").await;
}

matrix!(
    #[ignore = "drill"]
    kind_without_a_host_is_one_problem
);
async fn kind_without_a_host_is_one_problem(world: &World, work: Work) {
    world.next_version([Service::taking(world, DAY).kind()]);
    let context = world.start(1, [Kind::of::<Importer>()]).await;
    world.inject(Fault::new(Action::UpgradeAll, 0, SECOND));
    eventually(world, MINUTE, "the kind has a host", async || context.owner(("worker", "any")).is_some()).await;
    distribute(&context, work, 0..3).await;
    world.inject(Fault::new(Action::RollbackAll, 0, SECOND));
    assert_obstacle(world, work, "No member hosts this kind").await;
}

async fn assert_obstacle(world: &World, work: Work, obstacle: &str) {
    let last = if work == Work::Subscription { "topic_backlog" } else { "worker/worker-2" };
    let texts = [obstacle, "has a backlog", "worker/worker-0", "worker/worker-1", last];
    let problem = AdminApi::new(world).only_problem(&texts).await;
    assert!(problem["effect"].as_str().unwrap().contains(obstacle), "{problem:#}");
}

fn hanging(world: &World) -> Service {
    Service::new(world, async |_, attempt| if attempt.task == STUCK { pending().await } else { Ok(()) })
}

const fn method(work: Work) -> &'static str {
    match work {
        Work::DurableCall | Work::ScheduledCall => "perform",
        Work::Job => "run",
        Work::Subscription => "consume",
    }
}

/// A command skips a call that changes at that moment.
async fn discard(world: &World, admin: &AdminApi, filter: &str) {
    let is_discarded = async || admin.post(&format!("calls/discard?{filter}")).await.body["count"] == 1;
    eventually(world, MINUTE, "the work is discarded", is_discarded).await;
}
