//! Typed topics, with grains that publish and subscribe.

mod deferred;
mod faults;
mod handlers;
mod outage;
mod producer;

use std::sync::{Arc, Mutex};

use gristmill::calls::MetadataKey;
use gristmill::durable::{DurableCall, DurableCallStatus};
use gristmill::hosting::IncomingCall;
use gristmill::pubsub::Topic;
use gristmill::storage::{GrainStorage as _, Order, StorageError};
use gristmill::{CallError, ClusterContext, ErrorCode, GrainError, Kind, RequestError, Turn};
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{SECOND, becomes, builder, failure};

const NEWS: Topic<u32> = Topic::durable("news");
const GOSSIP: Topic<u32> = Topic::at_most_once("gossip");
const TEXTS: Topic<String> = Topic::durable("texts");
const TENANT: MetadataKey<String> = MetadataKey::new("tenant");
const KIND: &str = "gristmill/topic";

const fn topic(is_durable: bool) -> Topic<u32> {
    if is_durable { NEWS } else { GOSSIP }
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("not interested")]
pub(crate) struct Refused;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Author {}

#[gristmill::grain]
impl Author {
    pub(crate) fn write(&mut self, turn: &Turn<Self>, is_durable: bool, numbers: Vec<u32>) {
        numbers.iter().for_each(|number| turn.publish(&topic(is_durable), number));
    }

    pub(crate) fn regret(&mut self, turn: &Turn<Self>, is_durable: bool, number: u32) -> Result<(), Refused> {
        turn.publish(&topic(is_durable), &number);
        Err(Refused)
    }

    pub(crate) fn write_text(&mut self, turn: &Turn<Self>, key: String, bytes: usize) {
        turn.publish(&TEXTS.with_key(key), &"x".repeat(bytes));
    }
}

/// What the handler of a reader does with a number, and its record of attempts.
#[derive(Default)]
pub(crate) struct Script {
    /// Fails for this reader and number.
    failing: Mutex<Option<(String, u32)>>,
    /// The reader, the number and the id of the turn.
    runs: Mutex<Vec<(String, u32, String)>>,
}

const REFUSED: u32 = 1_000_000;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Reader {
    numbers: Vec<u32>,
    texts: Vec<(usize, Option<String>)>,
}

#[gristmill::grain]
impl Reader {
    pub(crate) fn follow(&mut self, turn: &Turn<Self>, is_durable: bool) {
        turn.subscribe(&topic(is_durable));
    }

    pub(crate) fn follow_texts(&mut self, turn: &Turn<Self>, key: String) {
        turn.subscribe(&TEXTS.with_key(key));
    }

    pub(crate) fn follow_texts_and_vanish(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&TEXTS);
        turn.delete_grain();
    }

    pub(crate) fn leave(&mut self, turn: &Turn<Self>) {
        turn.unsubscribe(&NEWS);
    }

    #[call(subscriber)]
    fn number(&mut self, turn: &Turn<Self>, script: &Arc<Script>, number: u32) -> Result<(), CallError<Refused>> {
        script.runs.lock().unwrap().push((turn.name().clone(), number, turn.id()));
        self.numbers.push(number);
        if *script.failing.lock().unwrap() == Some((turn.name().clone(), number)) {
            Err(CallError::failed("broken"))?;
        }
        if number == REFUSED { Err(CallError::Refused(Refused)) } else { Ok(()) }
    }

    #[call(subscriber)]
    fn text(&mut self, turn: &Turn<Self>, text: String) {
        self.texts.push((text.len(), turn.metadata(TENANT)));
    }

    pub(crate) fn numbers(&self) -> Vec<u32> {
        self.numbers.clone()
    }

    pub(crate) fn texts(&self) -> Vec<(usize, Option<String>)> {
        self.texts.clone()
    }
}

impl Script {
    fn fail(&self, at: Option<(&str, u32)>) {
        *self.failing.lock().unwrap() = at.map(|(reader, number)| (reader.into(), number));
    }

