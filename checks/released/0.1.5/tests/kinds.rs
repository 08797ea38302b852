//! The new settings of a kind, and the list of the stored kinds.

use std::sync::Arc;

use gristmill::hosting::HostedCall;
use gristmill::{CallError, ErrorCode, GrainContext, GrainStorage, Kind, Reply, RequestError};
use gristmill_testkit::TestCluster;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::grains::{SECOND, Stock, StockClient};
use crate::becomes;

#[tokio::test(start_paused = true)]
async fn read_can_require_a_stored_grain() {
    let cluster = TestCluster::builder().kind(Kind::of::<Stock>().create_on_read(false)).start().await;
    let stock = StockClient::new(cluster.member(0).context(), "paper");
    let result = stock.units().await;
    let Err(CallError::Failed(RequestError::Rejected(error))) = result else { panic!("{result:?}") };
    assert_eq!(error.code, ErrorCode::NotFound);
    assert!(!cluster.storage().stored_kinds().await.unwrap().contains("stock"));

    stock.add(1).await.unwrap();
    assert_eq!(stock.units().await, Ok(1));
    assert!(cluster.storage().stored_kinds().await.unwrap().contains("stock"));
}

/// Sends itself a message each second, and answers a call with their number.
struct Ticker;

enum Message {
    Call(HostedCall),
    Tick,
}

impl From<HostedCall> for Message {
    fn from(call: HostedCall) -> Self {
        Self::Call(call)
    }
}

impl Actor for Ticker {
    type Msg = Message;
    type State = u64;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(&self, me: ActorRef<Message>, _: Arc<GrainContext>) -> Result<u64, ActorProcessingErr> {
        me.send_interval(SECOND, || Message::Tick);
        Ok(0)
    }

    async fn handle(&self, _: ActorRef<Message>, message: Message, ticks: &mut u64) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Call(call) => call.open(|_, answer| answer).send(Reply::message(ticks)),
            Message::Tick => *ticks += 1,
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn actor_that_only_ticks_can_become_idle() {
    let kind = Kind::actor("ticker", || Ticker).idle_after(5 * SECOND).idle_ignores_ractor_messages(true);
    let cluster = TestCluster::builder().kind(kind).start().await;
    let context = cluster.member(0).context();
    let _: u64 = context.grain(("ticker", "a")).request(()).await.unwrap();
    let active = async || context.metrics().unwrap().activations;
    assert_eq!(active().await, 1);
    becomes(active, 0).await;
}
