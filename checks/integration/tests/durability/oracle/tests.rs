//! Each test damages a correct round in one way, and expects exactly the checks that cover the damage.

mod boards;
mod diaries;
mod jobs;
mod topics;

use std::time::Duration;

use super::Check::{self, Answers, Conservation, Continuity, DeadLetters, Drained, Order, Reads, Schedule};
use crate::grains::REJECTION;
use crate::history::{Action, History, Operation, Outcome, Time};
use crate::messages::{Credit, DeadLetter, Deposit, Effect, Entry, Reaction, SetAlarm, Transfer, View};
use crate::snapshot::{Snapshot, StoredGrain};

const ALICE: &str = "alice";
const BOB: &str = "bob";

// The operations of the round. Operation `n` begins at `10 * n` seconds and is answered one second later.
const DEPOSIT: u64 = 0;
const TRANSFER: u64 = 1;
const SET_ALARM: u64 = 2;
const SAVE: u64 = 3;
const READ: u64 = 4;

const DUE: Option<u64> = Some(500);

struct Round {
    history: History,
    snapshot: Snapshot,
}

impl Round {
    /// Alice sends four credits to Bob: two are accepted, one is refunded, and one becomes a dead letter.
    fn correct() -> Self {
        let credit = |part: u32, reaction: Reaction, is_refundable| Credit {
            operation: TRANSFER,
            part,
            receiver: BOB.into(),
            amount: 10,
            reaction: reaction.into(),
            is_refundable,
            number: u64::from(part) + 1,
            ..Credit::default()
        };
        let credits = vec![
            credit(0, Reaction::Accept, true),
            credit(1, Reaction::Accept, true),
            credit(2, Reaction::Reject, true),
            credit(3, Reaction::Reject, false),
        ];
        let mut round = Self { history: History::default(), snapshot: Snapshot::default() };
        round.append(ALICE, Entry::new(Effect::Deposited, DEPOSIT, 100));
        round.answer(Action::Deposit(Deposit { operation: DEPOSIT, amount: 100 }));
        round.append(ALICE, Entry::new(Effect::Debited, TRANSFER, -40));
        round.answer(Action::Transfer(Transfer { operation: TRANSFER, credits: credits.clone() }));
        round.append(BOB, Entry::of_credit(Effect::Credited, &credits[0]));
        round.append(BOB, Entry::of_credit(Effect::Credited, &credits[1]));
        round.append(ALICE, Entry::of_credit(Effect::Refunded, &credits[2]));
        round.snapshot.dead_letters.push(dead_letter(&credits[3], REJECTION));
        round.append(ALICE, Entry::of_alarm(Effect::AlarmSet, SET_ALARM, 7, DUE));
        round.answer(Action::SetAlarm(SetAlarm { operation: SET_ALARM, alarm: 7, due: DUE, repeats: 0 }));
        round.append(ALICE, Entry::of_alarm(Effect::AlarmFired, 0, 7, DUE));
        round.grain(ALICE).totals.saves.push(SAVE);
        round.answer(Action::Save);
        round.answer(Action::Read { with_rows: false });
        round
    }

    fn append(&mut self, name: &str, entry: Entry) {
        let StoredGrain { totals, journal } = self.grain(name);
        totals.length += 1;
        totals.balance += entry.amount;
        journal.push(Entry { position: totals.length, balance: totals.balance, time: 1_000, ..entry });
    }

    /// Adds an operation on Alice, answered with her current totals.
    fn answer(&mut self, action: Action) {
        self.answer_as(ALICE, action);
    }

    fn answer_as(&mut self, grain: &str, action: Action) {
        let id = self.history.operations.len() as u64;
        let totals = &self.grain(grain).totals;
        let length = totals.length;
        let balance = totals.balance;
        let saves = totals.saves.len() as u64;
        let view = View { length, balance, saves, last_row: None, epoch: 0, member: "first".into() };
        let began = at(10 * id);
        let outcomes = vec![(at(10 * id + 1), Outcome::Answered(view))];
        let has_key = id <= SET_ALARM;
        self.history.operations.push(Operation { id, grain: grain.into(), action, has_key, began, outcomes });
    }

