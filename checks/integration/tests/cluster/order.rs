//! A grain handles the messages of one task in the order in which the task started them.

use std::future::poll_fn;
use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{join_all, maybe_done};
use gristmill::{
    ClusterContext, ErrorCode, GrainContext, GrainError, Kind, MemoryStorage, RequestError, TransportConfig, Turn,
};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use tokio::sync::Notify;
use tokio::time::{Instant, advance, sleep};

/// More than the 30 futures up to which `join_all` polls all of them each time.
const BURST: u64 = 100;

#[gristmill::grain]
trait Log {
    async fn call(&mut self, number: u64) -> Result<(), GrainError>;
    #[call(one_way)]
    async fn tell(&mut self, number: u64);
    /// Blocks the grain until [`Shared::resume`] is notified, then panics.
    async fn block(&mut self) -> Result<(), GrainError>;
    /// Starts a commit.
    async fn write(&mut self, turn: &Turn) -> Result<(), GrainError>;
    /// Sends a burst to another grain.
    async fn relay(&mut self, to: String) -> Result<(), GrainError>;
}

#[derive(Default)]
struct Shared {
    handled: Mutex<Vec<u64>>,
    /// The number of activations that have yet to fail with `UNAVAILABLE`.
    unavailable: AtomicU32,
    resume: Notify,
}

impl Shared {
    fn kind(self: &Arc<Self>) -> Kind {
        let shared = Arc::clone(self);
        Logger::kind(move || Logger { shared: Arc::clone(&shared), cluster: None }).idle_after(None)
    }

    /// Waits for `count` messages, and checks their order.
    async fn expect(&self, cluster: &TestCluster, count: u64) {
        cluster.eventually("all are handled", |_| self.handled.lock().unwrap().len() as u64 >= count).await;
        let handled = std::mem::take(&mut *self.handled.lock().unwrap());
        assert_eq!(handled, (0..count).collect::<Vec<_>>());
    }
}

struct Logger {
    shared: Arc<Shared>,
    cluster: Option<ClusterContext>,
}

