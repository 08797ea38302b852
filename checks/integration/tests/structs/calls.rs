//! Names, arguments and errors of calls.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use gristmill::durable::DurableCallStatus;
use gristmill::hosting::GrainState as _;
use gristmill::query::Index;
use gristmill::{CallError, Collection, ErrorCode, GrainClient as _, GrainError, Kind, RequestError, Turn, View};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::account::{Account, AccountClient, Declined, Ending, Gate, account};
use crate::{SECOND, becomes, builder, failure, stored};

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
enum Order {
    #[default]
    Draft,
    Placed(DateTime<Utc>),
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("the payment was declined: {0}")]
struct Unpaid(Declined);

#[gristmill::grain(name_type = Uuid)]
impl Order {
    const PLACED: Index<OrderClient, Self, DateTime<Utc>> =
        Index::new("placed", |order| if let Self::Placed(at) = order { Some(*at) } else { None });
    const NOTES: Collection<Uuid, DateTime<Utc>> = Collection::new("notes");

    fn place(&mut self, turn: &Turn<Self>, at: DateTime<Utc>) -> Self {
        Self::NOTES.insert(turn, turn.name(), &at);
        *self = Self::Placed(at);
        self.clone()
    }

    async fn note(&self, view: &View<Self>) -> Result<Option<DateTime<Utc>>, CallError> {
        Self::NOTES.get(view, view.name()).await
    }

    async fn charge(&mut self, turn: &Turn<Self>) -> Result<u64, CallError<Unpaid>> {
        AccountClient::new(turn, "alice").pay("shop".into(), 5).await.map_err(|error| error.map_refusal(Unpaid))
    }

