//! Alice and Bob subscribe. Alice publishes twice, and then Bob once.

use super::{ALICE, BOB, Check, READ, Round, assert_fails, at};
use crate::history::Action;
use crate::messages::{Effect, Entry};

const FIRST: u64 = READ + 3;
const SECOND: u64 = READ + 4;
const THIRD: u64 = READ + 5;
const ALL: &[u64] = &[FIRST, SECOND, THIRD];

impl Round {
    fn perform(&mut self, grain: &str, action: Action) {
        self.append(grain, Entry::new(action.effect().unwrap(), self.history.operations.len() as u64, 0));
        self.answer_as(grain, action);
    }

    fn receive(&mut self, grain: &str, messages: &[u64]) {
        for message in messages {
            self.append(grain, Entry::new(Effect::Received, *message, 0));
        }
    }
}

#[track_caller]
fn after_receiving(expected: &[Check], alice: &[u64], bob: &[u64], change: impl FnOnce(&mut Round)) {
    assert_fails(expected, |round| {
        round.perform(ALICE, Action::Subscribe);
        round.perform(BOB, Action::Subscribe);
        for publisher in [ALICE, ALICE, BOB] {
            round.perform(publisher, Action::Publish { fails_at_first: false });
        }
        round.receive(ALICE, alice);
        round.receive(BOB, bob);
        change(round);
    });
}

#[test]
fn lost_repeated_or_unpublished_message_is_detected() {
    after_receiving(&[], ALL, ALL, |_| {});
    after_receiving(&[Check::Delivery], ALL, &[FIRST, THIRD], |_| {});
    after_receiving(&[Check::Delivery], ALL, ALL, |round| round.receive(BOB, &[THIRD]));
    after_receiving(&[Check::Delivery], ALL, ALL, |round| round.receive(BOB, &[99]));
}

#[test]
fn messages_are_due_only_during_a_subscription() {
    after_receiving(&[], ALL, &[SECOND, THIRD], |round| round.operation(FIRST).began = at(0));
    after_receiving(&[], ALL, &[FIRST], |round| round.perform(BOB, Action::Unsubscribe));
    after_receiving(&[Check::Delivery], ALL, &[FIRST], |round| round.perform(BOB, Action::Subscribe));
    after_receiving(&[Check::Delivery], ALL, &[FIRST], |round| {
        round.perform(BOB, Action::Unsubscribe);
        round.receive(BOB, &[SECOND]);
    });
}

#[test]
fn all_see_one_order_that_keeps_each_publishers() {
    after_receiving(&[], &[FIRST, THIRD, SECOND], &[FIRST, THIRD, SECOND], |_| {});
    after_receiving(&[Check::TopicOrder], ALL, &[FIRST, THIRD, SECOND], |_| {});
    after_receiving(&[Check::TopicOrder], &[SECOND, FIRST, THIRD], &[SECOND, FIRST, THIRD], |_| {});
}
