//! Each of the [`serde_cases`] on each way that a value travels: it arrives as expected, or its sender gets an error.

mod bytes;
mod keys;
mod replies;

use std::borrow::Cow;
use std::fmt::{Debug, Display};
use std::sync::{Arc, Mutex};

use futures_util::{Stream, stream};
use gristmill::calls::{MetadataKey, MetadataValue};
use gristmill::durable::{DurableCallStatus, Job};
use gristmill::pubsub::{Producer, ProducerConfig, Topic};
use gristmill::{CallError, ClusterContext, Collection, Kind, RequestError, Turn, View};
use gristmill_support::log::{capture_log, take_log};
use gristmill_support::serde_cases::{self, Case, Expected};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{becomes, builder};

const CASES: Topic<Case> = Topic::durable("cases");
const CASE: MetadataKey<Case> = MetadataKey::new("case");

/// Where a grain leaves what it has received. A reply would encode it again.
#[derive(Default)]
struct Arrival(Mutex<Option<Case>>);

impl Arrival {
    fn set(&self, case: Option<Case>) {
        *self.0.lock().unwrap() = case;
    }

    fn get(&self) -> Option<Case> {
        self.0.lock().unwrap().clone()
    }
}

/// The case that a grain is named after.
fn case_of(grain: &str) -> Case {
    serde_cases::all().into_iter().find(|(name, ..)| *name == grain).unwrap().1
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("refused")]
struct Refused(Case);

#[derive(Default, Clone)]
struct Named;

#[gristmill::grain(memory, name_type = Case)]
impl Named {
    fn receive_name(&self, view: &View<Self>, arrival: &Arc<Arrival>) {
        arrival.set(Some(view.name().clone()));
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Carrier(Option<Case>);

#[gristmill::grain]
impl Carrier {
    const ROWS: Collection<u64, Case> = Collection::new("rows");

    fn receive(&mut self, arrival: &Arc<Arrival>, case: Case) {
        arrival.set(Some(case));
    }

    fn reply(&mut self, turn: &Turn<Self>) -> Case {
        case_of(turn.name())
    }

    fn first_reply(&mut self, turn: &Turn<Self>) -> Case {
        assert!(self.0.is_none(), "the method has run again");
        self.0 = Some(case_of("Numbers"));
        case_of(turn.name())
    }

    fn read(&self, view: &View<Self>) -> Case {
        case_of(view.name())
    }

    fn refuse(&mut self, turn: &Turn<Self>) -> Result<(), Refused> {
        Err(Refused(case_of(turn.name())))
    }

    fn items(&self, view: &View<Self>, refuses: bool) -> impl Stream<Item = Result<Case, Refused>> {
        let case = case_of(view.name());
        stream::iter([if refuses { Err(Refused(case)) } else { Ok(case) }])
    }

    fn send(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().receive(case_of(turn.name())));
    }

    fn receive_metadata(&mut self, turn: &Turn<Self>, arrival: &Arc<Arrival>) {
        arrival.set(turn.metadata(CASE));
    }

    fn send_metadata(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().receive_metadata().with(CASE, case_of(turn.name())));
    }

    fn store(&mut self, turn: &Turn<Self>) {
        self.0 = Some(case_of(turn.name()));
    }

    fn load(&self, arrival: &Arc<Arrival>) {
        arrival.set(self.0.clone());
    }

    fn insert(&mut self, turn: &Turn<Self>) {
        Self::ROWS.insert(turn, &0, &case_of(turn.name()));
    }

    async fn get(&self, view: &View<Self>, arrival: &Arc<Arrival>) -> Result<(), CallError> {
        arrival.set(Self::ROWS.get(view, &0).await?);
        Ok(())
    }

    fn subscribe(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&CASES.with_key(turn.name()));
    }

    fn publish(&mut self, turn: &Turn<Self>) {
        turn.publish(&CASES.with_key(turn.name()), &case_of(turn.name()));
    }

    #[call(subscriber)]
    fn handle(&mut self, arrival: &Arc<Arrival>, case: Case) {
        arrival.set(Some(case));
    }

    fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().run());
    }

    async fn run(job: &Job<Self>, arrival: &Arc<Arrival>) {
        let case = case_of(job.name());
        arrival.set(Some(job.step("make", async |_| Ok(case)).await));
    }
}

/// One case, and a grain of its own.
struct Cell {
    name: &'static str,
    case: Case,
    grain: CarrierClient,
    context: ClusterContext,
    arrival: Arc<Arrival>,
}

impl Cell {
    fn receive_refusal(&self, error: CallError<Refused>) -> Result<(), CallError<Refused>> {
        let CallError::Refused(Refused(case)) = error else { return Err(error) };
        self.arrival.set(Some(case));
        Ok(())
    }
}