impl Log for Logger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.cluster = Some(context.cluster().clone());
        let left = self.shared.unavailable.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        left.map_or(Ok(()), |_| Err(GrainError::new(ErrorCode::Unavailable, "not yet")))
    }

    async fn call(&mut self, number: u64) -> Result<(), GrainError> {
        self.tell(number).await;
        Ok(())
    }

    async fn tell(&mut self, number: u64) {
        self.shared.handled.lock().unwrap().push(number);
    }

    async fn block(&mut self) -> Result<(), GrainError> {
        self.shared.resume.notified().await;
        panic!("told to")
    }

    async fn write(&mut self, turn: &Turn) -> Result<(), GrainError> {
        turn.after(Duration::from_secs(3_600)).send(LogClient::new(turn.cluster(), turn.name()).call(0));
        Ok(())
    }

    async fn relay(&mut self, to: String) -> Result<(), GrainError> {
        let log = LogClient::new(self.cluster.as_ref().unwrap(), to);
        burst(&log, Mix::Both).await;
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Mix {
    Calls,
    OneWay,
    Both,
}

impl Mix {
    const ALL: [Self; 3] = [Self::Calls, Self::OneWay, Self::Both];

    async fn send(self, log: &LogClient, number: u64) {
        match self {
            Self::Calls => log.call(number).await.unwrap(),
            Self::Both if number.is_multiple_of(2) => log.call(number).await.unwrap(),
            Self::OneWay | Self::Both => log.tell(number).await.unwrap(),
        }
    }
}

async fn burst(log: &LogClient, mix: Mix) {
    join_all((0..BURST).map(|number| mix.send(log, number))).await;
}

/// A burst whose thread is preempted twice, which lets all other tasks run: halfway through its first pass over the
/// futures, and after that pass.
async fn preempted_burst(log: &LogClient, mix: Mix) {
    let mut sends: Vec<_> = (0..BURST).map(|number| Box::pin(maybe_done(mix.send(log, number)))).collect();
    for half in sends.chunks_mut(BURST as usize / 2) {
        poll_each(half).await;
        quiesce().await;
    }
    join_all(sends).await;
}

async fn poll_once(future: &mut (impl Future + Unpin)) {
    poll_fn(|context| Poll::Ready(future.poll_unpin(context).is_ready())).await;
}

async fn poll_each(futures: &mut [impl Future + Unpin]) {
    for future in futures {
        poll_once(future).await;
    }
}

/// Returns when no other task can run, since paused time advances only then.
async fn quiesce() {
    sleep(Duration::from_millis(1)).await;
}

/// Two members and a client.
async fn start(transport: TransportConfig) -> (TestCluster, Arc<Shared>) {
    let shared = Arc::new(Shared::default());
    let builder = TestCluster::builder().members(2).kind(shared.kind());
    let mut cluster = builder.configure(move |builder| builder.transport(transport.clone())).start().await;
    assert_eq!(cluster.add_client().await, 2);
    (cluster, shared)
}

/// A client on `node` for the `nth` grain of `owner`.
fn log(cluster: &TestCluster, node: usize, owner: usize, nth: usize) -> LogClient {
    LogClient::new(cluster.member(node).context(), cluster.owned_by(owner, "log").nth(nth).unwrap().identity)
}

#[tokio::test(start_paused = true)]
async fn burst_keeps_order_during_first_lookup() {
    let (cluster, shared) = start(TransportConfig::test()).await;
    let mut nth = 0..;
    for (node, owner) in [(0, 0), (0, 1), (2, 0), (2, 1)] {
        for mix in Mix::ALL {
            preempted_burst(&log(&cluster, node, owner, nth.next().unwrap()), mix).await;
            shared.expect(&cluster, BURST).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn first_bursts_keep_order_on_many_threads() {
    let shared = Arc::new(Shared::default());
    let mut cluster = TestCluster::builder().kind(shared.kind()).start().await;
    let client = cluster.add_client().await;
    for round in 0..300 {
        let context = cluster.member([0, client][round % 2]).context();
        burst(&LogClient::new(context, round.to_string()), Mix::ALL[round % 3]).await;
        shared.expect(&cluster, BURST).await;
    }
}

#[tokio::test(start_paused = true)]
async fn burst_keeps_order_while_connecting() {
    let (cluster, shared) = start(TransportConfig::test()).await;
    for node in [0, 2] {
        let log = log(&cluster, node, 1, 0);
        log.call(0).await.unwrap();
        shared.expect(&cluster, 1).await;
        for mix in Mix::ALL {
            cluster.network().reset();
            quiesce().await;
            preempted_burst(&log, mix).await;
            shared.expect(&cluster, BURST).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn burst_keeps_order_when_lookup_is_retried() {
    let (cluster, shared) = start(TransportConfig::test()).await;
    for (nth, (node, owner)) in [(0, 0), (0, 1), (2, 1)].into_iter().enumerate() {
        shared.unavailable.store(3, Ordering::SeqCst);
        burst(&log(&cluster, node, owner, nth), Mix::OneWay).await;
        shared.expect(&cluster, BURST).await;
    }
}

#[tokio::test(start_paused = true)]
async fn burst_keeps_order_on_a_full_connection() {
    let defaults = TransportConfig::test;
    for transport in [TransportConfig { window: 8, ..defaults() }, TransportConfig { queue_frames: 8, ..defaults() }] {
        let (cluster, shared) = start(transport).await;
        let log = log(&cluster, 2, 1, 0);
        log.call(0).await.unwrap();
        shared.expect(&cluster, 1).await;
        for mix in Mix::ALL {
            burst(&log, mix).await;
            shared.expect(&cluster, BURST).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn burst_keeps_order_at_a_full_mailbox() {
    let shared = Arc::new(Shared::default());
    let cluster = TestCluster::builder().kind(shared.kind().mailbox(NonZeroUsize::new(8).unwrap())).start().await;
    let log = log(&cluster, 0, 0, 0);
    log.call(0).await.unwrap();
    shared.expect(&cluster, 1).await;
    burst(&log, Mix::OneWay).await;
    shared.expect(&cluster, BURST).await;
}

#[tokio::test(start_paused = true)]
async fn calls_to_a_stopped_activation_keep_order() {
    let (cluster, shared) = start(TransportConfig::test()).await;
    let log = log(&cluster, 2, 0, 0);
    log.call(0).await.unwrap();
    shared.expect(&cluster, 1).await;
    for (is_preempted, clock_advances) in [(false, true), (true, true), (false, false), (true, false)] {
        // A client is not notified of the deactivation.
        log.grain().deactivate().await.unwrap();
        quiesce().await;
        let mut calls: Vec<_> = (0..BURST).map(|number| Box::pin(maybe_done(Mix::Calls.send(&log, number)))).collect();
        for call in &mut calls {
            poll_once(call).await;
            if clock_advances {
                advance(Duration::from_micros(1)).await;
            }
        }
        quiesce().await;
        // The rejections arrived while the task was halfway through a pass over its futures.
        let (first, second) = calls.split_at_mut(BURST as usize / 2);
        poll_each(second).await;
        if is_preempted {
            quiesce().await;
        }
        poll_each(first).await;
        quiesce().await;
        poll_each(second).await;
        join_all(calls).await;
        shared.expect(&cluster, BURST).await;
    }
}

#[tokio::test(start_paused = true)]
async fn burst_keeps_order_behind_pending_commits() {
    let shared = Arc::new(Shared::default());
    let storage = FaultyStorage::new(MemoryStorage::new());
    storage.before(async |operation| {
        if let StorageOperation::Commit(_) = operation {
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    });
    let builder = TestCluster::builder().kind(shared.kind());
    let cluster = builder.configure(move |builder| builder.storage(storage.clone())).start().await;
    let [sender, receiver] = ["sender", "receiver"].map(|name| LogClient::new(cluster.member(0).context(), name));
    let meanwhile = async {
        sleep(Duration::from_millis(50)).await;
        // The burst waits for the commit, and does not delay the calls of other tasks.
        let begun = Instant::now();
        receiver.call(0).await.unwrap();
        assert_eq!(begun.elapsed(), Duration::ZERO);
        shared.expect(&cluster, 1).await;
    };
    let (written, relayed, ()) = tokio::join!(sender.write(), sender.relay("receiver".into()), meanwhile);
    assert_eq!((written, relayed), (Ok(()), Ok(())));
    shared.expect(&cluster, BURST).await;
}

#[tokio::test(start_paused = true)]
async fn unpolled_call_does_not_block_later_ones() {
    let (cluster, shared) = start(TransportConfig::test()).await;
    let log = log(&cluster, 0, 1, 0);
    let mut first = Box::pin(Mix::Calls.send(&log, 0));
    poll_once(&mut first).await;
    log.call(1).await.unwrap();
    shared.expect(&cluster, 2).await;
}

#[tokio::test(start_paused = true)]
async fn queued_calls_expire_or_are_cancelled_unsent() {
    let (cluster, shared) = start(TransportConfig::test()).await;
    let log = log(&cluster, 2, 1, 0);
    cluster.partition([2], [1]);
    let mut sends = [9, 0, 9].map(|number| Box::pin(Mix::Calls.send(&log, number)));
    poll_each(&mut sends).await;
    quiesce().await;
    let [first, second, third] = sends;
    drop((first, third));
    let begun = Instant::now();
    let timeout = Duration::from_millis(10);
    let expired = log.clone().deadline(timeout).call(9).await;
    assert!(matches!(expired, Err(RequestError::NotDelivered { .. })), "{expired:?}");
    assert_eq!(begun.elapsed(), timeout);
    cluster.heal();
    second.await;
    log.call(1).await.unwrap();
    shared.expect(&cluster, 2).await;
}

/// Starts a member that takes over all grains, and waits until all nodes know it.
async fn move_grain(cluster: &mut TestCluster, log: &LogClient) -> usize {
    let new = cluster.add_member_with(|builder| builder.weight(NonZeroU32::MAX)).await;
    cluster.eventually("all agree", TestCluster::all_agree).await;
    assert_eq!(cluster.member(new).context().owner(log.grain().identity()).unwrap().id, cluster.member(new).id());
    new
}

/// A grain that has moved from member 0 to the returned member, and a client whose cache still points to member 0.
async fn moved_grain() -> (TestCluster, Arc<Shared>, LogClient, usize) {
    let (mut cluster, shared) = start(TransportConfig::test()).await;
    let log = log(&cluster, 2, 0, 0);
    log.call(0).await.unwrap();
    let new = move_grain(&mut cluster, &log).await;
    LogClient::new(cluster.member(0).context(), &log.grain().identity().identity).call(1).await.unwrap();
    shared.expect(&cluster, 2).await;
    (cluster, shared, log, new)
}

/// Delays the traffic from member 0 to member `to`.
async fn delay_forwarding(cluster: &TestCluster, to: usize, by: Duration) {
    cluster.network().cut(cluster.member(0).host(), cluster.member(to).host());
    sleep(by).await;
    cluster.heal();
}

#[tokio::test(start_paused = true)]
async fn call_follows_messages_forwarded_after_a_move() {
    let (cluster, shared, log, new) = moved_grain().await;
    let send = async {
        log.tell(0).await.unwrap();
        log.tell(1).await.unwrap();
        log.call(2).await.unwrap();
    };
    tokio::join!(delay_forwarding(&cluster, new, Duration::from_millis(30)), send);
    shared.expect(&cluster, 3).await;
}

#[tokio::test(start_paused = true)]
async fn one_way_messages_keep_order_across_a_move() {
    let (cluster, shared, log, new) = moved_grain().await;
    let context = cluster.member(2).context();
    let send = async {
        for number in 0..10 {
            // The order does not depend on using the same reference.
            LogClient::new(context, &log.grain().identity().identity).tell(number).await.unwrap();
            quiesce().await;
        }
    };
    tokio::join!(delay_forwarding(&cluster, new, Duration::from_millis(30)), send);
    shared.expect(&cluster, 10).await;
}

#[tokio::test(start_paused = true)]
async fn call_follows_messages_left_on_its_own_member() {
    let (mut cluster, shared) = start(TransportConfig::test()).await;
    let log = log(&cluster, 0, 0, 0);
    let mut blocked = Box::pin(async { log.block().await });
    poll_once(&mut blocked).await;
    quiesce().await;
    log.tell(0).await.unwrap();
    move_grain(&mut cluster, &log).await;
    let later = log.clone();
    let call = tokio::spawn(async move { later.call(1).await });
    // The call waits for the new activation before the old one returns the message.
    sleep(Duration::from_millis(100)).await;
    shared.resume.notify_one();
    call.await.unwrap().unwrap();
    shared.expect(&cluster, 2).await;
}

#[tokio::test(start_paused = true)]
async fn call_follows_messages_forwarded_by_a_leaving_member() {
    let (mut cluster, shared, log, new) = moved_grain().await;
    let network = cluster.network().clone();
    network.cut(cluster.member(0).host(), cluster.member(new).host());
    log.tell(0).await.unwrap();
    quiesce().await;
    let heal = async {
        sleep(Duration::from_millis(400)).await;
        network.heal();
    };
    let (left, called, ()) = tokio::join!(cluster.shutdown(0), log.call(1), heal);
    assert_eq!((left, called), (Ok(()), Ok(())));
    shared.expect(&cluster, 2).await;
}

#[tokio::test(start_paused = true)]
async fn unreachable_former_member_delays_calls_only_once() {
    let (cluster, shared, log, _) = moved_grain().await;
    log.tell(0).await.unwrap();
    shared.expect(&cluster, 1).await;
    cluster.partition([2], [0]);
    let begun = Instant::now();
    let impatient = log.clone().deadline(Duration::from_millis(100));
    while impatient.call(0).await.is_err() {
        assert!(begun.elapsed() < Duration::from_secs(3), "half of the request timeout has passed");
    }
    let begun = Instant::now();
    log.call(1).await.unwrap();
    assert_eq!(begun.elapsed(), Duration::ZERO);
    shared.expect(&cluster, 2).await;
}
