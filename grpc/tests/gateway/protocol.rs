//! Conformance with gRPC's `statuscodes.md` and `PROTOCOL-HTTP2.md`, and with W3C Trace Context. Raw HTTP requests go
//! directly to the routes, so that they can be malformed. Time is paused.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response};
use bytes::Bytes;
use futures_util::stream;
use gristmill::prost::Message;
use gristmill::{
    Call, Cluster, ClusterActor, ClusterConfig, ErrorCode, GrainContext, GrainError, MemoryNetwork, ProtoService,
    Reply, TransportConfig,
};
use gristmill_grpc::Gateway;
use tokio::time::{Instant, sleep};
use tonic::codegen::Service as _;
use tonic::service::Routes;
use tonic::{Code, Status};

const FRAME_LIMIT: usize = 8 * 1024;
const MESSAGE_LIMIT: usize = 2 * FRAME_LIMIT;

const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[gristmill::grain]
trait Probe {
    /// Fails with this code, which is also the text.
    async fn fail(&mut self, code: String) -> Result<(), GrainError>;
    async fn fill(&mut self, bytes: u32) -> Result<Vec<u8>, GrainError>;
    async fn crash(&mut self) -> Result<(), GrainError>;
    async fn hang(&mut self) -> Result<(), GrainError>;
}

impl ProtoService for ProbeClient {
    const SERVICE: &str = "test.Probe";
    const METHODS: &[(&str, &str, bool)] = &[
        ("Fail", "fail", false),
        ("Fill", "fill", false),
        ("Crash", "crash", false),
        ("Hang", "hang", false),
        ("Trace", "trace", false),
        ("Left", "left", false),
    ];
    const DESCRIPTORS: &[u8] = &[];
}

struct Prober;

impl Probe for Prober {
    async fn fail(&mut self, code: String) -> Result<(), GrainError> {
        Err(GrainError::new(ErrorCode::from(code.clone()), code))
    }

    async fn fill(&mut self, bytes: u32) -> Result<Vec<u8>, GrainError> {
        Ok(vec![1; bytes as usize])
    }

    async fn crash(&mut self) -> Result<(), GrainError> {
        panic!("deliberate panic")
    }

    async fn hang(&mut self) -> Result<(), GrainError> {
        std::future::pending().await
    }

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::message(&match call.name() {
            "trace" => [call.traceparent(), call.tracestate()].map(|it| it.unwrap_or("-")).join(" "),
            _ => call.time_left().unwrap().as_secs_f64().round().to_string(),
        })
    }
}

/// A gateway on a client, and the member that hosts its grains.
struct Setup {
    routes: Routes,
    _nodes: [Cluster; 2],
}

impl Setup {
    async fn start() -> Self {
        let network = MemoryNetwork::new();
        let transport = TransportConfig { frame_limit: FRAME_LIMIT, ..TransportConfig::lan() };
        let config =
            |host| ClusterConfig::builder("test").network(Arc::new(network.host(host))).transport(transport.clone());
        let member = config("a").listen("a:7").kind(Prober::kind(|| Prober));
        let (member, _) = ClusterActor::start_member(member.build().unwrap()).await.unwrap();
        let (client, context) = ClusterActor::start_client(config("b").seeds(["a:7"]).build().unwrap()).await.unwrap();
        let routes = Gateway::new(&context).service::<ProbeClient>().message_limit(MESSAGE_LIMIT).routes().unwrap();
        Self { routes, _nodes: [member, client] }
    }

    /// The grain is named after the method.
    async fn post(&self, method: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Response<Body> {
        let mut request = Request::post(format!("/test.Probe/{method}")).header("grain", method);
        if !headers.iter().any(|(name, _)| *name == "content-type") {
            request = request.header("content-type", "application/grpc");
        }
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.routes.clone().call(request.body(body.into()).unwrap()).await.unwrap().map(Body::new)
    }

    async fn text(&self, method: &str, headers: &[(&str, &str)]) -> String {
        let response = self.post(method, headers, framed(&())).await;
        assert_eq!(outcome(&response), "Ok - -", "{headers:?}");
        String::decode(to_bytes(response.into_body(), MESSAGE_LIMIT).await.unwrap().slice(5..)).unwrap()
    }
}

fn framed(message: &impl Message) -> Vec<u8> {
    [&[0][..], &u32::try_from(message.encoded_len()).unwrap().to_be_bytes(), &message.encode_to_vec()].concat()
}

/// The code, and the trailers `grain-ran` and `safe-to-repeat`.
fn outcome(response: &Response<Body>) -> String {
    let code = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
    let [ran, safe] = ["grain-ran", "safe-to-repeat"].map(|name| header(response, name).unwrap_or("-"));
    format!("{code:?} {ran} {safe}")
}

fn header<'a>(response: &'a Response<Body>, name: &str) -> Option<&'a str> {
    response.headers().get(name).map(|value| value.to_str().unwrap())
}

