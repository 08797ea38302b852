//! Requests to the router of a cluster in this process.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod calls;
mod constraints;
mod document;
mod errors;
#[path = "../../examples/http_bank/grains.rs"]
mod grains;
mod ignored_input;
mod keys;
mod named_types;
mod overload;
mod streams;
mod values;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, request};
use axum::response::Response;
use futures_util::{Stream, stream};
use gristmill::calls::MetadataKey;
use gristmill::durable::Job;
use gristmill::hosting::IncomingCall;
use gristmill::{CallError, GrainError, Kind, View};
use gristmill_http::Api;
use gristmill_testkit::TestCluster;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tower::ServiceExt as _;

use crate::grains::{Account, Card, Declined};

const TENANT: MetadataKey<String> = MetadataKey::new("tenant");

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
struct Probe {}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Lines(#[schemars(with = "Value")] Box<serde_json::value::RawValue>);

#[gristmill::grain(contract)]
impl Probe {
    pub(crate) fn fail(&mut self) -> Result<(), CallError> {
        Err(CallError::failed("secret"))
    }

    pub(crate) async fn hang(&mut self) {
        std::future::pending::<()>().await;
    }

    pub(crate) async fn wait(&self) {
        std::future::pending::<()>().await;
    }

    #[call(name = "who am i")]
    pub(crate) fn tenant(&self, view: &View<Self>) -> Option<String> {
        view.metadata(TENANT)
    }

    #[deprecated]
    pub(crate) fn sum(&self, terms: Vec<u8>, factor: Option<u8>) -> u8 {
        terms.iter().sum::<u8>() * factor.unwrap_or(1)
    }

    pub(crate) fn refuse_later(&self, first: Lines) -> impl Stream<Item = Result<Lines, Declined>> {
        stream::iter([Ok(first), Err(Declined::Unused)])
    }

    fn private(&mut self) {}

    #[call(self_only)]
    pub(crate) fn own(&mut self) {}

    #[call(subscriber)]
    pub(crate) fn heard(&mut self, _number: u8) {}

    #[call(prost = "old")]
    pub(crate) fn old(&mut self) {}

    pub(crate) async fn work(_job: &Job<Self>) {}
}

/// A tenant may call only the probe with its name.
fn own_probe(call: &IncomingCall<'_>) -> Result<(), GrainError> {
    match call.metadata(TENANT) {
        Some(tenant) if tenant != call.identity().identity => Err(GrainError::permission_denied("not yours")),
        _ => Ok(()),
    }
}

fn api() -> Api {
    let api = Api::new().grain::<Account>(["deposit", "withdraw", "balance", "search", "statement", "watch"]).unwrap();
    let api = api.grain::<Card>(["block", "owner"]).unwrap();
    api.grain::<Probe>(["fail", "hang", "wait", "who am i", "sum", "refuse_later"]).unwrap()
}

/// Starts a member, and a client with the router.
async fn start(api: Api) -> (TestCluster, Router) {
    let kinds = TestCluster::builder().kind(Kind::of::<Account>()).kind(Kind::of::<Card>());
    let mut cluster = kinds.kind(Kind::of::<Probe>().intercept(own_probe)).start().await;
    let client = cluster.add_client().await;
    let router = api.router(cluster.member(client).context());
    (cluster, router)
}

fn post(path: &str) -> request::Builder {
    Request::post(path).header("content-type", "application/json")
}

fn get(path: &str) -> request::Builder {
    Request::get(path)
}

async fn send(router: &Router, request: request::Builder, body: &str) -> Response {
    router.clone().oneshot(request.body(Body::from(body.to_owned())).unwrap()).await.unwrap()
}

/// Returns the status and the JSON of the response.
async fn call(router: &Router, request: request::Builder, body: &str) -> (u16, Value) {
    let (head, body) = send(router, request, body).await.into_parts();
    assert_eq!(head.headers["content-type"], "application/json");
    (head.status.as_u16(), serde_json::from_slice(&to_bytes(body, usize::MAX).await.unwrap()).unwrap())
}

/// Asserts an error after which nothing has changed.
#[track_caller]
fn assert_error((status, error): (u16, Value), expected: u16, words: &str) {
    assert!(status == expected && error["message"].as_str().unwrap().contains(words), "{status}: {error}");
    assert!(error["code"].is_string() && error["may_have_committed"] == false, "{error}");
}
