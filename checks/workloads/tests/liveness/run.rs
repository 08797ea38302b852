//! Performs a scenario on simulated real nodes.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use gristmill::{CallError, ClusterContext};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Entry, Event, Fault, Internals as _, Plan, Violation, search};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::beginnings;
use crate::database::{Database, LOCKED};
use crate::form::{Flood, Form, Lazy};
use crate::grains::{MailerClient, QUEUES, TABLES, WorkerClient, kinds};
use crate::journal::{Call, Journal};
use crate::rules::{self, Observed};
use crate::scenario::{Arrivals, Behaviour, Callers, Deploy, FaultKind, NEVER, SECOND, Scenario, Stream, Traffic};

const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// The durable calls that an import sends in one turn. Without jobs, it needs more to fill a distant database.
const IMPORT_BATCH: usize = 5;
const IMPORT_BATCH_WITHOUT_JOBS: usize = 20;

const JOBS_PER_CALL: usize = 200;

/// A stream has as many grains as it sends calls in this time, so that few calls share a commit.
const GRAIN_INTERVAL: f64 = 1.5;

/// The same for calls that may block their grains until they time out.
const BLOCKED_GRAIN_INTERVAL: f64 = 5.0;

pub(crate) struct Outcome {
    pub(crate) violation: Option<Violation>,
    pub(crate) trace: u64,
    /// What each stream and the database did in each second.
    pub(crate) timeline: String,
    pub(crate) calls: Vec<Call>,
}

/// Sends the calls of one stream.
#[derive(Clone)]
struct Sender {
    stream: usize,
    traffic: Traffic,
    period: Range<Duration>,
    prefix: String,
    seed: u64,
}

pub(crate) fn run(scenario: &Scenario, seed: u64) -> Outcome {
    let seen = Mutex::default();
    let body = async |world: &World| {
        let observed = perform(world, scenario).await;
        *seen.lock().unwrap() = (crate::timeline::describe(&observed), observed.records.calls.clone());
        if let Some((rule, message)) = rules::first_violation(&observed) {
            world.violate(rule, message);
        }
    };
    let warm_up = scenario.warm_up;
    let mut builder = World::builder().configure(move |config| config.warm_up(warm_up));
    if scenario.needs_tables() {
        builder = builder.tables(TABLES);
    }
    if !scenario.has_witness {
        builder = builder.without_witness();
    }
    let run = search(builder, &body).run(&Plan::new(seed));
    let (timeline, calls) = seen.into_inner().unwrap();
    Outcome { trace: run.trace(), violation: run.violation, timeline, calls }
}

async fn perform<'a>(world: &World, scenario: &'a Scenario) -> Observed<'a> {
    let journal = Journal::new(world);
    let database = Database::new(scenario.speed, world.random(0..u64::MAX));
    world.set_database_model(database.clone());
    let client = world.start(scenario.members, kinds(&journal)).await;
    let sender = |(position, stream)| Sender::new(world, position, &stream);
    let senders: Arc<[_]> = scenario.streams().into_iter().enumerate().map(sender).collect();

    let prepared = Arc::clone(&senders);
    on_callers(world, scenario, &client, async move |context| prepare(&context, &prepared).await).await;
    if scenario.queues.steps_per_second.is_some() {
        MailerClient::new(&client, QUEUES).configure(scenario.queues).await.unwrap();
    }
    beginnings::prepare(&client, scenario).await;
    journal.begin_load();
    database.begin_load(world.elapsed(), &scenario.faults);

    let load = {
        let journal = journal.clone();
        on_callers(world, scenario, &client, async move |context| {
            join_all(senders.iter().map(|sender| sender.send(&context, &journal))).await;
        })
    };
    let faults = join_all(scenario.faults.iter().map(async |fault| match fault.kind {
        FaultKind::Import { items, has_jobs } => {
            sleep(fault.period.start).await;
            import(&client, items, has_jobs).await;
        }
        FaultKind::Batch { jobs, behaviour } => {
            sleep(fault.period.start).await;
            enqueue_batch(&client, jobs, behaviour).await;
        }
        FaultKind::Deploy(Deploy { action, duration }) => {
            sleep(fault.period.start).await;
            let position = world.position();
            world.inject(Fault::new(action, 0, duration));
            world.await_recovery().await;
            journal.complete_deploy(spread_of_starts(&world.history_from(position)));
        }
        FaultKind::Erasure { .. } => {
            sleep(fault.period.start).await;
            beginnings::erase(&client, &journal).await;
        }
        FaultKind::BrokenRooms(_) => beginnings::break_rooms(world, &client, &journal, scenario, fault).await,
        _ => {}
    }));
    tokio::select! {
        biased;
        () = observe(world, &journal, scenario) => {}
        _ = async { tokio::join!(load, faults, std::future::pending::<()>()) } => {}
    }
    let mut records = journal.records().clone();
    records.calls.retain(|call| call.sent < scenario.length);
    Observed { scenario, records, usage: database.usage(scenario.length.as_secs()) }
}

/// The time between the first and the last process that the simulation has started in a deploy.
fn spread_of_starts(deploy: &[Entry]) -> Duration {
    let starts = || deploy.iter().filter(|entry| matches!(entry.event, Event::Started(_))).map(|entry| entry.at);
    starts().max().unwrap_or_default() - starts().min().unwrap_or_default()
}

