//! Alice runs a job that calls Bob. Its step was interrupted once.

use super::{ALICE, BOB, Check, READ, Round, assert_fails, at};
use crate::history::Action;
use crate::messages::{Effect, Entry, StartJob};
use crate::service::Execution;
use crate::wallet::JOB_SLEEP_MILLIS;

const JOB: u64 = READ + 1;
const RESULT: u64 = 77;

impl Round {
    fn start_job(&mut self, operation: u64) {
        self.append(ALICE, Entry::new(Effect::JobStarted, operation, 0));
        self.answer(Action::StartJob(StartJob { operation, ..StartJob::default() }));
        for result in [Some(RESULT - 1), Some(RESULT)] {
            let member = "first".into();
            self.snapshot.executions.push(Execution { operation, member, result, ..Execution::default() });
        }
        self.append(ALICE, Entry::of_job(Effect::JobUpdated, operation, RESULT));
    }

    fn finish_job(&mut self, operation: u64) {
        self.append(BOB, Entry::of_job(Effect::JobCalled, operation, RESULT));
        self.append(ALICE, Entry::of_job(Effect::JobFinished, operation, RESULT));
        self.last_entry().time += JOB_SLEEP_MILLIS;
    }

    fn last_entry(&mut self) -> &mut Entry {
        self.grain(ALICE).journal.last_mut().unwrap()
    }
}

#[track_caller]
fn after_job(expected: &[Check], damage: impl FnOnce(&mut Round)) {
    assert_fails(expected, |round| {
        round.start_job(JOB);
        round.finish_job(JOB);
        damage(round);
    });
}

#[track_caller]
fn after_cancellation(expected: &[Check], damage: impl FnOnce(&mut Round)) {
    assert_fails(expected, |round| {
        round.start_job(JOB);
        round.append(ALICE, Entry::of_job(Effect::JobCancelled, JOB + 1, JOB));
        round.answer(Action::CancelJob { started_by: JOB });
        damage(round);
    });
}

#[test]
fn each_effect_of_a_job_occurs_once() {
    after_job(&[], |_| {});
    assert_fails(&[Check::Jobs], |round| round.start_job(JOB));
    after_job(&[Check::Jobs], |round| round.rewrite(BOB, |journal| journal.truncate(2)));
    for effect in [Effect::JobUpdated, Effect::JobCalled, Effect::JobFinished] {
        after_job(&[Check::Jobs], |round| round.append(ALICE, Entry::of_job(effect, JOB, RESULT)));
    }
}

#[test]
fn job_without_a_commit_is_detected() {
    assert_fails(&[Check::Jobs], |round| round.snapshot.executions.push(Execution::default()));
}

#[test]
fn short_sleep_is_detected() {
    after_job(&[Check::Jobs], |round| round.last_entry().time -= 1);
}

#[test]
fn only_one_call_may_follow_a_cancellation() {
    let call = |round: &mut Round| round.append(ALICE, Entry::of_job(Effect::JobCalled, JOB, RESULT));
    after_cancellation(&[], |_| {});
    after_cancellation(&[], call);
    after_cancellation(&[Check::Jobs], |round| round.finish_job(JOB));
    after_cancellation(&[Check::Jobs], |round| {
        call(round);
        call(round);
    });
}

#[test]
fn changed_or_shared_key_is_detected() {
    after_job(&[Check::Steps], |round| round.snapshot.executions[0].key = "other".into());
    after_job(&[Check::Steps], |round| {
        round.start_job(JOB + 1);
        round.finish_job(JOB + 1);
    });
}

#[test]
fn step_records_the_result_of_one_execution() {
    after_job(&[Check::Steps], |round| round.snapshot.executions.truncate(1));
    after_job(&[Check::Steps], |round| round.last_entry().number = RESULT - 1);
}

#[test]
fn only_an_evicted_member_may_repeat_a_recorded_step() {
    after_job(&[Check::Steps], |round| round.snapshot.executions[0].began = 1_001);
    after_job(&[], |round| {
        round.snapshot.executions[0].began = 1_001;
        round.history.evictions.insert("first".into(), at(0));
    });
}
