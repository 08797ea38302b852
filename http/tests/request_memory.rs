//! Checks the documented memory use of requests. It has its own test binary because it counts every allocation.
//!
//! The grain runs in this process, so each figure includes its side. `--nocapture` prints the figures.
//! These are the peaks, as multiples of the body's size:
//!
//! | body | axum's `Json` | the router | with an `Idempotency-Key` |
//! | --- | --- | --- | --- |
//! | many numbers, small objects or unknown fields; deep nesting | 1 to 2 | 4 to 7 | 11 to 16 |
//! | many short strings | 11 | 11 | 14 |
//! | many small objects, with aliases or a violated format | 2 | 10 to 15 | 15 |
//! | many `{}` for a struct with two optional fields | 14 | 14, or 42 with an unknown field | 76 |
//!
//! The last row is high because a key, an alias or an unknown field makes the router encode the decoded arguments,
//! which writes out each default that has no `skip_serializing_if`.
//!
//! While a request waits, it keeps up to twice its body. A key adds one more copy, and up to three times the encoded
//! arguments if they differ from the body.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Request, request};
use axum::{Json, Router};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use gristmill::Kind;
use gristmill_http::Api;
use gristmill_testkit::TestCluster;
use peak_alloc::PeakAlloc;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tower::ServiceExt as _;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// 1 MB / 32, so that buffers which double waste the same share as for that size.
const BODY_BYTES: usize = 31_250;

const WAITING_REQUESTS: usize = 4;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
struct Form {
    bytes: Vec<u8>,
    lines: Vec<Line>,
    #[schemars(length(max = 2))]
    few: Vec<Line>,
    #[schemars(extend("uniqueItems" = true))]
    unique: Vec<Line>,
    set: BTreeSet<u8>,
    texts: Vec<String>,
    #[schemars(email)]
    email: String,
    sparse: Vec<Sparse>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Line {
    #[serde(alias = "m")]
    #[schemars(range(min = 1))]
    n: u32,
}

/// It writes much more than it needs to read.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Sparse {
    width: Option<u32>,
    height: Option<u32>,
}

/// With an idempotency key, the arguments are searched for its field.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Secret {
    #[serde(skip_serializing)]
    _pin: u16,
}

#[derive(Deserialize)]
struct Arguments {
    #[serde(rename = "form")]
    _form: Form,
}

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
struct Desk {}

#[gristmill::grain(contract)]
impl Desk {
    pub(crate) fn submit(&mut self, form: Form) {
        drop(form);
    }

    pub(crate) fn sign(&mut self, form: Form, secret: Option<Secret>) {
        drop((form, secret));
    }

    pub(crate) fn find(&self, form: Form) {
        drop(form);
    }

    pub(crate) async fn hang(&mut self, form: Form) {
        drop(form);
        std::future::pending::<()>().await;
    }
}

struct Shape {
    name: &'static str,
    body: Bytes,
    status: u16,
    /// In multiples of the body.
    max_peak: f64,
}

