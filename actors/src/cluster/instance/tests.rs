use std::sync::atomic::{AtomicUsize, Ordering};

use gristmill_core::departure::Cause;
use ractor::ActorProcessingErr;
use tokio::time::Instant;

use super::*;
use crate::cluster::{ClusterActor, Shutdown};
use crate::node::settings::{OnEviction, Timing};
use crate::system::provider::{ClusterProvider, Discovery, ProviderFuture};
use crate::telemetry::event::{ClusterEvent, FenceReason};

/// Never finishes handling a message.
struct HangingActor;

impl Actor for HangingActor {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<()>, (): (), (): &mut ()) -> Result<(), ActorProcessingErr> {
        std::future::pending().await
    }
}

#[tokio::test]
async fn stopping_a_stopped_part_succeeds() {
    let (actor, ended) = Actor::spawn(None, HangingActor, ()).await.unwrap();
    assert_eq!(stop("idle", &actor.get_cell()).await, Ok(()));
    ended.await.unwrap();
    assert_eq!(stop("idle", &actor.get_cell()).await, Ok(()));
}

// proves TG-2
#[tokio::test(start_paused = true)]
async fn a_stuck_part_is_killed_and_named() {
    let (actor, ended) = Actor::spawn(None, HangingActor, ()).await.unwrap();
    actor.cast(()).unwrap();
    let begun = Instant::now();
    assert_eq!(stop("stuck", &actor.get_cell()).await, Err(ShutdownError::Stuck { part: "stuck" }));
    assert_eq!(begun.elapsed().as_secs(), STOP_TIMEOUT.as_secs());
    ended.await.unwrap();
}

async fn is_free(address: &str) -> bool {
    tokio::net::TcpListener::bind(address).await.is_ok()
}

// proves CX-4.3
#[tokio::test]
async fn a_failed_start_names_the_part_and_frees_the_port() {
    let mut config = ClusterConfig::builder("parts").build().unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    config.listen = listener.local_addr().unwrap().to_string();
    drop(listener);
    let address = config.listen.clone();
    // The builder would refuse it.
    config.settings.timing.gossip.interval = Duration::ZERO;
    let mut events = config.events();
    let error = ClusterActor::start_member(config).await.unwrap_err();
    assert!(matches!(error, StartError::Part { part: "gossip", .. }), "{error}");
    assert!(matches!(events.next().await, Some(ClusterEvent::StartupFailed { .. })));
    assert!(is_free(&address).await);
}

/// Finds no member, is slow to stop, and hangs when it is started a second time.
#[derive(Debug, Default, Clone)]
struct OneShotProvider(Arc<[AtomicUsize; 3]>);

impl OneShotProvider {
    /// The numbers of starts, shutdown requests and completed shutdowns.
    fn seen(&self) -> [usize; 3] {
        std::array::from_fn(|at| self.0[at].load(Ordering::SeqCst))
    }
}

impl ClusterProvider for OneShotProvider {
    fn start_client(&self, discovery: Discovery) -> ProviderFuture<'_> {
        Box::pin(async move {
            if self.0[0].fetch_add(1, Ordering::SeqCst) > 0 {
                discovery.closed().await;
            }
            discovery.report(vec![]);
            Ok(())
        })
    }

    fn shutdown(&self, _: bool) -> ProviderFuture<'_> {
        Box::pin(async {
            self.0[1].fetch_add(1, Ordering::SeqCst);
            sleep(Duration::from_millis(50)).await;
            self.0[2].fetch_add(1, Ordering::SeqCst);
            Ok(())
        })
    }
}

#[tokio::test]
async fn shutdown_during_rejoin_stops_both_instances() {
    for instances in [1, 2] {
        let provider = OneShotProvider::default();
        let config = ClusterConfig::builder("parts")
            .timing(Timing::test())
            .on_eviction(OnEviction::Rejoin)
            .provider(provider.clone());
        let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        let address = context.address().clone();
        context.current_node().fence(FenceReason::DeclaredDead { by: MemberId::new(1) });
        let deadline = Instant::now() + Duration::from_secs(30);
        while provider.seen()[0] < instances || provider.seen()[1] < 1 {
            assert!(Instant::now() < deadline, "never rejoins: {:?}", provider.seen());
            sleep(Duration::from_millis(1)).await;
        }
        assert!(!is_free(address.as_str()).await, "it does not listen");
        cluster.shutdown(Shutdown::immediate()).await.unwrap();
        assert!(is_free(address.as_str()).await);
        assert!(provider.seen()[2] > 0, "its first instance has not stopped");
    }
}

#[tokio::test]
async fn evicted_member_is_alive_only_if_it_rejoins() {
    for is_draining in [false, true] {
        let config = ClusterConfig::builder("parts").timing(Timing::test()).build().unwrap();
        let health = config.health();
        let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
        if is_draining {
            context.current_node().depart(Cause::Command { hosts: false, grace: STOP_TIMEOUT });
        }
        context.current_node().fence(FenceReason::DeclaredDead { by: MemberId::new(1) });
        assert_eq!(health.alive().is_ok(), is_draining);
        assert_eq!(cluster.shutdown(Shutdown::immediate()).await.is_ok(), is_draining);
    }
}
