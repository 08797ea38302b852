//! The client: runs random [scripts](script) at a fixed rate and records the outcome of every operation.

mod script;

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::calls::Request;
use gristmill::{CallError, ClusterContext, ErrorCode, RequestError};
use rand::Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, sleep_until};

use self::script::{Generator, Step};
use crate::diary::{DiaryClient, Mode};
use crate::grains::{AccountClient, CounterClient};
use crate::history::{Action, Names, Operation, Outcome, Time};
use crate::messages::View;
use crate::wallet::WalletClient;

/// No script is started while this many are in flight.
const MAX_SCRIPTS: usize = 400;

/// The deadline of one attempt. It exceeds the commit timeout, so that the client sees the errors which follow it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a call with an idempotency key is repeated before the oracle reports it as unanswered.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(180);

const BACKOFF: Duration = Duration::from_millis(100);

/// Starts scripts `rate` times per second until the round is over, and waits for them.
pub(crate) async fn run(
    client: &ClusterContext,
    names: &Names,
    rate: u32,
    random: impl Rng,
    is_over: impl Fn() -> bool,
) -> Vec<Operation> {
    let mut generator = Generator::new(names, random);
    let first = generator.subscriptions();
    run_scripts(client, Duration::from_secs(1) / rate, first, || generator.scripts(), is_over).await
}

/// Like [`run`], for the diaries. Other scripts that wait for the database do not hold these back.
pub(crate) async fn run_diaries(
    client: &ClusterContext,
    names: &Names,
    rate: u32,
    random: impl Rng,
    is_over: impl Fn() -> bool,
) -> Vec<Operation> {
    let mut generator = Generator::new(names, random);
    let period = Duration::from_millis(1_500) / rate;
    run_scripts(client, period, Vec::new(), || vec![generator.diary_script()], is_over).await
}

/// Reads every grain, which detects an activation that has remained stale.
pub(crate) async fn read_all(client: &ClusterContext, names: &Names) -> Vec<Operation> {
    let read = |grain: &String| Step::new(0, grain, Action::Read { with_rows: true });
    join_all(names.all().map(|grain| run_step(client, read(grain)))).await
}

async fn run_scripts(
    client: &ClusterContext,
    period: Duration,
    first: Vec<Step>,
    mut next: impl FnMut() -> Vec<Vec<Step>>,
    is_over: impl Fn() -> bool,
) -> Vec<Operation> {
    let mut scripts = JoinSet::new();
    let mut operations = Vec::new();
    for step in first {
        scripts.spawn(run_script(client.clone(), vec![step]));
    }
    let mut ticks = interval(period);
    while !is_over() {
        ticks.tick().await;
        while let Some(finished) = scripts.try_join_next() {
            operations.extend(finished.unwrap());
        }
        if scripts.len() < MAX_SCRIPTS {
            for script in next() {
                scripts.spawn(run_script(client.clone(), script));
            }
        }
    }
    operations.extend(scripts.join_all().await.into_iter().flatten());
    operations.sort_by_key(|operation| operation.began);
    operations
}

async fn run_script(client: ClusterContext, steps: Vec<Step>) -> Vec<Operation> {
    let start = Instant::now();
    let mut operations = Vec::new();
    for step in steps {
        sleep_until(start + step.not_before).await;
        operations.push(run_step(&client, step).await);
    }
    operations
}

async fn run_step(client: &ClusterContext, step: Step) -> Operation {
    let began = Time::now();
    let copies = [Duration::ZERO].into_iter().chain(step.duplicate_after).map(async |delay| {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let outcome = call_until_answered(client, &step).await;
        (Time::now(), outcome)
    });
    let mut outcomes = join_all(copies).await;
    outcomes.sort_by_key(|(time, _)| *time);
    Operation { id: step.id, grain: step.grain, action: step.action, has_key: step.has_key, began, outcomes }
}

/// Repeats a call only if it has an idempotency key.
async fn call_until_answered(client: &ClusterContext, step: &Step) -> Outcome {
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    loop {
        let outcome = if Names::is_wallet(&step.grain) {
            call_wallet(client, step).await
        } else if Names::is_diary(&step.grain) {
            call_diary(client, step).await
        } else {
            call(client, step).await.map_or_else(classify, Outcome::Answered)
        };
        let is_transient = matches!(outcome, Outcome::NotApplied(_) | Outcome::Unknown(_));
        if !step.has_key || !is_transient || Instant::now() > deadline {
            return outcome;
        }
        sleep(BACKOFF).await;
    }
}

