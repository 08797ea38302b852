//! A tonic client calls a member over TLS. The example `grpc` covers reflection, and a member that is killed.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod metadata;
mod protocol;
mod redaction;
mod streams;

use gristmill::prost::Message;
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

/// A `Basket` as it is sent: the entries of a map look like the elements of a repeated field.
#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "gristmill::prost")]
struct Basket {
    #[prost(message, repeated, tag = "1")]
    items: Vec<Line>,
    #[prost(message, repeated, tag = "2")]
    lines: Vec<Line>,
    #[prost(message, repeated, tag = "3")]
    gifts: Vec<Basket>,
}

#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "gristmill::prost")]
struct Line {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(uint64, tag = "2")]
    value: u64,
}

#[gristmill::grain]
trait Till {
    /// Returns the basket as it was received.
    async fn pay(&mut self, basket: Basket) -> Result<Basket, GrainError>;
}

impl ProtoService for TillClient {
    const SERVICE: &str = "test.Till";
    const METHODS: &[(&str, &str, bool)] = &[("Pay", "pay", true)];
    // package test;
    // message Basket { map<string, uint64> items = 1; repeated Line lines = 2; repeated Basket gifts = 3; }
    // message Line { string key = 1; uint64 value = 2; }
    // service Till { rpc Pay(Basket) returns (Basket); }
    const DESCRIPTORS: &[u8] = b"\
        \x0a\x82\x02\x0a\x0atill.proto\x12\x04test\x22\x96\x01\x0a\x06Basket\x12&\x0a\x05items\x18\x01\x20\x03(\
        \x0b2\x17.test.Basket.ItemsEntry\x12\x19\x0a\x05lines\x18\x02\x20\x03(\x0b2\x0a.test.Line\x12\x1b\x0a\x05g\
        ifts\x18\x03\x20\x03(\x0b2\x0c.test.Basket\x1a,\x0a\x0aItemsEntry\x12\x0b\x0a\x03key\x18\x01\x20\x01(\x09\
        \x12\x0d\x0a\x05value\x18\x02\x20\x01(\x04:\x028\x01\x22\x22\x0a\x04Line\x12\x0b\x0a\x03key\x18\x01\x20\
        \x01(\x09\x12\x0d\x0a\x05value\x18\x02\x20\x01(\x042)\x0a\x04Till\x12!\x0a\x03Pay\x12\x0c.test.Basket\x1a\
        \x0c.test.Basketb\x06proto3";
}

struct Mirror;

impl Till for Mirror {
    async fn pay(&mut self, basket: Basket) -> Result<Basket, GrainError> {
        Ok(basket)
    }
}

async fn start() -> (Cluster, ClusterContext, Channel) {
    let config = ClusterConfig::builder("test").kind(Sum::kind(|| Sum(0))).storage(MemoryStorage::new());
    let config = config.kind(Mirror::kind(|| Mirror)).request_timeout(std::time::Duration::from_secs(2));
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let channel = Channel::from_shared(format!("https://{}", incoming.local_addr().unwrap())).unwrap();
    // Not `include_str!`: the folder is a symbolic link, which a clone on Windows may lack.
    let pem = |name| std::fs::read(format!("{}/tests/certificates/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let tls = ServerTlsConfig::new().identity(Identity::from_pem(pem("tls.crt"), pem("tls.key")));
    let routes = Gateway::new(&context).service::<CounterClient>().service::<TillClient>().routes().unwrap();
    tokio::spawn(Server::builder().tls_config(tls).unwrap().add_routes(routes).serve_with_incoming(incoming));
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem("ca.crt")));
    (cluster, context, channel.tls_config(tls.domain_name("shop.internal")).unwrap().connect().await.unwrap())
}

async fn call(channel: &Channel, method: &str, metadata: &[(&str, &str)]) -> Result<String, Status> {
    send(channel, &format!("/test.Counter/{method}"), metadata, ()).await
}

async fn send<M: Message + 'static, R: Message + Default + 'static>(
    channel: &Channel,
    path: &str,
    metadata: &[(&str, &str)],
    message: M,
) -> Result<R, Status> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    let mut request = Request::new(message);
    *request.metadata_mut() = MetadataMap::from_headers(
        metadata.iter().map(|(key, value)| (key.parse().unwrap(), value.parse().unwrap())).collect(),
    );
    client.ready().await.unwrap();
    Ok(client.unary(request, path.parse().unwrap(), tonic_prost::ProstCodec::default()).await?.into_inner())
}

/// Formats the code, whether the grain ran, and whether a retry is safe.
fn summary<T: std::fmt::Debug>(answer: Result<T, Status>) -> String {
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
async fn equal_maps_are_the_same_keyed_call() {
    let (_cluster, _, channel) = start().await;
    let pay = async |metadata, basket| send::<Basket, Basket>(&channel, "/test.Till/Pay", metadata, basket).await;
    let entries = |keys: &str| keys.chars().map(|key| Line { key: key.into(), value: key.into() }).collect();
    let basket = |items, lines| {
        let gift = Basket { items: entries(items), lines: entries(lines), gifts: Vec::new() };
        Basket { gifts: vec![gift.clone()], ..gift }
    };
    let keyed = [("grain", "a"), ("once", "order")];
    for items in ["bca", "cba", "abc"] {
        assert_eq!(pay(&keyed, basket(items, "yx")).await.unwrap(), basket("abc", "yx"));
    }
    for other in [basket("abd", "yx"), basket("abc", "xy")] {
        assert_eq!(pay(&keyed, other).await.unwrap_err().code(), Code::InvalidArgument);
    }
    assert_eq!(pay(&keyed[..1], basket("cba", "yx")).await.unwrap(), basket("cba", "yx"), "a call without a key");
}

#[tokio::test]
async fn invalid_metadata_is_rejected_without_calling_the_grain() {
    let (_cluster, _, channel) = start().await;
    let long = "a".repeat(2_000);
    let a = ("grain", "a");
    let wrong: [&[_]; 6] =
        [&[], &[a, a], &[a, ("grain-bin", "w6Q")], &[("grain-bin", "/w")], &[a, ("once", "")], &[("grain", &long)]];
    for metadata in wrong {
        assert_eq!(summary(call(&channel, "Count", metadata).await), "InvalidArgument no yes", "{metadata:?}");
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
    assert_eq!(summary::<()>(Err(refused)), "FailedPrecondition yes no");
    let (plain, idempotent) =
        tokio::join!(call(&channel, "Hang", &[("grain", "b")]), call(&channel, "Read", &[("grain", "c")]));
    assert_eq!([summary(plain), summary(idempotent)], ["DeadlineExceeded maybe no", "DeadlineExceeded maybe yes"]);
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
    assert_eq!(summary(call(&channel, "Count", &[("grain", "a")]).await), "Unavailable no yes");
}

#[tokio::test]
async fn health_follows_the_node() {
    let (cluster, _, channel) = start().await;
    let mut health = HealthClient::new(channel);
    let of = |service: &str| HealthCheckRequest { service: service.into() };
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
