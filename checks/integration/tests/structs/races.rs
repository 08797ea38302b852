//! Interleavings of jobs, streams and interceptors with moves, outages and shutdowns.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use gristmill::calls::MetadataKey;
use gristmill::durable::{Job, StepError};
use gristmill::hosting::{IncomingCall, OnPanic};
use gristmill::network::TransportConfig;
use gristmill::storage::StorageError;
use gristmill::{CallError, ErrorCode, GrainError, Kind, RequestError, Turn, View};
use gristmill_testkit::storage::StorageOperation;
use gristmill_testkit::{TestCluster, TestClusterBuilder};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::{SECOND, becomes, builder, deploy, failure, rows};

const TENANT: MetadataKey<String> = MetadataKey::new("tenant");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Racer {
    log: Vec<String>,
    count: u64,
}

/// What a job does.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Plan {
    /// One step that takes so many seconds, and returns so many bytes.
    Step(u64, usize),
    /// Concurrent steps, each of which is logged as soon as it has finished.
    Unordered,
    /// A step that reports its progress in updates.
    Nested,
    /// An update that panics.
    Panic,
    /// So many steps, each followed by an update.
    Count(u64),
    /// A step that calls a grain which is not active yet, after so many seconds.
    Call(u64),
}

/// The work that has begun outside the cluster.
#[derive(Default, Clone)]
struct Begun(Arc<Mutex<Vec<String>>>);

impl Begun {
    fn add(&self, name: &str) {
        self.0.lock().unwrap().push(name.into());
    }

    fn names(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    async fn await_count(&self, count: usize) {
        becomes(async || self.names().len(), count).await;
    }

    async fn work(&self, name: &str, seconds: u64) -> Result<String, StepError> {
        self.add(name);
        sleep(Duration::from_secs(seconds)).await;
        Ok(name.into())
    }

    fn kind(&self) -> Kind {
        Kind::with::<Racer>(self.clone())
    }
}

#[gristmill::grain]
impl Racer {
    fn start(&mut self, turn: &Turn<Self>, plan: Plan) {
        turn.send(turn.me().run(plan));
    }

    async fn add(&mut self, seconds: u64) {
        sleep(Duration::from_secs(seconds)).await;
        self.count += 1;
    }

    fn start_timer(&mut self, turn: &Turn<Self>, is_self_only: bool) {
        turn.timer(if is_self_only { "secret" } else { "tick" }, SECOND);
    }

    #[allow(deprecated, reason = "reminders are still supported")]
    async fn start_reminder(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        Ok(turn.remind("tick", SECOND).await.map(drop)?)
    }

    fn tick(&mut self) {
        self.count = 1;
    }

    #[call(self_only)]
    fn secret(&mut self) {
        self.count = 1;
    }

    async fn call_secret(&self, view: &View<Self>, key: String) -> Result<(), CallError> {
        view.me().secret().once(key).await
    }

    fn count(&self) -> u64 {
        self.count
    }

    fn log(&self) -> Vec<String> {
        self.log.clone()
    }

    fn watch(&self, view: &View<Self>) -> impl Stream<Item = u64> {
        view.changes().map(|racer| racer.count)
    }

