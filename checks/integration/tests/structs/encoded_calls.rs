//! Durable calls that the application sends in its own transaction, without a database. `data/sending.rs` has the SQL.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use gristmill::calls::MetadataKey;
use gristmill::durable::{DurableCallStatus, EncodedCall, Job, JobLimit};
use gristmill::{ErrorCode, GrainClient as _, GrainError, Kind, Turn, View};
use gristmill_core::transaction::StoredCall;
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{SECOND, becomes, builder, rows};

const USER: MetadataKey<String> = MetadataKey::new("user").idempotency_scope();

#[derive(Default, Clone, Serialize, Deserialize)]
struct Diary {
    entries: Vec<String>,
}

#[gristmill::grain]
impl Diary {
    #[call(job_limit)]
    fn limit(&self, queue: Option<String>) -> JobLimit {
        if queue.as_deref() == Some("paused") { JobLimit::new().concurrency(0) } else { JobLimit::new() }
    }

    fn write(&mut self, turn: &Turn<Self>, text: String) {
        self.entries.push(text + &turn.metadata(USER).unwrap_or_default());
    }

    #[call(self_only)]
    fn clear(&mut self) {
        self.entries.clear();
    }

    fn cancel(&mut self, turn: &Turn<Self>, name: String) {
        turn.cancel_named(&name);
    }

    fn entries(&self) -> Vec<String> {
        self.entries.clone()
    }

    fn paused(&self, view: &View<Self>) -> u64 {
        view.job_count_in("paused").total()
    }

    async fn write_later(job: &Job<Self>, text: String) {
        job.update("write", move |diary, _| diary.entries.push(text)).await;
    }

    async fn sign(job: &Job<Self>) {
        job.update("sign", |diary, _| diary.entries.push("signed".into())).await;
    }
}

#[gristmill::grain(kind = "diary")]
trait FormerDiary {
    async fn sign(&mut self) -> Result<(), GrainError>;
}

#[gristmill::grain]
trait Counter {
    async fn add(&mut self, amount: i64) -> Result<i64, GrainError>;
}

#[derive(Default)]
struct Sum(i64);

impl Counter for Sum {
    async fn add(&mut self, amount: i64) -> Result<i64, GrainError> {
        self.0 += amount;
        Ok(self.0)
    }
}

async fn start(kind: Kind) -> (TestCluster, DiaryClient) {
    let cluster = builder().members(2).kind(kind).kind(Sum::kind(Sum::default)).start().await;
    let diary = DiaryClient::new(cluster.member(0).context(), "alice");
    (cluster, diary)
}

async fn has(diary: &DiaryClient, entries: &[&str]) {
    becomes(async || diary.entries().await.unwrap(), Vec::from_iter(entries.iter().map(ToString::to_string))).await;
}

/// The longest time until a call has run, with commits at all points of the sweeper's interval.
async fn longest_latency(wakes: bool) -> Duration {
    let (mut cluster, _) = start(Kind::of::<Diary>()).await;
    let client = cluster.add_client().await;
    let mut longest = Duration::ZERO;
    for number in 0..20 {
        sleep(SECOND * number / 20).await;
        let diary = DiaryClient::new(cluster.member(client).context(), (number / 2).to_string());
        let call = EncodedCall::new(diary.write(String::new())).unwrap();
        assert!(cluster.send_encoded(&call).await);
        let committed = Instant::now();
        if wakes {
            call.wake_target();
        }
        becomes(async || rows(&cluster, b'Q').await.len(), 0).await;
        longest = longest.max(committed.elapsed());
        assert_eq!(diary.entries().await.unwrap().len() as u32, number % 2 + 1);
    }
    longest
}

#[tokio::test(start_paused = true)]
async fn call_begins_within_a_second() {
    let latency = longest_latency(false).await;
    assert!(latency < SECOND, "{latency:?}");
}

#[tokio::test(start_paused = true)]
async fn woken_call_does_not_wait_for_the_sweeper() {
    let latency = longest_latency(true).await;
    assert!(latency < SECOND / 20, "{latency:?}");
}

#[tokio::test(start_paused = true)]
async fn frequent_wakes_are_combined_and_miss_no_call() {
    let (cluster, diary) = start(Kind::of::<Diary>()).await;
    let commits = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&commits);
    cluster.storage().before(move |operation| {
        counter.fetch_add(usize::from(matches!(operation, StorageOperation::Commit(_))), Ordering::Relaxed);
        async { Ok(()) }
    });
    let call = EncodedCall::new(diary.write(String::new())).unwrap();
    for _ in 0..500 {
        sleep(SECOND / 500).await;
        cluster.send_encoded(&call).await;
        call.wake_target();
    }
    sleep(SECOND / 15).await;
    assert_eq!(diary.entries().await.unwrap().len(), 500);
    let commits = commits.load(Ordering::Relaxed);
    assert!(commits < 200, "{commits}");
}

#[tokio::test(start_paused = true)]
async fn same_bytes_are_two_calls_unless_they_have_a_key() {
    let (cluster, diary) = start(Kind::of::<Diary>()).await;
    let plain = EncodedCall::new(diary.write("plain".into())).unwrap();
    let first = EncodedCall::new(diary.write("first".into())).unwrap().unique("key");
    let second = EncodedCall::new(diary.write("second".into())).unwrap().unique("key");
    let other_method = EncodedCall::new(diary.write_later("job".into())).unwrap().unique("key");
    diary.write("awaited".into()).once("key").await.unwrap();
    for (call, is_sent) in [(&plain, true), (&plain, true), (&first, true), (&second, false), (&other_method, true)] {
        assert_eq!(cluster.send_encoded(call).await, is_sent, "{call:?}");
    }
    has(&diary, &["awaited", "plain", "plain", "first", "job"]).await;
    assert!(!cluster.send_encoded(&first).await);
}