#[tokio::test(start_paused = true)]
async fn each_failure_has_its_status_code() {
    let setup = Setup::start().await;
    let empty = framed(&());
    let cases: [(&str, &[_], Vec<u8>, &str); 15] = [
        ("Fill", &[], empty.clone(), "Ok - -"),
        ("Fill", &[("content-type", "application/grpc+proto")], empty.clone(), "Ok - -"),
        ("Other", &[], empty.clone(), "Unimplemented - -"),
        ("Fail", &[], framed(&"a".repeat(MESSAGE_LIMIT)), "ResourceExhausted no yes"),
        ("Fail", &[], framed(&"a".repeat(FRAME_LIMIT)), "ResourceExhausted no yes"),
        ("Fill", &[], framed(&u32::try_from(FRAME_LIMIT).unwrap()), "ResourceExhausted yes no"),
        ("Fill", &[("grpc-encoding", "gzip")], empty.clone(), "Unimplemented no yes"),
        ("Fill", &[], vec![1, 0, 0, 0, 0], "Internal no yes"),
        ("Fill", &[], vec![0, 0, 0, 0, 2, 8], "Internal no yes"),
        ("Fill", &[], Vec::new(), "Internal no yes"),
        ("Fill", &[("grpc-timeout", "5s")], empty.clone(), "Internal no yes"),
        ("Fill", &[("grpc-timeout", "S")], empty.clone(), "Internal no yes"),
        ("Fill", &[("grpc-timeout", "0n")], empty.clone(), "DeadlineExceeded no yes"),
        // These two differ from what gRPC's libraries return, as the guide documents.
        ("Fill", &[], vec![0, 0, 0, 0, 1, 0xff], "InvalidArgument yes no"),
        ("Crash", &[], empty, "Internal yes no"),
    ];
    for (index, (method, headers, body, expected)) in cases.into_iter().enumerate() {
        let response = setup.post(method, headers, body).await;
        assert_eq!((response.status().as_u16(), &*outcome(&response)), (200, expected), "case {index}: {response:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_code_of_a_grain_has_its_status_code() {
    let setup = Setup::start().await;
    for (code, expected) in [
        ("UNKNOWN", "Unknown yes no"),
        ("INVALID_ARGUMENT", "InvalidArgument yes no"),
        ("NOT_FOUND", "NotFound yes no"),
        ("ALREADY_EXISTS", "AlreadyExists yes no"),
        ("PERMISSION_DENIED", "PermissionDenied yes no"),
        ("RESOURCE_EXHAUSTED", "ResourceExhausted yes no"),
        ("FAILED_PRECONDITION", "FailedPrecondition yes no"),
        ("ABORTED", "Aborted yes no"),
        ("OUT_OF_RANGE", "OutOfRange yes no"),
        ("UNIMPLEMENTED", "Unimplemented yes no"),
        ("INTERNAL", "Internal yes no"),
        ("DATA_LOSS", "DataLoss yes no"),
        ("UNAUTHENTICATED", "Unauthenticated yes no"),
        ("UNAVAILABLE", "Unavailable no yes"),
        ("OK", "FailedPrecondition yes no"),
    ] {
        // No retry fits into this timeout. The last of many could fall on the deadline, which would then be the error.
        let headers: &[_] = if code == "UNAVAILABLE" { &[("grpc-timeout", "2m")] } else { &[] };
        assert_eq!(outcome(&setup.post("Fail", headers, framed(&code.to_owned())).await), expected, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn another_content_type_gets_http_status_415() {
    let response = Setup::start().await.post("Fill", &[("content-type", "application/json")], framed(&())).await;
    assert_eq!((response.status().as_u16(), &*outcome(&response)), (415, "Internal no yes"));
}

#[tokio::test(start_paused = true)]
async fn trailers_are_printable_ascii() {
    let setup = Setup::start().await;
    for (text, message, code) in [
        ("ä%41\n", "%C3%A4%2541%0A", None),
        ("A\tB", "A%09B", None),
        (" SOLD OUT ", "%20SOLD%20OUT%20", Some("SOLD OUT")),
    ] {
        let response = setup.post("Fail", &[], framed(&text.to_owned())).await;
        assert_eq!((header(&response, "grpc-message"), header(&response, "grain-code")), (Some(message), code));
    }
}

#[tokio::test(start_paused = true)]
async fn each_form_of_a_timeout_sets_the_deadline() {
    let setup = Setup::start().await;
    for (timeout, seconds) in [
        ("2M", "120"),
        ("99999999u", "100"),
        ("99000000000n", "99"),
        ("99999999S", "4294967"),
        ("99999999H", "4294967"),
    ] {
        assert_eq!(setup.text("Left", &[("grpc-timeout", timeout)]).await, seconds, "{timeout}");
    }
}

/// At the deadline tonic's server would respond with `CANCELLED`.
#[tokio::test(start_paused = true)]
async fn the_status_comes_before_the_clients_deadline() {
    let setup = Setup::start().await;
    for (timeout, upload, expected) in [
        (20, 0, "DeadlineExceeded maybe no"),
        (1_000, 500, "DeadlineExceeded maybe no"),
        (1_000, 950, "DeadlineExceeded no yes"),
        (1_000, 5_000, "DeadlineExceeded maybe no"),
    ] {
        let body = Body::from_stream(stream::once(async move {
            sleep(Duration::from_millis(upload)).await;
            Ok::<_, Status>(Bytes::from(framed(&())))
        }));
        let begun = Instant::now();
        let response = setup.post("Hang", &[("grpc-timeout", &format!("{timeout}m"))], body).await;
        assert!(begun.elapsed() < Duration::from_millis(timeout), "{timeout} {upload}: {:?}", begun.elapsed());
        assert_eq!(outcome(&response), expected, "{timeout} {upload}");
    }
}

#[tokio::test(start_paused = true)]
async fn trace_headers_reach_the_grain() {
    let setup = Setup::start().await;
    let parent = ("traceparent", PARENT);
    let state = |state| ("tracestate", state);
    let cases: [(&[_], _); 5] = [
        (&[parent, state("a=1,b=2")], format!("{PARENT} a=1,b=2")),
        (&[state("b=2"), parent, state(""), state("a=1 , c=3")], format!("{PARENT} b=2,a=1,c=3")),
        (&[state("a=1")], "- -".into()),
        (&[parent, parent, state("a=1")], "- -".into()),
        (&[("traceparent", "t"), state("a=1")], "t -".into()),
    ];
    for (headers, expected) in cases {
        assert_eq!(setup.text("Trace", headers).await, expected, "{headers:?}");
    }
}
