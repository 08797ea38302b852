//! Jobs: their steps, updates, calls and waits, and all the ways in which they end.

mod operator;
mod polling;
mod programs;
mod rules;

use std::pin::pin;
use std::time::Duration;

use gristmill::report::internal::Status;
use tokio::time::{sleep, timeout};

use self::programs::{any_job, atomic, job_with, two_ledgers, update, work};
use self::rules::{Approving, IDLE_WITHIN};
use crate::caller::{Caller, Mode, TIMEOUT};
use crate::change::ErrorKind::{Failure, Refusal};
use crate::change::job::{Instruction, JobEffect, PlannedJob, Work};
use crate::change::{Call, Change, DurableCall, Effect, Grain, PlannedError};
use crate::feature::{Feature, operation};

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(start_job).weight(2),
        operation!(cancel_job),
        operation!(move_job),
        operation!(move_long_step).rarity(4),
        operation!(delete_during_job).rarity(4),
        operation!(delete_during_last_call).rarity(4),
        operation!(delete_during_last_atomic_call).rarity(4),
        operation!(race_atomic_call).rarity(3),
        operation!(delete_in_update).rarity(4),
        operation!(retry_dead_job).rarity(3),
        operation!(retry_refused_call).rarity(4),
        operation!(discard_dead_job).rarity(4),
        operation!(retry_and_discard_failing_job).rarity(4),
        operation!(wake_job).rarity(4),
        operation!(approve_idle_job).rarity(10),
    ],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: rules::EXPECTED_COUNTS,
};

/// Long enough for a few short steps.
const SHORT_JOB: Duration = Duration::from_millis(150);

/// In a turn of its own grain, as a durable call, or as a scheduled call.
async fn start_job(mut caller: Caller) {
    let mut job = any_job(&mut caller);
    job.delay = caller.random.one_in(4).then(|| caller.random.milliseconds(1..1_000));
    let sender = caller.any_ledger();
    let change = caller.unreliable_change();
    apply(&caller, sender, change, JobEffect::Start(job)).await;
}

async fn cancel_job(mut caller: Caller) {
    let job = any_job(&mut caller);
    start(&mut caller, &job).await;
    if caller.random.one_in(3) {
        caller.deactivate(job.target).await;
    }
    // The results of steps queue up behind a slow turn.
    let change = Change { duration: caller.random.milliseconds(0..100), ..caller.change() };
    apply(&caller, job.target, change, JobEffect::Cancel(job.program.number)).await;
}

/// The second move finds a job that was released and claimed again.
async fn move_job(mut caller: Caller) {
    let steps = [work(&mut caller, 50..300), work(&mut caller, 200..600), update(&mut caller)];
    let job = job_with(&mut caller, steps);
    start(&mut caller, &job).await;
    for _ in 0..2 {
        caller.deactivate(job.target).await;
        sleep(caller.random.milliseconds(100..500)).await;
    }
}

/// The step outlasts both the grace period of a shutdown and a claim without heartbeats.
async fn move_long_step(mut caller: Caller) {
    /// With a limit of one job they run in turn, and more would not fit into the time that a run has to settle.
    const MAX_LONG_STEPS: usize = 2;
    struct LongStep;

    if caller.recorder.recorded::<LongStep>(|_| true) >= MAX_LONG_STEPS {
        return;
    }
    caller.recorder.record(LongStep);

    let steps = [work(&mut caller, 11_500..14_000)];
    let job = job_with(&mut caller, steps);
    start(&mut caller, &job).await;
    caller.deactivate(job.target).await;
    let change = caller.change();
    caller.submit(job.target, &change).await;
}

async fn delete_during_job(mut caller: Caller) {
    let job = PlannedJob { target: caller.announce_deletion(Grain::DELETABLE_LEDGER), ..any_job(&mut caller) };
    start(&mut caller, &job).await;
    sleep(caller.random.milliseconds(0..100)).await;
    let deletion = caller.change().with(Effect::Delete);
    caller.call(job.target, &deletion, Mode::Plain, TIMEOUT).await;
}

async fn delete_during_last_call(mut caller: Caller) {
    let change = Change { duration: caller.random.milliseconds(0..100), ..caller.unreliable_change() };
    delete_during(caller, Instruction::Call(Call { target: Grain::Ledger(0), change })).await;
}

async fn delete_during_last_atomic_call(mut caller: Caller) {
    let grains = two_ledgers(&mut caller);
    let step = atomic(&mut caller, grains, None);
    delete_during(caller, step).await;
}

/// The job's own grain is usually a part. The other part's grain is busy, often beyond the time limit.
async fn race_atomic_call(mut caller: Caller) {
    let [idle, busy] = two_ledgers(&mut caller);
    let target = if caller.random.one_in(4) { caller.any_ledger() } else { idle };
    let limit = caller.random.milliseconds(50..700);
    let steps = [atomic(&mut caller, [idle, busy], Some(limit))];
    let fallback = Some(Call { target: Grain::Ledger(1), change: caller.change() });
    let job = PlannedJob { target, fallback, ..job_with(&mut caller, steps) };

    let slow = Change { duration: caller.random.milliseconds(0..1_300), ..caller.change() };
    let change = caller.change();
    let starting = apply(&caller, target, change, JobEffect::Start(job));
    tokio::join!(caller.call(busy, &slow, Mode::Plain, TIMEOUT), starting);
}