    /// The id of each turn in which a reader's handler has run for a number.
    fn runs(&self, reader: &str, number: u32) -> Vec<String> {
        let runs = self.runs.lock().unwrap();
        runs.iter().filter(|run| run.0 == reader && run.1 == number).map(|run| run.2.clone()).collect()
    }
}

async fn start(members: usize) -> (TestCluster, Arc<Script>) {
    let script = Arc::<Script>::default();
    let builder = builder().members(members).kind(Kind::of::<Author>()).kind(Kind::with::<Reader>(Arc::clone(&script)));
    (builder.start().await, script)
}

async fn follower(context: &ClusterContext, name: &str, is_durable: bool) -> ReaderClient {
    let reader = ReaderClient::new(context, name);
    reader.follow(is_durable).await.unwrap();
    reader
}

async fn has(reader: &ReaderClient, numbers: impl IntoIterator<Item = u32>) {
    becomes(async || reader.numbers().await.ok(), Some(numbers.into_iter().collect())).await;
}

/// The number of rows in a collection of the topic "news".
async fn rows(cluster: &TestCluster, collection: &str) -> usize {
    let [start, end] = [0, 1].map(|end| format!("C{KIND}\0typed/news\0{collection}{}", char::from(end)));
    cluster.storage().scan(start.as_bytes()..end.as_bytes(), Order::Ascending, 100_000).await.unwrap().len()
}

async fn calls(context: &ClusterContext, status: DurableCallStatus) -> Vec<DurableCall> {
    context.durable_calls(status).page(100).await.unwrap().calls
}

