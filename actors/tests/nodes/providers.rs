//! How a node treats its discovery provider. The contract suite for providers is in `gristmill-testkit`.
#![allow(clippy::unwrap_used, clippy::expect_used)] // test helpers may panic

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, ClusterProvider, Discovery,
    MemoryNetwork, MemoryProvider, ProviderError, ProviderFuture, Shutdown, StartError, Timing,
};
use gristmill_support::wait::Wait;
use tokio::time::Instant;

const WAIT: Wait = Wait::up_to(Duration::from_secs(30)).every(Duration::from_millis(2));

const GRACE: Duration = Duration::from_secs(10);

fn config(network: &MemoryNetwork, host: &str) -> ClusterConfigBuilder {
    ClusterConfig::builder("test")
        .listen(format!("{host}:7"))
        .network(Arc::new(network.host(host)))
        .timing(Timing::test())
}

async fn start(builder: ClusterConfigBuilder) -> (Cluster, ClusterContext) {
    ClusterActor::start_member(builder.build().unwrap()).await.unwrap()
}

async fn await_members(contexts: &[&ClusterContext], members: usize) {
    let topologies = async || contexts.iter().map(|context| context.topology()).collect::<Vec<_>>();
    WAIT.value(topologies, |all| all.iter().all(|topology| topology.members().len() == members)).await;
}

// proves CX-3.2
#[tokio::test]
async fn one_provider_serves_one_node_at_a_time() {
    let network = MemoryNetwork::new();
    let provider = MemoryProvider::new();
    let (running, _) = start(config(&network, "a").provider(provider.clone())).await;
    let second = ClusterActor::start_member(config(&network, "b").provider(provider.clone()).build().unwrap()).await;
    assert!(matches!(second, Err(StartError::Provider(ProviderError::AlreadyRunning))), "{second:?}");
    running.shutdown(Shutdown::immediate()).await.unwrap();
}

#[tokio::test]
async fn a_second_start_leaves_the_first_node_registered() {
    let network = MemoryNetwork::new();
    let provider = MemoryProvider::new();
    let (a, _) = start(config(&network, "a").provider(provider.clone())).await;
    ClusterActor::start_member(config(&network, "b").provider(provider.clone()).build().unwrap()).await.unwrap_err();
    let (c, at_c) = start(config(&network, "c").provider(provider.node())).await;
    assert_eq!(at_c.topology().members().len(), 2);
    for node in [c, a] {
        node.shutdown(Shutdown::immediate()).await.unwrap();
    }
}

/// Its shutdown never completes, as if its registry did not respond.
#[derive(Debug)]
struct Hanging {
    start: Result<(), ProviderError>,
}

impl ClusterProvider for Hanging {
    fn start_client(&self, discovery: Discovery) -> ProviderFuture<'_> {
        discovery.report(Vec::new());
        Box::pin(async { self.start.clone() })
    }

    fn shutdown(&self, _: bool) -> ProviderFuture<'_> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_provider_does_not_fail_the_shutdown() {
    let (node, _) = start(config(&MemoryNetwork::new(), "a").provider(Hanging { start: Ok(()) })).await;
    node.shutdown(Shutdown::graceful(GRACE)).await.unwrap();
}

// proves CX-3.2
#[tokio::test(start_paused = true)]
async fn a_failed_start_returns_even_if_the_provider_hangs() {
    let provider = Hanging { start: Err(ProviderError::Backend("unavailable".into())) };
    let starting = ClusterActor::start_member(config(&MemoryNetwork::new(), "a").provider(provider).build().unwrap());
    let started = tokio::time::timeout(Duration::from_secs(600), starting).await;
    assert!(matches!(started, Ok(Err(StartError::Provider(ProviderError::Backend(_))))), "{started:?}");
}

/// Reports addresses on demand, and records when its node stops.
#[derive(Debug, Clone, Default)]
struct Late {
    discovery: Arc<std::sync::Mutex<Option<Discovery>>>,
    stopped: Arc<AtomicBool>,
}

impl ClusterProvider for Late {
    fn start_client(&self, discovery: Discovery) -> ProviderFuture<'_> {
        discovery.report(Vec::new());
        *self.discovery.lock().unwrap() = Some(discovery.clone());
        let stopped = Arc::clone(&self.stopped);
        tokio::spawn(async move {
            discovery.closed().await;
            stopped.store(true, Ordering::SeqCst);
        });
        Box::pin(async { Ok(()) })
    }
}

// proves CX-3.1
#[tokio::test]
async fn late_reports_merge_two_clusters() {
    let network = MemoryNetwork::new();
    let provider = Late::default();
    let (a, at_a) = start(config(&network, "a")).await;
    let (b, at_b) = start(config(&network, "b").provider(provider.clone())).await;
    assert_eq!((at_a.topology().members().len(), at_b.topology().members().len()), (1, 1));
    provider.discovery.lock().unwrap().as_ref().unwrap().report(vec!["a:7".into()]);
    await_members(&[&at_a, &at_b], 2).await;
    b.shutdown(Shutdown::graceful(GRACE)).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    while !provider.stopped.load(Ordering::SeqCst) {
        assert!(Instant::now() < deadline, "the provider was not notified that the node stopped");
        tokio::task::yield_now().await;
    }
    a.shutdown(Shutdown::graceful(GRACE)).await.unwrap();
}

#[gristmill::grain]
trait Sleeper {
    async fn sleep(&mut self, seconds: u64) -> Result<(), gristmill::GrainError>;
}

struct Busy(Arc<AtomicBool>);

impl Sleeper for Busy {
    async fn sleep(&mut self, seconds: u64) -> Result<(), gristmill::GrainError> {
        self.0.store(true, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        self.0.store(false, Ordering::SeqCst);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn no_cluster_forms_while_the_last_member_drains() {
    let network = MemoryNetwork::new();
    let registry = MemoryProvider::new();
    let is_busy = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_busy);
    let kind = Busy::kind(move || Busy(Arc::clone(&flag)));
    let (a, at_a) = start(config(&network, "a").provider(registry.node()).kind(kind)).await;
    let sleeper = SleeperClient::new(&at_a, "x");
    // The member has to leave before this turn ends.
    tokio::spawn(async move { sleeper.sleep(9).await });
    while !is_busy.load(Ordering::SeqCst) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let replaced = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let (early, context) = start(config(&network, "c").provider(registry.node())).await;
        assert_eq!(context.topology().members().len(), 2, "the last member can be joined until it leaves");
        early.shutdown(Shutdown::graceful(GRACE / 10)).await.unwrap();

        WAIT.until("it leaves", async || at_a.topology().member(at_a.id()).is_none()).await;
        assert!(is_busy.load(Ordering::SeqCst));
        let (b, _) = start(config(&network, "b").provider(registry.node())).await;
        assert!(!is_busy.load(Ordering::SeqCst), "a second cluster formed while a grain of the first still ran");
        b.shutdown(Shutdown::immediate()).await
    };
    assert_eq!(tokio::join!(a.shutdown(Shutdown::graceful(GRACE)), replaced), (Ok(()), Ok(())));
}
