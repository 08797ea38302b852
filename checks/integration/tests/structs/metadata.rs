//! Metadata, interceptors, and methods that only their grain may call.

use std::sync::{Arc, Mutex};

use futures_util::{Stream, StreamExt as _, stream};
use gristmill::calls::MetadataKey;
use gristmill::durable::Job;
use gristmill::hosting::IncomingCall;
use gristmill::{CallError, ErrorCode, GrainContext, GrainError, Kind, RequestError, Turn, View};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{SECOND, becomes, builder, deploy, failure};

const TENANT: MetadataKey<String> = MetadataKey::new("tenant");
const USER: MetadataKey<User> = MetadataKey::new("user");

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct User {
    id: u64,
    is_admin: bool,
}

/// Records the tenant of each `note`.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Desk {
    notes: Vec<String>,
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("no")]
struct No;

#[gristmill::grain]
impl Desk {
    fn note(&mut self, turn: &Turn<Self>, what: String) -> usize {
        self.notes.push(format!("{what}:{}", turn.metadata(TENANT).unwrap_or_default()));
        self.notes.len()
    }

    async fn spread(&mut self, turn: &Turn<Self>, to: String) -> Result<(), CallError> {
        let other = DeskClient::new(turn, &to);
        other.note("direct".into()).await?;
        other.note("one-way".into()).one_way().await?;
        turn.send(other.note("durable".into()));
        turn.send(other.note("replaced".into()).with(TENANT, "other".into()));
        turn.after(SECOND).send(other.note("scheduled".into()));
        turn.send(other.refuse()).or(other.note("fallback".into()));
        turn.send(turn.me().work(to));
        Ok(())
    }

    fn refuse(&mut self) -> Result<(), No> {
        Err(No)
    }

    async fn work(job: &Job<Self>, to: String) {
        let other = DeskClient::new(job, to);
        job.sleep("move", 100 * SECOND).await;
        let Ok(_) = job.call("call", other.note(format!("job of {}", job.metadata(TENANT).unwrap()))).await;
        job.update("update", move |_, turn| _ = turn.send(other.note("update".into()))).await;
    }

    fn schedule(&mut self, turn: &Turn<Self>) {
        turn.after(SECOND).send(turn.me().note("scheduled".into()));
    }

    fn cancel(&mut self, turn: &Turn<Self>) {
        turn.cancel(turn.me().note("scheduled".into()));
    }

    fn notes(&self) -> Vec<String> {
        self.notes.clone()
    }

    fn user(&self, view: &View<Self>) -> Option<User> {
        view.metadata(USER)
    }

    fn tenants(&self, view: &View<Self>) -> impl Stream<Item = Option<String>> {
        stream::once(async { view.metadata(TENANT) })
    }

    #[call(self_only)]
    fn secret(&mut self) {
        self.notes.push("secret".into());
    }

    #[call(self_only)]
    fn peek(&self) {}

    fn send_secret(&mut self, turn: &Turn<Self>, to: String) {
        turn.send(DeskClient::new(turn, to).secret());
    }

    async fn call_secret(&self, view: &View<Self>, to: Option<String>) -> Result<(), CallError> {
        let target = to.map_or_else(|| view.me(), |to| DeskClient::new(view, to));
        target.peek().await?;
        target.secret().await
    }

    /// The right of a call through `me()` must not pass to the calls that it makes.
    async fn forward_secret(&self, view: &View<Self>, to: String) -> Result<(), CallError> {
        view.me().call_secret(Some(to)).await
    }
}

#[gristmill::grain]
trait Echo {
    async fn tenant(&mut self, context: &GrainContext) -> Result<String, GrainError>;
}

struct Echoing;

impl Echo for Echoing {
    async fn tenant(&mut self, context: &GrainContext) -> Result<String, GrainError> {
        Ok(context.metadata(TENANT).unwrap_or_default())
    }
}

fn denied() -> ErrorCode {
    ErrorCode::Other("PERMISSION_DENIED".into())
}

fn own_tenant(call: &IncomingCall<'_>) -> Result<(), GrainError> {
    match (call.metadata(TENANT), call.name::<Desk>()) {
        (Some(tenant), Some(name)) if name.starts_with(&tenant) => Ok(()),
        _ => Err(GrainError::permission_denied("not your desk")),
    }
}

