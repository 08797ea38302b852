//! What nodes log: users' text cannot forge a line or control a terminal, and routine events are not warnings.

use std::path::Path;
use std::time::Duration;

use gristmill::{Call, ClusterConfig, ClusterEvent, DeactivationReason, Grain, GrainContext, GrainError, Kind, Reply};
use gristmill_messages::logging;
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::TestCluster;
use tokio::time::sleep;

const TEXT: &str = "é\n\r\u{1b}[2J\u{202e}";
const ESCAPED: &str = r"é\n\r\u{1b}[2J\u{202e}";

const ACTIVATION_TIME: Duration = Duration::from_millis(400);

/// Activates slowly. It then fails if its name begins with `fails`, and panics in a call if it begins with `panics`.
struct Troubled;

impl Grain for Troubled {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        sleep(ACTIVATION_TIME).await;
        if context.identity().identity.starts_with("fails") { Err(GrainError::internal(TEXT)) } else { Ok(()) }
    }

    async fn receive(&mut self, _: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        assert!(!context.identity().identity.starts_with("panics"));
        Reply::empty()
    }
}

#[tokio::test(start_paused = true)]
async fn names_and_errors_are_logged_as_text() {
    capture_log();
    let cluster = TestCluster::builder().kind(Kind::new("troubled", || Troubled)).start().await;
    let context = cluster.member(0).context();
    for name in ["fails", "panics"] {
        context.request::<_, ()>(("troubled", format!("{name}{TEXT}")), ()).await.unwrap_err();
    }
    drop(context.operator(TEXT).reason(TEXT).end(("troubled", TEXT)).await);
    let is_command = |event: &_| matches!(event, ClusterEvent::Ordered { .. });
    cluster.eventually("the command arrives", |it| it.member(0).saw(is_command)).await;

    let log = take_log();
    assert!(!log.contains(['\r', '\u{1b}', '\u{202e}']), "{log:?}");
    let escapes = |text| log.lines().find(|line| line.contains(text)).map(|line| line.matches(ESCAPED).count());
    let lines = ["did not activate", "a grain panicked", "operator command"];
    assert_eq!(lines.map(escapes), [Some(2), Some(1), Some(3)], "{log}");
}

#[test]
fn each_form_of_a_field_is_escaped() {
    capture_log();
    let text = TEXT;
    let raw = format_args!("{TEXT}");
    logging::warn!(text, %text, ?raw, a = text, b = %text, c = ?raw, message = text, count = 1, "{text} {}", text);
    let fields = r#"T T text="T" text=T raw=T a="T" b=T c=T T count=1"#.replace('T', ESCAPED);
    let log = take_log();
    assert!(log.ends_with(&format!(" WARN cluster::log_lines: {fields}\n")), "{log}");
}

#[tokio::test(start_paused = true)]
async fn handover_of_an_activating_grain_is_no_warning() {
    capture_log();
    let mut cluster = TestCluster::builder().kind(Kind::new("troubled", || Troubled)).start().await;
    let client = cluster.add_client().await;
    for leaves in [false, true] {
        let context = cluster.member(client).context().clone();
        let call = async |number| context.request::<_, ()>(("troubled", format!("{leaves}-{number}")), ()).await;
        let deploy = async {
            sleep(ACTIVATION_TIME / 10).await;
            if leaves { cluster.shutdown(0).await.unwrap() } else { _ = cluster.add_member().await }
        };
        let (replies, ()) = tokio::join!(futures_util::future::join_all((0..64).map(call)), deploy);
        assert!(replies.iter().all(Result::is_ok), "{replies:?}");
        sleep(ACTIVATION_TIME * 2).await;
        let log = take_log();
        assert!(!log.contains("WARN"), "{log}");
    }
}

#[test]
fn libraries_log_only_through_the_escaping_macros() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let crates = ["transport", "storage", "actors", "admin", "grpc", "http", "opentelemetry", "testkit"];
    let mut pending = Vec::from(crates.map(|name| root.join(name).join("src")));
    let mut found = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let uses = unescaped(&std::fs::read_to_string(&path).unwrap());
            found.extend(uses.iter().map(|it| format!("{}: {it}", path.display())));
        }
    }
    assert!(found.is_empty(), "use gristmill_messages::logging instead: {found:#?}");
    let planted = "tracing::warn!(); use tracing::{\nSpan, info}; span.record(a, display(b)); f(display(Escaped(c)))";
    assert_eq!(unescaped(planted), ["warn", "info", "display(b"]);
}

/// Finds the event macros of `tracing`, and field values that are formatted without `Escaped`.
fn unescaped(source: &str) -> Vec<String> {
    let code: String = source.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let paths = code.split("tracing::").skip(1).filter_map(|rest| rest.split([';', '(']).next());
    let names = paths.flat_map(|path| path.split(|it: char| !it.is_alphanumeric() && it != '_' && it != '*'));
    let macros = names.filter(|name| ["trace", "debug", "info", "warn", "error", "event", "*"].contains(name));
    let values = code.match_indices("display(").filter(|(at, _)| !code[..*at].ends_with(['.', '_']));
    let values = values.filter_map(|(at, _)| code[at..].split(')').next()).filter(|it| !it.contains("Escaped("));
    macros.chain(values).map(str::to_owned).collect()
}

#[tokio::test(start_paused = true)]
async fn grain_that_deactivates_too_slowly_is_a_warning() {
    struct Slow;

    impl Grain for Slow {
        async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
            Reply::empty()
        }

        async fn on_deactivate(&mut self, _: DeactivationReason, _: &GrainContext) {
            std::future::pending().await
        }
    }

    capture_log();
    let mut cluster = TestCluster::builder().kind(Kind::new("slow", || Slow)).start().await;
    let grain = cluster.member(0).context().grain(("slow", "a")).deadline(Duration::from_secs(60));
    grain.request::<_, ()>(()).await.unwrap();
    grain.deactivate().await.unwrap();
    grain.request::<_, ()>(()).await.unwrap();
    assert!(take_log().contains("exceeded its deactivation_timeout"));

    cluster.shutdown(0).await.unwrap_err();
    assert!(!take_log().contains("exceeded its deactivation_timeout"), "the grace period applies instead");
}

#[test]
fn turn_that_a_move_would_cut_off_is_a_warning() {
    capture_log();
    let minute = Duration::from_secs(60);
    let warns = |kind| {
        ClusterConfig::builder("shop").kind(kind).build().unwrap();
        take_log().contains("set deactivation_timeout")
    };
    let kind = Kind::new("troubled", || Troubled);
    assert!(warns(kind.clone().turn_timeout(minute)));
    assert!(!warns(kind.clone().turn_timeout(minute).deactivation_timeout(minute)));
    assert!(!warns(kind));
}
