//! Calls between two nodes, and their clean-up.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use gristmill_messages::ClusterIdentity;
use gristmill_transport::{Connection, Lane, MemoryNetwork};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::node::Node;
use crate::{
    Call, Cluster, ClusterActor, ClusterConfig, ClusterContext, ErrorCode, Grain, GrainContext, GrainError, Kind,
    Reply, RequestError, Shutdown, Timing,
};

const LONG: Duration = Duration::from_secs(60);

/// Acquires one permit for each message except a `bool`, and one during activation if `held` is set. Replies to a
/// `String` with a message that exceeds the frame size.
struct Gated {
    gate: Arc<Semaphore>,
    held: bool,
}

impl Grain for Gated {
    async fn on_activate(&mut self, _: &GrainContext) -> Result<(), GrainError> {
        if self.held {
            self.gate.acquire().await.map_err(GrainError::internal)?.forget();
        }
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        if !call.is::<bool>() {
            self.gate.acquire().await.map_err(GrainError::internal)?.forget();
        }
        if call.is::<String>() { Reply::message(&vec![0_u8; 17 << 20]) } else { Reply::empty() }
    }
}

struct Pair {
    nodes: [(Cluster, ClusterContext); 2],
    gate: Arc<Semaphore>,
}

impl Pair {
    async fn start() -> Self {
        let network = MemoryNetwork::new();
        let gate = Arc::new(Semaphore::new(0));
        let start = async |host: &str, seeds: &[&str]| {
            let kind = |name: &str, held: bool| {
                let gate = Arc::clone(&gate);
                Kind::new(name, move || Gated { gate: Arc::clone(&gate), held })
            };
            let config = ClusterConfig::builder("test")
                .listen(format!("{host}:7"))
                .seeds(seeds.iter().copied())
                .network(Arc::new(network.host(host)))
                .timing(Timing::test())
                .kind(kind("gated", false))
                .kind(kind("held", true));
            ClusterActor::start_member(config.build().unwrap()).await.unwrap()
        };
        let nodes = [start("a", &[]).await, start("b", &["a:7"]).await];
        let pair = Self { nodes, gate };
        pair.until(|pair| pair.nodes.iter().all(|(_, context)| context.topology().members().len() == 2)).await;
        pair
    }

