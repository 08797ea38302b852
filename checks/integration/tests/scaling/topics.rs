//! Durable topics.

use futures_util::future::try_join_all;
use gristmill::pubsub::Topic;
use gristmill::{Kind, Turn};
use serde::{Deserialize, Serialize};

use crate::meter::{Member, assert_linear, count_handled, until_handled};

const PAYMENTS: Topic<u64> = Topic::durable("payments");

#[derive(Default, Clone, Serialize, Deserialize)]
struct Ledger {
    cents: u64,
}

#[gristmill::grain]
impl Ledger {
    fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&PAYMENTS);
    }

    #[call(subscriber)]
    fn paid(&mut self, cents: u64) {
        self.cents += cents;
        count_handled();
    }
}

async fn subscribe(member: &Member, count: usize) {
    let context = member.context();
    try_join_all((0..count).map(|number| LedgerClient::new(&context, number.to_string()).listen())).await.unwrap();
}

#[test]
fn backlog_of_one_subscriber() {
    assert_linear(Kind::of::<Ledger>, 200, async |member, size| {
        subscribe(member, 1).await;
        let context = member.context();
        try_join_all((0..size).map(async |_| PAYMENTS.publish(&context, &1).await)).await.unwrap();
        until_handled(size).await;
    });
}

#[test]
fn delivery_to_many_subscribers_needs_no_read() {
    const SUBSCRIBERS: usize = 100;
    const MESSAGES: usize = 5;
    let cost = assert_linear(Kind::of::<Ledger>, SUBSCRIBERS, async |member, size| {
        subscribe(member, size).await;
        for number in 0..=MESSAGES {
            // An activation reads its position for the first message.
            if number == 1 {
                member.end_setup();
            }
            PAYMENTS.publish(&member.context(), &1).await.unwrap();
            until_handled((number + 1) * size).await;
        }
    });
    let deliveries = 10 * SUBSCRIBERS * MESSAGES;
    assert!(cost.operations < deliveries * 3 / 2, "{} operations for {deliveries} deliveries", cost.operations);
}
