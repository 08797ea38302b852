//! The service on Gristmill: one member with a durable topic for each type of message, and axum in the same process.

use std::error::Error;
use std::time::Duration;

use gristmill::pubsub::Topic;
use gristmill::{ClusterActor, ClusterContext, Kind, Turn};
use gristmill_benches::Order;
use serde::{Deserialize, Serialize};

use super::tally::{self, Tally};
use crate::http::{self, Argument, Request};
use crate::node;

pub(super) const KIND: &str = "subscriber";

const AMOUNTS: Topic<i64> = Topic::durable("amounts");
const ORDERS: Topic<Order> = Topic::durable("orders");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Subscriber {
    tally: Tally,
}

#[gristmill::grain(name_type = i64)]
impl Subscriber {
    fn start(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&AMOUNTS);
        turn.subscribe(&ORDERS);
    }

    #[call(subscriber)]
    fn paid(&mut self, cents: i64) {
        self.tally.add(cents);
        tally::count_handler();
    }

    #[call(subscriber)]
    fn placed(&mut self, order: Order) {
        self.paid(order.cents);
    }
}

pub(crate) async fn serve(url: String) {
    let config = node::config(&url).await.kind(Kind::of::<Subscriber>()).request_timeout(Duration::from_secs(60));
    let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
    tokio::spawn(http::serve(http::listen(), move |request| {
        let context = context.clone();
        async move { handle(&context, request).await.map_err(|error| error.to_string()) }
    }));
    panic!("the member has ended: {:?}", cluster.ended().await);
}

/// Decodes a stored state, which is empty until the first message has changed it.
pub(super) fn tally(state: &[u8]) -> Tally {
    if state.is_empty() { Tally::default() } else { serde_json::from_slice::<Subscriber>(state).unwrap().tally }
}

async fn handle(context: &ClusterContext, request: Request) -> Result<i64, Box<dyn Error + Send + Sync>> {
    match (&*request.method, request.argument) {
        ("subscribe", _) => SubscriberClient::new(context, request.account).start().await?,
        ("publish", Argument::Number(cents)) => AMOUNTS.publish(context, &cents).await?,
        ("publish", Argument::Order(order)) => ORDERS.publish(context, &order).await?,
        ("wait", Argument::Number(count)) => return Ok(tally::wait_for_handlers(count).await),
        (method, _) => panic!("unknown method {method}"),
    }
    Ok(0)
}
