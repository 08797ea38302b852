//! A first call with an idempotency key goes to the owner without a lookup. Order and errors are those of any call.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::poll;
use gristmill::calls::{Undelivered, Unresolved};
use gristmill::network::TransportConfig;
use gristmill::storage::{GrainStorage as _, MemoryStorage, Record, StorageError};
use gristmill::{CallError, ClusterActor, ClusterConfig, ClusterConfigBuilder, Kind, RequestError, Timing};
use gristmill_support::wait::{TIMEOUT, eventually};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use tokio::runtime::Builder;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::tolerant_timing;

const NAME: &str = "alice";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const WINDOW: usize = 256;

#[derive(Default)]
struct Gate {
    entered: Notify,
    opened: Notify,
}

#[gristmill::value]
#[derive(Default, Clone)]
struct Log(Vec<u32>);

#[gristmill::grain]
impl Log {
    fn push(&mut self, entry: u32) -> Vec<u32> {
        self.0.push(entry);
        self.0.clone()
    }

    async fn push_when_open(&mut self, entry: u32, gate: &Arc<Gate>) -> Vec<u32> {
        gate.entered.notify_one();
        gate.opened.notified().await;
        self.push(entry)
    }

    fn open(&self, gate: &Arc<Gate>) {
        gate.opened.notify_one();
    }

    fn push_all(&mut self, entries: Vec<u32>) {
        self.0.extend(entries);
    }

    fn text(&mut self, length: usize) -> String {
        "x".repeat(length)
    }
}

/// A member, and a client that is connected to it but has not called the grain.
struct Setup {
    cluster: TestCluster,
    storage: FaultyStorage,
    gate: Arc<Gate>,
    log: LogClient,
}

impl Setup {
    async fn start() -> Self {
        let storage = FaultyStorage::new(MemoryStorage::new());
        let gate = Arc::<Gate>::default();
        let shared = storage.clone();
        let builder = TestCluster::builder().timing(Timing::lan()).kind(Kind::with::<Log>(Arc::clone(&gate)));
        let configure = move |config: ClusterConfigBuilder| {
            let transport = TransportConfig { window: WINDOW, ..TransportConfig::lan() };
            config.storage(shared.clone()).request_timeout(REQUEST_TIMEOUT).transport(transport)
        };
        let mut cluster = builder.configure(configure).start().await;
        let client = cluster.add_client().await;
        let context = cluster.member(client).context();
        LogClient::new(context, "bob").push(0).await.unwrap();
        let log = LogClient::new(context, NAME);
        Self { cluster, storage, gate, log }
    }

    /// Counts the loads of the grain, and fails the first ones.
    fn fail_loads(&self, failures: usize) -> Arc<AtomicUsize> {
        let loads = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&loads);
        self.storage.before(move |operation| {
            let fails = is_load(&operation) && counted.fetch_add(1, SeqCst) < failures;
            ready(if fails { Err(StorageError::Unavailable("injected".into())) } else { Ok(()) })
        });
        loads
    }

    /// Makes each load of the grain enter the gate, and wait for a permit.
    fn hold_loads(&self) -> Arc<Semaphore> {
        let permits = Arc::new(Semaphore::new(0));
        let awaited = Arc::clone(&permits);
        let gate = Arc::clone(&self.gate);
        self.storage.before(move |operation| {
            let awaited = Arc::clone(&awaited);
            let gate = Arc::clone(&gate);
            async move {
                if is_load(&operation) {
                    gate.entered.notify_one();
                    drop(awaited.acquire().await);
                }
                Ok(())
            }
        });
        permits
    }

    /// A client does not learn of a deactivation, so its next call is retried if it has cached the activation.
    async fn has_cached_the_grain(&self) -> bool {
        let member = self.cluster.member(0).context();
        member.grain(("log", NAME)).deactivate().await.unwrap();
        eventually("the grain has ended", async || member.metrics().unwrap().activations == 1).await;
        self.log.push(1).await.unwrap();
        self.cluster.member(1).context().metrics().unwrap().retries == 1
    }

    /// Only the odd entries have a key.
    async fn push_at_once(&self, entries: &[u32]) -> Vec<u32> {
        let push = |entry: &u32| {
            let request = self.log.push(*entry);
            if entry % 2 == 1 { request.once(entry.to_string()) } else { request }
        };
        try_join_all(entries.iter().map(push)).await.unwrap().pop().unwrap()
    }
}