// proves PS-4
#[tokio::test(start_paused = true)]
async fn subscribers_handle_later_messages_in_order() {
    for is_durable in [true, false] {
        let (cluster, _) = start(3).await;
        let context = cluster.member(0).context();
        let author = AuthorClient::new(context, "author");
        let early = follower(context, "early", is_durable).await;
        author.write(is_durable, (0..200).collect()).await.unwrap();
        let late = follower(context, "late", is_durable).await;
        // Subscribing again keeps the position.
        early.follow(is_durable).await.unwrap();
        author.write(is_durable, (200..400).collect()).await.unwrap();
        has(&early, 0..400).await;
        topic(is_durable).publish(context, &400).await.unwrap();
        has(&early, 0..=400).await;
        has(&late, 200..=400).await;
        becomes(|| rows(&cluster, "log"), 0).await;
        becomes(async || calls(context, DurableCallStatus::Scheduled).await.len(), 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn message_leaves_only_after_its_commit() {
    for is_durable in [true, false] {
        let (cluster, script) = start(2).await;
        let context = cluster.member(0).context();
        let author = AuthorClient::new(context, "author");
        let reader = follower(context, "reader", is_durable).await;
        let mut stream = topic(is_durable).subscribe(context).await.unwrap();
        assert_eq!(author.regret(is_durable, 1).await, Err(CallError::Refused(Refused)));
        cluster.storage().before(async |operation| match operation {
            StorageOperation::Commit(commit)
                if commit.state.as_ref().is_some_and(|it| it.grain.identity == "author") =>
            {
                sleep(SECOND).await;
                Err(StorageError::Unavailable("injected".into()))
            }
            _ => Ok(()),
        });
        failure(author.write(is_durable, vec![2]).await, ErrorCode::Aborted);
        cluster.storage().heal();
        author.write(is_durable, vec![3]).await.unwrap();
        has(&reader, [3]).await;
        assert_eq!((stream.next().await, script.runs.lock().unwrap().len()), (Some(Ok(3)), 1));
    }
}

// proves PS-3, PS-4
#[tokio::test(start_paused = true)]
async fn failing_message_delays_only_its_own_subscriber() {
    capture_log();
    let (cluster, script) = start(2).await;
    let context = cluster.member(0).context();
    let stuck = follower(context, "stuck", true).await;
    let other = follower(context, "other", true).await;
    script.fail(Some(("stuck", 2)));
    AuthorClient::new(context, "author").write(true, (0..300).collect()).await.unwrap();
    has(&other, 0..300).await;
    cluster.eventually("it is delivered again", |_| script.runs("stuck", 2).len() >= 3).await;
    assert_eq!((stuck.numbers().await, rows(&cluster, "log").await), (Ok(vec![0, 1]), 298));
    cluster.eventually("the backlog is logged", |_| take_log().contains("backlog=298")).await;
    // The next activation has only the log.
    context.grain((KIND, "typed/news")).deactivate().await.unwrap();
    script.fail(None);
    has(&stuck, 0..300).await;
    becomes(|| rows(&cluster, "log"), 0).await;
    let ids = script.runs("stuck", 2);
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    assert!(![script.runs("stuck", 3), script.runs("other", 2)].concat().contains(&ids[0]));
    assert_eq!(script.runs("other", 2).len(), 1);
}

// proves PS-4
#[tokio::test(start_paused = true)]
async fn at_most_once_topic_skips_a_failing_message() {
    capture_log();
    let (cluster, script) = start(1).await;
    let context = cluster.member(0).context();
    let reader = follower(context, "reader", false).await;
    script.fail(Some(("reader", 2)));
    AuthorClient::new(context, "author").write(false, vec![1, 2, 3, REFUSED, 4]).await.unwrap();
    has(&reader, [1, 3, 4]).await;
    assert_eq!((script.runs("reader", 2).len(), calls(context, DurableCallStatus::Refused).await.len()), (1, 0));
    assert!(take_log().contains("a subscriber has missed messages"));
}

// proves PS-4
#[tokio::test(start_paused = true)]
async fn refused_or_expired_message_becomes_a_dead_letter() {
    let (cluster, script) = start(1).await;
    let context = cluster.member(0).context();
    let reader = follower(context, "reader", true).await;
    script.fail(Some(("reader", 2)));
    AuthorClient::new(context, "author").write(true, vec![1, REFUSED, 2, 3]).await.unwrap();
    has(&reader, [1]).await;
    // Each jump ends a backoff.
    while reader.numbers().await != Ok(vec![1, 3]) {
        assert!(script.runs("reader", 2).len() < 30, "it never becomes a dead letter");
        cluster.jump(2 * 60 * 60 * SECOND);
        sleep(6 * SECOND).await;
    }
    assert!(script.runs("reader", 2).len() >= 12);
    let mut dead = calls(context, DurableCallStatus::Refused).await;
    dead.sort_by_key(|call| call.message().len());
    let described = |call: &DurableCall| (call.target().identity, call.method().to_owned(), call.message().clone());
    assert_eq!(described(&dead[0]), ("reader".into(), "number".into(), r#"{"number":2}"#.into()));
    assert!(dead[1].last_error().unwrap().contains("not interested"), "{dead:?}");
    assert_eq!(context.metrics().unwrap().refused_stored_calls, 2);
    script.fail(None);
    dead[0].run_now().await.unwrap();
    has(&reader, [1, 3, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn subscription_ends_and_releases_its_messages() {
    let (cluster, script) = start(2).await;
    let context = cluster.member(0).context();
    for (name, first) in [("leaves", 10), ("is deleted", 20), ("is removed", 30)] {
        let reader = follower(context, name, true).await;
        script.fail(Some((name, first + 1)));
        AuthorClient::new(context, "author").write(true, (first..first + 3).collect()).await.unwrap();
        cluster.eventually("it is stuck", |_| !script.runs(name, first + 1).is_empty()).await;
        match name {
            "leaves" => reader.leave().await.unwrap(),
            "is deleted" => reader.as_ref().delete().await.unwrap(),
            _ => NEWS.remove_subscriber(context, reader.as_ref().identity()).await.unwrap(),
        }
        becomes(async || (rows(&cluster, "subscribers").await, rows(&cluster, "log").await), (0, 0)).await;
        let kept = if name == "is deleted" { None } else { Some(first) };
        assert_eq!(crate::stored(&cluster, "reader", name).await.is_some(), kept.is_some());
        reader.follow(true).await.unwrap();
        NEWS.publish(context, &(first + 5)).await.unwrap();
        has(&reader, kept.into_iter().chain([first + 5])).await;
        reader.leave().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn handler_has_the_metadata_and_is_not_intercepted() {
    let only_reads = |call: &IncomingCall<'_>| match call.method() {
        "follow_texts" | "texts" => Ok(()),
        _ => Err(GrainError::permission_denied("no")),
    };
    let reader = Kind::with::<Reader>(Arc::default()).intercept(only_reads);
    let cluster = builder().members(2).kind(Kind::of::<Author>()).kind(reader).start().await;
    let context = cluster.member(0).context();
    let author = AuthorClient::new(context, "author");
    let reader = ReaderClient::new(context, "reader");
    reader.follow_texts("acme".into()).with(TENANT, "subscriber".into()).await.unwrap();
    author.write_text("another".into(), 1).await.unwrap();
    author.write_text("acme".into(), 2).with(TENANT, "publisher".into()).await.unwrap();
    author.write_text("acme".into(), 3).await.unwrap();
    becomes(async || reader.texts().await.unwrap(), vec![(2, Some("publisher".into())), (3, None)]).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_message_over_the_limit_is_rejected() {
    const LONGEST: usize = 63 * 1024 - 2;
    let (cluster, _) = start(2).await;
    let context = cluster.member(0).context();
    let author = AuthorClient::new(context, "author");
    let reader = ReaderClient::new(context, "reader");
    reader.follow_texts("key".into()).await.unwrap();
    let error = failure(author.write_text("key".into(), LONGEST + 1).await, ErrorCode::Internal);
    assert!(error.message.contains("the limit is 64512"), "{error}");
    let published = TEXTS.with_key("key").publish(context, &"x".repeat(LONGEST + 1)).await;
    assert!(matches!(published, Err(RequestError::TooLarge { .. })), "{published:?}");
    failure(author.write_text("a\0b".into(), 1).await, ErrorCode::InvalidArgument);
    for _ in 0..10 {
        author.write_text("key".into(), LONGEST).await.unwrap();
    }
    becomes(async || reader.texts().await.unwrap(), vec![(LONGEST, None); 10]).await;
}

#[tokio::test(start_paused = true)]
async fn stream_of_another_type_yields_an_error() {
    let (mut cluster, _) = start(1).await;
    let client = cluster.add_client().await;
    let context = cluster.member(client).context();
    let mut stream = Topic::<String>::durable("news").subscribe(context).await.unwrap();
    NEWS.publish(context, &1).await.unwrap();
    assert!(stream.next().await.unwrap().unwrap_err().to_string().contains("expected a string"));
}

#[tokio::test(start_paused = true)]
async fn idle_topic_is_deactivated_and_keeps_its_subscribers() {
    let (cluster, _) = start(1).await;
    let context = cluster.member(0).context();
    let reader = follower(context, "reader", true).await;
    NEWS.publish(context, &1).await.unwrap();
    has(&reader, [1]).await;
    let begin = Instant::now();
    while context.metrics().unwrap().activations > 0 {
        assert!(begin.elapsed() < 300 * SECOND, "the topic stays active");
        sleep(SECOND).await;
    }
    NEWS.publish(context, &2).await.unwrap();
    has(&reader, [1, 2]).await;
}

#[derive(Default, Clone)]
pub(crate) struct Crier;

#[gristmill::grain(memory)]
impl Crier {
    pub(crate) fn cry(&mut self, turn: &Turn<Self>, count: u32) {
        for number in 0..count {
            turn.publish(&GOSSIP, &number);
        }
    }
}

#[tokio::test]
async fn burst_reaches_a_stream_without_a_storage_backend() {
    let config = gristmill::ClusterConfig::builder("live").kind(Kind::of::<Crier>()).build().unwrap();
    let (cluster, context) = gristmill::ClusterActor::start_member(config).await.unwrap();
    let mut stream = GOSSIP.subscribe(&context).await.unwrap();
    CrierClient::new(&context, "crier").cry(30_000).await.unwrap();
    GOSSIP.publish(&context, &30_000).await.unwrap();
    for number in 0..=30_000 {
        assert_eq!(stream.receive().await, Some(Ok(number)));
    }
    cluster.shutdown(gristmill::Shutdown::graceful(10 * SECOND)).await.unwrap();
    assert_eq!(stream.next().await, None);
}
