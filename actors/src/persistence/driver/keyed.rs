//! Begins the turn of a call with an idempotency key, which may be a part of an atomic call.

use gristmill_core::transaction::{IdempotencyKey, MAX_KEY_BYTES};
use tokio::time::Instant;

use super::pipeline::Pipeline;
use super::{CommitWaiter, Executor, Input, OpenTurn, WaiterKind};
use crate::call::{ErrorCode, GrainError, Reply, ReplyTo};

/// The next step for a call with an idempotency key.
pub(crate) enum KeyedStep {
    Runs,
    /// The driver replies to the call.
    Duplicate,
    /// See [`Driver::look_up`](super::Driver::look_up).
    NeedsLookup,
}

/// See [`Driver::begin_keyed`](super::Driver::begin_keyed).
pub(super) fn begin_keyed(
    pipeline: &Pipeline,
    executor: &dyn Executor,
    key: &IdempotencyKey,
    caller: &mut ReplyTo,
    deadline: Option<Instant>,
) -> KeyedStep {
    let inner = pipeline.lock();
    if inner.machine.needs_lookup(key) {
        return KeyedStep::NeedsLookup;
    }

    let waiter = CommitWaiter::new(deadline, WaiterKind::Call(caller.take(), Reply::empty()));
    let Some(runs) = executor.submit(inner, Input::KeyedCall(key.clone(), waiter)).keyed else {
        return KeyedStep::Duplicate;
    };
    *caller = runs;
    pipeline.lock().turn = Some(Box::new(OpenTurn { key: Some(key.clone()), ..OpenTurn::default() }));
    KeyedStep::Runs
}

#[cold]
pub(super) fn key_too_long(key: &str) -> GrainError {
    let problem = format!("the idempotency key has {} bytes; the limit is about {MAX_KEY_BYTES}", key.len());
    GrainError::new(ErrorCode::InvalidArgument, problem)
}
