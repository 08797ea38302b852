//! Metrics, and the statistics in the JSON documents.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write as _, stderr};
use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::Stream;
use gristmill::storage::MemoryStorage;
use gristmill::{
    ClusterActor, ClusterConfig, ClusterIdentity, Commit, GrainError, GrainStorage, Kind, Record, StorageFuture, Turn,
    View,
};
use jiff::Timestamp;
use serde_json::Value;

use crate::node::{AccountClient, Node, WAIT, block_on, member};
use crate::server::TestServer;

#[gristmill::grain("a\"b\\c\nd")]
trait Odd {
    async fn touch(&mut self) -> Result<(), GrainError>;
}

struct Oddity;

impl Odd for Oddity {
    async fn touch(&mut self) -> Result<(), GrainError> {
        Ok(())
    }
}

#[derive(Default, Clone)]
struct Room;

#[gristmill::grain(memory)]
impl Room {
    #[call(on_activate)]
    fn start(&mut self, turn: &Turn<Self>) {
        turn.start_timer(Duration::from_millis(1), turn.me().step());
    }

    async fn step(&mut self) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    fn watch(&self, _view: &View<Self>) -> impl Stream<Item = u32> {
        futures_util::stream::pending()
    }
}

/// A storage backend that has a connection pool, like PostgreSQL.
#[derive(Debug, Default)]
struct Pooled(MemoryStorage);