    /// Propagates the other grain's rejection without its type.
    async fn charge_untyped(&mut self, turn: &Turn<Self>) -> Result<(), CallError<Declined>> {
        let message = Bytes::from(r#"{"to":"shop","cents":5}"#);
        AccountClient::new(turn, "alice").as_ref().request_encoded("pay", message).await?;
        Ok(())
    }

    fn fail(&mut self) -> Result<(), CallError> {
        Err(GrainError::internal("the model is down").with("cause", "model").into())
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Board {
    posts: u32,
}

#[gristmill::grain(name_type = (String, u32))]
impl Board {
    fn post(&mut self, _tags: HashMap<String, u32>) -> u32 {
        self.posts += 1;
        self.posts
    }

    fn plan(&mut self, turn: &Turn<Self>, tags: HashMap<String, u32>) {
        turn.after(Duration::from_secs(3_600)).send(turn.me().post(tags));
    }

    fn unplan(&mut self, turn: &Turn<Self>, tags: HashMap<String, u32>) {
        turn.cancel(turn.me().post(tags));
    }

    fn mark(&mut self, _cells: BTreeMap<(u8, u8), bool>) {}

    fn cells(&mut self) -> BTreeMap<(u8, u8), bool> {
        self.posts += 1;
        [((0, 0), true)].into()
    }

    fn send_nan(&mut self, turn: &Turn<Self>) {
        turn.send(AccountClient::new(turn, "alice").divide(f64::NAN, 1.0));
    }

    fn send_with_key(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().post(HashMap::new()).once("key"));
    }

    #[call(name = "count")]
    fn posts(&self, view: &View<Self>) -> (u32, (String, u32)) {
        (self.posts, view.name().clone())
    }
}

fn tags() -> HashMap<String, u32> {
    (0..30).map(|number| (number.to_string(), number)).collect()
}

#[tokio::test(start_paused = true)]
async fn uuids_and_times_are_names_keys_and_values() {
    let cluster = builder().kind(Kind::of::<Order>()).start().await;
    let context = cluster.member(0).context();
    let id = Uuid::from_u128(7);
    let at = DateTime::from_timestamp_nanos(1);
    let order = OrderClient::new(context, id);
    assert_eq!((order.place(at).await, order.note().await), (Ok(Order::Placed(at)), Ok(Some(at))));
    assert_eq!(order.grain_name(), "00000000-0000-0000-0000-000000000007");
    let page = context.find(Order::PLACED).equal(at).page(10).await.unwrap();
    assert_eq!(page.grains.iter().map(Order::name_of).collect::<Vec<_>>(), [Some(id)]);

    let other = OrderClient::from_grain(context.grain(("order", "7")));
    assert_eq!(Order::name_of(&other), None);
    assert!(other.note().await.unwrap_err().to_string().contains("is not a valid `uuid::Uuid`"));
}

#[tokio::test(start_paused = true)]
async fn tuple_is_a_name_and_the_wire_format_is_json() {
    let cluster = builder().kind(Kind::of::<Board>()).start().await;
    let board = BoardClient::new(cluster.member(0).context(), ("acme".to_owned(), 7));
    let call = |method, json| board.as_ref().request_encoded(method, Bytes::from(json));
    assert_eq!(call("post", r#"{"tags":{}}"#).await.unwrap().data(), "1");
    assert_eq!(call("count", "{}").await.unwrap().data(), r#"[1,["acme",7]]"#);
    assert_eq!(stored(&cluster, "board", r#"["acme",7]"#).await.unwrap(), r#"{"posts":1}"#);
    // A caller that sends prost would misread the reply.
    assert!(!call("count", "").await.unwrap_err().may_have_run());
}

#[tokio::test(start_paused = true)]
async fn equal_calls_match_regardless_of_map_order() {
    let cluster = builder().kind(Kind::of::<Board>()).start().await;
    let context = cluster.member(0).context();
    let board = BoardClient::new(context, (String::new(), 0));
    assert_eq!((board.post(tags()).once("a").await, board.post(tags()).once("a").await), (Ok(1), Ok(1)));

    let scheduled = async || context.durable_calls(DurableCallStatus::Scheduled).page(10).await.unwrap().calls.len();
    board.plan(tags()).await.unwrap();
    board.plan(tags()).await.unwrap();
    assert_eq!(scheduled().await, 1);
    board.unplan(tags()).await.unwrap();
    assert_eq!(scheduled().await, 0);
    board.plan(tags()).await.unwrap();
    cluster.jump(3_600 * SECOND);
    becomes(async || board.posts().await.unwrap().0, 2).await;
}

#[tokio::test(start_paused = true)]
async fn value_without_json_fails_with_its_name() {
    let cluster = builder().kind(Kind::of::<Board>()).start().await;
    let board = BoardClient::new(cluster.member(0).context(), (String::new(), 0));
    let unsent = board.mark([((0, 0), true)].into()).await;
    assert!(
        matches!(&unsent, Err(CallError::Failed(RequestError::InvalidArguments { problem, .. })) if problem.contains("`cells`"))
    );
    assert!(failure(board.cells().await, ErrorCode::Internal).message.contains("the result has no JSON"));
    assert_eq!(board.posts().await.unwrap().0, 0);
    // The receiver could never decode it, so it would be retried forever.
    assert!(failure(board.send_nan().await, ErrorCode::Internal).message.contains("`dividend`"));
    assert!(failure(board.send_with_key().await, ErrorCode::Internal).message.contains("idempotency key"));
}

#[tokio::test(start_paused = true)]
async fn refusal_of_another_grain_is_not_passed_on_by_accident() {
    let cluster = builder().kind(Kind::of::<Order>()).kind(Kind::with::<Account>(Gate::new())).start().await;
    let order = OrderClient::new(cluster.member(0).context(), Uuid::nil());
    assert_eq!(order.charge().await, Err(CallError::Refused(Unpaid(Declined::TooLittle { missing: 5 }))));
    let error = failure(order.charge_untyped().once("a").await, ErrorCode::Internal);
    assert_eq!((&*error.message, error.details.len()), ("FAILED_PRECONDITION: 5 cents are missing", 0));
    // A failure is not stored under its key.
    account(&cluster, "alice").deposit(5).await.unwrap();
    assert_eq!(order.charge_untyped().once("a").await, Ok(()));
    assert_eq!(failure(order.fail().await, ErrorCode::Internal).details["cause"], "model");
}

#[tokio::test(start_paused = true)]
async fn error_says_whether_it_is_final_or_may_have_committed() {
    fn flags<T: std::fmt::Debug, E>(result: Result<T, CallError<E>>) -> (bool, bool) {
        result.map_err(|error| (error.is_final(), error.may_have_committed())).unwrap_err()
    }
    let (cluster, alice, gate) = crate::account::start().await;
    alice.book(1).await.unwrap();
    assert_eq!(flags(alice.pay("bob".into(), 9).await), (true, false));
    assert_eq!(flags(alice.book(1).await), (true, false));
    assert_eq!(flags(account(&cluster, "").close().await), (true, false));
    for ending in [Ending::Fail, Ending::Panic] {
        assert_eq!(flags(alice.change_everything(ending).await), (false, false));
    }
    assert_eq!(flags(alice.slow_deposit(1).deadline(SECOND).await), (false, true));
    gate.open_for(1);
    becomes(|| alice.balance(), Ok(2)).await;
    assert_eq!(flags(alice.deposit_after_a_timeout().await), (false, false));
    Gate::after_commits(&cluster, Err(gristmill::storage::StorageError::Failed("injected".into()))).open_for(1);
    assert_eq!(flags(alice.deposit(1).await), (false, true));
}
