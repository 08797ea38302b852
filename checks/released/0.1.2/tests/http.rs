//! `gristmill-http`, with metadata and an interceptor.

use axum::Router;
use axum::http::Request;
use futures_util::{Stream, stream};
use gristmill::calls::MetadataKey;
use gristmill::hosting::IncomingCall;
use gristmill::{CallError, GrainError, Kind};
use gristmill_http::Api;
use gristmill_testkit::TestCluster;
use serde_json::{Value, json};

use crate::grains::SoldOut;
use crate::send;

const TENANT: MetadataKey<String> = MetadataKey::new("tenant");

#[derive(Default, Clone, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
pub struct Cart {
    items: u32,
}

#[gristmill::grain(contract, name_type = (String, u32))]
impl Cart {
    pub fn add(&mut self, item: String, count: Option<u32>) -> Result<u32, CallError<SoldOut>> {
        self.items += count.unwrap_or(1);
        match item.as_str() {
            "unicorn" => Err(CallError::Refused(SoldOut { missing: item })),
            "bug" => Err(CallError::failed("a secret").into()),
            _ => Ok(self.items),
        }
    }

    pub fn price(&self, each: u32) -> u32 {
        self.items * each
    }

    pub fn offers(&self) -> impl Stream<Item = u32> {
        stream::iter([10, 20])
    }
}

fn api() -> Api {
    let api = Api::new().grain::<Cart>(["add", "price", "offers"]).unwrap();
    api.metadata(TENANT, |_| Some("acme".into())).body_limit(32)
}

async fn start() -> (TestCluster, Router) {
    let own_tenant = |call: &IncomingCall<'_>| {
        let is_own = call.metadata(TENANT) == call.name::<Cart>().map(|name| name.0);
        if is_own { Ok(()) } else { Err(GrainError::permission_denied("not yours")) }
    };
    let cluster = TestCluster::builder().kind(Kind::of::<Cart>().intercept(own_tenant)).start().await;
    let router = api().router(cluster.member(0).context());
    (cluster, router)
}

#[tokio::test(start_paused = true)]
async fn calls_and_errors_have_their_documented_form() {
    let (_cluster, router) = start().await;
    let add = || Request::post("/cart/acme/7/add").header("content-type", "application/json");
    let keyed = || add().header("idempotency-key", "key");
    for _ in 0..2 {
        assert_eq!(send(&router, keyed(), r#"{"item":"cup","count":2}"#).await, (200, "2".into()));
    }
    for (request, body, expected, code) in [
        (add(), r#"{"item":1}"#, 400, "INVALID_ARGUMENT"),
        (Request::get("/cart/rival/7/price?each=1"), "", 403, "PERMISSION_DENIED"),
        (Request::get("/cart/acme/7/add"), "", 405, "METHOD_NOT_ALLOWED"),
        (add(), r#"{"item":"unicorn"}"#, 409, "REFUSED"),
        (add(), r#"{"item":"a name that exceeds the limit"}"#, 413, "TOO_LARGE"),
        (Request::post("/cart/acme/7/add"), "{}", 415, "UNSUPPORTED_MEDIA_TYPE"),
        (keyed(), r#"{"item":"pot"}"#, 422, "INVALID_ARGUMENT"),
        (add(), r#"{"item":"bug"}"#, 500, "INTERNAL"),
    ] {
        let (status, body) = send(&router, request, body).await;
        let error: Value = serde_json::from_str(&body).unwrap();
        assert!(status == expected && error["code"] == code, "{status}: {body}");
        assert!(error["message"].is_string() && error["may_have_committed"].is_boolean() && !body.contains("secret"));
        assert_eq!(error["refusal"] == json!({ "missing": "unicorn" }), status == 409);
    }
    assert_eq!(send(&router, Request::get("/cart/acme/7/price?each=5"), "").await, (200, "10".into()));
}

#[tokio::test(start_paused = true)]
async fn stream_is_sent_as_events() {
    let (_cluster, router) = start().await;
    let offers = || Request::get("/cart/acme/7/offers");
    let (_, body) = send(&router, offers(), "").await;
    let data: Vec<_> = body.lines().filter_map(|line| line.strip_prefix("data:")).map(str::trim).collect();
    assert_eq!(data, ["10", "20", "null"]);
    assert_eq!(send(&router, offers().header("last-event-id", "end"), "").await.0, 204);
}

#[test]
fn document_describes_the_mounted_methods() {
    let document = api().openapi("Shop", "1.0");
    assert!(document["openapi"].as_str().unwrap().starts_with("3.1"));
    assert_eq!(document["paths"].as_object().unwrap().len(), 3);
    assert!(Api::new().grain::<Cart>(["missing"]).is_err());
}
