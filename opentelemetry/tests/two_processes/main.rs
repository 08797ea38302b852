//! This process hosts the kind `front`, and a second one the kind `back`. Each has an in-memory span exporter.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod propagation;

use std::env;
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::Duration;

use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterContext, GrainContext, GrainError, Kind, Shutdown, SqliteStorage, Turn,
};
use gristmill_opentelemetry::OpenTelemetry;
use gristmill_support::folder::Folder;
use gristmill_support::process::{KilledOnDrop, this_test};
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use tokio::time::{Instant, sleep};
use tracing::{Instrument as _, info_span};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// Installs the subscriber for all tests.
static EXPORTED: LazyLock<InMemorySpanExporter> = LazyLock::new(|| {
    let exporter = InMemorySpanExporter::default();
    let tracer = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build().tracer("test");
    let all = Targets::new().with_default(tracing::Level::INFO);
    tracing_subscriber::registry().with(tracing_opentelemetry::layer().with_tracer(tracer)).with(all).init();
    exporter
});

#[gristmill::grain]
trait Front {
    async fn order(&mut self, turn: &Turn) -> Result<(), GrainError>;
}

#[gristmill::grain]
trait Back {
    async fn ask(&mut self, context: &GrainContext) -> Result<(), GrainError>;
    #[call(one_way)]
    async fn tell(&mut self);
    async fn keep(&mut self) -> Result<(), GrainError>;
    async fn tick(&mut self) -> Result<(), GrainError>;
    async fn ring(&mut self) -> Result<(), GrainError>;
    async fn fail(&mut self) -> Result<(), GrainError>;
    async fn spans(&mut self) -> Result<String, GrainError>;
}

struct Desk;

impl Front for Desk {
    async fn order(&mut self, turn: &Turn) -> Result<(), GrainError> {
        let back = BackClient::new(turn.cluster(), "b");
        back.ask().await?;
        back.tell().await?;
        back.fail().await.unwrap_err();
        turn.send(back.keep());
        Ok(())
    }
}

struct Store;

impl Back for Store {
    #[allow(deprecated, reason = "reminders are still supported")]
    async fn ask(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        context.timer(Self::TICK, Duration::from_millis(200));
        context.remind(Self::RING, Duration::ZERO).await?;
        drop(info_span!("own work").entered());
        Ok(())
    }

    async fn tell(&mut self) {}

    async fn keep(&mut self) -> Result<(), GrainError> {
        Ok(())
    }

    async fn tick(&mut self) -> Result<(), GrainError> {
        Ok(())
    }

    async fn ring(&mut self) -> Result<(), GrainError> {
        Ok(())
    }

    async fn fail(&mut self) -> Result<(), GrainError> {
        Err(GrainError::internal("no paper"))
    }

    async fn spans(&mut self) -> Result<String, GrainError> {
        Ok(spans("there"))
    }
}

/// Returns one line per span: its id, its parent's id, and a description.
fn spans(process: &str) -> String {
    let line = |SpanData { span_context: own, parent_span_id: parent, name, span_kind, status, .. }| {
        let trace = own.trace_id();
        let own = own.span_id();
        format!("{trace}{own}|{trace}{parent}|{name} {span_kind:?} {process} {status:?}\n").replace(" Unset", "")
    };
    EXPORTED.get_finished_spans().unwrap().into_iter().map(line).collect()
}

/// Returns the path from the root to each span.
fn paths(lines: &str) -> Vec<String> {
    let spans: Vec<Vec<_>> = lines.lines().map(|line| line.split('|').collect()).collect();
    let path = |span| {
        let upwards = std::iter::successors(Some(span), |span: &&Vec<_>| spans.iter().find(|it| it[0] == span[1]));
        upwards.map(|span| span[2].to_owned()).reduce(|child, parent| format!("{parent} > {child}")).unwrap()
    };
    spans.iter().map(path).collect()
}

async fn start(kind: Kind, seed: &str, file: &str) -> (Cluster, ClusterContext) {
    LazyLock::force(&EXPORTED);
    let config = ClusterConfig::builder("traced").seeds([seed]).kind(kind).traces(OpenTelemetry);
    ClusterActor::start_member(config.storage(SqliteStorage::open(file).unwrap()).build().unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_turn_is_a_child_of_its_call() {
    if let (Ok(seed), Ok(file)) = (env::var("TRACED_SEED"), env::var("TRACED_FILE")) {
        let _member = start(Store::kind(|| Store), &seed, &file).await;
        return drop(std::io::read_to_string(std::io::stdin()));
    }
    let folder = Folder::new("traces");
    let file = folder.0.join("state").display().to_string();
    let (cluster, context) = start(Desk::kind(|| Desk), "", &file).await;
    let variables = [("TRACED_SEED", context.address().as_str()), ("TRACED_FILE", &file)];
    let mut other = KilledOnDrop::spawn(this_test().envs(variables).stdout(Stdio::null()));
    let back = BackClient::new(&context, "b");
    let deadline = Instant::now() + Duration::from_secs(60);
    while let Err(error) = back.spans().await {
        assert!(Instant::now() < deadline, "{error}");
        sleep(Duration::from_millis(50)).await;
    }

    FrontClient::new(&context, "f").order().instrument(info_span!("request")).await.unwrap();

    let order = "request Internal here > front/order Client here > front/order Server here";
    let failed = |by| format!(r#"Error {{ description: "{by}INTERNAL: no paper" }}"#);
    let expected = [
        format!("{order} > back/ask Client here > back/ask Server there > own work Internal there"),
        format!("{order} > back/tell Producer here > back/tell Consumer there"),
        format!("{order} > back/keep Producer here > back/keep Consumer there"),
        format!(
            "{order} > back/fail Client here {} > back/fail Server there {}",
            failed("error from the grain: "),
            failed("")
        ),
        "back/tick Producer there > back/tick Consumer there".into(),
        "back/ring Client here > back/ring Server there".into(),
    ];
    loop {
        // Either member may fire the reminder.
        let there = back.spans().await.unwrap().replace("ring Client there", "ring Client here");
        let found = paths(&(spans("here") + &there));
        let Some(missing) = expected.iter().find(|path| !found.contains(path)) else { break };
        let found: std::collections::BTreeSet<_> = found.into_iter().collect();
        assert!(Instant::now() < deadline, "{missing} is not among {found:#?}");
        sleep(Duration::from_millis(100)).await;
    }
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
    // This closes its stdin.
    other.0.wait().unwrap();
}
