//! A grain whose limits a test sets, and the receiver of its steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use gristmill::durable::{ChildError, Job, JobCall, JobLimit, StepContext, StepError};
use gristmill::storage::Order;
use gristmill::{ClusterContext, Kind, Turn, View};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Host, Internals as _, ProcessId, run_once, seeds_or};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(crate) const MILLISECOND: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(60 * 60);

/// Stands for the whole grain among the names of queues.
pub(crate) const GRAIN: &str = "*";

/// The arguments of a [`JobLimit`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Rule {
    Concurrency(usize),
    Rate(u32, Duration),
    MaxOpen(usize),
    NotBefore(SystemTime),
    Priority(i32),
    Panic,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Task {
    pub(crate) queue: String,
    pub(crate) number: u32,
    pub(crate) duration: Duration,
    pub(crate) shape: Shape,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Shape {
    Step,
    /// Its step fails this often, and may ask for a delay.
    Failing(u32, Option<Duration>),
    /// It sleeps after its step.
    Sleeping(Duration),
    /// Three concurrent steps, each of which is followed by another while the rest are not polled.
    Interleaved,
    /// Its step loses a race, and is neither polled nor dropped during a long sleep.
    PinnedLoser,
    /// Only a call of its own grain.
    Call,
    Refusing,
    /// Its step kills its process, until the receiver is repaired.
    Crashing,
    /// It deletes its grain in an update.
    Deleting,
    /// It awaits these children in a grain, for at most a time, and logs their results.
    Parent(String, Vec<Task>, Duration),
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("the address is blocked")]
pub(crate) struct Blocked;

/// One attempt of a step.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) queue: String,
    pub(crate) number: u32,
    pub(crate) began: Duration,
    /// `None` until it has returned or was dropped.
    pub(crate) ended: Option<Duration>,
}

#[derive(Clone)]
pub(crate) struct Receiver {
    world: World,
    requests: Arc<Mutex<Vec<Request>>>,
    /// The processes that steps have killed.
    pub(crate) killed: Arc<Mutex<BTreeSet<ProcessId>>>,
    pub(crate) is_repaired: Arc<AtomicBool>,
}

struct InFlight<'a>(&'a Receiver, usize);

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Mailer {
    rules: BTreeMap<String, Vec<Rule>>,
    done: Vec<u32>,
    fallbacks: Vec<u32>,
    results: Vec<Result<u32, ChildError>>,
}

#[gristmill::grain]
impl Mailer {
    #[call(job_limit)]
    fn limit(&self, queue: Option<String>) -> JobLimit {
        let rules = self.rules.get(queue.as_deref().unwrap_or(GRAIN)).into_iter().flatten();
        rules.fold(JobLimit::new(), |limit, rule| match *rule {
            Rule::Concurrency(jobs) => limit.concurrency(jobs),
            Rule::Rate(steps, period) => limit.rate(steps, period),
            Rule::MaxOpen(jobs) => limit.max_open(jobs),
            Rule::NotBefore(time) => limit.not_before(time),
            Rule::Priority(priority) => limit.priority(priority),
            Rule::Panic => std::panic::resume_unwind(Box::new("no such plan")),
        })
    }

    pub(crate) fn set(&mut self, queue: String, rules: Vec<Rule>) {
        self.rules.insert(queue, rules);
    }

    pub(crate) fn enqueue(&mut self, turn: &Turn<Self>, name: String, tasks: Vec<Task>) {
        for task in tasks {
            turn.send(job_for(&turn.me(), task).named(&name));
        }
    }

    /// Sends durable calls to another grain, whose fallbacks come back.
    pub(crate) fn forward(&mut self, turn: &Turn<Self>, to: String, name: String, tasks: Vec<Task>) {
        for task in tasks {
            let fallback = turn.me().fall_back(task.number);
            turn.send(job_for(&MailerClient::new(turn, &to), task).named(&name)).or(fallback);
        }
    }

    pub(crate) fn repeat(&mut self, turn: &Turn<Self>, task: Task) {
        turn.every(2 * SECOND).send(job_for(&turn.me(), task));
    }

    pub(crate) fn cancel(&mut self, turn: &Turn<Self>, name: String, deletes: bool) {
        turn.cancel_named(&name);
        if deletes {
            turn.delete_grain();
        }
    }

    pub(crate) fn count(&self, view: &View<Self>, queue: Option<String>) -> (u64, u64) {
        let count = queue.map_or(view.job_count(), |queue| view.job_count_in(queue));
        (count.queued, count.open)
    }

    pub(crate) fn done(&self) -> Vec<u32> {
        self.done.clone()
    }

    pub(crate) fn fallbacks(&self) -> Vec<u32> {
        self.fallbacks.clone()
    }

    pub(crate) fn results(&self) -> Vec<Result<u32, ChildError>> {
        self.results.clone()
    }

    fn finish(&mut self, number: u32) {
        self.done.push(number);
    }

