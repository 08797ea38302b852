//! Calls that the cluster sheds.

use std::num::NonZeroUsize;

use futures_util::future::join_all;

use super::*;

/// Enough to use up the retry budget of a node.
const CALLS: usize = 200;

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
struct Busy {}

#[gristmill::grain(contract)]
impl Busy {
    pub(crate) async fn change(&mut self) {
        std::future::pending::<()>().await;
    }

    pub(crate) async fn read(&self) {
        std::future::pending::<()>().await;
    }

    pub(crate) fn watch(&self) -> impl Stream<Item = u8> {
        stream::empty()
    }
}

/// Returns the response to a request that follows a flood of calls to a method.
async fn after_flood(method: &str, request: request::Builder) -> Response {
    let cluster = TestCluster::builder().kind(Kind::of::<Busy>().mailbox(NonZeroUsize::MIN)).start().await;
    let router = Api::new().grain::<Busy>(["change", "read", "watch"]).unwrap().router(cluster.member(0).context());
    let requests = (0..CALLS).map(|_| post(&format!("/busy/a/{method}"))).chain([request]);
    join_all(requests.map(|request| send(&router, request, "{}"))).await.pop().unwrap()
}

async fn text(response: Response) -> String {
    String::from_utf8(to_bytes(response.into_body(), usize::MAX).await.unwrap().into()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_shed_call_has_retry_after() {
    for (flooded, request) in [
        ("change", post("/busy/a/change")),
        ("change", post("/busy/a/change").header("idempotency-key", "k").header("accept", "application/problem+json")),
        ("read", get("/busy/a/read")),
        ("read", post("/busy/a/watch")),
    ] {
        let response = after_flood(flooded, request).await;
        assert_eq!(response.status(), 503);
        assert_eq!(response.headers()["retry-after"], "1");
        let body = text(response).await;
        assert!(body.contains(r#""may_have_committed":false"#) && body.contains("is overloaded"), "{body}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shed_event_source_reconnects() {
    let response = after_flood("read", get("/busy/a/watch")).await;
    assert_eq!(response.status(), 200);
    let events = text(response).await;
    assert!(events.starts_with("retry: 1000\n\nevent: failure\ndata: {\"code\":\"UNAVAILABLE\""), "{events}");
}

#[test]
fn the_document_has_retry_after() {
    let document = api().openapi("Bank", "1");
    for (path, operations) in document["paths"].as_object().unwrap() {
        let response = &operations["post"]["responses"]["503"];
        let shared = response["$ref"].as_str().and_then(|reference| document.pointer(&reference[1..]));
        assert!(shared.unwrap_or(response)["headers"]["Retry-After"].is_object(), "{path}");
    }
}
