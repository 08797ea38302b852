//! Configuration, health, traces, and the additions to the lower crates and the test kit.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::{
    Address, Certificates, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, ClusterEvent,
    ClusterIdentity, Health, MemberId, MemoryNetwork, NamedMessage, Network, Propagator, ProviderError, Secret,
    Shutdown, ShutdownError, StartError, Timestamp, Topology, TopologyUpdated, TransportConfig, Unhealthy,
};
use gristmill_core::session::{self, Channel, LocalPeer, Opening, Policy, RefusalKind};
use gristmill_testkit::{ProcessCluster, TestCluster};
use gristmill_transport::{CallError, Connection, Handler, IncomingRequest, Local, Peer, Request, Security};
use tokio::time::Instant;
use tracing::Span;

use crate::turns::{Account, Teller, Wallet};
use crate::typed;

#[tokio::test(start_paused = true)]
async fn health_follows_the_node() {
    let network = Arc::new(MemoryNetwork::new().host("a"));
    let config = ClusterConfig::builder("shop").network(network).listen("a:1").version("1.2.3").build().unwrap();
    let (name, health): (&str, Health) = (config.name(), config.health());
    assert_eq!((name, health.alive(), health.ready()), ("shop", Ok(()), Err(Unhealthy::Starting)));
    let (cluster, _) = ClusterActor::start_member(config).await.unwrap();
    assert_eq!((health.ready(), health.warnings()), (Ok(()), Vec::<String>::new()));
    let context: ClusterContext = health.context().unwrap();
    assert_eq!(context.report(Default::default()).await.version, "1.2.3");
    cluster.shutdown(Shutdown::graceful(Duration::from_secs(5))).await.unwrap();
    assert!(health.ready().is_err());
}

/// Records the target and the name of each span, and the parent that it is given.
#[derive(Debug, Clone, Default)]
struct Spans(Arc<Mutex<Vec<String>>>);

impl Propagator for Spans {
    fn traceparent(&self, span: &Span) -> Option<String> {
        let metadata = span.metadata()?;
        self.0.lock().unwrap().push(format!("{} {}", metadata.target(), metadata.name()));
        Some(PARENT.into())
    }

    fn set_parent(&self, _: &Span, traceparent: &str) {
        self.0.lock().unwrap().push(traceparent.into());
    }
}

const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[tokio::test(start_paused = true)]
async fn spans_keep_their_target_and_names() {
    let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry());
    let spans = Spans::default();
    let propagator = spans.clone();
    let builder = TestCluster::builder().kind(Wallet::kind(Wallet::default));
    let cluster = builder.configure(move |config| config.traces(propagator.clone())).start().await;
    Teller::new(cluster.member(0).context(), "alice").deposit(1).await.unwrap();
    assert_eq!(*spans.0.lock().unwrap(), ["gristmill::trace call", PARENT, "gristmill::trace turn"]);
}

fn configuration(builder: ClusterConfigBuilder) -> ClusterConfigBuilder {
    let certificates: Certificates =
        Certificates::new("folder", "name").also_name("other").authority("ca.crt").certificate("tls.crt").key("key");
    builder
        .health_checks("127.0.0.1:0")
        .former_secret(b"former")
        .certificates(certificates)
        .require_encryption()
        .traces(gristmill_opentelemetry::OpenTelemetry)
}

fn named_message<M: prost::Message + prost::Name>(message: M) -> impl NamedMessage {
    message
}

fn variants(member: MemberId, event: ClusterEvent, text: fn() -> String) {
    let _ = [StartError::StorageInUse { by: text() }, StartError::OtherStorage { member: text() }];
    let _ = (ShutdownError::StorageInUse { by: text() }, ProviderError::Unknown(text()), Unhealthy::Returning);
    let _ = ClusterEvent::OtherSettings { member, differences: text() };
    if let ClusterEvent::UnknownReminder { grain, method, .. } = event {
        typed!(grain => ClusterIdentity, method => String);
    }
    let _ = (RefusalKind::Certificate, gristmill_testkit::simulation::Bug::IgnoresLease);
}

async fn transport(local: LocalPeer, connection: Connection, request: Request, network: &dyn Network, now: Instant) {
    let mut security = Security::default();
    typed! {
        security.former_secret => Secret,
        security.certificates => Option<Certificates>,
        security.requires_encryption => bool,
        Local::with_security(local, TransportConfig::lan(), security).unwrap().certificate_problem()
            => Option<String>,
        connection.try_tell(&request, b"grain", Some((now, now))) => Option<Result<(), CallError>>,
        connection.tell(request, b"grain", now).await => Result<(), CallError>,
        network.resolve("host:1").await => std::io::Result<Vec<Address>>,
    }
    let _ = |handler: &dyn Handler, peer: &Peer, request: IncomingRequest| handler.tell(peer, request, b"grain");
}

fn core(mut membership: gristmill_core::membership::Membership, last: Topology, now: Timestamp, policy: Policy) {
    use gristmill_messages::remote::Lane;
    use session::{Effect, Event, Input, Nonce};
    type Out = gristmill_core::Outbox<Effect, Event>;
    let _: fn(LocalPeer, &Policy, Lane, Option<MemberId>, Nonce) -> Opening = Opening::initiator;
    let _: fn(LocalPeer, &Policy, Nonce) -> Opening = Opening::acceptor;
    let _: [fn(&Opening) -> bool; 2] = [Opening::is_initiator, Opening::wants_tls];
    let _: fn(&mut Opening, Input, &mut Out) = Opening::handle;
    let _: fn(&mut Opening, Channel, &mut Out) = Opening::encrypted;
    let _ = Channel { binding: [0_u8; 32], certificate: None::<Result<(), String>> };
    typed! {
        policy.former_secret => Secret,
        policy.has_certificate => bool,
        policy.requires_encryption => bool,
        session::OLDEST_VERSION => u32,
        gristmill_core::gossip::SETTINGS => &str,
        membership.seed_is_busy(now) => (),
        membership.topology_after(&last, now) => Option<TopologyUpdated>,
        membership.lease() => Option<Timestamp>,
        membership.may_be_forgotten(now) => bool,
    }
}

async fn processes() {
    let configure = async |config: ClusterConfigBuilder, _: &Path| config;
    let _: ProcessCluster = ProcessCluster::start(3_usize, configure).await;
    let mut cluster = ProcessCluster::start_with(3_usize, configure, async |_: ClusterContext, _: &Path| {}).await;
    typed! {
        cluster.context() => &ClusterContext,
        cluster.folder() => &Path,
        cluster.owner(("kind", "name")) => usize,
        cluster.kill(0_usize).await => (),
        cluster.gone(0_usize).await => (),
        cluster.restart(0_usize).await => (),
        cluster.stall(0_usize) => (),
        cluster.resume(0_usize) => (),
        cluster.shutdown(0_usize).await => (),
        cluster.kill_all() => (),
    }
}
