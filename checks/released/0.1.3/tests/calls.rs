//! Values, calls by the type of their message, and the errors of the gateways.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderValue, Request, Response, request};
use gristmill::calls::Blob;
use gristmill::durable::{Recurrence, RecurrenceError};
use gristmill::{ErrorCode, GrainContext, GrainError};
use gristmill_grpc::Gateway;
use gristmill_http::Api;
use gristmill_testkit::TestCluster;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::grains::{Depot, Outside, hour};

include!(concat!(env!("OUT_DIR"), "/0.1.3/echo.rs"));

struct Parrot;

impl Echo for Parrot {
    async fn say(&mut self, line: Line, _: &GrainContext) -> Result<Line, GrainError> {
        if line.text.is_empty() { Err(GrainError::internal("secret")) } else { Ok(line) }
    }
}

async fn respond(router: &Router, request: request::Builder, body: &'static str) -> Response<Body> {
    router.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap()
}

#[test]
fn blob_is_base64() {
    let blob = Blob::from(vec![251, 255]);
    assert_eq!(json!(blob), "+/8=");
    assert_eq!(serde_json::from_value::<Blob>(json!("+/8=")).unwrap(), blob);
}

#[test]
fn recurrence_has_its_next_time_or_an_error() {
    let next = |rule: Recurrence| rule.next_after(hour(31 * 24));
    assert_eq!(next(Recurrence::months(1, "UTC").on([31]).at(9, 0)), Ok(hour((31 + 27) * 24 + 9)));
    assert_eq!(next(Duration::from_millis(999).into()), Err(RecurrenceError::PeriodTooShort));
    assert_eq!(next(Recurrence::days(1, "Atlantis")), Err(RecurrenceError::UnknownZone("Atlantis".into())));
    assert_eq!(next(Recurrence::weeks(1, "UTC").on([8])), Err(RecurrenceError::InvalidDays));
    assert_eq!(next(Recurrence::days(1, "UTC").at(24, 0)), Err(RecurrenceError::InvalidTime));
}

#[tokio::test(start_paused = true)]
async fn request_calls_the_method_that_takes_its_message() {
    let cluster = TestCluster::builder().members(1).kind(Parrot::kind(|| Parrot)).start().await;
    let grain = cluster.member(0).context().grain((<EchoClient as gristmill::GrainClient>::KIND, "polly"));
    let line = Line { text: "hello".into() };
    assert_eq!(grain.request(line.clone()).await, Ok(line));
}

#[tokio::test(start_paused = true)]
async fn grpc_redacts_errors_only_on_request() {
    let cluster = TestCluster::builder().members(1).kind(Parrot::kind(|| Parrot)).start().await;
    let gateway = || Gateway::new(cluster.member(0).context()).service::<EchoClient>();
    for (gateway, is_sent) in [(gateway(), true), (gateway().redact_errors(), false)] {
        let router = gateway.routes().unwrap().into_axum_router();
        let request = Request::post("/echo.Echo/Say").header("content-type", "application/grpc");
        let response = respond(&router, request.header("grain", "polly"), "\0\0\0\0\0").await;
        assert_eq!(response.headers()["grpc-status"], "13");
        assert_eq!(response.headers()["grpc-message"].to_str().unwrap().contains("secret"), is_sent);
    }
}

#[tokio::test(start_paused = true)]
async fn http_errors_have_their_headers_and_problem_details() {
    const SALE: &str = r#"{"sale":{"item":"cup"}}"#;
    let kind = Outside::default().kind();
    let kind = kind.intercept(|_| Err(GrainError::new(ErrorCode::Other("UNAUTHENTICATED".into()), "log in")));
    let cluster = TestCluster::builder().members(1).kind(kind).start().await;
    let router = |api: Api| api.grain::<Depot>(["sell"]).unwrap().router(cluster.member(0).context());
    let sell = |content_type| Request::post("/depot/shop/sell").header("content-type", content_type);

    let basic = Api::new().challenge(HeaderValue::from_static("Basic"));
    for (api, challenge) in [(Api::new(), r#"Bearer realm="api""#), (basic, "Basic")] {
        let response = respond(&router(api), sell("application/json"), SALE).await;
        assert_eq!(response.status(), 401);
        assert_eq!(response.headers()["www-authenticate"], challenge);
    }

    let router = router(Api::new());
    let response = respond(&router, sell("text/plain"), SALE).await;
    assert_eq!(response.status(), 415);
    assert_eq!(response.headers()["accept"], "application/json");

    let request = sell("application/json").header("accept", "application/problem+json");
    let response = respond(&router, request, r#"{"sale":{"item":"cup","item":"pot"}}"#).await;
    assert_eq!(response.headers()["content-type"], "application/problem+json");
    let problem: Value = serde_json::from_slice(&to_bytes(response.into_body(), usize::MAX).await.unwrap()).unwrap();
    assert!(problem["status"] == 400 && problem["code"] == "INVALID_ARGUMENT", "{problem}");
    assert!(["type", "title", "detail"].iter().all(|member| problem[member].is_string()), "{problem}");
}
