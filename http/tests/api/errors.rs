//! The classification that both gateways use, the formats of errors, and their headers.

use std::time::Duration;

use axum::http::HeaderValue;
use gristmill::generated::{Classification, FailedCall, GrpcCode, Ran, classify};
use gristmill::{ClusterIdentity, RequestError, Undelivered};
use serde_json::json;

use super::*;

const PROBLEM: &str = "application/problem+json";

/// A code, and its classification for a change without a key. `constraint` is a violated SQL constraint.
const REJECTIONS: &[(&str, &str)] = &[
    ("INVALID_ARGUMENT", "422 InvalidArgument Public Yes"),
    ("NOT_FOUND", "404 NotFound Public Yes"),
    ("FAILED_PRECONDITION", "422 FailedPrecondition Public Yes"),
    ("constraint", "422 FailedPrecondition Private Yes"),
    ("UNIMPLEMENTED", "503 Unimplemented Private Yes"),
    ("UNAVAILABLE", "503 Unavailable Private Yes"),
    ("ABORTED", "503 Aborted Private Yes"),
    ("UNKNOWN", "504 Unknown Private Yes committed"),
    ("REPLY_TOO_LARGE", "500 ResourceExhausted Private Yes committed"),
    ("INTERNAL", "500 Internal Private Yes"),
    ("PANICKED", "500 Internal Private Yes"),
    ("UNAUTHENTICATED", "401 Unauthenticated Public Yes"),
    ("PERMISSION_DENIED", "403 PermissionDenied Public Yes"),
    ("RESOURCE_EXHAUSTED", "429 ResourceExhausted Public Yes"),
    ("ALREADY_EXISTS", "422 AlreadyExists Public Yes"),
    ("OUT_OF_RANGE", "422 OutOfRange Public Yes"),
    ("DATA_LOSS", "422 DataLoss Public Yes"),
    ("SOLD_OUT", "422 FailedPrecondition Public Yes"),
];

fn rejection(code: &str) -> GrainError {
    match code {
        "constraint" => rejection("FAILED_PRECONDITION").with("constraint", "secret"),
        _ => GrainError::new(code.to_owned().into(), "secret"),
    }
}

