//! A client of tonic calls a member over TLS. The example `grpc` shows reflection, and a member that is killed.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use gristmill::{
    Call, Cluster, ClusterActor, ClusterConfig, ClusterContext, ErrorCode, GrainContext, GrainError, MemoryStorage,
    ProtoService, Reply, Shutdown,
};
use gristmill_grpc::{Gateway, GatewayError};
use tonic::metadata::MetadataMap;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity, Server, ServerTlsConfig};
use tonic::{Code, Request, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus::{NotServing, Serving};
use tonic_health::pb::health_client::HealthClient;

#[gristmill::grain]
trait Counter {
    async fn count(&mut self, context: &GrainContext) -> Result<String, GrainError>;
    async fn refuse(&mut self) -> Result<String, GrainError>;
    async fn hang(&mut self) -> Result<String, GrainError>;
}

impl ProtoService for CounterClient {
    const SERVICE: &str = "test.Counter";
    const METHODS: &[(&str, &str, bool)] = &[
        ("Count", "count", false),
        ("Refuse", "refuse", false),
        ("Hang", "hang", false),
        ("Read", "hang", true),
        ("Echo", "echo", false),
    ];
    const DESCRIPTORS: &[u8] = &[];
}

struct Sum(u64);

impl Counter for Sum {
    async fn count(&mut self, context: &GrainContext) -> Result<String, GrainError> {
        self.0 += 1;
        Ok(format!("{} {}", context.identity().identity, self.0))
    }

    async fn refuse(&mut self) -> Result<String, GrainError> {
        Err(GrainError::new(ErrorCode::Other("SOLD_OUT".into()), "ä".repeat(50_000)).with("left", "0"))
    }

    async fn hang(&mut self) -> Result<String, GrainError> {
        std::future::pending().await
    }

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::message(&format!("{} min, {:?}", call.time_left().unwrap().as_secs() / 60, call.traceparent()))
    }
}

async fn start() -> (Cluster, ClusterContext, Channel) {
    let config = ClusterConfig::builder("test").kind(Sum::kind(|| Sum(0))).storage(MemoryStorage::new());
    let config = config.request_timeout(std::time::Duration::from_secs(2));
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let channel = Channel::from_shared(format!("https://{}", incoming.local_addr().unwrap())).unwrap();
    let tls = ServerTlsConfig::new()
        .identity(Identity::from_pem(include_str!("certificates/tls.crt"), include_str!("certificates/tls.key")));
    let routes = Gateway::new(&context).service::<CounterClient>().routes().unwrap();
    tokio::spawn(Server::builder().tls_config(tls).unwrap().add_routes(routes).serve_with_incoming(incoming));
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(include_str!("certificates/ca.crt")));
    (cluster, context, channel.tls_config(tls.domain_name("shop.internal")).unwrap().connect().await.unwrap())
}

async fn call(channel: &Channel, method: &str, metadata: &[(&str, &str)]) -> Result<String, Status> {
    let (mut client, mut request) = (tonic::client::Grpc::new(channel.clone()), Request::new(()));
    *request.metadata_mut() = MetadataMap::from_headers(
        metadata.iter().map(|(key, value)| (key.parse().unwrap(), value.parse().unwrap())).collect(),
    );
    client.ready().await.unwrap();
    let path = format!("/test.Counter/{method}").parse().unwrap();
    Ok(client.unary(request, path, tonic_prost::ProstCodec::default()).await?.into_inner())
}

/// The code, whether the grain ran, and whether it is safe to repeat the call.
fn told(answer: Result<String, Status>) -> String {
    let status = answer.unwrap_err();
    let [ran, safe] =
        ["grain-ran", "safe-to-repeat"].map(|name| status.metadata().get(name).unwrap().to_str().unwrap());
    format!("{:?} {ran} {safe}", status.code())
}

#[tokio::test]
async fn metadata_gives_grain_key_deadline_and_trace() {
    let (_cluster, _, channel) = start().await;
    for (key, answer) in [("first", "a 1"), ("second", "a 2"), ("first", "a 1")] {
        assert_eq!(call(&channel, "Count", &[("grain", "a"), ("once", key)]).await.unwrap(), answer);
    }
    assert_eq!(call(&channel, "Count", &[("grain-bin", "w6Q")]).await.unwrap(), "ä 1");
    for timeout in ["1H", "60M", "3600S", "3600000m"] {
        let echo = call(&channel, "Echo", &[("grain", "a"), ("grpc-timeout", timeout), ("traceparent", "t")]).await;
        assert_eq!(echo.unwrap(), r#"59 min, Some("t")"#);
    }
}

#[tokio::test]
async fn wrong_metadata_runs_nothing() {
    let ((_cluster, _, channel), long, a) = (start().await, "a".repeat(2_000), ("grain", "a"));
    let wrong: [&[_]; 6] =
        [&[], &[a, a], &[a, ("grain-bin", "w6Q")], &[("grain-bin", "/w")], &[a, ("once", "")], &[("grain", &long)]];
    for metadata in wrong {
        assert_eq!(told(call(&channel, "Count", metadata).await), "InvalidArgument no yes", "{metadata:?}");
    }
    assert_eq!(call(&channel, "Other", &[a]).await.unwrap_err().code(), Code::Unimplemented);
    assert_eq!(call(&channel, "Count", &[a]).await.unwrap(), "a 1");
}

#[tokio::test]
async fn a_status_says_whether_the_grain_ran() {
    let (cluster, _, channel) = start().await;
    let refused = call(&channel, "Refuse", &[("grain", "a")]).await.unwrap_err();
    assert_eq!(refused.metadata().get("grain-code").unwrap(), "SOLD_OUT");
    assert_eq!(refused.metadata().get_bin("grain-detail-bin").unwrap().to_bytes().unwrap(), "left=0");
    assert_eq!(told(Err(refused)), "FailedPrecondition yes no");
    let (plain, idempotent) =
        tokio::join!(call(&channel, "Hang", &[("grain", "b")]), call(&channel, "Read", &[("grain", "c")]));
    assert_eq!([told(plain), told(idempotent)], ["DeadlineExceeded maybe no", "DeadlineExceeded maybe yes"]);
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
    assert_eq!(told(call(&channel, "Count", &[("grain", "a")]).await), "Unavailable no yes");
}

#[tokio::test]
async fn health_follows_the_node() {
    let (cluster, _, channel) = start().await;
    let (mut health, of) = (HealthClient::new(channel), |service: &str| HealthCheckRequest { service: service.into() });
    assert_eq!(health.check(of("")).await.unwrap().get_ref().status(), Serving);
    assert_eq!(health.check(of("other")).await.unwrap_err().code(), Code::NotFound);
    let mut changes = health.watch(of("test.Counter")).await.unwrap().into_inner();
    assert_eq!(changes.message().await.unwrap().unwrap().status(), Serving);
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
    assert_eq!(changes.message().await.unwrap().unwrap().status(), NotServing);
    assert_eq!(changes.message().await.unwrap(), None);
}

#[tokio::test]
async fn services_of_one_kind_are_refused() {
    let (_cluster, context, _) = start().await;
    let routes = Gateway::new(&context).service::<CounterClient>().service::<CounterClient>().routes();
    assert!(matches!(routes, Err(GatewayError::Ambiguous(..))));
}
