//! Jobs that wait for `max_concurrent_jobs`, and whose grains the memory budget has deactivated.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use gristmill::durable::{DurableCallStatus, Job};
use gristmill::{Kind, Turn};
use gristmill_support::wait::Wait;
use gristmill_testkit::{TestCluster, TestClusterBuilder};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::database::Model;
use super::grains::CounterClient;
use super::{Fixture, MILLISECOND, MINUTE, SECOND, prepare};

const FAST: Model = Model::Distant(MILLISECOND);
const JOBS: u32 = 60;
const STEP: Duration = Duration::from_secs(5);
const NO_TIME_LIMIT: Duration = Duration::MAX;

/// Room for about nine grains with a job.
const BUDGET: usize = 100_000;

/// The counters to which jobs report how they have ended.
const UPLOADED: u32 = 0;
const TIMED_OUT: u32 = 1;
const FALLBACKS: u32 = 2;

/// The service that the limit protects.
#[derive(Clone, Default)]
struct Service(Arc<Mutex<ServiceState>>);

#[derive(Default)]
struct ServiceState {
    latency: Duration,
    /// Each attempt of a job needs this time before its first step.
    login: Duration,
    /// When the uploads of each grain began.
    uploads: BTreeMap<String, Vec<Instant>>,
}

impl Service {
    fn state(&self) -> MutexGuard<'_, ServiceState> {
        self.0.lock().unwrap()
    }

    fn uploads(&self) -> u32 {
        self.state().uploads.values().flatten().count() as u32
    }

    async fn log_in(&self) {
        let login = self.state().login;
        if !login.is_zero() {
            sleep(login).await;
        }
    }

    async fn upload(&self, name: String) {
        self.state().uploads.entry(name).or_default().push(Instant::now());
        let latency = self.state().latency;
        sleep(latency).await;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Export {}

#[gristmill::grain]
impl Export {
    fn start(&mut self, turn: &Turn<Self>, time_limit: Duration) {
        let fallback = CounterClient::new(turn, FALLBACKS.to_string()).add(0);
        turn.send(turn.me().run(time_limit).named("run")).or(fallback);
    }

    fn cancel(&mut self, turn: &Turn<Self>) {
        turn.cancel_named("run");
    }

    fn remove(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }

    async fn run(job: &Job<Self>, service: &Service, time_limit: Duration) {
        service.log_in().await;
        let upload = job.step("upload", async |_| {
            service.upload(job.identity().identity.clone()).await;
            Ok(())
        });
        let outcome = tokio::select! {
            biased;
            () = upload => UPLOADED,
            () = job.sleep("give up", time_limit), if time_limit != NO_TIME_LIMIT => TIMED_OUT,
        };
        job.update("report", move |_, turn| {
            turn.send(CounterClient::new(turn, outcome.to_string()).add(0));
        })
        .await;
    }
}

struct Backlog {
    fixture: Fixture,
    service: Service,
}

impl Backlog {
    /// Returns when most jobs are postponed.
    async fn start(members: usize, time_limit: Duration) -> Self {
        let service = Service::default();
        service.state().latency = STEP;
        let builder = exports(&service).members(members);
        let fixture = Fixture::start_with(FAST, builder, |config| config.memory_budget(BUDGET)).await;
        let backlog = Self { fixture, service };
        prepare(JOBS, async |number| backlog.export(number).start(time_limit).await).await;
        Wait::up_to(4 * STEP).every(SECOND).value(async || backlog.active(), |active| *active < JOBS / 2).await;
        backlog
    }

    fn export(&self, number: u32) -> ExportClient {
        ExportClient::new(self.fixture.context(), number.to_string())
    }

    fn active(&self) -> u32 {
        self.fixture.cluster.running().map(|node| node.context().metrics().unwrap().activations as u32).sum()
    }

    async fn count(&self, outcome: u32) -> u32 {
        self.fixture.counter(outcome).count().deadline(MINUTE).await.unwrap()
    }

    async fn stored_calls(&self, status: DurableCallStatus) -> usize {
        self.fixture.context().durable_calls(status).page(1_000).await.unwrap().calls.len()
    }

    /// Waits until no wake-up, durable call or dead letter is stored.
    async fn until_empty(&self, timeout: Duration) {
        use DurableCallStatus::{Failing, Refused, Scheduled, Waiting};
        let stored = async || {
            let mut calls = 0;
            for status in [Scheduled, Waiting, Failing, Refused] {
                calls += self.stored_calls(status).await;
            }
            calls
        };
        Wait::up_to(timeout).every(STEP).value(stored, |calls| *calls == 0).await;
    }
}

fn exports(service: &Service) -> TestClusterBuilder {
    TestCluster::builder().kind(Kind::with::<Export>(service.clone()).max_concurrent_jobs(NonZeroUsize::new(1)))
}

#[tokio::test(start_paused = true)]
async fn shutdown_loses_no_job_and_repeats_no_step() {
    let mut backlog = Backlog::start(2, NO_TIME_LIMIT).await;
    backlog.service.state().latency = MILLISECOND;
    backlog.fixture.cluster.shutdown(1).await.unwrap();
    backlog.until_empty(2 * MINUTE).await;
    assert_eq!(backlog.count(UPLOADED).await, JOBS);
    assert_eq!(backlog.service.uploads(), JOBS);
}

#[tokio::test(start_paused = true)]
async fn new_member_loses_no_job_and_repeats_no_step() {
    let mut backlog = Backlog::start(1, NO_TIME_LIMIT).await;
    backlog.service.state().latency = SECOND;
    backlog.fixture.cluster.add_member().await;
    backlog.until_empty(2 * MINUTE).await;
    assert_eq!(backlog.count(UPLOADED).await, JOBS);
    assert_eq!(backlog.service.uploads(), JOBS);
}

#[tokio::test(start_paused = true)]
async fn crash_repeats_only_the_running_step() {
    let mut backlog = Backlog::start(1, NO_TIME_LIMIT).await;
    backlog.service.state().latency = MILLISECOND;
    backlog.fixture.cluster.restart(0).await;
    backlog.until_empty(2 * MINUTE).await;
    assert_eq!(backlog.count(UPLOADED).await, JOBS);
    assert!(backlog.service.uploads() <= JOBS + 1);
}

#[tokio::test(start_paused = true)]
async fn deletion_sends_the_fallback_of_a_postponed_job() {
    let backlog = Backlog::start(1, NO_TIME_LIMIT).await;
    prepare(JOBS, async |number| backlog.export(number).remove().await).await;
    let uploads = backlog.service.uploads();
    backlog.until_empty(STEP).await;
    assert_eq!(backlog.count(UPLOADED).await + backlog.count(FALLBACKS).await, JOBS);
    Wait::up_to(2 * MINUTE).every(STEP).value(async || backlog.active(), |active| *active == 0).await;
    assert_eq!(backlog.service.uploads(), uploads);
}

#[tokio::test(start_paused = true)]
async fn cancelled_job_does_not_return_to_the_queue() {
    let backlog = Backlog::start(1, NO_TIME_LIMIT).await;
    prepare(JOBS, async |number| backlog.export(number).cancel().await).await;
    let uploads = backlog.service.uploads();
    backlog.until_empty(STEP).await;
    Wait::up_to(2 * MINUTE).every(STEP).value(async || backlog.active(), |active| *active == 0).await;
    assert_eq!(backlog.service.uploads(), uploads);
    assert_eq!(backlog.count(FALLBACKS).await, 0);
}

#[tokio::test(start_paused = true)]
async fn postponement_ends_at_the_time_limit_of_its_job() {
    const TIME_LIMIT: Duration = Duration::from_secs(32);

    let backlog = Backlog::start(1, TIME_LIMIT).await;
    backlog.until_empty(TIME_LIMIT).await;
    assert_eq!(backlog.count(UPLOADED).await + backlog.count(TIMED_OUT).await, JOBS);
    let mut began = Vec::from_iter(backlog.service.state().uploads.values().flatten().copied());
    began.sort();
    assert!(began[began.len() - 1] - began[0] < TIME_LIMIT + SECOND / 2, "a step began after it had lost its race");
}

#[tokio::test(start_paused = true)]
async fn jobs_are_recalled_when_their_service_recovers() {
    let backlog = Backlog::start(1, NO_TIME_LIMIT).await;
    backlog.service.state().latency = MILLISECOND;
    Wait::up_to(STEP + 2 * SECOND).value(async || backlog.service.uploads(), |uploads| *uploads == JOBS).await;
}

#[tokio::test(start_paused = true)]
async fn job_with_a_slow_replay_keeps_its_position() {
    let backlog = Backlog::start(1, NO_TIME_LIMIT).await;
    backlog.service.state().login = 200 * MILLISECOND;
    backlog.fixture.database.begin_measurement();
    sleep(18 * STEP).await;
    let usage = backlog.fixture.database.usage();
    println!("18 jobs: {usage:?}");
    assert!(usage.transactions < 10 * JOBS, "the jobs are recalled and postponed in a loop");
}

#[tokio::test(start_paused = true)]
async fn new_jobs_do_not_overtake_postponed_ones() {
    let backlog = Backlog::start(1, NO_TIME_LIMIT).await;
    backlog.service.state().latency = SECOND;
    for number in JOBS..2 * JOBS {
        backlog.export(number).start(NO_TIME_LIMIT).await.unwrap();
        sleep(SECOND).await;
    }
    backlog.until_empty(2 * MINUTE).await;
    let began = |number: u32| backlog.service.state().uploads[&number.to_string()][0];
    assert!((0..JOBS).all(|number| began(number) < began(JOBS)));
    assert!((JOBS..2 * JOBS).map(began).is_sorted());
}