/// Returns a client on another member than the grain, and one on the same.
async fn start(kind: Kind, name: &str) -> (TestCluster, [DeskClient; 2]) {
    let mut cluster = builder().start().await;
    deploy(&mut cluster, kind).await;
    let clients = [0, 1].map(|member| DeskClient::new(cluster.member(member).context(), name));
    (cluster, clients)
}

async fn sorted_notes(desk: &DeskClient) -> Vec<String> {
    let mut notes = desk.notes().with(TENANT, String::new()).await.unwrap();
    notes.sort();
    notes
}

#[tokio::test(start_paused = true)]
async fn each_context_reads_typed_values() {
    let (cluster, desks) = start(Kind::of::<Desk>(), "a").await;
    for desk in desks {
        let user = User { id: 7, is_admin: true };
        assert_eq!(desk.user().with(USER, user.clone()).await, Ok(Some(user)));
        assert_eq!(desk.user().await, Ok(None));
        assert_eq!(desk.user().with(MetadataKey::new("user"), 7).await, Ok(None), "a value of another type");
        let mut stream = desk.tenants().with(TENANT, "42".into()).await.unwrap();
        assert_eq!(stream.next().await, Some(Ok(Some("42".into()))));
    }
    drop(cluster);
    let cluster = builder().kind(Echoing::kind(|| Echoing)).start().await;
    let echo = cluster.member(0).context().grain(("echo", "a"));
    let with_tenant: EchoClient = gristmill::GrainClient::from_grain(echo.with(TENANT, "acme".into()));
    assert_eq!(with_tenant.tenant().await.unwrap(), "acme");
    assert_eq!(EchoClient::new(cluster.member(0).context(), "a").tenant().await.unwrap(), "");
}

#[tokio::test(start_paused = true)]
async fn calls_durable_calls_and_jobs_inherit_it() {
    let (mut cluster, [desk, _]) = start(Kind::of::<Desk>(), "a").await;
    desk.spread("b".into()).with(TENANT, "acme".into()).await.unwrap();
    deploy(&mut cluster, Kind::of::<Desk>()).await;
    let expected = ["direct", "durable", "fallback", "job of acme", "one-way", "replaced", "scheduled", "update"];
    let expected = expected.map(|what| format!("{what}:{}", if what == "replaced" { "other" } else { "acme" }));
    let other = DeskClient::new(cluster.member(0).context(), "b");
    becomes(|| sorted_notes(&other), expected.into()).await;
}

#[tokio::test(start_paused = true)]
async fn a_retried_dead_letter_keeps_its_metadata() {
    let (cluster, [desk, _]) = start(Kind::of::<Desk>(), "a").await;
    desk.send_secret("b".into()).with(TENANT, "acme".into()).await.unwrap();
    let context = cluster.member(0).context();
    let refused = async || context.refused_calls().await.unwrap();
    becomes(async || refused().await.len(), 1).await;
    let first = refused().await.remove(0);
    let time = refused().await[0].refused();
    sleep(SECOND).await;
    first.send_again().await.unwrap();
    becomes(async || refused().await.first().is_some_and(|again| again.refused() > time), true).await;
    assert!(crate::rows(&cluster, b'R').await[0].windows(4).any(|bytes| bytes == b"acme"));
}

#[tokio::test(start_paused = true)]
async fn it_is_no_part_of_the_hash_of_a_call() {
    let (_cluster, [desk, _]) = start(Kind::of::<Desk>(), "a").await;
    for tenant in ["one", "two"] {
        assert_eq!(desk.note("keyed".into()).once("key").with(TENANT, tenant.into()).await, Ok(1));
    }
    desk.schedule().with(TENANT, "one".into()).await.unwrap();
    desk.cancel().with(TENANT, "two".into()).await.unwrap();
    sleep(10 * SECOND).await;
    assert_eq!(desk.notes().await.unwrap(), ["keyed:one"]);
}

#[tokio::test(start_paused = true)]
async fn more_than_four_kib_is_an_error() {
    let (_cluster, [desk, _]) = start(Kind::of::<Desk>(), "a").await;
    assert_eq!(desk.user().with(TENANT, "x".repeat(4_090)).await, Ok(None));
    let error = desk.user().with(TENANT, "x".repeat(4_091)).await.unwrap_err();
    assert!(matches!(error, CallError::Failed(RequestError::MetadataTooLarge { bytes: 4_097, .. })), "{error:?}");
    assert!(error.is_final());
}

