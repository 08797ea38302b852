//! Metadata and interceptors. The client calls the routes directly, and time is paused.

use std::sync::Arc;

use futures_util::{Stream, stream};
use gristmill::calls::MetadataKey;
use gristmill::hosting::IncomingCall;
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, GrainClient as _, GrainContext, GrainError, Kind, MemoryNetwork,
    MemoryStorage, ProtoService,
};
use gristmill_grpc::{Gateway, GatewayError};
use tonic::Status;
use tonic::service::Routes;

use crate::streams::open;
use crate::summary;

const TENANT: MetadataKey<String> = MetadataKey::new("tenant");
const USER: MetadataKey<String> = MetadataKey::new("user");
const LEVEL: MetadataKey<u8> = MetadataKey::new("level");

#[gristmill::grain]
trait Desk {
    async fn show(&self, context: &GrainContext) -> Result<String, GrainError>;
    async fn watch(&self, context: &GrainContext)
    -> Result<impl Stream<Item = Result<String, GrainError>>, GrainError>;
}

impl ProtoService for DeskClient {
    const SERVICE: &str = "test.Desk";
    const METHODS: &[(&str, &str, bool)] = &[("Show", "show", false)];
    const STREAMING_METHODS: &[(&str, &str, bool)] = &[("Watch", "watch", false)];
    const DESCRIPTORS: &[u8] = &[];
}

struct Clerk;

impl Desk for Clerk {
    async fn show(&self, context: &GrainContext) -> Result<String, GrainError> {
        let values =
            [context.metadata(TENANT), context.metadata(USER), context.metadata(LEVEL).map(|it| it.to_string())];
        Ok(values.map(|value| value.unwrap_or_else(|| "-".into())).join(" "))
    }

    async fn watch(
        &self,
        context: &GrainContext,
    ) -> Result<impl Stream<Item = Result<String, GrainError>> + 'static, GrainError> {
        Ok(stream::iter([self.show(context).await]))
    }
}

/// A struct grain that serves the calls of a `.proto` service.
#[derive(Default, Clone)]
struct Safe;

#[gristmill::grain(memory, client = SafeOwner)]
impl Safe {
    #[call(prost = "unlock", self_only)]
    fn unlock(&mut self) -> String {
        "unlocked".into()
    }
}

#[gristmill::grain(kind = "safe")]
trait Lock {}

impl ProtoService for LockClient {
    const SERVICE: &str = "test.Safe";
    const METHODS: &[(&str, &str, bool)] = &[("Unlock", "unlock", false)];
    const DESCRIPTORS: &[u8] = &[];
}

fn known_tenant(call: &IncomingCall<'_>) -> Result<(), GrainError> {
    match call.metadata(TENANT).as_deref() {
        Some("acme") => Ok(()),
        _ => Err(GrainError::permission_denied("unknown tenant")),
    }
}

/// Starts a member, and a client with a gateway.
async fn start(configure: impl FnOnce(Gateway) -> Gateway) -> ([Cluster; 2], Result<Routes, GatewayError>) {
    let network = MemoryNetwork::new();
    let config = |host| ClusterConfig::builder("test").network(Arc::new(network.host(host)));
    let member = config("a").listen("a:7").storage(MemoryStorage::new()).kind(Kind::of::<Safe>());
    let member = member.kind(Clerk::kind(|| Clerk).intercept(known_tenant));
    let (member, _) = ClusterActor::start_member(member.build().unwrap()).await.unwrap();
    let (client, context) = ClusterActor::start_client(config("b").seeds(["a:7"]).build().unwrap()).await.unwrap();
    ([member, client], configure(Gateway::new(&context).service::<DeskClient>().service::<LockClient>()).routes())
}

/// Returns the first message of the response. On the wire, a unary reply is a stream of one message.
async fn first(routes: &Routes, method: &str, headers: &[(&str, &str)]) -> Result<String, Status> {
    Ok(open(routes.clone(), &format!("/test.{method}"), headers, ()).await?.message().await?.unwrap())
}

fn headers(gateway: Gateway) -> Gateway {
    gateway.header(TENANT, "X-Tenant").header(USER, "user-bin").header(LEVEL, "level")
}

const ACME: (&str, &str) = ("x-tenant", "acme");