/// One test, because another one would allocate at the same time.
#[tokio::test(start_paused = true)]
async fn requests_need_a_small_multiple_of_their_bodies() {
    let cluster = TestCluster::builder().kind(Kind::of::<Desk>()).start().await;
    let api = Api::new().body_limit(BODY_BYTES + 1_000).grain::<Desk>(["submit", "sign", "find", "hang"]).unwrap();
    let router = api.router(cluster.member(0).context());
    let router = router.route("/plain", axum::routing::post(|_: Json<Arguments>| async {}));
    peak(&router, post("/desk/a/submit"), &form(""), Some(200)).await;

    let mut exceeded = Vec::new();
    println!("{:20} {:>6} {:>6} {:>6} {:>6} {:>6}", "", "axum", "POST", "keyed", "secret", "GET");
    for Shape { name, body, status, max_peak } in shapes() {
        let plain = peak(&router, post("/plain"), &body, None).await;
        let unkeyed = peak(&router, post("/desk/a/submit"), &body, Some(status)).await;
        let keyed = peak(&router, post("/desk/a/submit").header("idempotency-key", name), &body, Some(status)).await;
        let secret = peak(&router, post("/desk/s/sign").header("idempotency-key", name), &body, Some(status)).await;
        let get = peak(&router, Request::get("/desk/a/find"), &body, Some(400)).await;
        println!("{name:20} {plain:6.1} {unkeyed:6.1} {keyed:6.1} {secret:6.1} {get:6.1}");
        // A key needs the encoded arguments, in which defaults are written out.
        let max_keyed_peak = if name.ends_with("defaults") { 85.0 } else { 18.0 };
        if unkeyed > max_peak || keyed.max(secret) > max_keyed_peak || get > 3.0 {
            exceeded.push(name);
        }
    }

    let body = form(&list("lines", r#"{"m":1}"#));
    let uploading = held(&router, || post("/desk/a/submit").body(stalled(&body)).unwrap()).await;
    let unkeyed = held(&router, || post("/desk/b/hang").body(chunked(&body)).unwrap()).await;
    let keyed =
        held(&router, || post("/desk/c/hang").header("idempotency-key", "k").body(chunked(&body)).unwrap()).await;
    println!("held while uploading: {uploading:.1}, waiting: {unkeyed:.1}, waiting with a key: {keyed:.1}");
    assert!(exceeded.is_empty(), "{exceeded:?}");
    assert!(uploading < 1.2 && unkeyed < 2.5 && keyed < 7.0);
}

fn shapes() -> Vec<Shape> {
    let shape = |name, members: String, status, max_peak| Shape { name, body: form(&members), status, max_peak };
    let lines = list("lines", r#"{"n":1}"#);
    let keys = fill(|index| format!(r#""{index:x}":0"#));
    let distinct = fill(|index| format!(r#"{{"n":{index}}}"#));
    let nested = |open: &str, close: &str| list("ignored", &format!("{}0{}", open.repeat(100), close.repeat(100)));
    vec![
        shape("numbers", list("bytes", "0"), 200, 6.0),
        shape("objects", lines.clone(), 200, 8.0),
        shape("escaped strings", list("texts", r#""\n""#), 200, 13.0),
        shape("nested arrays", nested("[", "]"), 200, 8.0),
        shape("nested objects", nested(r#"{"":"#, "}"), 200, 9.0),
        shape("unknown fields", keys.clone(), 200, 7.0),
        shape("aliases", list("lines", r#"{"m":1}"#), 200, 12.0),
        shape("unique items", format!(r#""unique":[{distinct}]"#), 200, 9.0),
        shape("repeats in a set", list("set", "0"), 200, 6.0),
        shape("defaults", list("sparse", "{}"), 200, 16.0),
        shape("encoded defaults", list("sparse", "{}") + r#","ignored":0"#, 200, 48.0),
        shape("many violations", list("lines", r#"{"n":0}"#), 400, 8.0),
        shape("too many items", list("few", r#"{"n":1}"#), 400, 8.0),
        shape("wrong format", lines + r#","email":"nobody""#, 400, 17.0),
        Shape { name: "unknown arguments", body: format!("{{{keys}}}").into(), status: 400, max_peak: 3.0 },
    ]
}

/// Returns the most memory that a request uses, in multiples of its body.
async fn peak(router: &Router, request: request::Builder, body: &Bytes, status: Option<u16>) -> f64 {
    let request = request.body(chunked(body)).unwrap();
    let before = ALLOCATOR.current_usage();
    ALLOCATOR.reset_peak_usage();
    let response = router.clone().oneshot(request).await.unwrap();
    assert!(status.is_none_or(|status| response.status() == status), "{response:?}");
    ALLOCATOR.peak_usage().saturating_sub(before) as f64 / body.len() as f64
}

/// Returns the memory that each of several unanswered requests keeps, in multiples of its body.
async fn held(router: &Router, request: impl Fn() -> Request<Body>) -> f64 {
    let before = ALLOCATOR.current_usage();
    let mut responses = join_all((0..WAITING_REQUESTS).map(|_| router.clone().oneshot(request())));
    timeout(Duration::from_millis(100), &mut responses).await.unwrap_err();
    ALLOCATOR.current_usage().saturating_sub(before) as f64 / (WAITING_REQUESTS * BODY_BYTES) as f64
}

fn post(path: &str) -> request::Builder {
    Request::post(path).header("content-type", "application/json")
}

fn chunked(body: &Bytes) -> Body {
    let chunks: Vec<_> = body.chunks(375).map(|chunk| Ok::<_, Infallible>(body.slice_ref(chunk))).collect();
    Body::from_stream(stream::iter(chunks))
}

fn stalled(body: &Bytes) -> Body {
    Body::from_stream(chunked(body).into_data_stream().chain(stream::pending()))
}

fn form(members: &str) -> Bytes {
    format!(r#"{{"form":{{{members}}}}}"#).into()
}

fn list(field: &str, item: &str) -> String {
    format!(r#""{field}":[{}]"#, fill(|_| item.to_owned()))
}

/// Joins as many parts as a body has room for.
fn fill(part: impl Fn(usize) -> String) -> String {
    let mut text = part(1);
    for index in 2.. {
        if text.len() >= BODY_BYTES {
            break;
        }
        text.push(',');
        text.push_str(&part(index));
    }
    text
}