fn is_load(operation: &StorageOperation) -> bool {
    matches!(operation, StorageOperation::Load(grain) if grain.identity == NAME)
}

#[tokio::test(start_paused = true)]
async fn reply_tells_the_caller_where_the_grain_is() {
    let setup = Setup::start().await;
    assert_eq!(setup.log.text(1).once("a").await.unwrap(), "x");
    assert!(setup.has_cached_the_grain().await);
}

#[tokio::test(start_paused = true)]
async fn long_reply_arrives_without_the_location() {
    let setup = Setup::start().await;
    assert_eq!(setup.log.text(100_000).once("a").await.unwrap().len(), 100_000);
    assert!(!setup.has_cached_the_grain().await);
}

#[tokio::test(start_paused = true)]
async fn later_message_does_not_wait_for_the_reply() {
    for load_time in [Duration::ZERO, 2 * REQUEST_TIMEOUT] {
        let setup = Setup::start().await;
        let permits = setup.hold_loads();
        let load = async {
            sleep(load_time).await;
            permits.add_permits(1);
        };
        let push = setup.log.push_when_open(1).once("a").deadline(TIMEOUT);
        let results = tokio::join!(push, setup.log.open().deadline(TIMEOUT), load);
        assert_eq!(results, (Ok(vec![1]), Ok(()), ()));
    }
}

#[tokio::test(start_paused = true)]
async fn read_reaches_a_grain_that_drains_during_its_first_call() {
    let setup = Setup::start().await;
    let open = async {
        setup.gate.entered.notified().await;
        setup.cluster.member(0).context().grain(("log", NAME)).deactivate().await.unwrap();
        setup.log.open().await
    };
    let results = tokio::join!(setup.log.push_when_open(1).once("a"), open);
    assert_eq!(results, (Ok(vec![1]), Ok(())));
}