impl GrainStorage for Pooled {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        self.0.load(grain)
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        self.0.commit(commit)
    }

    fn connection_usage(&self) -> Option<(usize, usize)> {
        Some((3, 10))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_counts_each_client_call_once() {
    let node = Node::start(member()).await;
    let config = ClusterConfig::builder("shop").seeds([&*node.address]).build().unwrap();
    let (_client, context) = ClusterActor::start_client(config).await.unwrap();
    let account = AccountClient::new(&context, "alice");
    let mut calls = 0.0;
    let call_and_poll = || {
        block_on(account.deposit(1)).unwrap();
        calls += 1.0;
        node.server.get("/api/cluster").json()
    };
    WAIT.value_blocking(call_and_poll, |it| {
        [&it["clients"][0], &it["all"]].iter().all(|it| it["calls"].as_f64() > Some(0.0))
    });

    let mut last = Value::Null;
    for _ in 0..3 {
        let seen = WAIT.value_blocking(
            || history(&node.server),
            |it| it.as_ref().is_some_and(|(at, sum)| *at != last && *sum >= calls),
        );
        let (at, sum) = seen.unwrap();
        assert_eq!(sum, calls);
        last = at;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_and_ticks_are_exported_by_kind() {
    let node = Node::start(member().kind(Kind::of::<Room>())).await;
    let _stream = RoomClient::new(&node.context, "one").watch().await.unwrap();
    node.server.get("/metrics").assert_text(200, r#"gristmill_open_streams{kind="room"} 1"#);

    let ticks = |outcome: &str| -> u64 {
        let series = format!(r#"gristmill_timer_ticks_total{{kind="room",outcome="{outcome}"}} "#);
        let scrape = node.server.get("/metrics").text;
        scrape.lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse().unwrap()
    };
    WAIT.value_blocking(|| (ticks("run"), ticks("missed")), |(run, missed)| *run > 0 && *missed > 5 * run);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metric_labels_are_escaped() {
    let node = Node::start(member().kind(Oddity::kind(|| Oddity))).await;
    OddClient::new(&node.context, "one").touch().await.unwrap();
    node.server.get("/metrics").assert_text(200, r#"gristmill_calls_total{kind="a\"b\\c\nd",outcome="ok"} 1"#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documented_metrics_match_the_exported_ones() {
    let node = Node::start(member().storage(Pooled::default())).await;
    node.account("alice").deposit(1).await.unwrap();
    let scrape = node.server.get("/metrics").text;
    let types = scrape.lines().filter_map(|line| line.strip_prefix("# TYPE gristmill_")?.split_once(' '));
    let served: BTreeSet<_> = types.map(|(name, _)| name.to_owned()).collect();
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/admin.md")).unwrap();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `gristmill_")?.split_once("` |"));
    let listed: BTreeSet<_> = rows.map(|(name, _)| name.to_owned()).collect();
    assert!(served == listed, "not documented: {:?}, not served: {:?}", &served - &listed, &listed - &served);
    assert!(scrape.contains("_connections_in_use 3") && scrape.contains("_connections_limit 10"), "{scrape}");
    node.server.run(&["storage"]).assert_text(0, "3 of 10 connections in use");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrape_passes_promtool_check_metrics() {
    let node = Node::start(member().storage(Pooled::default()).kind(Oddity::kind(|| Oddity))).await;
    node.account("alice").deposit(1).await.unwrap();
    OddClient::new(&node.context, "one").touch().await.unwrap();
    let scrape = node.server.get("/metrics").assert_text(200, "gristmill_call_duration_seconds_bucket").text.clone();
    let mut promtool = Command::new("promtool");
    let mut promtool = match promtool.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            // Unlike `println!`, this is not captured by the test harness.
            let test = std::thread::current().name().unwrap_or_default().to_owned();
            return writeln!(stderr(), "skipped: {test}: promtool is not installed (apt-get install prometheus)")
                .unwrap();
        }
        promtool => promtool.unwrap(),
    };
    promtool.stdin.take().unwrap().write_all(scrape.as_bytes()).unwrap();
    let output = promtool.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accept_header_selects_the_metrics_format() {
    let node = Node::start(member()).await;
    let text = ("text/plain; version=0.0.4", "gristmill_pauses_total");
    let openmetrics = ("application/openmetrics-text; version=1.0.0", "gristmill_pauses");
    for (accept, (content_type, family)) in [
        ("*/*", text),
        ("text/plain;version=0.0.4", text),
        ("application/openmetrics-text", openmetrics),
        ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1", openmetrics),
        ("text/plain, application/openmetrics-text; q=0.5", text),
        ("application/openmetrics-text;q=0", text),
    ] {
        let (head, body) = node.server.exchange(&format!("GET /metrics HTTP/1.1\nhost: localhost\naccept: {accept}"));
        assert!(head.contains(&format!("content-type: {content_type}; charset=utf-8\r\n")), "{accept}: {head}");
        assert!(body.contains(&format!("\n# TYPE {family} counter\ngristmill_pauses_total ")), "{accept}: {body}");
        assert!(body.contains(&format!("\n# HELP {family} ")) && body.ends_with("\n# EOF\n"), "{accept}: {body}");
    }
}

/// Returns the time of a poll and the total calls in its history. The history holds rates, so the elapsed part of the
/// last minute is needed. Returns `None` if the documents come from different polls.
fn history(server: &TestServer) -> Option<(Value, f64)> {
    let [before, history, after] = ["/api/cluster", "/api/history", "/api/cluster"].map(|path| server.get(path).json());
    let at: Timestamp = before["at"].as_str()?.parse().unwrap();
    let running = (at.as_millisecond() % 60_000).max(1_000) as f64 / 1e3;
    let (last, complete) = history["kinds"]["account"]["calls"].as_array()?.split_last()?;
    let sum = complete.iter().filter_map(Value::as_f64).sum::<f64>() * 60.0 + last.as_f64()? * running;
    (before["at"] == after["at"]).then(|| (before["at"].clone(), sum.round()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exceeded_memory_budget_is_exported() {
    let node = Node::start(member().kind(Kind::of::<Room>()).memory_budget(7)).await;
    let _stream = RoomClient::new(&node.context, "one").watch().await.unwrap();
    let scrape = WAIT
        .value_blocking(|| node.server.get("/metrics"), |it| it.text.contains("\ngristmill_memory_budget_exceeded 1"));
    scrape.assert_text(200, "\ngristmill_corrected_memory_budget_bytes 7");
    scrape.assert_text(200, "\ngristmill_memory_thrashing 0");
}