#[tokio::test(start_paused = true)]
async fn an_interceptor_guards_every_direct_call() {
    let (cluster, desks) = start(Kind::of::<Desk>().intercept(own_tenant), "acme/1").await;
    for desk in &desks {
        failure(desk.note("change".into()).with(TENANT, "evil".into()).await, denied());
        failure(desk.notes().await, denied());
        failure(desk.tenants().await, denied());
        desk.note("one-way".into()).one_way().await.unwrap();
        assert!(matches!(desk.as_ref().delete().await, Err(RequestError::Rejected(error)) if error.code == denied()));
        assert_eq!(desk.tenants().with(TENANT, "acme".into()).await.unwrap().count().await, 1);
    }
    assert_eq!(desks[0].note("allowed".into()).with(TENANT, "acme".into()).await, Ok(1));
    drop(cluster);
}

#[tokio::test(start_paused = true)]
async fn a_denial_is_not_stored_and_hides_a_stored_reply() {
    let (_cluster, [desk, _]) = start(Kind::of::<Desk>().intercept(own_tenant), "acme/1").await;
    let note = |tenant: &str| desk.note("keyed".into()).once("key").with(TENANT, tenant.into());
    failure(note("evil").await, denied());
    assert_eq!(note("acme").await, Ok(1));
    failure(note("evil").await, denied());
    assert_eq!(note("acme").await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn durable_calls_are_not_intercepted() {
    let (mut cluster, [desk, _]) = start(Kind::of::<Desk>(), "a").await;
    desk.schedule().await.unwrap();
    let only_reads = |call: &IncomingCall<'_>| match call.method() {
        "notes" | "call_secret" => Ok(()),
        _ => Err(GrainError::permission_denied("closed")),
    };
    cluster.crash(1).await;
    cluster.add_member_with(|config| config.kind(Kind::of::<Desk>().intercept(only_reads))).await;
    becomes(async || desk.notes().await.ok(), Some(vec!["scheduled:".into()])).await;
    assert_eq!(desk.call_secret(None).await, Ok(()), "nor are calls through `me()`");
}

#[tokio::test(start_paused = true)]
async fn interceptors_of_the_node_run_first_and_may_panic() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = |by: &'static str| {
        let seen = Arc::clone(&seen);
        move |call: &IncomingCall<'_>| {
            assert_ne!(call.identity().identity, "panic", "told to panic");
            seen.lock().unwrap().push(format!("{by} {}", call.method()));
            Ok(())
        }
    };
    let mut cluster = builder().start().await;
    let kind = Kind::of::<Desk>().intercept(log("first")).intercept(log("second"));
    let of_node = log("node");
    cluster.add_member_with(|config| config.kind(kind).intercept(of_node)).await;
    cluster.eventually("all agree", TestCluster::all_agree).await;
    let context = cluster.member(0).context();
    failure(DeskClient::new(context, "panic").notes().await, ErrorCode::Panicked);
    DeskClient::new(context, "a").note(String::new()).once("key").await.unwrap();
    for topic in 0..8 {
        context.publish(topic.to_string(), ()).await.unwrap();
    }
    assert_eq!(*seen.lock().unwrap(), ["node note", "first note", "second note"]);
}

#[tokio::test(start_paused = true)]
async fn only_its_grain_may_call_a_self_only_method() {
    let (cluster, [desk, local]) = start(Kind::of::<Desk>(), "a").await;
    for desk in [&desk, &local] {
        failure(desk.secret().await, denied());
        failure(desk.secret().once("key").await, denied());
        failure(desk.peek().await, denied());
    }
    let context = cluster.member(0).context();
    for error in [desk.call_secret(Some("b".into())).await, desk.forward_secret("b".into()).await] {
        assert!(error.unwrap_err().to_string().contains("only the grain itself"));
    }
    DeskClient::new(context, "b").send_secret("a".into()).await.unwrap();
    becomes(async || context.refused_calls().await.unwrap().len(), 1).await;
    assert!(desk.notes().await.unwrap().is_empty());

    desk.call_secret(None).await.unwrap();
    desk.send_secret("a".into()).await.unwrap();
    becomes(async || desk.notes().await.unwrap().len(), 2).await;
}
