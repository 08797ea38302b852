//! Trace context propagation and trace boundaries. A client calls a member in this process; time is paused.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use gristmill::prost::Message as _;
use gristmill::{
    Call, Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, ErrorCode, Grain,
    GrainClient as _, GrainContext, GrainError, Kind, MemoryNetwork, MemoryStorage, Propagator, Reply, Turn,
};
use gristmill_opentelemetry::OpenTelemetry;
use gristmill_support::wait::Wait;
use opentelemetry::trace::{SpanId, SpanKind};
use opentelemetry_sdk::trace::SpanData;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, timeout};
use tracing::Span;

use crate::EXPORTED;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const STATE: &str = "rojo=1,congo=2";

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(60);

#[gristmill::grain]
trait Job {
    /// Triggers its next run, by the mechanism in the grain's name, until no runs are left.
    async fn run(&mut self, left: u32, turn: &Turn) -> Result<(), GrainError>;
    /// Calls sinks with each kind of call.
    async fn spread(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn refuse(&mut self) -> Result<(), GrainError>;
    async fn tick(&mut self) -> Result<(), GrainError>;
}

struct Worker;

impl Job for Worker {
    #[allow(deprecated, reason = "reminders are still supported")]
    async fn run(&mut self, left: u32, turn: &Turn) -> Result<(), GrainError> {
        let Some(left) = left.checked_sub(1) else { return Ok(()) };
        let job = |name| JobClient::new(turn.cluster(), name);
        let this = job(turn.name());
        match turn.name() {
            "scheduled" => _ = turn.after(SECOND).send(this.run(left)),
            "fallback" => turn.after(SECOND).send(job("other").refuse()).or(job("fallback twin").run(left)),
            "fallback twin" => turn.after(SECOND).send(job("other").refuse()).or(job("fallback").run(left)),
            "durable" => _ = turn.send(this.run(left)),
            "pair" => _ = turn.send(job("pair twin").run(left)),
            "pair twin" => _ = turn.send(job("pair").run(left)),
            "one-way" => this.grain().notify_encoded("run", left.encode_to_vec().into()).await?,
            "timer" => _ = turn.timer(Self::TICK, SECOND),
            "reminder" => turn.remind_every(Self::TICK, SECOND).await?,
            other => panic!("{other}"),
        }
        Ok(())
    }

    async fn spread(&mut self, turn: &Turn) -> Result<(), GrainError> {
        let sink = |name| SinkClient::new(turn.cluster(), name);
        sink("call").take().await?;
        sink("keyed").once("key").take().await?;
        sink("one-way").grain().notify(()).await?;
        turn.send(sink("durable").take());
        turn.send(JobClient::new(turn.cluster(), "other").refuse()).or(sink("fallback").take());
        turn.after(SECOND).send(sink("scheduled").take());
        turn.send(sink("refusing").take());
        Ok(())
    }

    async fn refuse(&mut self) -> Result<(), GrainError> {
        Err(GrainError::new(ErrorCode::FailedPrecondition, "never"))
    }

    async fn tick(&mut self) -> Result<(), GrainError> {
        Ok(())
    }
}

#[gristmill::grain]
#[allow(dead_code, reason = "only its client is used")]
trait Sink {
    async fn take(&mut self) -> Result<(), GrainError>;
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Purse(i64);

#[gristmill::grain]
impl Purse {
    fn add(&mut self, coins: i64) {
        self.0 += coins;
    }
}

/// Reports its name, and the trace id and the `tracestate` of each message.
struct Recorder(UnboundedSender<String>);

impl Grain for Recorder {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let trace = call.traceparent().map_or("-", |it| it.split('-').nth(1).unwrap());
        self.0.send(format!("{} {trace} {}", context.identity().identity, call.tracestate().unwrap_or("-"))).unwrap();
        match &*context.identity().identity {
            "refusing" => Err(GrainError::new(ErrorCode::FailedPrecondition, "never")),
            _ => Reply::empty(),
        }
    }
}

/// A propagator as written for version 0.1.1.
#[derive(Debug)]
struct ParentOnly;

impl Propagator for ParentOnly {
    fn traceparent(&self, span: &Span) -> Option<String> {
        OpenTelemetry.traceparent(span)
    }