async fn check_all<E: Display>(send: impl AsyncFn(Cell) -> Result<(), E>) {
    let arrival = Arc::<Arrival>::default();
    let cluster = builder().members(2).kind(Kind::with::<Carrier>(Arc::clone(&arrival))).start().await;
    let context = cluster.member(0).context();
    let mut failures = Vec::new();
    for (name, case, expected) in serde_cases::all() {
        arrival.set(None);
        let grain = CarrierClient::new(context, name);
        let cell = Cell { name, case: case.clone(), grain, context: context.clone(), arrival: Arc::clone(&arrival) };
        let sent = send(cell).await.map_err(|error| error.to_string());
        if sent.is_ok() && !matches!(expected, Expected::Rejected(_)) {
            becomes(async || arrival.get().is_some(), true).await;
        }
        let outcome = sent.map(|()| arrival.get());
        let is_right = match expected {
            Expected::Equal => outcome == Ok(Some(case)),
            Expected::Becomes(other) => outcome == Ok(Some(other)),
            Expected::Rejected(cause) => outcome.as_ref().is_err_and(|error| error.contains(cause)),
        };
        if !is_right {
            failures.push(format!("{name}: {outcome:?}"));
        }
    }
    assert!(failures.is_empty(), "{} cases failed:\n{}", failures.len(), failures.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn argument() {
    check_all(async |cell| cell.grain.receive(cell.case).await).await;
}

#[tokio::test(start_paused = true)]
async fn reply() {
    check_all(async |cell| cell.grain.reply().await.map(|case| cell.arrival.set(Some(case)))).await;
}

#[tokio::test(start_paused = true)]
async fn reply_of_a_read() {
    check_all(async |cell| cell.grain.read().await.map(|case| cell.arrival.set(Some(case)))).await;
}

#[tokio::test(start_paused = true)]
async fn stored_reply() {
    check_all(async |cell| {
        cell.grain.first_reply().once("key").await?;
        cell.grain.first_reply().once("key").await.map(|case| cell.arrival.set(Some(case)))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn refusal() {
    check_all(async |cell| cell.receive_refusal(cell.grain.refuse().await.unwrap_err())).await;
}

#[tokio::test(start_paused = true)]
async fn stream_item() {
    check_all(async |cell| {
        let item = cell.grain.items(false).await.unwrap().next().await.unwrap();
        item.map(|case| cell.arrival.set(Some(case)))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn refusal_in_a_stream() {
    check_all(async |cell| {
        let item = cell.grain.items(true).await.unwrap().next().await.unwrap();
        cell.receive_refusal(item.unwrap_err())
    })
    .await;
}

/// A name must also keep its text. Values with the same text name one grain, so they cause only a warning.
#[tokio::test(start_paused = true)]
async fn name() {
    const AMBIGUOUS: [&str; 7] = [
        "NotFinite",
        "NestedNone",
        "ShadowedKey",
        "ShadowedNumber",
        "ShadowedNewtype",
        "UntaggedVariant",
        "FlattenedTwice",
    ];
    capture_log();
    let arrival = Arc::<Arrival>::default();
    let cluster = builder().members(2).kind(Kind::with::<Named>(Arc::clone(&arrival))).start().await;
    for (name, case, expected) in serde_cases::all() {
        let sent = NamedClient::new(cluster.member(0).context(), &case).receive_name().await;
        let has_warned = take_log().contains("have the same text");
        assert_eq!(has_warned, AMBIGUOUS.contains(&name), "{name}");
        let cause = match expected {
            _ if has_warned => None,
            Expected::Rejected(cause) => Some(cause),
            Expected::Equal if name != "HashOrder" => None,
            _ => Some("another text after decoding"),
        };
        match (sent, cause) {
            (Ok(()), None) if has_warned => assert_eq!(json!(arrival.get()), json!(case), "{name}"),
            (Ok(()), None) => assert!(arrival.get() == Some(case), "{name}"),
            (Err(CallError::Failed(RequestError::InvalidArguments { problem, .. })), Some(cause)) => {
                assert!(problem.contains(cause), "{name}: {problem}");
            }
            (sent, _) => panic!("{name}: {sent:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_way_message() {
    check_all(async |cell| cell.grain.receive(cell.case).one_way().await).await;
}

#[tokio::test(start_paused = true)]
async fn durable_call() {
    check_all(async |cell| cell.grain.send().await).await;
}

#[tokio::test(start_paused = true)]
async fn metadata() {
    check_all(async |cell| cell.grain.receive_metadata().with(CASE, cell.case).await).await;
}

#[tokio::test(start_paused = true)]
async fn metadata_of_a_durable_call() {
    check_all(async |cell| cell.grain.send_metadata().await).await;
}

#[tokio::test(start_paused = true)]
async fn state() {
    check_all(async |cell| {
        cell.grain.store().await?;
        cell.grain.as_ref().deactivate().await.unwrap();
        cell.grain.load().await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn row() {
    check_all(async |cell| {
        cell.grain.insert().await?;
        cell.grain.get().await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn topic_message_of_a_turn() {
    check_all(async |cell| {
        cell.grain.subscribe().await.unwrap();
        cell.grain.publish().await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn topic_message_of_a_node() {
    check_all(async |cell| {
        let topic = CASES.with_key(cell.name);
        let mut subscription = topic.subscribe(&cell.context).await?;
        topic.publish(&cell.context, &cell.case).await?;
        cell.arrival.set(subscription.next().await.unwrap().ok());
        Ok::<_, RequestError>(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn topic_message_of_a_producer() {
    check_all(async |cell| {
        let topic = CASES.with_key(cell.name);
        let mut subscription = topic.subscribe(&cell.context).await.unwrap();
        let producer = Producer::new(&cell.context, &topic, ProducerConfig::default());
        producer.send(&cell.case).await?.await?;
        cell.arrival.set(subscription.next().await.unwrap().ok());
        producer.close().await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn step_result() {
    check_all(async |cell| {
        let dead_letter = async || {
            let page = cell.context.durable_calls(DurableCallStatus::Refused).page(100).await.unwrap();
            page.calls.into_iter().find(|call| call.target().identity == cell.name)
        };
        cell.grain.start().await.unwrap();
        becomes(async || cell.arrival.get().is_some() || dead_letter().await.is_some(), true).await;
        dead_letter().await.map_or(Ok(()), |call| Err(call.last_error().unwrap().to_owned()))
    })
    .await;
}

/// These depend on being the whole value, or cannot be compared.
#[tokio::test(start_paused = true)]
async fn outermost_variants_and_random_defaults() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Contact {
        Email(String),
        Phone(String),
    }
    #[derive(Serialize, Deserialize)]
    struct Session {
        #[serde(skip_deserializing, default = "rand::random")]
        nonce: u64,
    }
    let cluster = builder().start().await;
    let context = cluster.member(0).context();
    Topic::durable("a").publish(context, &Session { nonce: 0 }).await.unwrap();
    Topic::durable("b").publish(context, &Cow::Borrowed(&serde_json::Value::Null)).await.unwrap();
    Topic::durable("c").publish(context, &Contact::Email("a".into())).await.unwrap();
    let error = Topic::durable("c").publish(context, &Contact::Phone("secret".into())).await.unwrap_err().to_string();
    assert!(error.contains("Contact` would be decoded as a different value") && !error.contains("secret"), "{error}");
}

/// A handler's arguments add a level of nesting.
#[tokio::test(start_paused = true)]
async fn message_at_the_recursion_limit_is_rejected() {
    let nested = |depth| (0..depth).fold(json!(0), |inner, _| json!([inner]));
    let cluster = builder().start().await;
    let context = cluster.member(0).context();
    Topic::durable("a").publish(context, &nested(126)).await.unwrap();
    let error = Topic::durable("a").publish(context, &nested(127)).await.unwrap_err();
    assert!(error.to_string().contains("recursion limit"), "{error}");
}

const USER: MetadataKey<Option<String>> = MetadataKey::new("user");
const CLAIM: MetadataKey<serde_json::Value> = MetadataKey::new("claim");

#[derive(Default, Clone)]
struct Mirror;

#[gristmill::grain(memory)]
impl Mirror {
    fn show(&self, view: &View<Self>) -> String {
        format!("{:?} {:?}", view.metadata(USER), view.metadata(CLAIM))
    }

    async fn forward(&self, view: &View<Self>, is_anonymous: bool) -> Result<String, CallError> {
        let request = MirrorClient::new(view, "next").show();
        if is_anonymous { request.with(USER, None).await } else { request.await }
    }
}

#[tokio::test(start_paused = true)]
async fn metadata_with_an_ambiguous_text_keeps_its_type() {
    async fn assert_arrives<T: MetadataValue + Debug>(mirror: &MirrorClient, key: MetadataKey<T>, value: T) {
        let expected = format!("Some({value:?})");
        let shown = mirror.forward(false).with(key, value).await.unwrap();
        assert!(shown.contains(&expected), "{shown} instead of {expected}");
    }
    let cluster = builder().members(2).kind(Kind::of::<Mirror>()).start().await;
    let mirror = MirrorClient::new(cluster.member(0).context(), "a");
    for user in [None, Some("null"), Some(""), Some("\"null\"")] {
        assert_arrives(&mirror, USER, user.map(String::from)).await;
    }
    for claim in [json!(7), json!("7"), json!(true), json!(null), json!("null"), json!({ "a": [1] }), json!("{}")] {
        assert_arrives(&mirror, CLAIM, claim).await;
    }

    let null = || Some(String::from("null"));
    assert_eq!(mirror.forward(true).with(USER, null()).await.unwrap(), "Some(None) None");
    assert_eq!(mirror.show().with(USER, null()).with(USER, None).await.unwrap(), "Some(None) None");
    // Version 0.1.2 sends only the text.
    let old = mirror.show().with(MetadataKey::new("user"), "null".to_owned()).with(MetadataKey::new("claim"), 7);
    assert_eq!(old.await.unwrap(), r#"Some(None) Some(String("7"))"#);
}
