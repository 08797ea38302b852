use alloc::vec;
use core::ops::Range;

use prost::Message as _;

use super::format::LEASE_TICKS;
use super::*;
use crate::topic::log::{Admission, LiveNumber, MAX_SUBSCRIBERS, MessageOutcome};

fn messages(numbers: Range<u8>) -> Vec<Publication> {
    numbers.map(|number| Publication { json: vec![number].into(), ..Publication::default() }).collect()
}

fn reader(topic: &mut LiveTopic, id: u64) -> Read {
    let mut request = Read { reader: id, ..Read::default() };
    assert_eq!(read(topic, &mut request), (vec![], 0));
    request
}

/// The messages, and the number that were missed.
fn read(topic: &mut LiveTopic, request: &mut Read) -> (Vec<u8>, u64) {
    let reply = topic.read(request, MAX_BYTES).unwrap();
    request.advance(reply.position);
    (reply.messages.concat(), reply.missed)
}

fn moved(topic: LiveTopic) -> LiveTopic {
    LiveTopic::restore(Snapshot::decode(&*topic.into_snapshot().encode_to_vec()).unwrap())
}

fn alice() -> Subscription {
    Subscription { grain: ClusterIdentity::new("reader", "alice"), ..Subscription::default() }
}

/// Has the first of five messages in flight to alice.
fn delivering() -> (LiveTopic, Delivery) {
    let mut topic = LiveTopic::new(1);
    topic.subscribe_grain(alice());
    topic.append(messages(0..5));
    let delivery = topic.take_work().deliveries.remove(0);
    (topic, delivery)
}

/// Returns the next delivery.
fn answer(topic: &mut LiveTopic, delivery: &Delivery, outcomes: &[MessageOutcome]) -> Option<Delivery> {
    topic.report(&delivery.report(outcomes, Duration::ZERO, &mut Vec::new()));
    topic.take_work().deliveries.pop()
}

/// Has been told that the stored topic has removed alice, and has read no list since.
fn without_alice() -> LiveTopic {
    let mut topic = LiveTopic::new(1);
    topic.subscribe_grain(alice());
    topic.subscription_stored(&alice().grain);
    topic.subscription_deleted(&alice().grain);
    assert!(!topic.take_work().loads_subscribers);
    topic
}

#[test]
fn removed_grain_gets_a_message_only_if_it_may_be_listed() {
    for (list, deliveries) in [(Some(vec![]), 0), (Some(vec![alice()]), 1)] {
        let mut topic = moved(without_alice());
        topic.append(messages(0..1));
        let work = topic.take_work();
        assert!(work.loads_subscribers && work.deliveries.is_empty());
        topic.loaded(list);
        assert_eq!(topic.take_work().deliveries.len(), deliveries);
    }
}

#[test]
fn list_from_before_a_removal_does_not_count() {
    let mut topic = without_alice();
    topic.append(messages(0..1));
    topic.subscription_deleted(&alice().grain);
    topic.take_work();
    topic.loaded(Some(vec![alice()]));
    let work = topic.take_work();
    assert!(work.loads_subscribers && work.deliveries.is_empty());
    // In an outage, the grain itself has to tell.
    topic.loaded(None);
    assert_eq!(topic.take_work().deliveries.len(), 1);
}

#[test]
fn grain_that_subscribes_again_waits_for_no_list() {
    let mut topic = without_alice();
    topic.subscribe_grain(alice());
    topic.append(messages(0..1));
    assert_eq!(topic.take_work().deliveries.len(), 1);
}

#[test]
fn silent_topic_forgets_a_removed_grain_at_its_tick() {
    let mut topic = without_alice();
    topic.tick();
    assert!(topic.take_work().loads_subscribers);
}

#[test]
fn grains_that_have_left_make_room_for_a_new_one() {
    let mut topic = LiveTopic::new(1);
    for number in 0..MAX_SUBSCRIBERS {
        let grain = ClusterIdentity::new("visitor", alloc::format!("{number}"));
        topic.subscribe_grain(Subscription { grain: grain.clone(), ..alice() });
        topic.subscription_stored(&grain);
        topic.subscription_deleted(&grain);
    }
    topic.subscribe_grain(alice());
    topic.append(messages(0..1));
    assert_eq!(topic.take_work().deliveries.len(), 1);
}

#[test]
fn slow_reader_misses_the_oldest_messages() {
    let mut topic = LiveTopic::new(1);
    let mut slow = reader(&mut topic, 1);
    let mut fast = reader(&mut topic, 2);
    for batch in [0..5, 5..10] {
        topic.append(messages(batch.clone()));
        assert_eq!(read(&mut topic, &mut fast), (batch.collect(), 0));
    }
    assert_eq!(read(&mut topic, &mut slow), ((2..10).collect(), 2));
}