    async fn run(job: &Job<Self>, begun: &Begun, plan: Plan) {
        match plan {
            Plan::Step(seconds, bytes) => {
                job.step("a", async |_| begun.work("a", seconds).await.map(|_| "x".repeat(bytes))).await;
            }
            Plan::Unordered => {
                let step = |(name, seconds): (String, u64)| async move {
                    job.step(&name, |_| begun.work(&name, seconds)).await
                };
                let mut steps = FuturesUnordered::from_iter([("a".into(), 3), ("b".into(), 6)].map(step));
                while let Some(name) = steps.next().await {
                    job.update(&format!("log {name}"), |racer, _| racer.log.push(name)).await;
                }
            }
            Plan::Nested => {
                let work = async |_| {
                    let name = begun.work("a", 3).await?;
                    job.update("progress", |racer, _| racer.count += 1).await;
                    Ok(name)
                };
                job.step("a", work).await;
            }
            Plan::Panic => {
                begun.add("panic");
                // An attempt without a backoff would keep the paused clock from advancing.
                sleep(SECOND / 100).await;
                job.update::<()>("panic", |_, _| panic!("told to panic")).await;
            }
            Plan::Count(end) => {
                for number in 0..end {
                    let name = format!("{} {number}", job.name());
                    job.step("step", |_| begun.work(&name, 0)).await;
                    job.update("count", |racer, _| racer.count += 1).await;
                }
            }
            Plan::Call(seconds) => {
                let work = async |_| {
                    begun.work("a", seconds).await?;
                    Ok(RacerClient::new(job, "other").add(0).await?)
                };
                job.step("a", work).await;
            }
        }
        job.update("end", |racer, _| racer.log.push("end".into())).await;
    }
}

/// Member 1 hosts the grain, and member 0 calls.
async fn start(builder: TestClusterBuilder, kind: impl Fn(Kind) -> Kind) -> (TestCluster, RacerClient, Begun) {
    let mut cluster = builder.start().await;
    let begun = Begun::default();
    deploy(&mut cluster, kind(begun.kind())).await;
    let racer = RacerClient::new(cluster.member(0).context(), "a");
    (cluster, racer, begun)
}

/// Starts a job on member 1, and adds member 2 as a second host.
async fn start_beside_another(builder: TestClusterBuilder, plan: Plan) -> (TestCluster, RacerClient, Begun) {
    let (mut cluster, _, begun) = start(builder, |kind| kind).await;
    cluster.add_member_with(|config| config.kind(begun.kind())).await;
    cluster.settled().await;
    let racer = RacerClient::new(cluster.member(0).context(), cluster.owned_by(1, "racer").next().unwrap().identity);
    racer.start(plan).await.unwrap();
    begun.await_count(1).await;
    (cluster, racer, begun)
}

/// Waits, without calling a grain, until no job is stored.
async fn await_end(cluster: &TestCluster) {
    becomes(async || rows(cluster, b'J').await.len(), 0).await;
}

fn needs_tenant(call: &IncomingCall<'_>) -> Result<(), GrainError> {
    call.metadata(TENANT)
        .map(drop)
        .ok_or_else(|| GrainError::new(ErrorCode::Other("UNAUTHENTICATED".into()), "no tenant"))
}

#[tokio::test(start_paused = true)]
async fn unordered_steps_continue_after_a_move() {
    let (cluster, racer, begun) = start(builder(), |kind| kind).await;
    racer.start(Plan::Unordered).await.unwrap();
    begun.await_count(2).await;
    racer.as_ref().deactivate().await.unwrap();
    await_end(&cluster).await;
    assert_eq!(racer.log().await.unwrap(), ["a", "b", "end"]);
}

#[tokio::test(start_paused = true)]
async fn an_update_inside_a_step_ends_the_job() {
    let (cluster, racer, _) = start(builder(), |kind| kind).await;
    racer.start(Plan::Nested).await.unwrap();
    sleep(SECOND).await;
    racer.as_ref().deactivate().await.unwrap();
    let context = cluster.member(0).context();
    becomes(async || context.refused_calls().await.unwrap().len(), 1).await;
    assert!(context.refused_calls().await.unwrap()[0].refusal().contains("`progress`: it begins inside"));
}

#[tokio::test(start_paused = true)]
async fn slow_changes_after_a_move_repeat_no_step() {
    let (cluster, racer, begun) = start(builder(), |kind| kind).await;
    racer.start(Plan::Step(60, 0)).await.unwrap();
    begun.await_count(1).await;
    racer.as_ref().deactivate().await.unwrap();
    for _ in 0..2 {
        sleep(3 * SECOND).await;
        racer.add(12).one_way().await.unwrap();
    }
    await_end(&cluster).await;
    assert_eq!(begun.names(), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_commit_after_a_move_repeats_no_step() {
    let (cluster, racer, begun) = start(builder(), |kind| kind).await;
    racer.start(Plan::Step(60, 0)).await.unwrap();
    begun.await_count(1).await;
    racer.as_ref().deactivate().await.unwrap();
    sleep(3 * SECOND).await;
    cluster.storage().before(async |operation| {
        if matches!(operation, StorageOperation::Commit(commit) if commit.state.is_some()) {
            sleep(12 * SECOND).await;
        }
        Ok(())
    });
    racer.add(0).one_way().await.unwrap();
    sleep(SECOND).await;
    cluster.storage().heal();
    await_end(&cluster).await;
    assert_eq!(begun.names(), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_outlasts_a_storage_outage() {
    let (cluster, racer, begun) = start(builder(), |kind| kind).await;
    racer.start(Plan::Step(20, 0)).await.unwrap();
    begun.await_count(1).await;
    cluster.storage().before(async |_| Err(StorageError::Unavailable("injected".into())));
    sleep(90 * SECOND).await;
    cluster.storage().heal();
    await_end(&cluster).await;
    assert_eq!((begun.names(), racer.log().await.unwrap()), (vec!["a".into()], vec!["end".into()]));
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_commits_fail_backs_off() {
    let (cluster, racer, begun) = start(builder(), |kind| kind).await;
    racer.start(Plan::Step(1, 0)).await.unwrap();
    begun.await_count(1).await;
    let commits = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&commits);
    // Only the commit of the last update fails.
    cluster.storage().before(move |operation| {
        let has_end = |(key, change): &(bytes::Bytes, _)| key[0] == b'J' && format!("{change:?}").contains("end");
        let fails = matches!(&operation, StorageOperation::Commit(commit) if commit.rows.iter().any(has_end));
        counter.fetch_add(fails.into(), SeqCst);
        async move {
            sleep(SECOND / 1_000).await;
            if fails { Err(StorageError::Failed("injected".into())) } else { Ok(()) }
        }
    });
    sleep(30 * SECOND).await;
    assert!((1..30).contains(&commits.load(SeqCst)), "{commits:?} commits");
    cluster.storage().heal();
    await_end(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_update_that_ends_its_activation_backs_off() {
    let (_cluster, racer, begun) = start(builder(), |kind| kind.on_panic(OnPanic::Deactivate)).await;
    racer.start(Plan::Panic).await.unwrap();
    sleep(5 * SECOND).await;
    assert!((1..10).contains(&begun.names().len()), "{} attempts", begun.names().len());
}

#[tokio::test(start_paused = true)]
async fn a_large_result_survives_a_move() {
    let transport = || TransportConfig { frame_limit: 1 << 20, ..TransportConfig::lan() };
    let builder = builder().configure(move |config| config.transport(transport()));
    let (mut cluster, racer, _) = start_beside_another(builder, Plan::Step(5, 2 << 20)).await;
    cluster.shutdown(1).await.unwrap();
    let refused = cluster.member(0).context().refused_calls().await.unwrap();
    assert_eq!(refused.first().map(|call| call.refusal()), None);
    await_end(&cluster).await;
    assert_eq!(racer.log().await.unwrap(), ["end"]);
}

#[tokio::test(start_paused = true)]
async fn a_job_resumes_after_all_hosts_have_stopped_together() {
    let (mut cluster, racer, begun) = start_beside_another(builder(), Plan::Step(3, 0)).await;
    // The shutdown continues when its future is dropped.
    assert!(cluster.shutdown(2).now_or_never().is_none());
    timeout(5 * SECOND, cluster.shutdown(1)).await.expect("it does not wait in vain").unwrap();
    cluster.add_member_with(|config| config.kind(begun.kind())).await;
    await_end(&cluster).await;
    assert_eq!(racer.log().await.unwrap(), ["end"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_finishes_when_the_next_host_stops_too() {
    let (mut cluster, _, begun) = start_beside_another(builder(), Plan::Step(6, 0)).await;
    timeout(2 * SECOND, cluster.shutdown(1)).await.unwrap_err();
    cluster.shutdown(2).await.unwrap();
    sleep(20 * SECOND).await;
    cluster.add_member_with(|config| config.kind(begun.kind())).await;
    await_end(&cluster).await;
    assert_eq!(begun.names(), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_of_the_last_host_can_call_other_grains() {
    let (mut cluster, racer, begun) = start(builder(), |kind| kind).await;
    racer.start(Plan::Call(3)).await.unwrap();
    begun.await_count(1).await;
    cluster.shutdown(1).await.unwrap();
    cluster.add_member_with(|config| config.kind(begun.kind())).await;
    await_end(&cluster).await;
    assert_eq!(begun.names(), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_long_step_finishes_while_its_member_is_drained() {
    let (cluster, racer, begun) = start_beside_another(builder(), Plan::Call(100)).await;
    let operator = cluster.member(0).context().operator("test").grace(200 * SECOND);
    let drained = operator.drain(cluster.member(1).id()).await;
    await_end(&cluster).await;
    assert_eq!((begun.names(), racer.log().await.unwrap()), (vec!["a".into()], vec!["end".into()]));
    drained.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_idle_stream_survives_a_reset_of_its_connection() {
    let (cluster, racer, _) = start(builder(), |kind| kind).await;
    let mut stream = racer.watch().await.unwrap();
    assert_eq!(stream.next().await, Some(Ok(0)));
    sleep(8 * SECOND).await;
    cluster.network().reset();
    sleep(30 * SECOND).await;
    racer.add(0).await.unwrap();
    assert_eq!(stream.next().await, Some(Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn a_drained_reader_does_not_wait_for_its_streams() {
    let (mut cluster, _, begun) = start(builder(), |kind| kind).await;
    let reader = cluster.add_member_with(|config| config.kind(begun.kind())).await;
    cluster.settled().await;
    let name = cluster.owned_by(1, "racer").next().unwrap().identity;
    let racer = RacerClient::new(cluster.member(reader).context(), name);
    let mut stream = racer.watch().await.unwrap();
    assert_eq!(stream.next().await, Some(Ok(0)));
    cluster.member(0).context().operator("test").drain(cluster.member(reader).id()).await.unwrap();
    assert!(matches!(stream.next().await, Some(Err(CallError::Failed(RequestError::StreamInterrupted { .. })))));
    let mut stream = racer.watch().await.unwrap();
    assert_eq!(stream.next().await, Some(Ok(0)));
    timeout(5 * SECOND, cluster.shutdown(reader)).await.expect("it does not wait for the idle pull").unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_timer_is_not_intercepted() {
    let (_cluster, racer, _) = start(builder(), |kind| kind.intercept(needs_tenant)).await;
    racer.start_timer(false).with(TENANT, "acme".into()).await.unwrap();
    becomes(|| racer.count().with(TENANT, "acme".into()), Ok(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_reminder_is_not_intercepted() {
    let (_cluster, racer, _) = start(builder(), |kind| kind.intercept(needs_tenant)).await;
    racer.start_reminder().with(TENANT, "acme".into()).await.unwrap();
    becomes(|| racer.count().with(TENANT, "acme".into()), Ok(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_timer_may_call_a_self_only_method() {
    let (_cluster, racer, _) = start(builder(), |kind| kind).await;
    racer.start_timer(true).await.unwrap();
    becomes(|| racer.count(), Ok(1)).await;
}

#[tokio::test(start_paused = true)]
async fn the_denial_of_a_self_only_method_is_not_stored() {
    let (_cluster, racer, _) = start(builder(), |kind| kind).await;
    failure(racer.secret().once("key").await, ErrorCode::Other("PERMISSION_DENIED".into()));
    assert_eq!(racer.call_secret("key".into()).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_self_only_method_hides_its_stored_reply() {
    let (_cluster, racer, _) = start(builder(), |kind| kind).await;
    racer.call_secret("key".into()).await.unwrap();
    failure(racer.secret().once("key").await, ErrorCode::Other("PERMISSION_DENIED".into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "drill"]
async fn deactivations_on_threads_repeat_no_step_or_update() {
    const STEPS: u64 = 60;
    let begun = Begun::default();
    let mut cluster = builder().kind(begun.kind()).start().await;
    cluster.add_member().await;
    cluster.eventually("all agree", TestCluster::all_agree).await;
    let race = async |name: u32| {
        let racer = RacerClient::new(cluster.member(0).context(), name.to_string());
        racer.start(Plan::Count(STEPS)).once("start").deadline(60 * SECOND).await.unwrap();
        let mut last = 0;
        while last < STEPS {
            let mut stream = racer.watch().deadline(60 * SECOND).await.unwrap();
            let mut end = Some(last + 5);
            while let (true, Ok(count)) = (last < STEPS, stream.next().await.expect("it is never complete")) {
                assert!(count >= last, "{count} after {last}");
                last = count;
                if end.take_if(|end| count >= *end).is_some() || count == STEPS {
                    racer.as_ref().clone().deadline(60 * SECOND).deactivate().await.unwrap();
                }
            }
        }
        becomes(async || racer.log().await.ok(), Some(vec!["end".into()])).await;
        assert_eq!(racer.count().deadline(60 * SECOND).await, Ok(STEPS));
    };
    timeout(120 * SECOND, futures_util::future::join_all((0..8).map(race))).await.unwrap();
    assert_eq!(begun.names().len() as u64, 8 * STEPS);
}
