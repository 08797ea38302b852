//! A grain that performs a task as any kind of durable work, and the scripted service that the task calls.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use gristmill::durable::{DurableCall, DurableCallStatus, Job};
use gristmill::pubsub::Topic;
use gristmill::{CallError, ClusterContext, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Host, Internals as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Each worker has a topic of its own, with its name as the key.
pub(crate) const TASKS: Topic<Task> = Topic::durable("tasks");

/// The worker that receives all fallbacks.
pub(crate) const SUPERVISOR: &str = "supervisor";

/// Makes a test of `async fn case(world: &World, work: Work)` for each kind of work, or for the listed ones.
macro_rules! matrix {
    ($(#[$attribute:meta])* $case:ident) => {
        matrix!($(#[$attribute])* $case: durable_call, scheduled_call, job, subscription);
    };
    ($(#[$attribute:meta])* $case:ident: $($work:ident),+) => {
        matrix!(@module [$(#[$attribute])*] $case: $($work),+);
    };
    (@module $attributes:tt $case:ident: $($work:ident),+) => {
        mod $case {
            $(crate::harness::matrix!(@test $attributes $case $work);)+
        }
    };
    (@test [$($attribute:tt)*] $case:ident $work:ident) => {
        #[test]
        $($attribute)*
        fn $work() {
            let work = serde_json::from_value(stringify!($work).into()).unwrap();
            for seed in gristmill_testkit::internal::seeds_or(1) {
                let builder = gristmill_testkit::World::builder();
                gristmill_testkit::internal::run_once(builder, seed, async |world| super::$case(world, work).await);
            }
        }
    };
}
pub(crate) use matrix;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Work {
    DurableCall,
    ScheduledCall,
    Job,
    Subscription,
}

pub(crate) type Task = u32;

/// One request to the [`Service`].
#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    pub(crate) task: Task,
    /// The id of the turn, or the key of the step.
    pub(crate) id: String,
    pub(crate) began: Duration,
    /// The number of requests in flight when it began, including this one.
    pub(crate) concurrency: usize,
}

/// An external service, whose behaviour the test decides.
#[derive(Clone)]
pub(crate) struct Service {
    world: World,
    script: Arc<Script>,
    attempts: Arc<Mutex<Vec<Attempt>>>,
    /// Each request in flight has a weak reference.
    in_flight: Arc<()>,
}

type Script = dyn Fn(World, Attempt) -> BoxFuture<'static, Result<(), String>> + Send + Sync;

impl Service {
    pub(crate) fn new<F>(world: &World, script: impl Fn(World, Attempt) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        let script = Arc::new(move |world, attempt| script(world, attempt).boxed());
        Self { world: world.clone(), script, attempts: Arc::default(), in_flight: Arc::default() }
    }

    /// A service that succeeds after this time.
    pub(crate) fn taking(world: &World, time: Duration) -> Self {
        Self::new(world, move |_, _| sleep(time).map(Ok))
    }

    pub(crate) fn kind(&self) -> Kind {
        Kind::with::<Worker>(self.clone())
    }

    pub(crate) fn attempts(&self) -> Vec<Attempt> {
        self.attempts.lock().unwrap().clone()
    }

    pub(crate) fn attempts_of(&self, task: Task) -> Vec<Attempt> {
        self.attempts().into_iter().filter(|attempt| attempt.task == task).collect()
    }

    pub(crate) async fn request(&self, task: Task, id: String) -> Result<(), String> {
        let _in_flight = Arc::downgrade(&self.in_flight);
        let attempt = Attempt { task, id, began: self.world.elapsed(), concurrency: Arc::weak_count(&self.in_flight) };
        self.attempts.lock().unwrap().push(attempt.clone());
        (self.script)(self.world.clone(), attempt).await
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Worker {
    done: Vec<Task>,
    pings: u32,
}

#[gristmill::grain]
impl Worker {
    pub(crate) fn submit(&mut self, turn: &Turn<Self>, work: Work, tasks: Vec<Task>) {
        let topic = TASKS.with_key(turn.name());
        if work == Work::Subscription {
            turn.subscribe(&topic);
        }
        for task in tasks {
            if send(turn, work, task).is_none() {
                turn.publish(&topic, &task);
            }
        }
    }

    /// The fallback marks the task as done in the [`SUPERVISOR`].
    pub(crate) fn submit_with_fallback(&mut self, turn: &Turn<Self>, work: Work, task: Task) {
        let sent = send(turn, work, task).expect("a message of a topic has no fallback");
        sent.or(WorkerClient::new(turn, SUPERVISOR).finish(task));
    }

    pub(crate) fn ping(&mut self) {
        self.pings += 1;
    }

    pub(crate) fn done(&self) -> Vec<Task> {
        self.done.clone()
    }

    pub(crate) fn finish(&mut self, task: Task) {
        self.done.push(task);
    }

    async fn perform(&mut self, turn: &Turn<Self>, service: &Service, task: Task) -> Result<(), CallError> {
        service.request(task, turn.id()).await.map_err(CallError::failed)?;
        self.finish(task);
        Ok(())
    }

    #[call(subscriber)]
    async fn consume(&mut self, turn: &Turn<Self>, service: &Service, task: Task) -> Result<(), CallError> {
        self.perform(turn, service, task).await
    }

    async fn run(job: &Job<Self>, service: &Service, task: Task) {
        job.step("request", |step| async move { Ok(service.request(task, step.key).await?) }).await;
        job.update("finish", move |worker, _| worker.finish(task)).await;
    }
}

/// `None` for a subscription.
fn send(turn: &Turn<Worker>, work: Work, task: Task) -> Option<gristmill::durable::Sent<'_>> {
    match work {
        Work::DurableCall => Some(turn.send(turn.me().perform(task))),
        Work::ScheduledCall => Some(turn.after(Duration::from_millis(100)).send(turn.me().perform(task))),
        Work::Job => Some(turn.send(turn.me().run(task))),
        Work::Subscription => None,
    }
}

/// Gives each task to a worker of its own, and returns the workers.
pub(crate) async fn distribute(
    context: &ClusterContext,
    work: Work,
    tasks: impl IntoIterator<Item = Task>,
) -> Vec<WorkerClient> {
    let submit = async |task| {
        let worker = WorkerClient::new(context, format!("worker-{task}"));
        worker.submit(work, vec![task]).await.unwrap();
        worker
    };
    join_all(tasks.into_iter().map(submit)).await
}

/// Waits until each worker has done exactly one task.
pub(crate) async fn await_workers(world: &World, limit: Duration, workers: &[WorkerClient]) {
    let mut pending = workers;
    let all_done = async || {
        while let [first, rest @ ..] = pending
            && first.done().await.is_ok_and(|done| done.len() == 1)
        {
            pending = rest;
        }
        pending.is_empty()
    };
    eventually(world, limit, "all tasks are done", all_done).await;
}

/// Waits for a condition, for at most this much simulated time.
pub(crate) async fn eventually(world: &World, limit: Duration, what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let end = world.elapsed() + limit;
    while !condition().await {
        assert!(world.elapsed() < end, "not within {limit:?}: {what}");
        sleep(Duration::from_millis(200)).await;
    }
}

/// Restarts the members with the next version or the previous one, and waits until they serve.
pub(crate) async fn deploy(world: &World, action: Action) {
    world.inject(Fault::new(action, 0, Duration::ZERO));
    world.await_recovery().await;
}

/// Kills the calling member's process, which restarts at once.
pub(crate) async fn crash<T>(world: &World) -> T {
    let Host::Member(member) = world.process().unwrap().host else { panic!("the test cannot crash") };
    world.inject(Fault::new(Action::Crash, member, Duration::ZERO));
    pending().await
}

/// The calls with this status, as soon as the first member can list them.
pub(crate) async fn calls(world: &World, status: DurableCallStatus) -> Vec<DurableCall> {
    loop {
        if let Ok(Ok(page)) = world.spawn_on(0, async move |member| member.durable_calls(status).page(100).await).await
        {
            return page.calls;
        }
        sleep(Duration::from_millis(200)).await;
    }
}