async fn on_callers<F: Future<Output = ()> + Send + 'static>(
    world: &World,
    scenario: &Scenario,
    client: &ClusterContext,
    task: impl FnOnce(ClusterContext) -> F + Send + 'static,
) {
    match scenario.callers {
        Callers::Client => task(client.clone()).await,
        Callers::Member => world.spawn_on(0, task).await.expect("the member has stopped"),
    }
}

/// Activates the grains, few enough at a time to cause no overload.
async fn prepare(context: &ClusterContext, senders: &[Sender]) {
    if senders.iter().any(|sender| sender.traffic.form == Form::Published) {
        MailerClient::new(context, "subscriber").listen().await.unwrap();
        // The subscription reaches the topic in the background.
        sleep(2 * SECOND).await;
    }
    for sender in senders.iter().filter(|sender| !sender.traffic.form.activates()) {
        let form = sender.traffic.form;
        let mut names = Vec::from_iter((0..sender.grains()).map(|number| sender.name(number)));
        if matches!(form, Form::Atomic | Form::Flood(Flood::Atomic | Flood::AtomicAudit)) {
            names.extend(names.clone().into_iter().map(|name| name + "+"));
        }
        let activate = |name: String| async move { form.prepare(context, &name).await.unwrap() };
        let concurrency = if matches!(form, Form::Hit(Lazy::Sender) | Form::Miss(Lazy::Sender)) { 4 } else { 32 };
        stream::iter(names).for_each_concurrent(concurrency, activate).await;
    }
}

async fn import(context: &ClusterContext, items: u32, has_jobs: bool) {
    let importer = WorkerClient::new(context, "importer");
    let size = if has_jobs { IMPORT_BATCH } else { IMPORT_BATCH_WITHOUT_JOBS };
    for batch in Vec::from_iter(0..items).chunks(size) {
        let key = batch[0].to_string();
        while importer.import(batch.to_vec(), has_jobs).once(key.clone()).await.is_err() {
            sleep(SECOND).await;
        }
    }
}

async fn enqueue_batch(context: &ClusterContext, jobs: u32, behaviour: Behaviour) {
    let mailer = MailerClient::new(context, QUEUES);
    for batch in Vec::from_iter(0..jobs).chunks(JOBS_PER_CALL) {
        let key = batch[0].to_string();
        while mailer.enqueue_batch(batch.to_vec(), behaviour).once(key.clone()).await.is_err() {
            sleep(SECOND).await;
        }
    }
}

/// Returns when the run has ended, and its calls have their answers. The load continues until then.
async fn observe(world: &World, journal: &Journal, scenario: &Scenario) {
    poll_problems(world, journal, scenario.length).await;
    let is_pending = |call: &Call| call.sent < scenario.length && call.answer.is_none();
    while journal.records().calls.iter().any(is_pending) {
        sleep(SECOND / 10).await;
    }
}

async fn poll_problems(world: &World, journal: &Journal, length: Duration) {
    let admin = AdminApi::new(world);
    while journal.now() < length {
        sleep(REPORT_INTERVAL.min(length - journal.now())).await;
        let mut cluster = admin.get("cluster").await;
        journal.report(std::mem::take(cluster["problems"].as_array_mut().unwrap()));
    }
}

impl Sender {
    fn new(world: &World, position: usize, stream: &Stream<'_>) -> Self {
        let is_locked = stream.fault.is_some_and(|fault| matches!(fault.kind, FaultKind::LockedRows(_)));
        Self {
            stream: position,
            traffic: stream.traffic,
            period: stream.fault.map_or(Duration::ZERO..NEVER, |fault| fault.period.clone()),
            prefix: if is_locked { LOCKED.into() } else { position.to_string() },
            seed: world.random(0..u64::MAX),
        }
    }

    fn grains(&self) -> u32 {
        let is_serial = self.traffic.form == Form::Hit(Lazy::KeyedMemoryChange);
        let may_block = self.traffic.runs_queries() || self.prefix == LOCKED || is_serial;
        let interval = if may_block { BLOCKED_GRAIN_INTERVAL } else { GRAIN_INTERVAL };
        self.traffic.burst().max((self.traffic.per_second * interval).ceil() as u32)
    }

    fn name(&self, call: u32) -> String {
        let number = if self.traffic.form.activates() { call } else { call % self.grains() };
        format!("{}-{number}", self.prefix)
    }

    async fn send(&self, context: &ClusterContext, journal: &Journal) {
        let Traffic { form, arrivals, per_second, timeout } = self.traffic;
        let mut random = Xoshiro256PlusPlus::seed_from_u64(self.seed);
        let mut next = self.period.start + SECOND.mul_f64(random.random());
        let mut calls = 0..;
        while next < self.period.end {
            if let Some(wait) = next.checked_sub(journal.now()) {
                sleep(wait).await;
            }
            for number in calls.by_ref().take(self.traffic.burst() as usize) {
                let call = journal.send(self.stream);
                let name = self.name(number);
                let context = context.clone();
                let journal = journal.clone();
                tokio::spawn(async move {
                    let result = form.call(&context, &name, call, timeout).await;
                    journal.answer(call, result.err().map(|CallError::Failed(error)| error));
                });
            }
            next += match arrivals {
                Arrivals::Even => SECOND.div_f64(per_second),
                Arrivals::Random => SECOND.mul_f64(-(1.0 - random.random::<f64>()).ln() / per_second),
                Arrivals::Bursts(period) => period,
            };
        }
    }
}