async fn call(client: &ClusterContext, step: &Step) -> Result<View, RequestError> {
    let mut account = AccountClient::new(client, &step.grain).deadline(ATTEMPT_TIMEOUT);
    let mut counter = CounterClient::new(client, &step.grain).deadline(ATTEMPT_TIMEOUT);
    if step.has_key {
        account = account.once(step.id.to_string());
        counter = counter.once(step.id.to_string());
    }
    let is_counter = Names::is_counter(&step.grain);
    match step.action.clone() {
        Action::Deposit(deposit) if is_counter => counter.deposit(deposit).await,
        Action::Deposit(deposit) => account.deposit(deposit).await,
        Action::Transfer(transfer) => account.transfer(transfer).await,
        Action::SetAlarm(request) => account.set_alarm(request).await,
        Action::Save if is_counter => counter.save(step.id).await,
        Action::Save => account.save(step.id).await,
        Action::Read { .. } if is_counter => counter.read().await,
        Action::Read { with_rows } => account.read(with_rows).await,
        Action::Deactivate => account.grain().deactivate().await.map(|()| View::default()),
        other => unreachable!("a trait grain does not take {other:?}"),
    }
}

async fn call_wallet(client: &ClusterContext, step: &Step) -> Outcome {
    let wallet = WalletClient::new(client, &step.grain);
    let request = match step.action.clone() {
        Action::Deposit(deposit) => wallet.deposit(deposit),
        Action::SetAlarm(request) => wallet.set_alarm(request),
        Action::StartJob(request) => wallet.start_job(request),
        Action::CancelJob { started_by } => wallet.cancel_job(step.id, started_by),
        Action::Subscribe => wallet.subscribe(step.id),
        Action::Unsubscribe => wallet.unsubscribe(step.id),
        Action::Publish { fails_at_first } => wallet.publish(step.id, fails_at_first),
        Action::Save => wallet.save(step.id),
        Action::Write(_) => unreachable!("only a diary writes behind"),
        Action::Transfer(transfer) => return outcome_of(with_options(wallet.transfer(transfer), step).await),
        Action::Read { with_rows } => return outcome_of(wallet.read(with_rows).deadline(ATTEMPT_TIMEOUT).await),
        Action::Deactivate => {
            return wallet.as_ref().deactivate().await.map_or_else(classify, |()| Outcome::Answered(View::default()));
        }
    };
    outcome_of(with_options(request, step).await)
}

async fn call_diary(client: &ClusterContext, step: &Step) -> Outcome {
    let diary = DiaryClient::new(client, &step.grain);
    let request = match &step.action {
        Action::Write(Mode::Plain) => diary.save(step.id),
        Action::Write(mode) => diary.write(step.id, *mode),
        Action::Deactivate => {
            return diary.as_ref().deactivate().await.map_or_else(classify, |()| Outcome::Answered(View::default()));
        }
        other => unreachable!("a diary does not take {other:?}"),
    };
    outcome_of(with_options(request, step).await)
}

fn with_options<E>(request: Request<View, E>, step: &Step) -> Request<View, E> {
    let request = request.deadline(ATTEMPT_TIMEOUT);
    if step.has_key { request.once(step.id.to_string()) } else { request }
}

/// Relies on `may_have_committed`, as docs/guide/errors.md tells users to.
fn outcome_of<E: std::error::Error>(result: Result<View, CallError<E>>) -> Outcome {
    let may_have_committed = result.as_ref().is_err_and(CallError::may_have_committed);
    match result {
        Ok(view) => Outcome::Answered(view),
        Err(CallError::Refused(refusal)) => Outcome::Rejected(refusal.to_string()),
        Err(CallError::Failed(error)) => match classify(error) {
            Outcome::Unknown(text) if !may_have_committed => Outcome::NotApplied(text),
            other => other,
        },
    }
}

/// Follows the tables in docs/semantics/calls.md and docs/semantics/sql.md.
fn classify(error: RequestError) -> Outcome {
    let text = error.to_string();
    match error {
        RequestError::Rejected(error) => match error.code {
            ErrorCode::FailedPrecondition => Outcome::Rejected(text),
            ErrorCode::Aborted | ErrorCode::Unavailable => Outcome::NotApplied(text),
            // A statement that exceeds its time limit is reported as `Internal`.
            ErrorCode::Unknown | ErrorCode::Internal => Outcome::Unknown(text),
            _ => Outcome::Unexpected(text),
        },
        RequestError::NotDelivered { .. } | RequestError::Overloaded | RequestError::UnknownKind { .. } => {
            Outcome::NotApplied(text)
        }
        RequestError::UnknownOutcome { .. } | RequestError::DeadlineExceeded { .. } => Outcome::Unknown(text),
        _ => Outcome::Unexpected(text),
    }
}
