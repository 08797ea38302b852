//! A node as a ractor actor, and ractor actors as grains.
#![allow(clippy::unwrap_used, clippy::expect_used)] // test helpers may panic

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use gristmill::{
    Answer, ClusterActor, ClusterArguments, ClusterConfig, ClusterContext, ClusterEvent, ClusterMessage,
    DeactivationReason, ErrorCode, GrainContext, GrainError, HostedCall, Kind, MemoryNetwork, NotRunning, Reply,
    RequestError, Shutdown, ShutdownError, StartError, Timing,
};
use gristmill_support::log::{capture_log, take_log};
use gristmill_support::wait::Wait;
use ractor::{Actor, ActorProcessingErr, ActorRef, SpawnErr};
use tokio::sync::Semaphore;
use tokio::time::Instant;

const WAIT: Wait = Wait::up_to(Duration::from_secs(30)).every(Duration::from_millis(2));

const GRACE: Duration = Duration::from_secs(10);

/// Adds to the sum of a [`Hosted`] actor. The reply has the same type.
#[derive(Clone, PartialEq, prost::Message)]
struct Count {
    #[prost(uint64, tag = "1")]
    by: u64,
}

impl prost::Name for Count {
    const NAME: &'static str = "Count";
    const PACKAGE: &'static str = "test";
}

/// The state that the actor shares with its test.
#[derive(Debug, Default)]
struct Shared {
    refuses: AtomicBool,
    running: AtomicUsize,
    waiting: AtomicUsize,
    stopped: AtomicUsize,
}

#[derive(Clone)]
struct Hosted(Arc<Shared>, Arc<Semaphore>);

struct Incoming(HostedCall);

impl From<HostedCall> for Incoming {
    fn from(call: HostedCall) -> Self {
        Self(call)
    }
}

struct Counted {
    sum: u64,
    later: Vec<Answer>,
    context: Arc<GrainContext>,
}

/// Some amounts are commands. 0: panic. 1,000: wait. 2,000: reply with the next call. 3,000: stop. 4,000: fail.
impl Actor for Hosted {
    type Msg = Incoming;
    type State = Counted;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(
        &self,
        _: ActorRef<Incoming>,
        context: Arc<GrainContext>,
    ) -> Result<Counted, ActorProcessingErr> {
        if self.0.refuses.load(Ordering::SeqCst) {
            return Err("told not to start".into());
        }
        self.0.running.fetch_add(1, Ordering::SeqCst);
        Ok(Counted { sum: 0, later: Vec::new(), context })
    }