#[tokio::test(start_paused = true)]
async fn only_the_chosen_headers_become_metadata() {
    let (_nodes, routes) = start(headers).await;
    let routes = routes.unwrap();
    let cases: [(&[_], _); 4] = [
        (&[ACME], "acme - -"),
        (&[ACME, ("user-bin", "w6Q"), ("level", "7")], "acme ä 7"),
        (&[ACME, ("user", "eve"), ("tenant", "other"), ("level-bin", "Nw")], "acme - -"),
        (&[ACME, ("level", "7"), ("once", "key")], "acme - 7"),
    ];
    for (headers, expected) in cases {
        for method in ["Desk/Show", "Desk/Watch"] {
            assert_eq!(first(&routes, method, headers).await.unwrap(), expected, "{method} {headers:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_header_reaches_the_grain_as_it_was_sent() {
    // The grain reads the text. Encoding an `f32` again would change it.
    let number = MetadataKey::<f32>::new(USER.name());
    let (_nodes, routes) = start(|gateway| gateway.header(TENANT, "x-tenant").header(number, "user")).await;
    assert_eq!(first(&routes.unwrap(), "Desk/Show", &[ACME, ("user", "12")]).await.unwrap(), "acme 12 -");
}

#[tokio::test(start_paused = true)]
async fn only_its_own_caller_gets_a_stored_reply() {
    const CALLER: MetadataKey<String> = USER.idempotency_scope();

    let cluster = ClusterConfig::builder("test").network(Arc::new(MemoryNetwork::new().host("a"))).listen("a:7");
    let cluster = cluster.storage(MemoryStorage::new()).kind(Clerk::kind(|| Clerk));
    let (_member, context) = ClusterActor::start_member(cluster.build().unwrap()).await.unwrap();
    let gateway = Gateway::new(&context).service::<DeskClient>().header(CALLER, "user").header(LEVEL, "level");
    let gateway = gateway.metadata(CALLER, |request| request.headers.contains_key("session").then(|| "alice".into()));
    let routes = gateway.routes().unwrap();
    // The level in a reply shows which call has run.
    for (caller, level, expected) in [
        (("user", "alice"), "1", "- alice 1"),
        (("user", "bob"), "2", "- bob 2"),
        (("anonymous", "yes"), "3", "- - 3"),
        (("user", "alice"), "4", "- alice 1"),
        (("session", "s"), "5", "- alice 1"),
    ] {
        assert_eq!(first(&routes, "Desk/Show", &[caller, ("level", level), ("once", "k")]).await.unwrap(), expected);
    }

    let bob = DeskClient::from_grain(context.grain((DeskClient::KIND, "a")).with(CALLER, "bob".into()));
    assert_eq!(bob.once("k").show().await.unwrap(), "- bob 2");
}

#[tokio::test(start_paused = true)]
async fn a_function_sees_the_extensions_of_a_layer() {
    #[derive(Clone)]
    struct Session(&'static str);

    let (_nodes, routes) = start(|gateway| {
        gateway
            .metadata(TENANT, |request| Some(request.extensions.get::<Session>()?.0.into()))
            .metadata(USER, |request| Some(format!("{} {:?}", request.uri.path(), request.headers.get("grain")?)))
            .metadata(LEVEL, |_| None)
    })
    .await;
    let routes = routes.unwrap().into_axum_router().layer(axum::Extension(Session("acme"))).into();
    assert_eq!(first(&routes, "Desk/Show", &[]).await.unwrap(), r#"acme /test.Desk/Show "a" -"#);
}

#[tokio::test(start_paused = true)]
async fn a_bad_header_is_rejected_without_calling_the_grain() {
    let (_nodes, routes) = start(headers).await;
    let long = "a".repeat(5_000);
    let routes = routes.unwrap();
    let cases: [(&[_], _); 6] = [
        (&[ACME, ("x-tenant", "other")], "InvalidArgument no yes"),
        (&[("x-tenant", "ä")], "InvalidArgument no yes"),
        (&[ACME, ("user-bin", "/w")], "InvalidArgument no yes"),
        (&[ACME, ("user-bin", "!")], "InvalidArgument no yes"),
        (&[ACME, ("level", "256")], "InvalidArgument no yes"),
        (&[("x-tenant", &long)], "ResourceExhausted no yes"),
    ];
    for (index, (headers, expected)) in cases.into_iter().enumerate() {
        for method in ["Desk/Show", "Desk/Watch"] {
            assert_eq!(summary(first(&routes, method, headers).await), expected, "{method}, case {index}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_header_name_is_an_error_at_startup() {
    let (_nodes, routes) = start(|gateway| gateway.header(TENANT, "x tenant")).await;
    assert!(matches!(routes, Err(GatewayError::InvalidHeader(name)) if name == "x tenant"));
}

#[tokio::test(start_paused = true)]
async fn a_denied_call_has_the_status_permission_denied() {
    let (_nodes, routes) = start(headers).await;
    let routes = routes.unwrap();
    let key = ("once", "key");
    // The stored reply is not given to another tenant.
    first(&routes, "Desk/Show", &[ACME, key]).await.unwrap();
    let cases: [(_, &[_]); 5] = [
        ("Desk/Show", &[]),
        ("Desk/Show", &[("x-tenant", "other"), key]),
        ("Desk/Watch", &[("x-tenant", "other")]),
        ("Safe/Unlock", &[ACME]),
        ("Safe/Unlock", &[ACME, key]),
    ];
    for (method, headers) in cases {
        let status = first(&routes, method, headers).await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::PermissionDenied, "{method} {headers:?}: {status}");
    }
}