/// Like one from SQL, it has no label. But its message is not JSON.
#[tokio::test(start_paused = true)]
async fn call_of_a_former_trait_starts_a_job() {
    let (cluster, diary) = start(Kind::of::<Diary>()).await;
    let former = FormerDiaryClient::from_grain(diary.as_ref().clone());
    cluster.send_encoded(&EncodedCall::new(former.sign()).unwrap()).await;
    has(&diary, &["signed"]).await;
}

#[tokio::test(start_paused = true)]
async fn key_expires_and_ends_with_its_grain() {
    let (cluster, diary) = start(Kind::of::<Diary>()).await;
    let call = EncodedCall::new(diary.write("x".into())).unwrap().unique("key");
    assert!(cluster.send_encoded(&call).await);
    has(&diary, &["x"]).await;

    cluster.jump(Duration::from_hours(23));
    sleep(600 * SECOND).await;
    assert!(!cluster.send_encoded(&call).await);

    cluster.jump(Duration::from_hours(2));
    becomes(async || cluster.send_encoded(&call).await, true).await;
    has(&diary, &["x", "x"]).await;
    assert!(!cluster.send_encoded(&call).await);

    diary.as_ref().delete().await.unwrap();
    assert!(cluster.send_encoded(&call).await);
    has(&diary, &["x"]).await;
}

#[tokio::test(start_paused = true)]
async fn metadata_arrives_and_scopes_the_key() {
    let (cluster, diary) = start(Kind::of::<Diary>()).await;
    let call = |user: &str| EncodedCall::new(diary.write("by ".into()).with(USER, user.into())).unwrap().unique("1");
    for (user, is_sent) in [("alice", true), ("bob", true), ("alice", false)] {
        assert_eq!(cluster.send_encoded(&call(user)).await, is_sent, "{user}");
    }
    has(&diary, &["by alice", "by bob"]).await;
}

#[tokio::test(start_paused = true)]
async fn trace_context_is_stored() {
    const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let (cluster, diary) = start(Kind::of::<Diary>()).await;
    let traced = DiaryClient::from_grain(diary.as_ref().clone().trace_context(TRACEPARENT, "vendor=1"));
    cluster.send_encoded(&EncodedCall::new(traced.write("x".into())).unwrap()).await;
    let stored = StoredCall::decode(rows(&cluster, b'Q').await.remove(0)).unwrap();
    assert_eq!(stored.traceparent, TRACEPARENT);
    assert_eq!(stored.trace.unwrap().tracestate, "vendor=1");
}

#[tokio::test(start_paused = true)]
async fn job_keeps_its_queue_and_its_name() {
    let (cluster, diary) = start(Kind::of::<Diary>()).await;
    let call = EncodedCall::new(diary.write_later("x".into()).queue("paused").named("draft")).unwrap();
    cluster.send_encoded(&call).await;
    becomes(async || diary.paused().await.unwrap(), 1).await;
    diary.cancel("draft".into()).await.unwrap();
    becomes(async || diary.paused().await.unwrap(), 0).await;
    has(&diary, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn call_skips_interceptors_but_not_self_only() {
    let kind = Kind::of::<Diary>().intercept(|call| match call.method() {
        "entries" => Ok(()),
        _ => Err(GrainError::permission_denied("no")),
    });
    let (cluster, diary) = start(kind).await;
    cluster.send_encoded(&EncodedCall::new(diary.write("x".into())).unwrap()).await;
    cluster.send_encoded(&EncodedCall::new(diary.clear()).unwrap()).await;

    let context = cluster.member(0).context();
    let errors = async || {
        let page = context.durable_calls(DurableCallStatus::Refused).page(10).await.unwrap();
        Vec::from_iter(page.calls.iter().map(|call| call.last_error().unwrap().contains("only the grain itself")))
    };
    becomes(errors, vec![true]).await;
    has(&diary, &["x"]).await;
}

#[tokio::test(start_paused = true)]
async fn trait_grain_is_called() {
    let (cluster, _) = start(Kind::of::<Diary>()).await;
    let counter = CounterClient::new(cluster.member(0).context(), "sum");
    cluster.send_encoded(&EncodedCall::new(counter.add(3)).unwrap()).await;
    becomes(async || counter.add(0).await, Ok(3)).await;
}

#[tokio::test(start_paused = true)]
async fn call_that_cannot_be_stored_is_not_encoded() {
    let kinds = builder().kind(Kind::of::<Diary>()).kind(Sum::kind(Sum::default).local());
    let cluster = kinds.start().await;
    let context = cluster.member(0).context();
    let diary = DiaryClient::new(context, "alice");
    let counter = CounterClient::new(context, "sum");
    let cases = [
        (EncodedCall::new(diary.write("x".repeat(70_000))), ErrorCode::InvalidArgument, "the limit is 65536"),
        (EncodedCall::new(DiaryClient::new(context, "").write("x".into())), ErrorCode::InvalidArgument, "empty"),
        (EncodedCall::new(diary.write("x".into()).once("key")), ErrorCode::InvalidArgument, "EncodedCall::unique"),
        (EncodedCall::new(counter.clone().once("key").add(1)), ErrorCode::InvalidArgument, "EncodedCall::unique"),
        (EncodedCall::new(counter.add(1)), ErrorCode::FailedPrecondition, "local kind"),
    ];
    for (result, code, text) in cases {
        let error = result.unwrap_err();
        assert!(error.code == code && error.message.contains(text), "{error}");
    }
}