#[tokio::test(start_paused = true)]
async fn slow_activations_leave_room_for_other_calls() {
    let setup = Setup::start().await;
    let _permits = setup.hold_loads();
    let context = setup.cluster.member(1).context();
    let _calls: JoinSet<_> = (0..2 * WINDOW).map(|key| setup.log.push(1).once(key.to_string())).collect();
    sleep(REQUEST_TIMEOUT / 10).await;
    assert_eq!(LogClient::new(context, "bob").open().deadline(REQUEST_TIMEOUT / 10).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn order_survives_activations_that_fail() {
    for failures in 0..4 {
        let setup = Setup::start().await;
        let loads = setup.fail_loads(failures);
        assert_eq!(setup.push_at_once(&[1, 2, 3, 5, 6]).await, [1, 2, 3, 5, 6]);
        assert_eq!(loads.load(SeqCst), failures + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn order_survives_a_refusal_during_a_deactivation() {
    let setup = Setup::start().await;
    let local = LogClient::new(setup.cluster.member(0).context(), NAME);
    let running = tokio::spawn(local.push_when_open(0));
    setup.gate.entered.notified().await;
    local.as_ref().deactivate().await.unwrap();

    let open_later = async {
        sleep(Duration::from_secs(1)).await;
        setup.gate.opened.notify_one();
    };
    let (log, ()) = tokio::join!(setup.push_at_once(&[1, 2, 3, 4]), open_later);
    assert_eq!(log, [0, 1, 2, 3, 4]);
    assert_eq!(running.await.unwrap(), Ok(vec![0]));
}

#[tokio::test(start_paused = true)]
async fn order_survives_the_crash_of_the_owner() {
    let mut setup = Setup::start().await;
    let permits = setup.hold_loads();
    let log = setup.log.clone();
    let pushed = tokio::spawn(async move { tokio::join!(log.push(1).once("a"), log.push(2), log.push(3).once("b")) });
    setup.gate.entered.notified().await;

    setup.cluster.crash(0).await;
    permits.add_permits(1);
    setup.cluster.restart(0).await;
    assert_eq!(pushed.await.unwrap(), (Ok(vec![1]), Ok(vec![1, 2]), Ok(vec![1, 2, 3])));
}

#[tokio::test(start_paused = true)]
async fn failed_activation_is_reported_with_its_cause() {
    let setup = Setup::start().await;
    let record = Record { version: 1, schema: 1, data: "{".into() };
    setup.storage.replace(&("log", NAME).into(), None, Some(record)).await.unwrap();
    let loads = setup.fail_loads(0);

    let with_key = setup.log.push(1).once("a").await;
    let Err(CallError::Failed(RequestError::NotDelivered { reason, .. })) = &with_key else { panic!("{with_key:?}") };
    assert!(
        matches!(reason, Undelivered::Unresolved(Unresolved::ActivationFailed(why)) if why.contains("stored state"))
    );
    let loads_with_key = loads.swap(0, SeqCst);
    assert_eq!(setup.log.push(1).await, with_key);
    assert_eq!(loads.load(SeqCst), loads_with_key);
}

#[tokio::test(start_paused = true)]
async fn call_in_the_mailbox_is_not_reported_as_undelivered() {
    let setup = Setup::start().await;
    let _permits = setup.hold_loads();
    let timeout = Duration::from_secs(1);
    let timed_out = setup.log.push(1).once("a").deadline(timeout).await;
    assert_eq!(timed_out, Err(RequestError::DeadlineExceeded { after: timeout }.into()));

    let too_long = setup.log.push_all(vec![1; 10_000]).once("b").deadline(timeout).await;
    assert!(matches!(too_long, Err(CallError::Failed(RequestError::NotDelivered { .. }))), "it waits for a lookup");
}

#[test]
fn call_may_have_run_if_the_runtime_of_its_node_ends() {
    let runtime = || Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let gate = Arc::<Gate>::default();
    let kind = Kind::with::<Log>(Arc::clone(&gate));
    let config = || ClusterConfig::builder("logs").timing(tolerant_timing()).request_timeout(TIMEOUT);
    let application = runtime();
    let member = ClusterActor::start_member(config().storage(MemoryStorage::new()).kind(kind).build().unwrap());
    let (_member, member) = application.block_on(member).unwrap();
    let own = runtime();
    let client = ClusterActor::start_client(config().seeds([member.address().clone()]).build().unwrap());
    let (_client, context) = own.block_on(client).unwrap();
    application.block_on(LogClient::new(&context, "bob").push(0)).unwrap();

    let call = application.spawn(LogClient::new(&context, NAME).push_when_open(1).once("a"));
    application.block_on(gate.entered.notified());
    drop(own);
    let result = application.block_on(call).unwrap();
    assert!(matches!(&result, Err(CallError::Failed(error)) if error.may_have_run()), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn dropped_call_is_skipped_and_blocks_nothing() {
    let setup = Setup::start().await;
    let permits = setup.hold_loads();
    {
        let mut dropped = pin!(setup.log.push(1).once("a"));
        assert!(poll!(&mut dropped).is_pending());
        setup.gate.entered.notified().await;
    }
    let release_later = async {
        sleep(Duration::from_secs(1)).await;
        permits.add_permits(1);
    };
    assert_eq!(tokio::join!(setup.log.push(2), release_later).0, Ok(vec![2]));
}