/// The update deletes the grain itself, or sends a call that does.
async fn delete_in_update(mut caller: Caller) {
    let target = caller.announce_deletion(Grain::DELETABLE_LEDGER);
    let mut deletion = caller.change().with(Effect::Delete);
    if caller.random.one_in(2) {
        let call = Call { target, change: deletion };
        deletion = caller.change().with(Effect::Send(DurableCall { call, fallback: None, schedule: None }));
    }
    let steps = [work(&mut caller, 0..100), Instruction::Update(deletion)];
    let job = PlannedJob { target, ..job_with(&mut caller, steps) };
    start(&mut caller, &job).await;
}

/// One operator stalls during a retry. Meanwhile another retries the job, which becomes a dead letter again.
async fn retry_dead_job(mut caller: Caller) {
    let steps = [update(&mut caller).then(Refusal), work(&mut caller, 0..20).then(Refusal), update(&mut caller).into()];
    let job = PlannedJob { fallback: None, ..job_with(&mut caller, steps) };
    start(&mut caller, &job).await;
    sleep(SHORT_JOB).await;

    let before_stall = caller.random.milliseconds(0..8);
    let mut stalling = pin!(operator::retry(&caller, job.target, Status::Refused));
    let has_stalled = timeout(before_stall, &mut stalling).await.is_err();
    operator::retry(&caller, job.target, Status::Refused).await;
    sleep(SHORT_JOB).await;
    if has_stalled {
        stalling.await;
    }
    operator::retry(&caller, job.target, Status::Refused).await;
}

async fn retry_refused_call(mut caller: Caller) {
    let error = Some(PlannedError { kind: Refusal, executions: Some(1) });
    let call = Call { target: caller.ledger_or_tracker(), change: Change { error, ..caller.change() } };
    let steps = [update(&mut caller).into(), Instruction::Call(call).then(Refusal)];
    let job = PlannedJob { fallback: None, ..job_with(&mut caller, steps) };
    start(&mut caller, &job).await;
    sleep(SHORT_JOB).await;
    operator::retry(&caller, job.target, Status::Refused).await;
}

async fn discard_dead_job(mut caller: Caller) {
    let steps = [work(&mut caller, 0..20).then(Refusal)];
    let job = job_with(&mut caller, steps);
    start(&mut caller, &job).await;
    sleep(SHORT_JOB).await;
    operator::discard(&caller, job.target, Status::Refused).await;
}

async fn retry_and_discard_failing_job(mut caller: Caller) {
    let failing = Instruction::Work(Work { duration: Duration::ZERO, failures: 2 });
    let steps = [update(&mut caller).then(Failure), failing.into()];
    let job = job_with(&mut caller, steps);
    start(&mut caller, &job).await;
    sleep(SHORT_JOB).await;
    operator::retry(&caller, job.target, Status::Failing).await;
    sleep(SHORT_JOB).await;
    let status = caller.random.pick(&[Status::Failing, Status::Running]);
    operator::discard(&caller, job.target, status).await;
}

async fn wake_job(mut caller: Caller) {
    let steps = [Instruction::Sleep(caller.random.milliseconds(100..3_000)), update(&mut caller)];
    let job = job_with(&mut caller, steps);
    start(&mut caller, &job).await;
    sleep(SHORT_JOB).await;
    if caller.random.one_in(2) {
        caller.deactivate(job.target).await;
    }
    operator::wake(&caller, &job).await;
}

/// The approval comes after all other operations, so only the wake-up can resume the job after its crash.
async fn approve_idle_job(mut caller: Caller) {
    const OTHER_OPERATIONS: Duration = Duration::from_secs(10);
    const RESUMES_WITHIN: Duration = Duration::from_secs(20);

    let steps = [Instruction::AwaitApproval, update(&mut caller)];
    let job = job_with(&mut caller, steps);
    start(&mut caller, &job).await;
    if polling::ends_within(&caller.recorder, &job, OTHER_OPERATIONS + IDLE_WITHIN).await {
        return;
    }

    caller.recorder.record(Approving(job.program.number));
    let change = caller.change();
    apply(&caller, job.target, change, JobEffect::Approve(job.program.number)).await;
    polling::ends_within(&caller.recorder, &job, RESUMES_WITHIN).await;
}

async fn delete_during(mut caller: Caller, last_step: Instruction) {
    let target = caller.announce_deletion(Grain::DELETABLE_LEDGER);
    let fallback = Some(Call { target: Grain::Ledger(1), change: caller.change() });
    let job = PlannedJob { target, fallback, ..job_with(&mut caller, [last_step]) };
    start(&mut caller, &job).await;
    sleep(caller.random.milliseconds(0..50)).await;
    let deletion = caller.change().with(Effect::Delete);
    caller.call(target, &deletion, Mode::Plain, TIMEOUT).await;
}

async fn start(caller: &mut Caller, job: &PlannedJob) {
    let change = caller.change();
    apply(caller, job.target, change, JobEffect::Start(job.clone())).await;
}

/// Without an idempotency key: a retry after a deletion would start a second job with the same number.
async fn apply(caller: &Caller, ledger: Grain, change: Change, effect: JobEffect) {
    caller.call(ledger, &change.with(Effect::Job(effect)), Mode::Plain, TIMEOUT).await;
}