/// Each probe rejects calls with the code in its name.
async fn start_rejecting(api: Api) -> (TestCluster, Router) {
    let kind = Kind::of::<Probe>().intercept(|call: &IncomingCall<'_>| Err(rejection(&call.identity().identity)));
    let cluster = TestCluster::builder().kind(kind).kind(Kind::of::<Account>()).start().await;
    let router = api.router(cluster.member(0).context());
    (cluster, router)
}

/// Returns the errors that only a node can create.
async fn provoked() -> Vec<(RequestError, &'static str)> {
    const RATE: MetadataKey<f64> = MetadataKey::new("rate");

    let (mut cluster, _) = start(Api::new()).await;
    let account = cluster.member(1).context().grain(("account", "alice"));
    let balance = async |grain: gristmill::GrainRef| grain.request_encoded("balance", "{}".into()).await.unwrap_err();
    let mut errors = vec![
        (balance(account.clone().with(TENANT, "a".repeat(5_000))).await, "413 ResourceExhausted Public No"),
        (balance(account.clone().with(RATE, f64::NAN)).await, "500 Unavailable Private No"),
        (account.request_encoded("missing", "{}".into()).await.unwrap_err(), "503 Unimplemented Private No"),
    ];
    let mut items = account.stream_encoded("watch", "{}".into()).await.unwrap();
    items.next().await.unwrap().unwrap();
    cluster.crash(0).await;
    errors.push((items.next().await.unwrap().unwrap_err(), "504 Unknown Routine Maybe committed"));
    errors
}

#[tokio::test(start_paused = true)]
async fn every_error_has_one_classification() {
    use RequestError::*;

    let after = Duration::ZERO;
    let mut table = vec![
        (ClusterIdentity::new("a", "").validate().unwrap_err().into(), "400 InvalidArgument Public No"),
        (TooLarge { bytes: 2, limit: 1 }, "413 ResourceExhausted Public No"),
        (Overloaded, "503 ResourceExhausted Routine No"),
        (NotRunning, "503 Unavailable Private No"),
        (UnknownKind { kind: "a".into() }, "503 Unavailable Private No"),
        (CallCycle { path: Vec::new() }, "503 Unavailable Private No"),
        (BatchTooLong { messages: 2, limit: 1 }, "503 Unavailable Private No"),
        (
            NotDelivered { reason: Undelivered::DeadlinePassed { after }, attempts: 1 },
            "503 DeadlineExceeded Private No",
        ),
        (DeadlineExceeded { after }, "504 DeadlineExceeded Private Maybe committed"),
        (UnknownOutcome { detail: String::new() }, "504 Unknown Private Maybe committed"),
        (UnexpectedReply { expected: String::new(), problem: String::new() }, "500 Unknown Private Maybe committed"),
    ];
    table.extend(REJECTIONS.iter().map(|(code, expected)| (Rejected(rejection(code)), *expected)));
    table.extend(provoked().await);

    for (error, expected) in table {
        let change = classify(&error, FailedCall { is_change: true, may_run_again: false, is_open_stream: false });
        let Classification { http_status, grpc_code, visibility, ran, .. } = change;
        let committed = if change.may_have_committed { " committed" } else { "" };
        assert_eq!(format!("{http_status} {grpc_code:?} {visibility:?} {ran:?}{committed}"), expected, "{error:?}");
        assert_eq!(change.is_safe_to_repeat, ran == Ran::No, "{error:?}");

        let read = classify(&error, FailedCall { is_change: false, may_run_again: true, is_open_stream: false });
        let is_lost = grpc_code == GrpcCode::Unknown && ran == Ran::Maybe;
        assert_eq!(read.grpc_code, if is_lost { GrpcCode::Unavailable } else { grpc_code }, "{error:?}");
        assert_eq!(read.http_status, http_status.min(503), "{error:?}");
        assert!(read.is_safe_to_repeat && !read.may_have_committed && read.visibility == visibility, "{error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn responses_follow_the_classification() {
    let (_cluster, router) = start_rejecting(api()).await;
    for (code, expected) in REJECTIONS {
        let (status, error) = call(&router, post(&format!("/probe/{code}/fail")), "{}").await;
        assert!(expected.starts_with(&status.to_string()), "{code}: {status}");
        assert_eq!(error.to_string().contains("secret"), expected.contains("Public"), "{code}: {error}");
        assert_eq!(error["may_have_committed"], expected.contains("committed"), "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn accept_chooses_the_format_of_errors() {
    let (_cluster, router) = start(api()).await;
    for (accept, is_problem) in [
        ("*/*", false),
        ("text/html", false),
        ("Application/Problem+JSON", true),
        ("application/json, application/problem+json", true),
        ("application/json, application/problem+json; Q=0.9", false),
        ("application/json;q=0.1, application/problem+json;q=0.2, */*", true),
        ("application/problem+json;q=0.5, application/*", false),
        ("application/problem+json;q=0", false),
        ("application/problem+json;q=high", false),
        ("application/json;q=0, */*", true),
        (r#"text/plain;note="\",application/problem+json,""#, false),
    ] {
        let response = send(&router, get("/account/a/deposit").header("accept", accept), "").await;
        assert_eq!(response.headers()["content-type"] == PROBLEM, is_problem, "{accept}");
        assert_eq!(response.headers()["vary"], "accept");
    }
    assert_eq!(call(&router, get("/account/a/balance").header("accept", PROBLEM), "").await, (200, json!(0)));
}

#[tokio::test(start_paused = true)]
async fn errors_of_both_formats_match_the_document() {
    let api = || api().metadata(TENANT, |request| request.uri.path().contains("large").then(|| "a".repeat(5_000)));
    let document = api().openapi("Bank", "1");
    let (_cluster, router) = start_rejecting(api()).await;
    for format in ["application/json", PROBLEM] {
        for (request, path, body, status) in [
            (post("/account/a/withdraw"), "/account/{name}/withdraw", "{}", 400),
            (post("/account/a/withdraw"), "/account/{name}/withdraw", r#"{"cents":1}"#, 409),
            (get("/account/large/balance"), "/account/{name}/balance", "", 413),
            (post("/probe/UNKNOWN/fail"), "/probe/{name}/fail", "{}", 504),
        ] {
            let operation = &document["paths"][path][request.method_ref().unwrap().as_str().to_lowercase()];
            let schema = &operation["responses"][status.to_string()]["content"][format]["schema"];
            let schema = json!({ "allOf": [schema], "components": document["components"] });

            let response = send(&router, request.header("accept", format), body).await;
            assert_eq!(response.status(), status);
            assert_eq!(response.headers()["content-type"], format);
            let error: Value = serde_json::from_slice(&to_bytes(response.into_body(), 9_999).await.unwrap()).unwrap();
            assert!(jsonschema::is_valid(&schema, &error), "{error}");
            assert_eq!(error["status"] == status && error["detail"] == error["message"], format == PROBLEM);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_status_has_the_headers_of_rfc_9110() {
    const BALANCE: &str = "/account/a/balance";
    const ANONYMOUS: &str = "/probe/UNAUTHENTICATED/wait";

    let (cluster, router) = start_rejecting(api()).await;
    let encoded = |coding| post(BALANCE).header("content-encoding", coding);
    for (request, status, header, value) in [
        (get(ANONYMOUS), 401, "www-authenticate", Some(r#"Bearer realm="api""#)),
        (Request::put(BALANCE), 405, "allow", Some("POST,GET,HEAD")),
        (Request::put(BALANCE), 405, "cache-control", Some("no-store")),
        (Request::head("/account/a/deposit"), 405, "allow", Some("POST")),
        (Request::post(BALANCE), 415, "accept", Some("application/json")),
        (Request::post(BALANCE), 415, "accept-encoding", None),
        (encoded("gzip"), 415, "accept-encoding", Some("identity")),
        (encoded("identity"), 400, "accept-encoding", None),
        (get("/probe/ABORTED/wait"), 503, "retry-after", Some("1")),
        (Request::head(BALANCE), 200, "content-length", Some("1")),
        (Request::head("/account/a/watch"), 200, "content-length", None),
    ] {
        let is_head = request.method_ref().unwrap() == "HEAD";
        let response = send(&router, request, "\u{1f}").await;
        assert_eq!(response.status(), status, "{header}");
        assert_eq!(response.headers().get(header).map(|it| it.to_str().unwrap()), value, "{status}");
        assert_eq!(to_bytes(response.into_body(), 9_999).await.unwrap().is_empty(), is_head);
    }
    assert_eq!(call(&router, encoded("utf-8"), "{}").await.0, 200);

    let router = api().challenge(HeaderValue::from_static("Negotiate")).router(cluster.member(0).context());
    assert_eq!(send(&router, get(ANONYMOUS), "").await.headers()["www-authenticate"], "Negotiate");
}
