//! Draws the programs of jobs.

use std::ops::Range;
use std::time::Duration;

use crate::caller::Caller;
use crate::change::job::{Instruction, JobNumber, PlannedJob, PlannedStep, Program, Work};
use crate::change::{Call, Change, Delivery, DurableCall, Effect, ErrorKind, Grain, PlannedError};

const PANICS_ONCE: PlannedError = PlannedError { kind: ErrorKind::Panic, executions: Some(1) };

pub(super) fn any_job(caller: &mut Caller) -> PlannedJob {
    let steps = any_steps(caller);
    let mut job = job_with(caller, steps);
    if caller.random.one_in(2) {
        job.program.branches.push(any_steps(caller));
    }
    job
}

pub(super) fn job_with(caller: &mut Caller, steps: impl IntoIterator<Item: Into<PlannedStep>>) -> PlannedJob {
    let branch = steps.into_iter().map(Into::into).collect();
    let program = Program { number: JobNumber(caller.next_id()), branches: vec![branch] };
    let fallback = caller.random.one_in(2).then(|| Call { target: caller.any_ledger(), change: caller.change() });
    PlannedJob { program, target: caller.any_ledger(), fallback, delay: None }
}

pub(super) fn work(caller: &mut Caller, milliseconds: Range<usize>) -> Instruction {
    Instruction::Work(Work { duration: caller.random.milliseconds(milliseconds), failures: 0 })
}

/// It may send a durable call, and publish.
pub(super) fn update(caller: &mut Caller) -> Instruction {
    let mut change = caller.change();
    if caller.random.one_in(3) {
        let call = Call { target: caller.any_grain(), change: caller.change() };
        change = change.with(Effect::Send(DurableCall { call, fallback: None, schedule: None }));
    }
    if caller.random.one_in(3) {
        change = change.with(Effect::Publish(Delivery::Durable, caller.change()));
    }
    Instruction::Update(change)
}

/// Changes of these two grains, in any order.
pub(super) fn atomic(caller: &mut Caller, mut grains: [Grain; 2], limit: Option<Duration>) -> Instruction {
    grains.rotate_left(caller.random.range(0..2));
    let [first, second] = grains;
    let slow = Change { duration: caller.random.milliseconds(0..100), ..caller.unreliable_change() };
    let parts = vec![Call { target: first, change: slow }, Call { target: second, change: caller.change() }];
    Instruction::Atomic { parts, limit }
}

pub(super) fn two_ledgers(caller: &mut Caller) -> [Grain; 2] {
    let mut unused = Grain::LEDGERS.to_vec();
    std::array::from_fn(|_| unused.swap_remove(caller.random.range(0..unused.len())))
}

fn any_steps(caller: &mut Caller) -> Vec<PlannedStep> {
    (0..caller.random.range(1..4)).map(|_| any_step(caller)).collect()
}

fn any_step(caller: &mut Caller) -> PlannedStep {
    let instruction = match caller.random.range(0..11) {
        0..=2 => work(caller, 0..100),
        3 => work(caller, 100..3_000),
        4 => Instruction::Work(Work { duration: caller.random.milliseconds(0..100), failures: 1 }),
        5 if caller.random.one_in(3) => Instruction::Update(Change { error: Some(PANICS_ONCE), ..caller.change() }),
        5 | 6 => update(caller),
        7 => Instruction::Call(Call { target: caller.ledger_or_tracker(), change: caller.unreliable_change() }),
        8 => Instruction::Sleep(caller.random.milliseconds(0..1_500)),
        9 => {
            let grains = two_ledgers(caller);
            atomic(caller, grains, None)
        }
        _ => Instruction::AwaitState(caller.random.milliseconds(0..1_500)),
    };
    let error = caller.random.pick(&[ErrorKind::Refusal, ErrorKind::Failure, ErrorKind::Panic]);
    PlannedStep { instruction, error: caller.random.one_in(8).then_some(error) }
}