    async fn handle(
        &self,
        _: ActorRef<Incoming>,
        Incoming(call): Incoming,
        state: &mut Counted,
    ) -> Result<(), ActorProcessingErr> {
        let (count, answer) = call.open(|call, answer| (call.decode::<Count>(), answer));
        let by = match count {
            Ok(Count { by }) => by,
            Err(error) => {
                answer.send(Err(error.into()));
                return Ok(());
            }
        };
        assert!(by > 0, "told to panic");
        match by {
            1_000 => {
                self.0.waiting.fetch_add(1, Ordering::SeqCst);
                self.1.acquire().await.unwrap().forget();
            }
            2_000 => {
                state.later.push(answer);
                return Ok(());
            }
            3_000 => state.context.stop(),
            4_000 => return Err("told to fail".into()),
            _ => {}
        }
        state.sum += by;
        for answer in state.later.drain(..).chain([answer]) {
            answer.send(Reply::message(&Count { by: state.sum }));
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Incoming>, _: &mut Counted) -> Result<(), ActorProcessingErr> {
        self.0.stopped.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

fn config(kind: Option<Kind>) -> ClusterConfig {
    let builder = ClusterConfig::builder("test")
        .listen("a:7")
        .network(Arc::new(MemoryNetwork::new().host("a")))
        .timing(Timing::test());
    match kind {
        Some(kind) => builder.kind(kind),
        None => builder,
    }
    .build()
    .unwrap()
}

async fn count(context: &ClusterContext, by: u64) -> Result<u64, RequestError> {
    context.grain(("hosted", "a")).deadline(Duration::from_secs(30)).request(Count { by }).await.map(|c: Count| c.by)
}

#[tokio::test]
async fn ractor_actors_behave_like_grains() {
    let shared = Arc::new(Shared::default());
    let gate = Arc::new(Semaphore::new(0));
    let hosted = Hosted(Arc::clone(&shared), Arc::clone(&gate));
    let kind = Kind::actor("hosted", move || hosted.clone()).mailbox(NonZeroUsize::new(2).unwrap());
    let (cluster, context) = ClusterActor::start_member(config(Some(kind))).await.unwrap();
    let mut events = context.events();

    assert_eq!(count(&context, 1).await, Ok(1));
    assert_eq!(count(&context, 2).await, Ok(3), "the same activation");
    let refused = context.request::<_, Count>(("hosted", "a"), ()).await.unwrap_err();
    assert!(matches!(refused, RequestError::Rejected(GrainError { code: ErrorCode::Unimplemented, .. })), "{refused}");

    // A reply may be deferred.
    let (later, now) = tokio::join!(count(&context, 2_000), async {
        tokio::task::yield_now().await;
        count(&context, 1).await
    });
    assert_eq!((later, now), (Ok(4), Ok(4)));

    // A stopping actor handles its queued messages, and the next message starts a new activation.
    assert_eq!(count(&context, 3_000).await, Ok(3_004));
    WAIT.until("it has stopped", async || shared.stopped.load(Ordering::SeqCst) == 1).await;
    assert_eq!(count(&context, 5).await, Ok(5));

    // A panic or an error fails the call, and ends only the activation.
    for by in [0, 4_000] {
        assert!(matches!(count(&context, by).await, Err(RequestError::UnknownOutcome { .. })));
    }
    assert_eq!(count(&context, 6).await, Ok(6));
    assert_eq!(shared.running.load(Ordering::SeqCst), 4);

    // The mailbox is bounded: the third message is retried.
    let before = context.metrics().unwrap().retries;
    let waiting: Vec<_> = (0..4)
        .map(|_| {
            let context = context.clone();
            tokio::spawn(async move { count(&context, 1_000).await })
        })
        .collect();
    WAIT.until("the mailbox is full", async || context.metrics().unwrap().retries > before + 2).await;
    gate.add_permits(4);
    let mut sums = Vec::new();
    for waiting in waiting {
        sums.push(waiting.await.unwrap().unwrap());
    }
    sums.sort_unstable();
    assert_eq!(sums, [1_006, 2_006, 3_006, 4_006]);

    // A stuck actor is killed.
    let stuck = tokio::spawn({
        let context = context.clone();
        async move { count(&context, 1_000).await }
    });
    WAIT.until("it takes the message", async || shared.waiting.load(Ordering::SeqCst) == 5).await;
    let shutdown = cluster.shutdown(Shutdown::graceful(Duration::from_millis(200))).await;
    let answer = tokio::time::timeout(Duration::from_secs(10), stuck).await.expect("its caller still waits").unwrap();
    assert!(shutdown.is_err() && answer.is_err(), "{shutdown:?} {answer:?}");

    let mut ends = Vec::new();
    while let Some(event) = events.next().await {
        match event {
            ClusterEvent::ActivationTerminated { reason, .. } => ends.push(reason),
            ClusterEvent::Shutdown | ClusterEvent::ShutdownFailed { .. } => break,
            _ => {}
        }
    }
    assert_eq!(ends[..3], [DeactivationReason::Stopped, DeactivationReason::Panicked, DeactivationReason::Panicked]);
    assert_eq!(ends.len(), 4, "{ends:?}");
}

#[tokio::test]
async fn an_actor_that_does_not_start_is_not_retried() {
    let shared = Arc::new(Shared { refuses: AtomicBool::new(true), ..Shared::default() });
    let hosted = Hosted(Arc::clone(&shared), Arc::new(Semaphore::new(0)));
    let kind = Kind::actor("hosted", move || hosted.clone());
    let (cluster, context) = ClusterActor::start_member(config(Some(kind))).await.unwrap();
    match count(&context, 1).await.unwrap_err() {
        error @ RequestError::NotDelivered { attempts: 1, .. } => {
            assert!(error.to_string().contains("told not to start"), "{error}");
        }
        other => panic!("{other:?}"),
    }
    shared.refuses.store(false, Ordering::SeqCst);
    assert_eq!(count(&context, 1).await, Ok(1));
    cluster.shutdown(Shutdown::graceful(GRACE)).await.unwrap();
}

#[tokio::test]
async fn a_panicking_factory_fails_only_its_activation() {
    let shared = Arc::new(Shared { refuses: AtomicBool::new(true), ..Shared::default() });
    let hosted = Hosted(Arc::clone(&shared), Arc::new(Semaphore::new(0)));
    let panics = Arc::clone(&shared);
    let kind = Kind::actor("hosted", move || {
        assert!(!panics.refuses.swap(false, Ordering::SeqCst), "told to panic");
        hosted.clone()
    });
    let (cluster, context) = ClusterActor::start_member(config(Some(kind))).await.unwrap();
    match count(&context, 1).await.unwrap_err() {
        error @ RequestError::NotDelivered { attempts: 1, .. } => {
            assert!(error.to_string().contains("panicked"), "{error}");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(count(&context, 1).await, Ok(1));
    cluster.shutdown(Shutdown::graceful(GRACE)).await.unwrap();
}

#[test]
fn a_hosted_actor_survives_its_first_callers_runtime() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let home = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let hosted = Hosted(Arc::default(), Arc::new(Semaphore::new(0)));
    let kind = Kind::actor("hosted", move || hosted.clone());
    let (cluster, context) = home.block_on(ClusterActor::start_member(config(Some(kind)))).unwrap();
    assert_eq!(runtime().block_on(count(&context, 1)), Ok(1));
    assert_eq!(runtime().block_on(count(&context, 2)), Ok(3), "the same activation");
    home.block_on(cluster.shutdown(Shutdown::graceful(GRACE))).unwrap();
}

#[tokio::test]
async fn a_node_is_an_ordinary_actor() {
    let (node, ended) = Actor::spawn(None, ClusterActor, ClusterArguments::member(config(None))).await.unwrap();
    let context = ractor::call!(node, ClusterMessage::Context).unwrap();
    assert_eq!(context.topology().members().len(), 1);
    let down = ractor::call!(node, |reply| ClusterMessage::Shutdown(Shutdown::graceful(GRACE), reply)).unwrap();
    assert_eq!(down, Ok(()));
    ended.await.unwrap();
    assert_eq!(context.members().await.unwrap_err(), NotRunning);

    // Stopping the actor also shuts down the node.
    let config = config(None);
    let mut events = config.events();
    let (node, ended) = Actor::spawn(None, ClusterActor, ClusterArguments::member(config)).await.unwrap();
    node.stop(None);
    ended.await.unwrap();
    let mut last = None;
    while let Some(event) = events.next().await {
        last = Some(event);
    }
    assert_eq!(last, Some(ClusterEvent::Shutdown));
}

#[tokio::test]
async fn killing_the_root_aborts_the_node() {
    let config = config(None);
    let mut events = config.events();
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    cluster.actor().kill();
    assert_eq!(cluster.ended().await, Err(ShutdownError::Aborted));
    let deadline = Instant::now() + Duration::from_secs(30);
    while context.members().await != Err(NotRunning) {
        assert!(Instant::now() < deadline, "the system actors are still running");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let mut last = None;
    while let Some(event) = events.next().await {
        last = Some(event);
    }
    assert!(matches!(last, Some(ClusterEvent::ShutdownFailed { .. })), "{last:?}");
}

#[tokio::test]
async fn ended_returns_the_result_of_the_shutdown() {
    let shared = Arc::new(Shared::default());
    let hosted = Hosted(Arc::clone(&shared), Arc::new(Semaphore::new(0)));
    let kind = Kind::actor("hosted", move || hosted.clone());
    let (cluster, context) = ClusterActor::start_member(config(Some(kind))).await.unwrap();
    let call = tokio::spawn(async move { count(&context, 1_000).await });
    WAIT.until("it runs", async || shared.waiting.load(Ordering::SeqCst) == 1).await;
    let how = Shutdown::graceful(Duration::from_millis(50));
    let (ended, down) = tokio::join!(cluster.ended(), async {
        ractor::call!(cluster.actor(), |reply| ClusterMessage::Shutdown(how, reply)).unwrap()
    });
    let cut_off = Err(ShutdownError::CutOff { grains: 1 });
    assert_eq!([ended, down, cluster.shutdown(how).await], [cut_off.clone(), cut_off.clone(), cut_off]);
    assert!(call.await.unwrap().is_err());
}

#[tokio::test]
async fn a_failed_start_fails_the_spawn() {
    let config = ClusterConfig::builder("test")
        .listen("a:7")
        .network(Arc::new(MemoryNetwork::new().host("a")))
        .timing(Timing::test())
        .seeds(["nowhere:1"])
        .build()
        .unwrap();
    match Actor::spawn(None, ClusterActor, ClusterArguments::member(config)).await {
        Err(SpawnErr::StartupFailed(cause)) => {
            assert!(matches!(cause.downcast_ref::<StartError>(), Some(StartError::Join(_))), "{cause}");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn stop_that_cuts_grains_off_says_what_to_do() {
    capture_log();
    for uses_stop in [true, false] {
        let hosted = Hosted(Arc::default(), Arc::new(Semaphore::new(0)));
        let kind = Kind::actor("hosted", move || hosted.clone());
        let (cluster, context) = ClusterActor::start_member(config(Some(kind))).await.unwrap();
        count(&context, 1).await.unwrap();
        if uses_stop {
            cluster.actor().stop_and_wait(None, None).await.unwrap();
        } else {
            cluster.shutdown(Shutdown::immediate()).await.unwrap();
        }
        assert_eq!(take_log().contains("configure on_stop(Shutdown::graceful"), uses_stop);
    }
}

/// The listener is on the control thread, which closes it concurrently with the next start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tcp_port_can_be_bound_right_after_a_kill() {
    let mut address = "127.0.0.1:0".to_owned();
    for _ in 0..20 {
        let config = ClusterConfig::builder("test").listen(address).timing(Timing::test()).build().unwrap();
        let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
        address = context.address().to_string();
        cluster.actor().kill_and_wait(None).await.unwrap();
    }
}

#[cfg(all(feature = "sqlite", feature = "redb"))]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn database_file_can_be_opened_right_after_a_kill() {
    use gristmill::storage::{RedbStorage, SqliteStorage};

    let folder = gristmill_support::folder::Folder::new("restart");
    for file in ["sqlite", "sqlite", "redb", "redb"] {
        let config = ClusterConfig::builder("test").timing(Timing::test());
        let config = match file {
            "sqlite" => config.storage(SqliteStorage::open(folder.0.join(file)).unwrap()),
            _ => config.storage(RedbStorage::open(folder.0.join(file)).unwrap()),
        };
        let (cluster, _context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        cluster.actor().kill_and_wait(None).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn hosted_actor_above_the_budget_warns_once_a_minute() {
    capture_log();
    let hosted = Hosted(Arc::default(), Arc::new(Semaphore::new(0)));
    let config = ClusterConfig::builder("test").listen("a:7").network(Arc::new(MemoryNetwork::new().host("a")));
    let config = config.kind(Kind::actor("hosted", move || hosted.clone())).memory_budget(1);
    let (_cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    assert_eq!(count(&context, 1).await, Ok(1));
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(count(&context, 1).await, Ok(2));
    assert_eq!(take_log().matches("the memory budget is exceeded").count(), 1);
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_secs(30)).await;
        count(&context, 1).await.unwrap();
    }
    assert_eq!(take_log().matches("the memory budget is exceeded").count(), 2);
}
