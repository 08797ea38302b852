//! What a client sends or a program sets takes effect, or is rejected.

use std::future::{pending, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use serde_json::json;
use tokio::time::timeout;

use super::*;

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
struct Parrot {}

#[gristmill::grain(contract)]
impl Parrot {
    pub(crate) fn say(&self, word: Option<String>) -> Option<String> {
        word
    }

    pub(crate) fn listen(&self) -> impl Stream<Item = u8> {
        stream::pending()
    }
}

async fn start(api: Api) -> (TestCluster, Router) {
    let cluster = TestCluster::builder().kind(Kind::of::<Parrot>()).start().await;
    let router = api.grain::<Parrot>(["say", "listen"]).unwrap().router(cluster.member(0).context());
    (cluster, router)
}

#[tokio::test(start_paused = true)]
async fn text_that_is_not_utf8_is_rejected() {
    let (_cluster, router) = start(Api::new()).await;
    assert_error(call(&router, get("/parrot/caf%E9/say"), "").await, 400, "UTF-8");
    let request = post("/parrot/a/say").body(Body::from(&b"{\"word\":\"caf\xe9\"}"[..])).unwrap();
    assert_eq!(router.clone().oneshot(request).await.unwrap().status(), 400);

    let valid = call(&router, get("/parrot/a/say?word=caf%C3%A9+%EF%BF%BD%25E9"), "").await;
    assert_eq!(valid, (200, json!("café \u{fffd}%E9")));
    assert_error(call(&router, get("/parrot/a/say?word=caf%E9"), "").await, 400, "UTF-8");
}

#[tokio::test(start_paused = true)]
async fn argument_only_in_the_body_of_a_get_is_rejected() {
    let (_cluster, router) = start(Api::new()).await;
    for body in ["{}", "null", r#"{"word":null}"#, r#"{"other":1}"#] {
        assert_eq!(call(&router, get("/parrot/a/say"), body).await, (200, Value::Null));
    }
    let body = r#"{"word":"tea"}"#;
    assert_eq!(call(&router, get("/parrot/a/say?word=tea"), body).await, (200, json!("tea")));
    assert_error(call(&router, get("/parrot/a/say"), body).await, 400, "`word` is in the body");
}

#[tokio::test(start_paused = true)]
async fn either_of_two_signals_ends_a_stream() {
    for [first, second] in [[ready(()).boxed(), pending().boxed()], [pending().boxed(), ready(()).boxed()]] {
        let (_cluster, router) = start(Api::new().end_streams_on(first).end_streams_on(second)).await;
        let response = send(&router, get("/parrot/a/listen"), "").await;
        assert_eq!(response.status(), 200);
        assert!(timeout(Duration::from_secs(1), to_bytes(response.into_body(), usize::MAX)).await.is_ok());
    }
}