    async fn until(&self, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !condition(self) {
            assert!(Instant::now() < deadline, "timed out");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    const fn caller(&self) -> &ClusterContext {
        &self.nodes[0].1
    }

    fn node(&self, at: usize) -> &Node {
        self.nodes[at].1.current_node()
    }

    fn owned_by<'a>(&'a self, at: usize, kind: &'a str) -> impl Iterator<Item = ClusterIdentity> + 'a {
        let owner = self.nodes[at].1.id();
        let identities = (0..1_000).map(move |number| ClusterIdentity::new(kind, number.to_string()));
        identities.filter(move |identity| self.caller().owner(identity).unwrap().id == owner)
    }

    /// The caller's data connection to the other node, once there is one.
    fn connection(&self) -> Option<Arc<Connection>> {
        self.node(0).peers.known(self.nodes[1].1.id())?.connected(Lane::Data)
    }

    /// The number of calls in flight to the other node.
    fn pending(&self) -> usize {
        self.connection().map_or(0, |connection| connection.pending_calls())
    }

    async fn stop(self) {
        self.gate.add_permits(Semaphore::MAX_PERMITS / 2);
        for (cluster, _) in self.nodes {
            cluster.shutdown(Shutdown::graceful(LONG)).await.unwrap();
        }
    }
}

// proves VA-3.3
#[tokio::test]
async fn expired_and_dropped_calls_leave_nothing_pending() {
    let pair = Pair::start().await;
    let mut grains = pair.owned_by(1, "gated").map(|identity| pair.caller().grain(&identity).deadline(LONG));
    let grain = grains.next().unwrap();
    let other = grains.next().unwrap();
    let call = || {
        let grain = grain.clone();
        tokio::spawn(async move { grain.request::<_, ()>(()).await })
    };
    let dropped = [call(), call(), call()];
    pair.until(|pair| pair.pending() == 3).await;
    dropped.iter().for_each(tokio::task::JoinHandle::abort);
    pair.until(|pair| pair.pending() == 0).await;

    let short = Duration::from_millis(50);
    let expired = grain.clone().deadline(short).request::<_, ()>(()).await;
    assert_eq!(expired, Err(RequestError::DeadlineExceeded { after: short }));
    assert_eq!(pair.pending(), 0);

    // This call follows on the same connection, so its reply shows that the owner has received all of the above.
    other.request::<_, ()>(true).await.unwrap();
    // The grain is still running the first call. The others never run, so two permits are enough.
    pair.gate.add_permits(2);
    call().await.unwrap().unwrap();
    pair.until(|pair| pair.gate.available_permits() == 0).await;
    drop(grains);
    pair.stop().await;
}

#[tokio::test]
async fn oversized_reply_is_not_retried() {
    let pair = Pair::start().await;
    let grain = pair.caller().grain(pair.owned_by(1, "gated").next().unwrap()).deadline(LONG).idempotent();
    pair.gate.add_permits(2);
    let Err(RequestError::Rejected(error)) = grain.request::<_, Vec<u8>>(String::from("a long answer")).await else {
        panic!("it was not rejected");
    };
    assert_eq!((error.code, pair.gate.available_permits()), (ErrorCode::ReplyTooLarge, 1), "{}", error.message);
    pair.stop().await;
}

#[tokio::test(start_paused = true)]
async fn hanging_grain_can_be_deactivated() {
    let pair = Pair::start().await;
    for owner in [0, 1] {
        let grain = pair.caller().grain(pair.owned_by(owner, "gated").next().unwrap()).deadline(LONG);
        grain.deactivate().await.unwrap();
        let hanging = tokio::spawn({
            let grain = grain.clone();
            async move { grain.request::<_, ()>(()).await }
        });
        // A deactivation that arrives before the call has started does not end it.
        while !hanging.is_finished() {
            tokio::time::sleep(Duration::from_secs(1)).await;
            grain.deactivate().await.unwrap();
        }
        assert!(matches!(hanging.await.unwrap(), Err(RequestError::UnknownOutcome { .. })));
        grain.request::<_, ()>(true).await.unwrap();
    }
    pair.stop().await;
}

/// Forwards a call to the next grain. The last grain returns the trace context and deadline that it received.
struct Chain;

impl Grain for Chain {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let left: u64 = context.identity().identity.parse().map_err(GrainError::internal)?;
        let reply: String = match (left.checked_sub(1), call.decode::<String>()?.as_str()) {
            (Some(next), _) => context.cluster().request(("chain", next.to_string()), call.decode::<String>()?).await?,
            (None, "retry") if call.time_left() > Some(LONG - Duration::from_millis(200)) => {
                return Err(GrainError::new(ErrorCode::Unavailable, "not yet"));
            }
            (None, "wrong kind") => context.cluster().request(("unknown", "a"), ()).await?,
            (None, _) => format!("{} {}", call.traceparent().unwrap_or("-"), call.time_left() > Some(LONG / 2)),
        };
        Reply::message(&reply)
    }
}

#[tokio::test(start_paused = true)]
async fn nested_calls_inherit_deadline_and_trace() {
    let kind = Kind::new("chain", || Chain);
    let network = Arc::new(MemoryNetwork::new().host("a"));
    let config = ClusterConfig::builder("test").listen("a:7").network(network).timing(Timing::test()).kind(kind);
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let grain = context.grain(("chain", "2")).deadline(LONG).traceparent("00-1-2-01");
    let ask = async |text: &str| grain.request::<_, String>(text.to_owned()).await;
    assert_eq!(ask("").await.unwrap(), "00-1-2-01 true");
    assert_eq!(ask("retry").await.unwrap(), "00-1-2-01 true", "the call was retried until it succeeded");
    let code = |answer: Result<String, RequestError>| match answer {
        Err(RequestError::Rejected(error)) => error.code,
        other => panic!("{other:?}"),
    };
    assert_eq!(code(ask("wrong kind").await), ErrorCode::Aborted);
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
}

/// Panics before it returns a future.
struct Hasty;

impl Grain for Hasty {
    fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> impl Future<Output = Result<Reply, GrainError>> + Send {
        assert!(LONG.is_zero(), "at once");
        async { Reply::empty() }
    }
}

#[tokio::test]
async fn a_panic_before_the_first_await_is_caught() {
    let network = Arc::new(MemoryNetwork::new().host("a"));
    let kind = Kind::new("hasty", || Hasty);
    let config = ClusterConfig::builder("test").listen("a:7").network(network).timing(Timing::test()).kind(kind);
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let answer = context.request::<_, ()>(("hasty", "a"), ()).await;
    assert!(matches!(answer, Err(RequestError::Rejected(GrainError { code: ErrorCode::Panicked, .. }))), "{answer:?}");
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
}

/// Its activation calls the grain with the next number.
struct Link(Arc<AtomicU64>);

const LINKS: u64 = 2_000;

impl Grain for Link {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let next = context.identity().identity.parse::<u64>().map_err(GrainError::internal)? + 1;
        if next < LINKS {
            let next = context.cluster().grain(("link", next.to_string())).deadline(LONG);
            next.notify(()).await.map_err(GrainError::internal)?;
        }
        Ok(())
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

#[tokio::test]
async fn thousands_of_grains_may_activate_each_other() {
    let activated = Arc::new(AtomicU64::new(0));
    let links = Arc::clone(&activated);
    let kind = Kind::new("link", move || Link(Arc::clone(&links)));
    let network = Arc::new(MemoryNetwork::new().host("a"));
    let config = ClusterConfig::builder("test").listen("a:7").network(network).timing(Timing::test()).kind(kind);
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    // On a busy machine the first activations time out, but the later ones do not.
    drop(context.grain(("link", "0")).deadline(LONG).notify(()).await);
    let deadline = Instant::now() + LONG;
    while activated.load(Ordering::Relaxed) < LINKS {
        assert!(Instant::now() < deadline, "{activated:?} of {LINKS}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    cluster.shutdown(Shutdown::graceful(LONG)).await.unwrap();
}

#[tokio::test]
async fn dropped_callers_do_not_fill_the_queue_for_an_activation() {
    const CALLS: usize = 10_000;
    for owner in [0, 1] {
        let pair = Pair::start().await;
        let grain = pair.caller().grain(pair.owned_by(owner, "held").next().unwrap());
        for _ in 0..CALLS {
            let mut call = Box::pin(grain.request::<_, ()>(true));
            assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            // Yield to reset the task's cooperative scheduling budget.
            tokio::task::yield_now().await;
        }
        let short = Duration::from_millis(200);
        let outcome = grain.clone().deadline(short).request::<_, ()>(true).await;
        assert!(matches!(outcome, Err(RequestError::NotDelivered { .. })), "{outcome:?}");
        drop(grain);
        pair.stop().await;
    }
}
