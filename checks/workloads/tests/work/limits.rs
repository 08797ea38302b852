//! Concurrency and time can be limited, and a limit does not deadlock.

use std::future::pending;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use gristmill::durable::{DurableCallStatus, Job};
use gristmill::{ClusterContext, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{
    DAY, MINUTE, SECOND, SUPERVISOR, Service, Work, WorkerClient, await_workers, calls, distribute, eventually, matrix,
};

fn limited(kind: Kind, limit: usize) -> Kind {
    kind.max_concurrent_jobs(NonZeroUsize::new(limit)).max_concurrent_durable_calls(NonZeroUsize::new(limit))
}

matrix!(limit_holds_also_after_an_outage);
async fn limit_holds_also_after_an_outage(world: &World, work: Work) {
    let service = Service::taking(world, SECOND);
    let context = world.start(1, [limited(service.kind(), 4)]).await;
    let workers = distribute(&context, work, 0..40).await;
    sleep(2 * SECOND).await;
    world.inject(Fault::new(Action::Crash, 0, Duration::ZERO));
    world.jump(10 * MINUTE);

    await_workers(world, 25 * SECOND, &workers).await;
    assert_eq!(service.attempts().iter().map(|attempt| attempt.concurrency).max(), Some(4));
}

matrix!(work_that_has_waited_for_long_resumes_after_a_crash);
async fn work_that_has_waited_for_long_resumes_after_a_crash(world: &World, work: Work) {
    let service = Service::taking(world, 5 * SECOND);
    let context = world.start(1, [limited(service.kind(), 1)]).await;
    distribute(&context, work, 0..10).await;
    sleep(27 * SECOND).await;
    world.inject(Fault::new(Action::Crash, 0, Duration::ZERO));

    // A call to a worker would activate it.
    let have_begun = async || (0..10).all(|task| !service.attempts_of(task).is_empty());
    eventually(world, 2 * MINUTE, "all tasks have begun", have_begun).await;
}

#[test]
fn calls_and_messages_share_one_limit() {
    run_once(World::builder(), 0, async |world| {
        let service = Service::taking(world, SECOND / 2);
        let context = world.start(1, [limited(service.kind(), 2)]).await;
        let mut workers = distribute(&context, Work::DurableCall, 0..4).await;
        workers.extend(distribute(&context, Work::ScheduledCall, 4..8).await);
        workers.extend(distribute(&context, Work::Subscription, 8..12).await);
        await_workers(world, 5 * SECOND, &workers).await;
        assert_eq!(service.attempts().iter().map(|attempt| attempt.concurrency).max(), Some(2));
    });
}

matrix!(long_wait_for_a_permit_is_no_failure);
async fn long_wait_for_a_permit_is_no_failure(world: &World, work: Work) {
    let service = Service::taking(world, 12 * SECOND);
    let kind = limited(service.kind(), 1).step_timeout(13 * SECOND).turn_timeout(13 * SECOND);
    let context = world.start(1, [kind]).await;
    let workers = distribute(&context, work, 0..4).await;
    await_workers(world, 50 * SECOND, &workers).await;
    assert_eq!(service.attempts().iter().map(|attempt| attempt.concurrency).collect::<Vec<_>>(), [1; 4]);
}

matrix!(work_may_call_a_grain_that_awaits_a_permit);
async fn work_may_call_a_grain_that_awaits_a_permit(world: &World, work: Work) {
    let member = Arc::new(OnceLock::<ClusterContext>::new());
    let shared = Arc::clone(&member);
    let service = Service::new(world, move |_, attempt| {
        let neighbour = WorkerClient::new(shared.get().unwrap(), format!("worker-{}", (attempt.task + 1) % 3));
        async move {
            sleep(SECOND / 2).await;
            neighbour.ping().await.map_err(|error| error.to_string())
        }
    });
    let context = world.start(1, [limited(service.kind(), 1)]).await;
    member.set(world.spawn_on(0, async |member| member).await.unwrap()).unwrap();

    let workers = distribute(&context, work, 0..3).await;
    await_workers(world, 4 * SECOND, &workers).await;
    assert_eq!(service.attempts().len(), 3);
}

fn hanging(world: &World) -> (Service, Kind) {
    let service = Service::new(world, |_, _| pending());
    let kind = limited(service.kind(), 1).step_timeout(2 * SECOND).turn_timeout(2 * SECOND);
    (service, kind)
}

matrix!(hung_work_is_retried_after_its_timeout);
async fn hung_work_is_retried_after_its_timeout(world: &World, work: Work) {
    let (service, kind) = hanging(world);
    let context = world.start(1, [kind]).await;
    distribute(&context, work, [1]).await;
    eventually(world, 12 * SECOND, "two retries", async || service.attempts().len() == 3).await;
    for pair in service.attempts().windows(2) {
        assert!(pair[1].began - pair[0].began > 2 * SECOND);
        assert_eq!(pair[1].id, pair[0].id);
        assert_eq!(pair[1].concurrency, 1);
    }
}

matrix!(hung_work_reaches_its_fallback: durable_call, scheduled_call, job);
async fn hung_work_reaches_its_fallback(world: &World, work: Work) {
    let (service, kind) = hanging(world);
    let context = world.start(1, [kind]).await;
    WorkerClient::new(&context, "worker").submit_with_fallback(work, 1).await.unwrap();
    eventually(world, MINUTE, "a retry", async || service.attempts().len() == 2).await;
    world.jump(DAY + MINUTE);
    await_workers(world, MINUTE, &[WorkerClient::new(&context, SUPERVISOR)]).await;
}

matrix!(hung_work_becomes_a_dead_letter: subscription);
async fn hung_work_becomes_a_dead_letter(world: &World, work: Work) {
    let (service, kind) = hanging(world);
    let context = world.start(1, [kind]).await;
    distribute(&context, work, [1]).await;
    let is_rejected = async || {
        world.jump(DAY);
        calls(world, DurableCallStatus::Refused).await.len() == 1
    };
    eventually(world, MINUTE, "a dead letter", is_rejected).await;
    assert!(service.attempts().len() > 10);
}

/// How a job starts its child.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Start {
    Update,
    DurableCall,
    /// A call to the grain `full`.
    Call,
    Never,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Batch {
    children: u32,
    parents: u32,
}

#[gristmill::grain]
impl Batch {
    fn start(&mut self, turn: &Turn<Self>, jobs: u32, start: Start) {
        for _ in 0..jobs {
            turn.send(turn.me().parent(start));
        }
    }

    fn start_child(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().child());
    }

    fn start_pipeline(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().pipeline());
    }

    fn start_impatient(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().impatient());
    }

    fn ended(&self) -> u32 {
        self.children + self.parents
    }

    async fn parent(job: &Job<Self>, start: Start) {
        let send = |_: &mut Self, turn: &Turn<Self>| {
            turn.send(turn.me().start_child());
        };
        match start {
            Start::Update => job.update("start", Self::start_child).await,
            Start::Call => job.call("start", BatchClient::new(job, "full").start_child()).await.unwrap(),
            Start::Never => {}
            Start::DurableCall => job.update("start", send).await,
        }
        job.until("a child", DAY, |batch| (batch.children > 0).then_some(())).await;
        job.update("end", |batch, _| batch.parents += 1).await;
    }

    async fn child(job: &Job<Self>) {
        job.update("end", |batch, _| batch.children += 1).await;
    }

    /// Stops polling a slow step, and waits for another job.
    async fn impatient(job: &Job<Self>) {
        let mut slow = pin!(job.step("slow", |_| async {
            sleep(2 * SECOND).await;
            Ok(())
        }));
        tokio::select! {
            biased;
            () = &mut slow => return,
            () = job.sleep("patience", SECOND) => {}
        }
        job.until("another job", DAY, |batch| (batch.parents > 0).then_some(())).await;
        slow.await;
        job.update("end", |batch, _| batch.parents += 1).await;
    }

    /// The second download is not polled while the first upload runs.
    async fn pipeline(job: &Job<Self>) {
        let transfer = |name: String, time| async move {
            let work = |_| async move {
                sleep(time).await;
                Ok(())
            };
            job.step(&name, work).await;
        };
        let mut downloads = stream::iter(1..=3).map(|n| transfer(format!("download {n}"), n * SECOND)).buffered(2);
        while downloads.next().await.is_some() {
            transfer("upload".into(), SECOND).await;
        }
        job.update("end", |batch, _| batch.parents += 1).await;
    }
}

