//! Equal messages are the same call, even if their encodings differ.

use std::collections::HashMap;

use futures_util::future::join_all;
use gristmill::{Call, ErrorCode, GrainContext, GrainError, Reply, RequestError, State, Turn};
use gristmill_testkit::TestCluster;

use crate::journal::{SECOND, becomes};
use crate::scripted::Scripted;

#[derive(Clone, PartialEq, prost::Message)]
struct Basket {
    #[prost(map = "string, uint64", tag = "1")]
    items: HashMap<String, u64>,
    #[prost(message, repeated, tag = "2")]
    gifts: Vec<Basket>,
}

impl prost::Name for Basket {
    const NAME: &str = "Basket";
    const PACKAGE: &str = "test";
}

/// Each `HashMap` has its own iteration order, so equal baskets are encoded differently.
fn basket() -> Basket {
    Basket { items: (1..=8).map(|item| (format!("item {item}"), item)).collect(), gifts: Vec::new() }
}

#[gristmill::grain]
trait Checkout {
    /// Returns the number of payments.
    async fn pay(&mut self, basket: Basket) -> Result<u64, GrainError>;
    async fn pay_later(&mut self, basket: Basket, turn: &Turn) -> Result<(), GrainError>;
    async fn cancel(&mut self, basket: Basket, turn: &Turn) -> Result<(), GrainError>;
    async fn payments(&self) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Till(State<u64>);

impl Checkout for Till {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn pay(&mut self, _: Basket) -> Result<u64, GrainError> {
        self.0.save(|payments| *payments += 1).await?;
        Ok(*self.0)
    }

    async fn pay_later(&mut self, basket: Basket, turn: &Turn) -> Result<(), GrainError> {
        turn.after(10 * SECOND).send(CheckoutClient::new(turn.cluster(), turn.name()).pay(basket));
        Ok(())
    }

    async fn cancel(&mut self, basket: Basket, turn: &Turn) -> Result<(), GrainError> {
        turn.cancel(CheckoutClient::new(turn.cluster(), turn.name()).pay(basket));
        Ok(())
    }

    async fn payments(&self) -> Result<u64, GrainError> {
        Ok(*self.0)
    }

    /// Counts as a payment, and returns the basket.
    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        self.0.save(|payments| *payments += 1).await?;
        Reply::message(&call.decode::<Basket>()?)
    }
}

async fn start() -> (TestCluster, Scripted, CheckoutClient) {
    let storage = Scripted::new();
    let cluster = storage.start(Till::kind(Till::default)).await;
    let checkout = CheckoutClient::new(cluster.member(0).context(), "alice");
    (cluster, storage, checkout)
}

async fn payments_once_idle(storage: &Scripted, checkout: &CheckoutClient) -> u64 {
    becomes("waiting calls", 0, async || storage.keys(b"QS").await.len()).await;
    checkout.payments().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn repeat_with_equal_map_gets_the_answer() {
    let (_cluster, _, checkout) = start().await;
    let keyed = checkout.once("key");
    for _ in 0..20 {
        assert_eq!(keyed.pay(basket()).await, Ok(1));
    }
    let mut other = basket();
    other.items.insert("item 1".into(), 2);
    let answer = keyed.pay(other).await;
    assert!(matches!(&answer, Err(RequestError::Rejected(it)) if it.code == ErrorCode::InvalidArgument), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn repeat_with_equal_nested_map_gets_the_answer() {
    let (_cluster, _, checkout) = start().await;
    let keyed = checkout.once("key");
    let gifts = || Basket { gifts: vec![basket(), Basket::default()], ..Basket::default() };
    for _ in 0..20 {
        assert_eq!(keyed.pay(gifts()).await, Ok(1));
    }
    // The order of a repeated field is part of the message.
    let mut other = gifts();
    other.gifts.reverse();
    let answer = keyed.pay(other).await;
    assert!(matches!(&answer, Err(RequestError::Rejected(it)) if it.code == ErrorCode::InvalidArgument), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn concurrent_duplicates_with_equal_maps_share_an_answer() {
    let (_cluster, storage, checkout) = start().await;
    storage.delay_commits(SECOND / 10);
    let keyed = checkout.once("key");
    assert_eq!(join_all((0..5).map(|_| keyed.pay(basket()))).await, vec![Ok(1); 5]);
}

#[tokio::test(start_paused = true)]
async fn scheduled_call_with_equal_map_waits_once() {
    let (_cluster, storage, checkout) = start().await;
    for _ in 0..20 {
        checkout.pay_later(basket()).await.unwrap();
    }
    assert_eq!(payments_once_idle(&storage, &checkout).await, 1);
}

#[tokio::test(start_paused = true)]
async fn scheduled_call_is_cancelled_by_equal_map() {
    let (_cluster, storage, checkout) = start().await;
    for _ in 0..3 {
        checkout.pay_later(basket()).await.unwrap();
        checkout.grain().deactivate().await.unwrap();
        checkout.cancel(basket()).await.unwrap();
    }
    assert_eq!(payments_once_idle(&storage, &checkout).await, 0);
}

#[tokio::test(start_paused = true)]
async fn untyped_request_with_equal_map_runs_once() {
    let (_cluster, _, checkout) = start().await;
    let keyed = checkout.grain().clone().once("key");
    let order = || Basket { gifts: vec![basket(), Basket::default()], ..basket() };
    for _ in 0..20 {
        assert_eq!(keyed.request(order()).await, Ok(order()));
        keyed.notify(order()).await.unwrap();
    }
    let mut other = order();
    other.gifts.reverse();
    let answer = keyed.request::<_, Basket>(other).await;
    assert!(matches!(&answer, Err(RequestError::Rejected(it)) if it.code == ErrorCode::InvalidArgument), "{answer:?}");
    assert_eq!(checkout.payments().await, Ok(1));
}