#[test]
fn repeated_batch_is_recognized_after_two_moves() {
    let mut topic = LiveTopic::new(1);
    let mut request = reader(&mut topic, 1);
    let mut publisher = Publisher::new(7);
    topic.publish(publisher.batch(messages(0..2)));
    publisher.unanswered(2);
    topic.tick();
    topic.tick();

    let mut topic = moved(moved(topic));
    assert_eq!(topic.publish(publisher.batch(messages(0..3))), 0);
    assert_eq!(read(&mut topic, &mut request), (vec![0, 1, 2], 0));
}

#[test]
fn new_epoch_drops_messages_in_doubt_and_reports_a_gap() {
    let mut request = reader(&mut LiveTopic::new(1), 1);
    let mut publisher = Publisher::new(7);
    publisher.unanswered(2);
    let mut topic = LiveTopic::new(2);
    assert_eq!(topic.publish(publisher.batch(messages(0..3))), 2);
    assert_eq!(read(&mut topic, &mut request), (vec![2], 3));
}

#[test]
fn reader_that_returns_to_an_epoch_gets_no_duplicate() {
    let mut topic = LiveTopic::new(1);
    let mut request = reader(&mut topic, 1);
    topic.append(messages(0..2));
    read(&mut topic, &mut request);
    read(&mut LiveTopic::new(2), &mut request);
    assert_eq!(read(&mut topic, &mut request), (vec![], 1));
}

#[test]
fn only_a_queue_that_was_not_closed_expires_as_a_loss() {
    for (queue_on, missed) in [(Some("member".into()), 1), (None, 0)] {
        let mut topic = LiveTopic::new(1);
        let mut request = reader(&mut topic, 1);
        topic.publish(Batch { queue_on, ..Batch::default() });
        for _ in 0..=LEASE_TICKS {
            assert!(!topic.is_idle());
            topic.tick();
        }
        assert!(topic.is_idle());
        assert_eq!(read(&mut topic, &mut request), (vec![], missed));
    }
}

#[test]
fn reader_continues_where_the_deliveries_to_its_node_end() {
    let mut topic = LiveTopic::new(1);
    topic.subscribe_node("node".into());
    topic.append(messages(0..1));
    topic.append(messages(1..3));
    let delivery = topic.take_work().deliveries.remove(0);
    let mut request = Read { replaces: Some("node".into()), ..Read::default() };
    assert_eq!(topic.read(&request, MAX_BYTES), None);
    assert!(answer(&mut topic, &delivery, &[MessageOutcome::Handled]).is_none());
    assert_eq!(read(&mut topic, &mut request), (vec![1, 2], 0));
}

#[test]
fn only_a_message_that_has_not_run_is_sent_again() {
    let (topic, first) = delivering();
    let mut topic = moved(topic);
    let second = answer(&mut topic, &first, &[MessageOutcome::Handled]).unwrap();
    assert_eq!(second.messages, messages(1..3));
    assert!(answer(&mut topic, &first, &[MessageOutcome::Handled]).is_none(), "a report may be repeated");
    let third =
        answer(&mut topic, &second, &[MessageOutcome::Unanswered("timeout".into()), MessageOutcome::Early]).unwrap();
    assert_eq!(third.messages, messages(2..4));
}

#[test]
fn grain_admits_each_message_once_and_in_order() {
    let (mut topic, first) = delivering();
    let grain = alice().grain;
    let calls = answer(&mut topic, &first, &[MessageOutcome::Handled]).unwrap().calls(&grain, &alice());
    let mut last = LiveNumber::default();
    let runs =
        [1, 0, 0, 1].map(|index| matches!(calls[index].clone().admit_live(&grain, &mut last), Admission::Run(_)));
    assert_eq!(runs, [false, true, false, true]);
}

#[test]
fn outdated_news_does_not_end_a_new_subscription() {
    let (mut topic, first) = delivering();
    topic.loaded(Some(Vec::new()));
    topic.subscribe_grain(alice());
    let again = answer(&mut topic, &first, &[MessageOutcome::Unsubscribed]).unwrap();
    assert!(answer(&mut topic, &again, &[MessageOutcome::Unsubscribed]).is_none());
}

#[test]
fn messages_wait_for_the_first_list_of_subscribers() {
    let mut topic = LiveTopic::new(1);
    topic.append(messages(0..1));
    topic.loaded(None);
    topic.tick();
    topic.tick();

    let mut topic = moved(topic);
    assert!(topic.take_work().loads_subscribers);
    topic.loaded(Some(vec![alice()]));
    assert_eq!(topic.take_work().deliveries[0].messages, messages(0..1));
}