#[test]
#[ignore = "long"]
fn jobs_of_a_full_grain_can_start_jobs() {
    for start in [Start::Update, Start::DurableCall, Start::Call] {
        run_once(World::builder(), 0, async |world| {
            let context = world.start(1, [Kind::of::<Batch>()]).await;
            let batch = BatchClient::new(&context, "full");
            batch.start(1_000, start).await.unwrap();
            eventually(world, MINUTE, "all jobs end", async || batch.ended().await.unwrap() == 2_000).await;
        });
    }
}

#[test]
#[ignore = "drill"]
fn job_can_start_a_job_in_another_full_grain() {
    run_once(World::builder(), 0, async |world| {
        let context = world.start(1, [Kind::of::<Batch>()]).await;
        let full = BatchClient::new(&context, "full");
        full.start(1_000, Start::Never).await.unwrap();
        assert!(full.start_child().await.is_err());
        BatchClient::new(&context, "other").start(1, Start::Call).await.unwrap();
        eventually(world, MINUTE, "all jobs end", async || full.ended().await.unwrap() == 1_001).await;
    });
}

matrix!(steps_of_one_job_share_a_permit: job);
async fn steps_of_one_job_share_a_permit(world: &World, _: Work) {
    let context = world.start(1, [limited(Kind::of::<Batch>(), 1)]).await;
    let batch = BatchClient::new(&context, "batch");
    batch.start_pipeline().await.unwrap();
    eventually(world, MINUTE, "the job ends", async || batch.ended().await.unwrap() == 1).await;
}

matrix!(waiting_job_releases_the_permit_of_a_loser: job);
async fn waiting_job_releases_the_permit_of_a_loser(world: &World, _: Work) {
    let context = world.start(1, [limited(Kind::of::<Batch>(), 1)]).await;
    let batch = BatchClient::new(&context, "batch");
    // One has the permit, and the other one waits for it.
    batch.start_impatient().await.unwrap();
    batch.start_impatient().await.unwrap();
    batch.start_pipeline().await.unwrap();
    eventually(world, MINUTE, "all jobs end", async || batch.ended().await.unwrap() == 3).await;
}