    fn fall_back(&mut self, number: u32) {
        self.fallbacks.push(number);
    }

    async fn deliver(job: &Job<Self>, receiver: &Receiver, task: Task) -> Result<u32, Blocked> {
        let task = &task;
        let step = async |name: &str| job.step(name, |step| receiver.receive(task, step)).await;
        let number = task.number;
        match &task.shape {
            Shape::Step | Shape::Failing(..) | Shape::Crashing => step("send").await,
            Shape::Sleeping(duration) => {
                step("send").await;
                job.sleep("pause", *duration).await;
            }
            Shape::Interleaved => {
                let mut steps = FuturesUnordered::from_iter(["a", "b", "c"].map(step));
                while steps.next().await.is_some() {
                    step("next").await;
                }
            }
            Shape::PinnedLoser => {
                let mut loser = std::pin::pin!(step("send"));
                tokio::select! {
                    biased;
                    () = &mut loser => {}
                    () = job.sleep("limit", SECOND) => job.sleep("pause", HOUR).await,
                }
            }
            Shape::Call => {
                let Ok(()) = job.call("finish", job.me().finish(number)).await;
                return Ok(number);
            }
            Shape::Refusing => return Err(Blocked),
            Shape::Deleting => job.update("delete", |_, turn| turn.delete_grain()).await,
            Shape::Parent(grain, tasks, limit) => {
                let client = &MailerClient::new(job, grain);
                let child =
                    async |task: &Task| job.child(&task.number.to_string(), job_for(client, task.clone())).await;
                let results = tokio::select! {
                    biased;
                    results = join_all(tasks.iter().map(child)) => results,
                    () = job.sleep("limit", *limit) => Vec::new(),
                };
                job.update("log", move |mailer, _| mailer.results.extend(results)).await;
            }
        }
        job.update("finish", move |mailer, _| mailer.finish(number)).await;
        Ok(number)
    }
}

fn job_for(mailer: &MailerClient, task: Task) -> JobCall<u32, String> {
    let queue = task.queue.clone();
    mailer.deliver(task).queue(queue)
}

/// The same kind without limits.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Unlimited {
    done: Vec<u32>,
}

#[gristmill::grain(kind = "mailer")]
impl Unlimited {
    fn enqueue(&mut self, turn: &Turn<Self>, name: String, tasks: Vec<Task>) {
        for task in tasks {
            turn.send(turn.me().deliver(task).named(&name));
        }
    }

    fn done(&self) -> Vec<u32> {
        self.done.clone()
    }

    async fn deliver(job: &Job<Self>, receiver: &Receiver, task: Task) {
        if let Shape::Sleeping(duration) = task.shape {
            job.sleep("first", duration).await;
        }
        job.step("send", |step| receiver.receive(&task, step)).await;
        job.update("finish", move |mailer, _| mailer.done.push(task.number)).await;
    }
}

impl Task {
    pub(crate) fn new(queue: &str, number: u32, duration: Duration) -> Self {
        Self { queue: queue.into(), number, duration, shape: Shape::Step }
    }

    pub(crate) fn shaped(self, shape: Shape) -> Self {
        Self { shape, ..self }
    }
}

pub(crate) fn tasks(queue: &str, numbers: std::ops::Range<u32>, duration: Duration) -> Vec<Task> {
    numbers.map(|number| Task::new(queue, number, duration)).collect()
}

impl Receiver {
    pub(crate) fn new(world: &World) -> Self {
        Self { world: world.clone(), requests: Arc::default(), killed: Arc::default(), is_repaired: Arc::default() }
    }

    /// Those of a queue, or of the whole [`GRAIN`], in the order in which they have begun.
    pub(crate) fn requests(&self, queue: &str) -> Vec<Request> {
        self.requests.lock().unwrap().iter().filter(|it| queue == GRAIN || it.queue == queue).cloned().collect()
    }

    pub(crate) fn numbers(&self, queue: &str) -> Vec<u32> {
        self.requests(queue).iter().map(|request| request.number).collect()
    }

    pub(crate) fn max_concurrency(&self, queue: &str) -> usize {
        let requests = self.requests(queue);
        let covers = |it: &Request, time| it.began <= time && it.ended.is_none_or(|end| time < end);
        let at = |request: &Request| requests.iter().filter(|it| covers(it, request.began)).count();
        requests.iter().map(at).max().unwrap_or_default()
    }

    /// The highest number of requests that have begun within a period.
    pub(crate) fn max_rate(&self, queue: &str, period: Duration) -> usize {
        let times = Vec::from_iter(self.requests(queue).iter().map(|request| request.began));
        let from = |(index, start): (usize, &Duration)| times.partition_point(|it| *it < *start + period) - index;
        times.iter().enumerate().map(from).max().unwrap_or_default()
    }

