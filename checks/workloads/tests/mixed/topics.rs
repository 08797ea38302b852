//! A durable and an at-most-once topic. Grains and streams subscribe; turns, callers and producers publish.

mod log;
mod rules;
mod subscriptions;

use gristmill::pubsub::{Producer, ProducerConfig};
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub(crate) use self::rules::blocking_message;
use crate::caller::{Caller, TIMEOUT};
use crate::change::{Change, ChangeId, Delivery, Effect};
use crate::feature::{Feature, operation};
use crate::grains::topic;
use crate::recorder::Moment;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(subscribe).weight(3).rarity(1),
        operation!(unsubscribe),
        operation!(publish_in_a_turn).weight(3),
        operation!(publish_directly),
        operation!(produce),
        operation!(listen),
    ],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: &[
        "topic: Durable",
        "topic: AtMostOnce",
        "topic: dead letter",
        "topic: deferred",
        "topic: deleted subscriber",
        "topic: item of a stream",
        "topic: removed from the log",
    ],
};

/// A caller is about to publish a message.
#[derive(Debug)]
struct Publishing {
    delivery: Delivery,
    message: ChangeId,
}

/// The topic has acknowledged these messages of one caller, in this order.
#[derive(Debug)]
struct Published {
    delivery: Delivery,
    started: Moment,
    messages: Vec<ChangeId>,
}

/// What a stream has received.
#[derive(Debug)]
struct Received {
    delivery: Delivery,
    messages: Vec<ChangeId>,
}

/// The subscriber must receive the message that follows immediately.
async fn subscribe(mut caller: Caller) {
    let delivery = any_topic(&mut caller);
    let subscriber = caller.ledger_or_tracker();
    let change = caller.unreliable_change().with(Effect::Subscribe(delivery));
    caller.submit(subscriber, &change).await;
    if caller.random.one_in(2) {
        publish(&mut caller, delivery, 1).await;
    }
}

async fn unsubscribe(mut caller: Caller) {
    let subscriber = caller.ledger_or_tracker();
    let change = caller.unreliable_change().with(Effect::Unsubscribe(any_topic(&mut caller)));
    caller.submit(subscriber, &change).await;
}

async fn publish_in_a_turn(mut caller: Caller) {
    let delivery = any_topic(&mut caller);
    let publisher = caller.any_grain();
    let mut change = caller.unreliable_change();
    for _ in 0..caller.random.range(1..3) {
        change.effects.push(Effect::Publish(delivery, caller.unreliable_change()));
    }
    caller.submit(publisher, &change).await;
}

async fn publish_directly(mut caller: Caller) {
    let delivery = any_topic(&mut caller);
    publish(&mut caller, delivery, 2).await;
}

async fn publish(caller: &mut Caller, delivery: Delivery, count: usize) {
    let mut published = Published { delivery, started: caller.recorder.now(), messages: Vec::new() };
    for _ in 0..count {
        let message = next_message(caller, delivery);
        if topic(delivery).publish(&caller.context, &message).await.is_ok() {
            published.messages.push(message.id);
        }
    }
    caller.recorder.record_and_note(published);
}

async fn produce(mut caller: Caller) {
    let delivery = any_topic(&mut caller);
    let producer = Producer::new(&caller.context, &topic(delivery), ProducerConfig::default());
    let mut published = Published { delivery, started: caller.recorder.now(), messages: Vec::new() };
    let mut pending = Vec::new();
    for _ in 0..3 {
        let message = next_message(&mut caller, delivery);
        if let Ok(acknowledgement) = producer.send(&message).await {
            pending.push((message.id, acknowledgement));
        }
        sleep(caller.random.milliseconds(0..10)).await;
    }

    for (message, acknowledgement) in pending {
        if let Ok(Ok(_)) = timeout(TIMEOUT, acknowledgement).await {
            published.messages.push(message);
        }
    }
    drop(producer.close().await);
    caller.recorder.record_and_note(published);
}

async fn listen(mut caller: Caller) {
    let delivery = any_topic(&mut caller);
    let Ok(mut subscription) = topic(delivery).subscribe(&caller.context).await else { return };
    let end = Instant::now() + caller.random.milliseconds(500..2_500);
    let mut messages = Vec::new();
    while let Ok(Some(message)) = timeout_at(end, subscription.next()).await {
        caller.recorder.counts.add("topic: item of a stream");
        messages.push(message.unwrap().id);
    }
    caller.recorder.record_and_note(Received { delivery, messages });
}

fn any_topic(caller: &mut Caller) -> Delivery {
    caller.random.pick(&[Delivery::Durable, Delivery::Durable, Delivery::AtMostOnce])
}

/// A publisher outside a grain has no metadata.
fn next_message(caller: &mut Caller, delivery: Delivery) -> Change {
    let message = Change { tag: None, ..caller.change() };
    caller.recorder.record_and_note(Publishing { delivery, message: message.id });
    message
}
