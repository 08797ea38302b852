//! A topic that has loaded can publish and deliver, and a subscriber handles no message twice.
//!
//! Fields: the record of the topic, a subscription, the position of that subscriber, and the rows of the log.

use bytes::Bytes;
use gristmill_core::topic::log::{
    Admission, Entry, Log, MessageOutcome, Published, SubscriberKeys, SubscriberState, Subscription,
};
use gristmill_core::transaction::Transaction;
use gristmill_messages::ClusterIdentity;
use prost::Message;

use super::{NOW, encode, grain};

const ROOM: &str = "the turn is within its limits";

const MAX_NUMBER: u64 = u64::MAX - 2_000;

/// The record of a topic, whose type is private to `core`.
#[derive(Message)]
struct Head {
    #[prost(uint64, tag = "1")]
    last: u64,
    #[prost(uint64, tag = "2")]
    first_stored: u64,
    #[prost(uint64, tag = "3")]
    end_of_stored: u64,
}

pub fn run(fields: &[Bytes]) {
    let [record, subscription, position, entries @ ..] = fields else { return };
    // A topic does not guard against running out of 64-bit numbers.
    if Head::decode(record.clone()).is_ok_and(|head| head.last.max(head.first_stored) > MAX_NUMBER) {
        return;
    }
    let topic = ClusterIdentity::new("topic", "news");
    let Ok(mut log) = Log::new(topic.clone(), record.clone(), vec![("key".into(), subscription.clone())]) else {
        return;
    };
    let keys = SubscriberKeys::new(&grain(), &topic);
    let subscriber_rows = [(keys.position.clone(), position.clone()), (keys.subscribed.clone(), Bytes::new())];
    let mut position = keys.position_in(&subscriber_rows).expect("the grain is subscribed");

    let mut turn = Transaction::<()>::default();
    log.publish([entry(0)], NOW, &mut turn).expect(ROOM);

    let mut reports = Vec::new();
    for _ in 0..3 {
        for delivery in log.step(&mut reports, NOW, &mut turn).expect(ROOM).deliveries {
            let rows = entries.iter().map(|entry| (Bytes::new(), entry.clone())).collect();
            reports.push(match delivery.calls(&topic, rows) {
                Ok(calls) => delivery.report(&calls, calls.iter().map(|call| receive(call, &mut position)).collect()),
                Err(error) => delivery.unread(error.to_string()),
            });
        }
    }
}

pub fn seeds() -> Vec<Vec<Bytes>> {
    let seed = |start: u64| {
        let head = Head { last: start + 2, first_stored: start + 1, end_of_stored: start + 3 };
        let subscription =
            Subscription { grain: grain(), method: "read".into(), argument: "item".into(), start, deferred: 0 };
        let position = Bytes::copy_from_slice(&start.to_be_bytes());
        vec![encode(&head), encode(&subscription), position, encode(&entry(start + 1)), encode(&entry(start + 2))]
    };
    [1, MAX_NUMBER - 2].map(seed).into()
}

fn receive(call: &Published, position: &mut u64) -> MessageOutcome {
    let mut turn = Transaction::<()>::default();
    let state = SubscriberState { position: Some(*position), deferred: None, suspect_until: NOW };
    match call.clone().admit(&grain(), state, NOW, &mut turn).expect(ROOM) {
        Admission::Run(_) => {
            assert!(call.entry.number > *position, "the message was handled before");
            *position = call.entry.number;
            let keys = SubscriberKeys::new(&grain(), &call.topic);
            assert_eq!(keys.pending_position([turn.rows()].into_iter()), Some(*position));
            MessageOutcome::Handled
        }
        Admission::Passed(number) => MessageOutcome::Passed(number),
        Admission::Early => MessageOutcome::Early,
        Admission::Defer => MessageOutcome::Defer,
        Admission::Unsubscribed => MessageOutcome::Unsubscribed,
    }
}

fn entry(number: u64) -> Entry {
    Entry { number, message: "7".into(), is_durable: true, ..Entry::default() }
}