    /// Changes a journal and keeps it continuous.
    fn rewrite(&mut self, name: &str, change: impl FnOnce(&mut Vec<Entry>)) {
        let StoredGrain { totals, mut journal } = std::mem::take(self.grain(name));
        self.grain(name).totals.saves = totals.saves;
        change(&mut journal);
        journal.into_iter().for_each(|entry| self.append(name, entry));
    }

    fn grain(&mut self, name: &str) -> &mut StoredGrain {
        self.snapshot.grains.entry(name.into()).or_default()
    }

    fn operation(&mut self, id: u64) -> &mut Operation {
        self.history.operations.iter_mut().find(|operation| operation.id == id).unwrap()
    }

    fn view(&mut self, id: u64) -> &mut View {
        let Outcome::Answered(view) = &mut self.operation(id).outcomes[0].1 else { panic!("not answered") };
        view
    }

    fn credit(&mut self, part: usize) -> &mut Credit {
        let Action::Transfer(transfer) = &mut self.operation(TRANSFER).action else { panic!("not a transfer") };
        &mut transfer.credits[part]
    }

    /// Lets another member answer the read with the version before the alarm was set.
    fn make_read_stale(&mut self) {
        self.view(READ).length = 3;
        self.view(READ).member = "second".into();
    }
}

fn at(seconds: u64) -> Time {
    Time(Duration::from_secs(seconds))
}

fn dead_letter(credit: &Credit, reason: &str) -> DeadLetter {
    DeadLetter { grain: BOB.into(), method: "credit".into(), credit: Some(credit.clone()), reason: reason.into() }
}

#[track_caller]
fn assert_fails(expected: &[Check], damage: impl FnOnce(&mut Round)) {
    let mut round = Round::correct();
    damage(&mut round);
    let verdict = super::check(&round.history, &round.snapshot);
    let mut failed: Vec<_> = verdict.violations.iter().map(|violation| violation.check).collect();
    failed.dedup();
    assert_eq!(failed, expected, "{verdict:#?}");
}

#[track_caller]
fn assert_passes(change: impl FnOnce(&mut Round)) {
    assert_fails(&[], change);
}

#[test]
fn correct_round_passes() {
    assert_passes(|_| {});
}

#[test]
fn overwritten_write_is_detected() {
    assert_fails(&[Continuity], |round| round.grain(BOB).totals.balance = 10);
    assert_fails(&[Continuity], |round| {
        let bob = round.grain(BOB);
        bob.journal[1].position = 1;
        bob.journal[1].balance = 10;
        bob.totals.length = 1;
        bob.totals.balance = 10;
    });
}

#[test]
fn lost_or_repeated_call_is_detected() {
    assert_fails(&[Conservation], |round| round.rewrite(BOB, |journal| journal.truncate(1)));
    assert_fails(&[Conservation], |round| round.rewrite(BOB, |journal| journal.push(journal[1].clone())));
}

#[test]
fn credit_and_refund_exclude_each_other() {
    assert_fails(&[Conservation], |round| {
        let entry = Entry::of_credit(Effect::Refunded, round.credit(0));
        round.append(ALICE, entry);
    });
}

#[test]
fn failed_write_must_leave_no_effect() {
    assert_fails(&[Conservation], |round| round.operation(SAVE).outcomes[0].1 = Outcome::NotApplied(String::new()));
    assert_fails(&[Conservation], |round| round.operation(TRANSFER).outcomes[0].1 = Outcome::Rejected(String::new()));
}

#[test]
fn unknown_outcome_takes_effect_at_most_once() {
    let stored = |times| {
        move |round: &mut Round| {
            round.operation(SAVE).outcomes[0].1 = Outcome::Unknown(String::new());
            round.grain(ALICE).totals.saves = vec![SAVE; times];
            round.view(READ).saves = 0;
        }
    };
    assert_passes(stored(0));
    assert_passes(stored(1));
    assert_fails(&[Conservation], stored(2));
}

#[test]
fn only_failed_calls_may_be_overtaken() {
    assert_fails(&[Order], |round| round.rewrite(BOB, |journal| journal.reverse()));
    assert_passes(|round| {
        round.credit(0).set_reaction(Reaction::FailAtFirst);
        round.rewrite(BOB, |journal| journal.reverse());
    });
}

#[test]
fn lost_or_repeated_alarm_is_detected() {
    assert_fails(&[Schedule], |round| round.append(ALICE, Entry::of_alarm(Effect::AlarmRenewed, 0, 7, DUE)));
    assert_fails(&[Schedule], |round| round.append(ALICE, Entry::of_alarm(Effect::AlarmFired, 0, 7, DUE)));
}