    fn set_parent(&self, span: &Span, traceparent: &str) {
        OpenTelemetry.set_parent(span, traceparent);
    }
}

struct Setup {
    member: ClusterContext,
    client: ClusterContext,
    recorded: UnboundedReceiver<String>,
    _nodes: [Cluster; 2],
}

impl Setup {
    async fn start(traces: fn(ClusterConfigBuilder) -> ClusterConfigBuilder) -> Self {
        LazyLock::force(&EXPORTED);
        let network = MemoryNetwork::new();
        let (record, recorded) = unbounded_channel();
        let config = |host| traces(ClusterConfig::builder("test").network(Arc::new(network.host(host))));
        let member = config("a").listen("a:7").storage(MemoryStorage::new()).kind(Worker::kind(|| Worker));
        let member = member.kind(Kind::of::<Purse>());
        let member = member.kind(Kind::new("sink", move || Recorder(record.clone()))).build().unwrap();
        let (host, member) = ClusterActor::start_member(member).await.unwrap();
        let (node, client) = ClusterActor::start_client(config("b").seeds(["a:7"]).build().unwrap()).await.unwrap();
        Self { member, client, recorded, _nodes: [host, node] }
    }

    fn job(&self, name: &str, traceparent: &str) -> JobClient {
        JobClient::from_grain(self.client.grain(("job", name)).trace_context(traceparent, STATE))
    }
}

/// Waits for the spans of the first `count` runs of the jobs whose names start with `name`.
async fn runs(name: &str, count: usize) -> Vec<SpanData> {
    let is_run = |span: &SpanData| {
        let has_name =
            span.attributes.iter().any(|it| it.key.as_str() == "grain.name" && it.value.as_str().starts_with(name));
        has_name
            && ["job/run", "job/tick"].contains(&&*span.name)
            && matches!(span.span_kind, SpanKind::Server | SpanKind::Consumer)
    };
    let read =
        async || EXPORTED.get_finished_spans().unwrap().into_iter().filter(is_run).take(count).collect::<Vec<_>>();
    let runs = Wait::up_to(TIMEOUT).every(SECOND).poll(read, |runs| runs.len() == count).await;
    assert_eq!(runs.len(), count, "the runs of {name}");
    runs
}

#[tokio::test(start_paused = true)]
async fn tracestate_travels_with_each_kind_of_call() {
    let propagators: [fn(ClusterConfigBuilder) -> _; 3] =
        [|config| config.traces(OpenTelemetry), |config| config.traces(ParentOnly), |config| config];
    for (index, traces) in propagators.into_iter().enumerate() {
        let mut setup = Setup::start(traces).await;
        setup.job("spreading", PARENT).spread().await.unwrap();
        let continued = ["call", "keyed", "one-way", "durable", "fallback", "refusing"]
            .map(|name| format!("{name} {TRACE} {STATE}"));
        let mut missing: HashSet<_> = continued.into_iter().chain(["scheduled - -".into()]).collect();
        while !missing.is_empty() {
            let recorded = timeout(TIMEOUT, setup.recorded.recv()).await.unwrap().unwrap();
            assert!(missing.remove(&recorded), "propagator {index}: {recorded}");
        }
        let deadline = Instant::now() + TIMEOUT;
        let dead_letter = loop {
            match setup.member.refused_calls().await.unwrap().pop() {
                Some(dead_letter) => break dead_letter,
                None => assert!(Instant::now() < deadline, "there is no dead letter"),
            }
            sleep(SECOND).await;
        };
        dead_letter.send_again().await.unwrap();
        let recorded = timeout(TIMEOUT, setup.recorded.recv()).await.unwrap().unwrap();
        assert_eq!(recorded, format!("refusing {TRACE} {STATE}"), "propagator {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn atomic_call_has_one_trace_with_a_span_for_each_part() {
    let setup = Setup::start(|config| config.traces(OpenTelemetry)).await;
    let [ann, bob] = ["ann", "bob"].map(|name| PurseClient::new(&setup.client, name));
    setup.client.atomically((bob.add(-1), ann.add(1))).await.unwrap();

    let is_of_a_purse = |span: &SpanData| span.name.starts_with("purse/");
    let read = async || EXPORTED.get_finished_spans().unwrap().into_iter().filter(is_of_a_purse).collect::<Vec<_>>();
    let mut spans = Wait::up_to(TIMEOUT).every(SECOND).poll(read, |spans| spans.len() >= 3).await;
    spans.sort_by(|first, second| first.name.cmp(&second.name));
    let names: Vec<_> = spans.iter().map(|span| &*span.name).collect();
    assert_eq!(names, ["purse/add", "purse/add", "purse/atomically"]);
    let traces: HashSet<_> = spans.iter().map(|span| span.span_context.trace_id()).collect();
    assert_eq!(traces.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_a_valid_traceparent_is_continued() {
    let setup = Setup::start(|config| config.traces(OpenTelemetry)).await;
    for (name, traceparent, is_continued) in [
        ("unknown flags", PARENT.replace("-01", "-09"), true),
        ("later version", PARENT.replace("00-", "cc-") + "-more", true),
        ("version ff", PARENT.replace("00-", "ff-"), false),
        ("short id", PARENT.replace("-b7", "-"), false),
        ("last dash", format!("{PARENT}-"), false),
    ] {
        setup.job(name, &traceparent).run(0).await.unwrap();
        let run = runs(name, 1).await.remove(0).span_context;
        assert_eq!(run.trace_id().to_string() == TRACE, is_continued, "{name}");
        assert_eq!(run.trace_state().header(), if is_continued { STATE } else { "" }, "{name}");
        assert_eq!(run.trace_flags().to_u8(), 1, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_recurring_call_starts_linked_traces() {
    let setup = Setup::start(|config| config.traces(OpenTelemetry)).await;
    // The number of runs in each trace. The first run is the client's call.
    let cases: [(_, &[usize]); 5] = [
        ("scheduled", &[1, 1, 1]),
        ("fallback", &[1, 1, 1]),
        ("durable", &[2, 1, 1]),
        ("one-way", &[2, 1, 1]),
        ("pair", &[33, 32, 1]),
    ];
    for (name, expected) in cases {
        let count: usize = expected.iter().sum();
        setup.job(name, PARENT).run(u32::try_from(count).unwrap() - 1).await.unwrap();
        let runs = runs(name, count).await;
        let all = EXPORTED.get_finished_spans().unwrap();
        let traces: Vec<_> = runs.chunk_by(|a, b| a.span_context.trace_id() == b.span_context.trace_id()).collect();
        assert_eq!(traces.iter().map(|runs| runs.len()).collect::<Vec<_>>(), expected, "{name}");
        let find = |id| all.iter().find(|span| span.span_context.span_id() == id).unwrap();
        for (before, trace) in traces.iter().zip(&traces[1..]) {
            // A one-way message starts its trace at the sender, and a durable call at the receiver.
            let root = if name == "one-way" { find(trace[0].parent_span_id) } else { &trace[0] };
            assert_eq!((root.parent_span_id, root.links.len()), (SpanId::INVALID, 1), "{name}");
            let linked = find(root.links[0].span_context.span_id());
            let sender = if name == "one-way" { linked } else { find(linked.parent_span_id) };
            assert_eq!(sender.span_context, before.last().unwrap().span_context, "{name}");
            assert_eq!(root.links[0].span_context.trace_state(), sender.span_context.trace_state(), "{name}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_run_of_a_timer_or_reminder_has_its_own_trace() {
    let setup = Setup::start(|config| config.traces(OpenTelemetry)).await;
    for name in ["timer", "reminder"] {
        setup.job(name, PARENT).run(1).await.unwrap();
        let traces: HashSet<_> = runs(name, 4).await.iter().map(|run| run.span_context.trace_id()).collect();
        assert_eq!(traces.len(), 4, "{name}");
    }
}
