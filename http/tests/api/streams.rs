//! Server-sent events.

use std::time::Duration;

use axum::body::BodyDataStream;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::*;

const WATCH: &str = "/account/alice/watch";
const KEEP_ALIVE: &str = ":\n\n";

/// The event after which a browser reconnects. It has no id.
const UNAVAILABLE: &str = "event: failure\ndata: {\"code\":\"UNAVAILABLE\"";

struct Events(BodyDataStream);

impl Events {
    async fn open(router: &Router, request: request::Builder, body: &str) -> Self {
        let response = send(router, request, body).await;
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        let mut events = Self(response.into_body().into_data_stream());
        assert_eq!(events.next().await.unwrap(), "retry: 1000\n\n");
        events
    }

    async fn next(&mut self) -> Option<String> {
        Some(String::from_utf8(self.0.next().await?.unwrap().into()).unwrap())
    }

    /// Returns the remaining events, without comments.
    async fn rest(self) -> String {
        let events = self.0.map(|event| String::from_utf8(event.unwrap().into()).unwrap()).collect::<Vec<_>>();
        let events = timeout(Duration::from_secs(120), events).await.unwrap();
        events.into_iter().filter(|event| event != KEEP_ALIVE).collect()
    }
}

async fn deposit(router: &Router) {
    assert_eq!(call(router, post("/account/alice/deposit"), r#"{"cents":5}"#).await.0, 200);
}

#[tokio::test(start_paused = true)]
async fn a_stream_sends_changes_and_comments_while_idle() {
    let (_cluster, router) = start(api()).await;
    let mut events = Events::open(&router, get(WATCH), "").await;
    assert_eq!(events.next().await.unwrap(), "data: 0\n\n");
    assert_eq!(events.next().await.unwrap(), KEEP_ALIVE);
    deposit(&router).await;
    assert_eq!(events.next().await.unwrap(), "data: 5\n\n");
}

#[tokio::test(start_paused = true)]
async fn a_complete_stream_is_not_reopened() {
    let (_cluster, router) = start(api()).await;
    let path = "/account/alice/statement";
    assert_error(call(&router, get(path), "").await, 409, "no entries");
    deposit(&router).await;
    deposit(&router).await;
    let expected = "data: {\"cents\":5,\"note\":null}\n\nevent: end\nid: end\ndata: null\n\n";
    assert_eq!(Events::open(&router, get(&format!("{path}?skip=1")), "").await.rest().await, expected);
    assert_eq!(Events::open(&router, post(path), r#"{"skip":1}"#).await.rest().await, expected);
    assert_eq!(send(&router, get(path).header("last-event-id", "end"), "").await.status(), 204);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_final_and_an_item_has_one_line() {
    let (_cluster, router) = start(api()).await;
    let events = Events::open(&router, post("/probe/a/refuse_later"), "{\"first\":[1,\r\n\n2]}").await.rest().await;
    let error = events.strip_prefix("data: [1,   2]\n\nevent: failure\nid: end\ndata: ").expect(&events);
    assert_eq!(serde_json::from_str::<Value>(error).unwrap()["refusal"], "Unused");
}

#[tokio::test(start_paused = true)]
async fn a_browser_can_reconnect_throughout_an_outage() {
    let (mut cluster, router) = start(api()).await;
    deposit(&router).await;
    let mut events = Events::open(&router, get(WATCH), "").await;
    assert_eq!(events.next().await.unwrap(), "data: 5\n\n");
    cluster.shutdown(0).await.unwrap();
    assert!(events.rest().await.starts_with(UNAVAILABLE));

    assert!(Events::open(&router, get(WATCH), "").await.rest().await.starts_with(UNAVAILABLE));
    assert_error(call(&router, post(WATCH), "{}").await, 503, "try again");

    cluster.restart(0).await;
    cluster.settled().await;
    assert_eq!(Events::open(&router, get(WATCH), "").await.next().await.unwrap(), "data: 5\n\n");
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_when_either_node_is_gone() {
    for node in [0, 1] {
        let (mut cluster, router) = start(api()).await;
        let mut events = Events::open(&router, get(WATCH), "").await;
        assert_eq!(events.next().await.unwrap(), "data: 0\n\n");
        cluster.crash(node).await;
        assert!(events.rest().await.starts_with(UNAVAILABLE));
    }
}

#[tokio::test]
async fn an_endless_stream_lets_the_server_shut_down() {
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = stopped.map(drop).shared();
    let (_cluster, router) = start(api().end_streams_on(stopped.clone())).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let server = tokio::spawn(axum::serve(listener, router).with_graceful_shutdown(stopped).into_future());
    socket.write_all(format!("GET {WATCH} HTTP/1.1\r\nhost: test\r\n\r\n").as_bytes()).await.unwrap();
    let mut lines = BufReader::new(socket).lines();
    let shutdown = async {
        while lines.next_line().await.unwrap().unwrap() != "data: 0" {}
        stop.send(()).unwrap();
        while lines.next_line().await.unwrap().unwrap() != "event: failure" {}
        server.await.unwrap().unwrap();
    };
    timeout(Duration::from_secs(60), shutdown).await.unwrap();
}

#[derive(Default, Clone)]
struct Page {
    viewers: i32,
}

#[gristmill::grain(memory, contract)]
impl Page {
    #[call(on_activate)]
    pub(crate) fn start(&mut self) {}

    pub(crate) fn view(&self, view: &View<Self>) -> impl Stream<Item = i32> {
        view.track_presence(view.me().count(1), view.me().count(-1));
        view.changes().map(|page| page.viewers)
    }

    fn count(&mut self, change: i32) {
        self.viewers += change;
    }
}

#[test]
fn a_hook_cannot_be_mounted() {
    assert!(Api::new().grain::<Page>(["start"]).is_err());
}

#[tokio::test]
async fn a_closed_tab_leaves_before_the_next_comment() {
    let cluster = TestCluster::builder().kind(Kind::of::<Page>()).start().await;
    let context = cluster.member(0).context();
    let mut viewers = PageClient::new(context, "a").view().await.unwrap();
    assert_eq!(viewers.next().await, Some(Ok(1)));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    tokio::spawn(axum::serve(listener, Api::new().grain::<Page>(["view"]).unwrap().router(context)).into_future());
    socket.write_all(b"GET /page/a/view HTTP/1.1\r\nhost: test\r\n\r\n").await.unwrap();
    let mut lines = BufReader::new(socket).lines();
    while lines.next_line().await.unwrap().unwrap() != "data: 2" {}
    assert_eq!(viewers.next().await, Some(Ok(2)));

    drop(lines);
    assert_eq!(timeout(Duration::from_secs(10), viewers.next()).await, Ok(Some(Ok(1))));
}

#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
struct Visited {
    activations: u32,
}

#[gristmill::grain(contract)]
impl Visited {
    #[call(on_activate)]
    fn start(&mut self) {
        self.activations += 1;
    }

    pub(crate) fn watch(&self, view: &View<Self>) -> impl Stream<Item = u32> {
        view.changes().map(|visited| visited.activations)
    }
}

#[tokio::test(start_paused = true)]
async fn a_reconnection_does_not_undo_a_deletion() {
    let cluster = TestCluster::builder().kind(Kind::of::<Visited>()).start().await;
    let context = cluster.member(0).context();
    let router = Api::new().grain::<Visited>(["watch"]).unwrap().router(context);
    let path = "/visited/a/watch";
    let reconnection = || get(path).header("last-event-id", "stored");
    for request in [get(path), reconnection()] {
        let mut events = Events(send(&router, request, "").await.into_body().into_data_stream());
        assert_eq!(events.next().await.unwrap(), "retry: 1000\nid: stored\n\n");
        assert_eq!(events.next().await.unwrap(), "data: 1\n\n");
    }

    context.grain(("visited", "a")).delete().await.unwrap();
    let mut events = Events(send(&router, reconnection(), "").await.into_body().into_data_stream());
    assert_eq!(events.next().await.unwrap(), "retry: 1000\nid: stored\n\n");
    assert_eq!(events.next().await.unwrap(), "data: 1\n\n");
    assert_eq!(context.find_all::<VisitedClient>().count().await, Ok(0));

    // A new reader creates the grain, which interrupts the stream.
    let mut new = Events(send(&router, get(path), "").await.into_body().into_data_stream());
    assert_eq!(new.next().await.unwrap(), "retry: 1000\nid: stored\n\n");
    assert!(events.next().await.unwrap().starts_with("event: failure\nid: stored\n"));
    assert_eq!(context.find_all::<VisitedClient>().count().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn without_create_on_read_a_missing_grain_is_a_404() {
    let cluster = TestCluster::builder().kind(Kind::of::<Visited>().create_on_read(false)).start().await;
    let context = cluster.member(0).context();
    let router = Api::new().grain::<Visited>(["watch"]).unwrap().router(context);
    assert_eq!(send(&router, get("/visited/a/watch"), "").await.status(), 404);
    assert_eq!(context.find_all::<VisitedClient>().count().await, Ok(0));
}