#[test]
fn cancelled_or_rescheduled_alarm_must_not_fire() {
    assert_fails(&[Schedule], |round| round.grain(ALICE).journal[3].due = None);
    assert_fails(&[Schedule], |round| round.grain(ALICE).journal[3].due = Some(600));
}

#[test]
fn early_scheduled_call_is_detected() {
    assert_fails(&[Schedule], |round| round.grain(ALICE).journal[4].time = 499);
    assert_fails(&[Schedule], |round| round.grain(BOB).journal[0].due = Some(1_001));
}

#[test]
fn key_needs_exactly_one_answer() {
    let duplicate = |outcome| move |round: &mut Round| round.operation(TRANSFER).outcomes.push((at(12), outcome));
    assert_passes(duplicate(Outcome::Answered(Round::correct().view(TRANSFER).clone())));
    assert_fails(&[Answers], duplicate(Outcome::Rejected(String::new())));
    assert_fails(&[Answers], |round| round.operation(DEPOSIT).outcomes[0].1 = Outcome::Unknown(String::new()));
}

#[test]
fn answer_must_agree_with_stored_data() {
    assert_fails(&[Answers], |round| round.view(DEPOSIT).balance = 200);
    assert_fails(&[Answers], |round| *round.view(TRANSFER) = round.view(DEPOSIT).clone());
    assert_fails(&[Answers], |round| round.view(SAVE).saves = 0);
    assert_fails(&[Answers], |round| round.view(READ).length = 6);
    assert_fails(&[Answers], |round| round.view(READ).last_row = Some(4));
}

#[test]
fn unexpected_error_is_detected() {
    assert_fails(&[Answers], |round| round.operation(READ).outcomes[0].1 = Outcome::Unexpected(String::new()));
}

#[test]
fn only_the_violating_deposit_may_be_rejected() {
    let rejected = |amount| {
        move |round: &mut Round| {
            round.operation(READ).action = Action::Deposit(Deposit { operation: READ, amount });
            round.operation(READ).outcomes[0].1 = Outcome::Rejected(String::new());
        }
    };
    assert_passes(rejected(0));
    assert_fails(&[Answers], rejected(1));
}

#[test]
fn stale_read_is_detected() {
    assert_fails(&[Reads], Round::make_read_stale);
    assert_fails(&[Reads], |round| round.view(READ).saves = 0);
}

#[test]
fn read_may_miss_a_concurrent_write() {
    assert_passes(|round| {
        round.make_read_stale();
        round.operation(READ).began = at(10 * SET_ALARM);
    });
}

#[test]
fn only_overlap_excuses_a_stale_read() {
    let evicted = |member: &'static str, seconds| {
        move |round: &mut Round| {
            round.make_read_stale();
            round.history.evictions.insert(member.into(), at(seconds));
        }
    };
    assert_passes(evicted("first", 10 * SET_ALARM));
    assert_passes(evicted("second", 10 * READ));
    assert_fails(&[Reads], evicted("first", 10 * SAVE));
    assert_fails(&[Reads], evicted("third", 10 * SET_ALARM));
    assert_fails(&[Reads], |round| {
        evicted("second", 10 * READ)(round);
        round.history.has_witness = true;
    });
}

#[test]
fn lost_or_repeated_statement_is_detected() {
    let stored =
        |times| move |round: &mut Round| round.snapshot.deposit_rows = [(ALICE.into(), vec![DEPOSIT; times])].into();
    assert_passes(stored(1));
    assert_fails(&[Check::Statements], stored(0));
    assert_fails(&[Check::Statements], stored(2));
}

#[test]
fn dead_letters_must_match_the_rejections() {
    assert_fails(&[DeadLetters], |round| round.snapshot.dead_letters.clear());
    assert_fails(&[DeadLetters], |round| round.snapshot.dead_letters[0].reason = "DEADLY".into());
    assert_fails(&[DeadLetters], |round| {
        let letter = dead_letter(round.credit(0), REJECTION);
        round.snapshot.dead_letters.push(letter);
    });
}

#[test]
fn remaining_row_is_detected() {
    assert_fails(&[Drained], |round| round.snapshot.pending.push("Q".into()));
}