    async fn receive(&self, task: &Task, step: StepContext) -> Result<(), StepError> {
        let request =
            Request { queue: task.queue.clone(), number: task.number, began: self.world.elapsed(), ended: None };
        let _in_flight = {
            let mut requests = self.requests.lock().unwrap();
            requests.push(request);
            InFlight(self, requests.len() - 1)
        };
        sleep(task.duration).await;
        match task.shape {
            Shape::Failing(failures, None) if step.failures < failures => Err("it is down".into()),
            Shape::Failing(failures, Some(delay)) if step.failures < failures => {
                Err(StepError::from("too many requests").retry_after(delay))
            }
            Shape::Crashing if !self.is_repaired.load(Ordering::Relaxed) => self.crash().await,
            _ => Ok(()),
        }
    }

    async fn crash<T>(&self) -> T {
        let process = self.world.process().unwrap();
        let Host::Member(member) = process.host else { panic!("the client runs no job") };
        if self.killed.lock().unwrap().insert(process) {
            self.world.inject(Fault::new(Action::Crash, member, Duration::ZERO));
        }
        std::future::pending().await
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.requests.lock().unwrap()[self.1].ended = Some(self.0.world.elapsed());
    }
}

pub(crate) struct Test {
    pub(crate) world: World,
    pub(crate) context: ClusterContext,
    pub(crate) receiver: Receiver,
    pub(crate) mailer: MailerClient,
}

/// Runs a test on two members, without faults other than those that it injects.
pub(crate) fn run(test: impl AsyncFn(&Test) + Sync) {
    run_on(|_, receiver| kind::<Mailer>(receiver), test);
}

pub(crate) fn run_on(first_kind: impl Fn(&World, &Receiver) -> Kind + Sync, test: impl AsyncFn(&Test) + Sync) {
    for seed in seeds_or(1) {
        run_once(World::builder(), seed, async |world| {
            let receiver = Receiver::new(world);
            let kind = first_kind(world, &receiver);
            test(&Test::start(world, receiver, kind).await).await;
        });
    }
}

pub(crate) fn kind<G: gristmill::hosting::GrainState<Services = Receiver>>(receiver: &Receiver) -> Kind {
    Kind::with::<G>(receiver.clone()).idle_after(5 * SECOND)
}

impl Test {
    pub(crate) async fn start(world: &World, receiver: Receiver, kind: Kind) -> Self {
        let context = world.start(2, [kind]).await;
        Self { world: world.clone(), mailer: MailerClient::new(&context, "smtp"), context, receiver }
    }

    pub(crate) fn grain(&self, name: &str) -> MailerClient {
        MailerClient::new(&self.context, name)
    }

    pub(crate) async fn set(&self, queue: &str, rules: &[Rule]) {
        self.mailer.set(queue.into(), rules.to_vec()).await.unwrap();
    }

    /// The jobs are named after their queues.
    pub(crate) async fn enqueue(&self, tasks: Vec<Task>) {
        for batch in tasks.chunk_by(|one, other| one.queue == other.queue).flat_map(|queue| queue.chunks(1_000)) {
            self.mailer.enqueue(batch[0].queue.clone(), batch.to_vec()).await.unwrap();
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.world.elapsed()
    }

    /// Waits for a condition, for at most this much simulated time.
    pub(crate) async fn eventually(&self, limit: Duration, what: &str, mut condition: impl AsyncFnMut() -> bool) {
        let end = self.now() + limit;
        while !condition().await {
            assert!(self.now() < end, "not within {limit:?}: {what}\n{}", self.world.waits());
            sleep(50 * MILLISECOND).await;
        }
    }

    /// It calls no grain, so none is activated by it.
    pub(crate) async fn await_requests(&self, queue: &str, count: usize, limit: Duration) {
        self.eventually(limit, "the requests arrive", async || self.receiver.requests(queue).len() >= count).await;
    }

    /// Waits until no row of a job, a queue or a child is left, and no call.
    pub(crate) async fn await_no_rows(&self) {
        let is_empty = async || self.rows(b'J').await + self.rows(b'S').await + self.rows(b'Q').await == 0;
        self.eventually(2 * MINUTE, "all rows are removed", is_empty).await;
    }

    pub(crate) async fn rows(&self, letter: u8) -> usize {
        let database = self.world.database().unwrap();
        database.scan(&[letter][..]..&[letter + 1][..], Order::Ascending, 1_000_000).await.unwrap().len()
    }

    pub(crate) async fn is_active(&self, name: &str) -> bool {
        let grain = gristmill::ClusterIdentity::new("mailer", name);
        self.context.grain_report(&grain).await.unwrap().activation.is_some()
    }

    /// Injects a fault on the grain's member, and waits until all members serve again.
    pub(crate) async fn inject(&self, action: Action) {
        let owner = self.context.owner(gristmill::ClusterIdentity::new("mailer", "smtp")).unwrap();
        let member = usize::from(owner.address.as_str().starts_with("member-1"));
        self.world.inject(Fault::new(action, member, Duration::ZERO));
        self.world.await_recovery().await;
    }
}
