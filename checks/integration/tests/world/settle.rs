//! `settle` waits for each kind of work, but not for ever.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::query::Index;
use gristmill::storage::{Commit, Order, Record, RowChange};
use gristmill::{CallError, ClusterIdentity, Kind, Turn};
use gristmill_core::transaction::keys::Table;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once};
use gristmill_testkit::stored::{WorkKind, pending_work};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const TASKS: Topic<u32> = Topic::durable("tasks");

/// An external service that counts its successful requests.
#[derive(Default)]
pub(crate) struct Service {
    failures_left: AtomicU32,
    done: AtomicU32,
}

impl Service {
    fn request(&self) -> Result<(), CallError> {
        if self.failures_left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok() {
            return Err(CallError::failed("the service is down"));
        }
        self.done.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    fn fail(&self, requests: u32) {
        self.failures_left.store(requests, Ordering::SeqCst);
    }

    fn done(&self) -> u32 {
        self.done.load(Ordering::SeqCst)
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Work {
    Call,
    CallToOther,
    Scheduled(Duration),
    Job,
    SleepingJob(Duration),
    SlowJob,
    StepDuringWait,
    Message,
    Reminder,
    RecurringCall,
    RecurringReminder,
    PollingJob,
    Timer,
}

const RETRIED: [Work; 4] = [Work::Call, Work::Job, Work::Message, Work::Reminder];

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Worker {
    is_approved: bool,
}

#[gristmill::grain]
impl Worker {
    const APPROVED: Index<WorkerClient, Self, u64> = Index::new("approved", |worker| worker.is_approved.then_some(1));

    #[allow(deprecated, reason = "reminders are still supported")]
    pub(crate) async fn start(&mut self, turn: &Turn<Self>, work: Work) -> Result<(), CallError> {
        let me = turn.me();
        match work {
            Work::Call => _ = turn.send(me.work()),
            Work::CallToOther => _ = turn.send(WorkerClient::new(turn, "other").work()),
            Work::Scheduled(delay) => _ = turn.after(delay).send(me.work()),
            Work::Job => _ = turn.send(me.run()),
            Work::SleepingJob(limit) => _ = turn.send(me.await_approval(limit)),
            Work::SlowJob => _ = turn.send(me.prepare()),
            Work::StepDuringWait => _ = turn.send(me.run_and_wait()),
            Work::Message => {
                turn.subscribe(&TASKS);
                turn.publish(&TASKS, &1);
            }
            Work::Reminder => _ = turn.remind("work", 3 * SECOND).await?,
            Work::RecurringCall => _ = turn.send(me.repeat()),
            Work::RecurringReminder => turn.remind_every("work", 2 * SECOND).await?,
            Work::PollingJob => _ = turn.send(me.poll()),
            Work::Timer => _ = turn.timer("work", SECOND / 4),
        }
        Ok(())
    }

    pub(crate) fn approve(&mut self) {
        self.is_approved = true;
    }

    pub(crate) async fn work_slowly(&mut self, service: &Arc<Service>) -> Result<(), CallError> {
        sleep(4 * SECOND).await;
        service.request()
    }

    fn work(&mut self, service: &Arc<Service>) -> Result<(), CallError> {
        service.request()
    }

    fn repeat(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().work());
        turn.after(SECOND).send(turn.me().repeat());
    }

    #[call(subscriber)]
    fn handle(&mut self, service: &Arc<Service>, _task: u32) -> Result<(), CallError> {
        service.request()
    }

    async fn run(job: &Job<Self>, service: &Arc<Service>) {
        job.step("request", async |_| Ok(service.request()?)).await;
    }

    async fn await_approval(job: &Job<Self>, service: &Arc<Service>, limit: Duration) {
        job.until("approval", limit, |worker| worker.is_approved.then_some(())).await;
        job.step("request", async |_| Ok(service.request()?)).await;
    }

    async fn prepare(job: &Job<Self>) {
        slow_step(job).await;
        job.update("schedule", |_, turn| _ = turn.after(5 * SECOND).send(turn.me().work())).await;
    }

    async fn run_and_wait(job: &Job<Self>, service: &Arc<Service>) {
        let work = async {
            slow_step(job).await;
            job.step("request", async |_| Ok(service.request()?)).await;
        };
        tokio::join!(job.sleep("wait", DAY), work);
    }

    async fn poll(job: &Job<Self>, service: &Arc<Service>) {
        loop {
            job.step("request", async |_| Ok(service.request()?)).await;
            job.sleep("pause", 5 * SECOND).await;
        }
    }
}

async fn slow_step(job: &Job<Worker>) {
    let work = async |_| {
        sleep(3 * SECOND).await;
        Ok(())
    };
    job.step("slow", work).await;
}

/// Runs a test on one member, with only the faults that it injects.
fn with_worker(test: impl AsyncFn(&World, WorkerClient, &Service) + Sync) {
    run_once(World::builder(), 0, async |world| {
        let service = Arc::new(Service::default());
        let context = world.start(1, [Kind::with::<Worker>(Arc::clone(&service))]).await;
        test(world, WorkerClient::new(&context, "a"), &service).await;
    });
}

/// The work that `settle` gives up on.
async fn unfinished(world: &World, timeout: Duration) -> String {
    let work = world.try_settle(timeout).await.unwrap_err().work;
    work.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

fn crash(world: &World) {
    world.inject(Fault::new(Action::Crash, 0, SECOND));
}

#[test]
fn work_that_is_due_soon_is_awaited() {
    with_worker(async |world, worker, service| {
        for work in [Work::Scheduled(9 * SECOND), Work::SleepingJob(3 * SECOND), Work::StepDuringWait] {
            let before = service.done();
            worker.start(work).await.unwrap();
            world.settle().await;
            assert_eq!(service.done(), before + 1, "{work:?}");
        }
    });
}

#[test]
fn retries_are_awaited_beyond_the_horizon() {
    for work in RETRIED {
        with_worker(async |world, worker, service| {
            service.fail(6);
            worker.start(work).await.unwrap();
            world.settle().await;
            assert_eq!(service.done(), 1, "{work:?}");
            assert!(world.elapsed() < 45 * SECOND, "the backoffs of {work:?} are skipped");
        });
    }
}

#[test]
#[ignore = "long"]
fn work_that_a_long_fault_has_delayed_is_awaited() {
    for work in RETRIED {
        World::builder().long_faults().seeds(0).simulate(async |world| {
            let service = Arc::new(Service::default());
            let worker = WorkerClient::new(&world.start(1, [Kind::with::<Worker>(Arc::clone(&service))]).await, "a");
            world.retry(|| worker.start(work).once("start")).await;
            world.settle().await;
            assert!(service.done() > 0, "{work:?}");
        });
    }
}

#[test]
fn queue_of_one_way_messages_is_awaited() {
    with_worker(async |world, worker, service| {
        for _ in 0..4 {
            worker.work_slowly().one_way().await.unwrap();
        }
        world.settle().await;
        assert_eq!(service.done(), 4);
    });
}

#[test]
fn long_wait_ends_only_with_a_jump() {
    for work in [Work::Scheduled(DAY), Work::SleepingJob(DAY), Work::SleepingJob(15 * SECOND)] {
        with_worker(async |world, worker, service| {
            let began = world.elapsed();
            worker.start(work).await.unwrap();
            world.settle().await;
            assert_eq!(service.done(), 0, "{work:?}");
            assert!(world.elapsed() < began + 2 * SECOND, "{work:?}");

            world.jump(DAY);
            world.settle().await;
            assert_eq!(service.done(), 1, "{work:?}");
        });
    }
}

#[test]
fn waiting_job_is_not_failing_after_crashes() {
    with_worker(async |world, worker, service| {
        worker.start(Work::SleepingJob(DAY)).await.unwrap();
        for _ in 0..3 {
            sleep(SECOND).await;
            crash(world);
            world.settle().await;
        }
        assert_eq!(service.done(), 0);

        worker.approve().await.unwrap();
        crash(world);
        world.settle().await;
        assert!(service.done() > 0);
    });
}

#[test]
fn call_that_a_resumed_job_schedules_is_awaited() {
    with_worker(async |world, worker, service| {
        worker.start(Work::SlowJob).await.unwrap();
        crash(world);
        world.settle().await;
        assert_eq!(service.done(), 1);
    });
}

#[test]
fn recurring_work_is_not_awaited_for_ever() {
    for work in [Work::RecurringCall, Work::RecurringReminder, Work::PollingJob, Work::Timer] {
        with_worker(async |world, worker, service| {
            worker.start(work).await.unwrap();
            world.settle().await;
            assert!(service.done() >= 2, "{work:?}");
        });
    }
}

#[test]
fn failing_work_is_reported_with_its_error() {
    let texts = ["durable call work", "job run", "1 message of topic tasks for handle", "reminder work"];
    for (work, text) in RETRIED.into_iter().zip(texts) {
        with_worker(async |world, worker, service| {
            service.fail(u32::MAX);
            worker.start(work).await.unwrap();
            let report = unfinished(world, DAY).await;
            assert!(report.starts_with(&format!("worker/a: {text}, which has failed: ")), "{report}");
            assert!(report.ends_with("the service is down"), "{report}");
            assert!(world.elapsed() < 120 * SECOND, "the backoffs of {work:?} are skipped");
        });
    }
}

#[test]
fn grain_that_cannot_activate_is_reported_with_its_error() {
    with_worker(async |world, worker, _| {
        let record = Record { version: 1, schema: 1, data: r#"{"is_approved":7}"#.into() };
        world.database().unwrap().replace(&("worker", "other").into(), None, Some(record)).await.unwrap();
        worker.start(Work::CallToOther).await.unwrap();
        let report = unfinished(world, 2 * SECOND).await;
        assert!(report.starts_with("worker/other: durable call work"), "{report}");
        assert!(report.contains("the grain cannot be activated") && report.contains("a boolean"), "{report}");
    });
}

#[test]
fn job_without_a_wake_up_is_reported() {
    with_worker(async |world, worker, _| {
        worker.start(Work::SleepingJob(DAY)).await.unwrap();
        sleep(12 * SECOND).await;
        crash(world);
        world.settle().await;

        let database = world.database().unwrap();
        let keys = Table::Schedule.all();
        let (wake_up, _) = database.scan(&keys.start..&keys.end, Order::Ascending, 1).await.unwrap().remove(0);
        database.commit(&Commit::new(None, vec![(wake_up, RowChange::Remove)])).await.unwrap();
        assert!(unfinished(world, 2 * SECOND).await.starts_with("worker/a: job await_approval"));
    });
}

#[test]
fn outdated_index_is_awaited() {
    with_worker(async |world, _, _| {
        world.settle().await;
        let database = world.database().unwrap();
        let status = ClusterIdentity::new("gristmill", "gristmill/index/worker/approved");
        let complete = database.load(&status).await.unwrap().unwrap();
        let outdated = Record { version: 1, schema: 1, data: "".into() };
        database.replace(&status, Some(complete.version), Some(outdated)).await.unwrap();

        world.settle().await;
        assert_eq!(database.load(&status).await.unwrap().unwrap().data, complete.data);
    });
}

#[test]
#[ignore = "long"]
fn no_fault_makes_settle_return_early() {
    for work in [Work::SlowJob, Work::Message, Work::Reminder, Work::SleepingJob(DAY)] {
        World::builder().seeds(4).simulate(async |world| {
            let service = Arc::new(Service::default());
            let context = world.start(2, [Kind::with::<Worker>(Arc::clone(&service))]).await;
            let worker = WorkerClient::new(&context, "a");
            world.retry(|| worker.start(work).once("start")).await;
            world.settle().await;
            if let Work::SleepingJob(wait) = work {
                assert_eq!(service.done(), 0);
                world.jump(2 * wait);
                world.settle().await;
            }
            assert!(service.done() > 0, "{work:?}");
        });
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Shelf {
    books: u32,
}

#[gristmill::grain]
impl Shelf {
    pub(crate) fn add(&mut self) {
        self.books += 1;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct IndexedShelf {
    books: u32,
}

#[gristmill::grain(kind = "shelf")]
impl IndexedShelf {
    const BOOKS: Index<IndexedShelfClient, Self, u32> = Index::new("books", |shelf| Some(shelf.books));

    pub(crate) fn add(&mut self) {
        self.books += 1;
    }
}

#[test]
fn index_that_only_a_canary_has_is_not_awaited() {
    run_once(World::builder(), 0, async |world| {
        world.next_version([Kind::of::<IndexedShelf>()]);
        let context = world.start(2, [Kind::of::<Shelf>()]).await;
        ShelfClient::new(&context, "poetry").add().await.unwrap();
        world.inject(Fault::new(Action::Canary, 0, Duration::ZERO));
        sleep(5 * SECOND).await;
        world.try_settle(5 * SECOND).await.unwrap();

        let work = pending_work(&*world.database().unwrap()).await.unwrap();
        assert!(work.iter().any(|work| work.kind == WorkKind::IndexBuild), "{work:?}");
    });
}
