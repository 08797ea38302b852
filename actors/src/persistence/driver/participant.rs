//! Runs one grain's part of an [atomic call](gristmill_core::transaction::atomic), in the task of its cell.

mod next;

use std::mem::take;
use std::sync::{Arc, Weak};

use gristmill_core::transaction::atomic::{Answer, Mode, Part};
use gristmill_core::transaction::recovery::Durability;
use gristmill_core::transaction::{IdempotencyKey, Outcome};
use gristmill_messages::Payload;
use gristmill_storage::StorageError;
use smol_str::SmolStr;
use tokio::sync::oneshot;

use self::next::{Next, Unanswered, reply_of};
use super::actions::Actions;
use super::io::Io;
use super::turns::outcome_of_error;
use super::{Caller, CommitWaiter, Driver, Input, KeyedStep, PreparedPart, WaiterKind};
use crate::call::atomic::{AtomicCall, Visit, is_refusal, refused_by};
use crate::call::awaited::GrainMethod;
use crate::call::storage_error::{after_activation, read_error};
use crate::call::{ATOMIC, Answered, Envelope, ErrorCode, GrainError, KeyedCall, Reply, ReplyTo, outcome};
use crate::telemetry::warn_throttled;

/// The part of a driver that takes part in atomic calls.
#[derive(Clone, Copy)]
pub(crate) struct Participant<'a>(&'a Arc<Driver>);

/// What a grain that stores the idempotency key of a call knows about it.
pub(crate) enum KeyCheck {
    /// The turn has begun.
    New,
    NeedsLookup,
    /// The call has this answer.
    Duplicate(Result<Reply, GrainError>),
}

/// Fences the part if the task of the cell is stopped while it waits for the answer.
struct FenceGuard<'a>(Option<Participant<'a>>);

impl Driver {
    pub(crate) const fn participant<'a>(self: &'a Arc<Self>) -> Participant<'a> {
        Participant(self)
    }
}

impl Participant<'_> {
    /// Fails unless the grain is a stored struct grain.
    pub(crate) fn check_kind(self, call: &AtomicCall) -> Result<(), GrainError> {
        let problem = match self.0.lock().machine.durability() {
            Some(Durability::Stored) => return Ok(()),
            Some(Durability::Memory) => "its grain is not stored: remove `memory` from it, or send it a durable call",
            Some(Durability::Local) => "its kind is local: call it after the atomic call",
            None => "its member hosts a trait grain: make that a struct grain, or send it a durable call",
        };
        Err(GrainError::not_atomic(&self.method(call), &problem))
    }

    /// Makes one attempt to store the changes that were written behind.
    pub(crate) async fn flush(self) -> Result<(), StorageError> {
        let Some(flusher) = self.0.flusher() else { return Ok(()) };
        self.0.recovery().check_backend()?;
        flusher.try_flush().await
    }

    /// See [`Machine::may_begin_part`](super::Machine::may_begin_part).
    pub(crate) fn may_begin(self) -> bool {
        self.0.lock().machine.may_begin_part()
    }

    /// The idempotency key of the call in this grain, if the call has one.
    pub(crate) fn key(self, call: &AtomicCall) -> Result<Option<IdempotencyKey>, GrainError> {
        let keyed = KeyedCall { key: &call.key, method: &call.method, ..KeyedCall::default() };
        call.has_key().then(|| self.0.key_with_message(&keyed, &call.digest)).transpose()
    }

    /// Begins the turn of a part that stores the key, unless that has an answer.
    pub(crate) async fn check_key(self, key: &IdempotencyKey, call: &AtomicCall) -> Result<KeyCheck, GrainError> {
        let (caller, answer) = oneshot::channel();
        match self.0.begin_keyed(key, &mut ReplyTo::local(caller), None) {
            KeyedStep::Runs => return Ok(KeyCheck::New),
            KeyedStep::NeedsLookup => return Ok(KeyCheck::NeedsLookup),
            KeyedStep::Duplicate => {}
        }
        match verdict_of(answer).await {
            Err(error) if !is_refusal(&error) => Err(error),
            stored if call.position() == 0 => Ok(KeyCheck::Duplicate(stored)),
            _ => {
                let problem = "a call with this key has already run, but its answer was deleted or has expired";
                Err(GrainError::new(ErrorCode::InvalidArgument, problem))
            }
        }
    }

    /// Makes the turn of the part the running one.
    pub(crate) fn begin(self, visit: Visit, key: Option<&IdempotencyKey>) {
        let call = &visit.call;
        let mut inner = self.0.lock();
        let turn = inner.turn.get_or_insert_default();
        turn.id = key.map(|key| u128::from_be_bytes(key.turn_id()));
        turn.transaction.set_job_depth(call.job_depth);
        turn.transaction.set_part(Part { mode: call.mode(), stores_refusal: call.position() == 0 });
        turn.visit = Some(Box::new(visit));
    }

    /// `None` if the running turn is no part.
    pub(crate) fn take_visit(self) -> Option<Box<Visit>> {
        self.0.turn(|turn| turn.visit.take())?
    }

    /// Checks what the method has done, and loads what its write needs. After an error, the turn ends as usual.
    pub(crate) async fn prepare(
        self,
        call: &AtomicCall,
        message: &Envelope,
        answer: Result<Reply, GrainError>,
    ) -> Result<Reply, GrainError> {
        let problem = self.0.turn(|turn| turn.problem.take()).flatten();
        let checked = self.check_method(call, message, problem.map_or(answer, Err));
        if checked.as_ref().is_err_and(|error| !is_refusal(error)) {
            self.0.turn(|turn| turn.transaction.set_part(Part { mode: call.mode(), stores_refusal: false }));
        }
        let result = checked?;
        if call.mode() == Mode::Commit {
            self.0.prepare_exclusive().await.map_err(|error| aborted(after_activation(read_error(error))))?;
        }
        Ok(result)
    }

    fn check_method(
        self,
        call: &AtomicCall,
        message: &Envelope,
        answer: Result<Reply, GrainError>,
    ) -> Result<Reply, GrainError> {
        // The method may have ignored the error of that call.
        if let Some(called) = message.origin.metadata.atomic_part().and_then(|tried| tried.get()) {
            return Err(GrainError::part_calls(&self.method(call), called));
        }
        match answer {
            Ok(result) => {
                let checked = self.0.turn(|turn| turn.transaction.check_part()).unwrap_or(Ok(()));
                checked.map(|()| result).map_err(|problem| GrainError::not_atomic(&self.method(call), &problem))
            }
            Err(error) if error.is_denial() || error.is_unknown_call() => Err(error),
            Err(error) if error.is_final() => Err(refused_by(error, call.position())),
            Err(error) => {
                // The previous grain would send this attempt again.
                let code = if error.code == ErrorCode::Unavailable { ErrorCode::Aborted } else { error.code };
                let message = format!("{}: {}", self.method(call), error.message);
                Err(GrainError { code, message, details: error.details })
            }
        }
    }

    /// Forwards a part whose method has succeeded, and passes the answer back to the caller.
    pub(crate) async fn complete(
        self,
        Visit { mut call, stored_answer }: Visit,
        message: &Envelope,
        result: Reply,
        take_caller: impl FnOnce() -> Caller,
    ) {
        let mut guard = FenceGuard(Some(self));
        let (prepared, publications) = self.end_turn();
        let write = match prepared.await.unwrap_or_else(|_| Err(aborted(StorageError::StaleWriter))) {
            Ok(write) => write,
            Err(error) => {
                guard.0 = None;
                take_caller().reply.answer(Err(error));
                return;
            }
        };

        let mode = call.mode();
        call.results.push(result.data());
        let answer = match Next::new(self.0, call, write, &message.origin).wait().await {
            Ok(answer) => answer,
            Err(unanswered) => {
                guard.0 = None;
                self.resolve(unanswered, mode, message, publications, take_caller).await;
                return;
            }
        };

        let (input, answer) = match answer {
            Ok(results) if mode == Mode::Read => (Answer::Succeeded, Ok(results)),
            Ok(results) => {
                let answer = stored_answer.map_or(Ok(results), |stored| stored.map(reply_of));
                (Answer::Succeeded, self.confirm_activation().await.and(answer))
            }
            Err(error) => (definite_answer(&error), Err(error)),
        };
        guard.0 = None;
        let Caller { reply, deadline, .. } = take_caller();
        let actions = publications.filter(|_| answer.is_ok());
        let caller = CommitWaiter { actions, ..CommitWaiter::new(deadline, WaiterKind::Call(reply, answer)) };
        self.0.submit(self.0.lock(), Input::Answered(caller, input));
    }

    /// Hands the turn to the machine. Also returns the publications that the reply has to wait for.
    fn end_turn(self) -> (oneshot::Receiver<PreparedPart>, Option<Box<Actions>>) {
        let (waiting, prepared) = oneshot::channel();
        let mut inner = self.0.lock();
        let mut turn = inner.turn.take().unwrap_or_default();
        if turn.stops {
            self.0.stop_after(&mut turn, true);
        }
        let publications = turn.actions.as_mut().and_then(|actions| actions.take_publications());
        let caller = CommitWaiter { actions: turn.actions, ..CommitWaiter::new(None, WaiterKind::Part(Some(waiting))) };
        // The last grain fills in the results.
        let outcome = Outcome::Returned { name: ATOMIC.into(), data: Payload::default() };
        inner.read = Weak::new();

        match self.0.handle(inner, Input::TurnEnded(caller, outcome, Some(turn.transaction))).io {
            // No other turn can share the commit.
            Some(Io::Prepare) => drop(self.0.submit(self.0.lock(), Input::Prepare)),
            Some(io) => self.0.spawn(io),
            None => {}
        }
        self.0.turn_ended(false);
        (prepared, publications)
    }

    /// Ends a part that has no definite answer. If its write has left, the machine fences it.
    async fn resolve(
        self,
        Unanswered { cause, if_stored }: Unanswered,
        mode: Mode,
        message: &Envelope,
        publications: Option<Box<Actions>>,
        take_caller: impl FnOnce() -> Caller,
    ) {
        self.report(&cause, mode, message);
        let (caller, verdict) = oneshot::channel();
        self.answer_unknown(ReplyTo::local(caller), cause.clone());
        let confirmed = match verdict_of(verdict).await {
            Ok(_) => self.confirm_activation().await,
            Err(error) if error.code == ErrorCode::Aborted => {
                Err(GrainError::new(ErrorCode::Aborted, format!("nothing was saved, because {cause}")))
            }
            Err(_) => Err(GrainError::new(ErrorCode::Unknown, cause)),
        };

        let Caller { reply, deadline, .. } = take_caller();
        if let Err(error) = confirmed {
            reply.answer(Err(error));
            return;
        }
        // The grain need not wait for that answer, since its own part is stored.
        let driver = Arc::clone(self.0);
        self.0.cluster.instance().runtime.spawn(async move {
            let answer = if_stored.await;
            driver.answer_after_publications(*publications.unwrap_or_default(), reply, deadline, answer);
        });
    }

    /// The waiter has no deadline, so that it gets the outcome of the fence.
    fn answer_unknown(self, reply: ReplyTo, cause: String) {
        let caller = CommitWaiter::new(None, WaiterKind::Call(reply, Reply::empty()));
        self.0.submit(self.0.lock(), Input::Answered(caller, Answer::Unknown(StorageError::Failed(cause))));
    }

    /// Fails if the grain's next activation may have loaded its state before the commit.
    async fn confirm_activation(self) -> Result<(), GrainError> {
        let holds_lease = self.0.confirm_membership().await.is_ok();
        if holds_lease && !self.0.is_discarded() && self.0.end_of_reads().is_none() {
            return Ok(());
        }
        let problem = format!("the activation of {} may have been replaced during the commit", self.0.grain);
        Err(GrainError::new(ErrorCode::Unknown, problem))
    }

    fn report(self, cause: &str, mode: Mode, message: &Envelope) {
        let node = self.0.cluster.instance();
        let identity = &self.0.grain;
        let method = &*message.message;
        node.telemetry.metrics.atomic_fences.add((mode == Mode::Commit).into());
        node.telemetry.failure(identity, method, outcome::Outcome::Failed, &cause);
        warn_throttled!(node, %identity, method, cause, "an attempt of an atomic call got no answer");
    }

    fn method(self, call: &AtomicCall) -> GrainMethod {
        GrainMethod { grain: Arc::clone(&self.0.grain), method: SmolStr::new(&call.method) }
    }
}

impl Drop for FenceGuard<'_> {
    fn drop(&mut self) {
        if let Some(participant) = take(&mut self.0) {
            // A closed machine forwards no part, so one that has not left yet stays here.
            participant.0.close();
            participant.answer_unknown(ReplyTo::default(), "the activation was stopped".into());
            participant.0.cluster.deactivate_closed(participant.0.activation);
        }
    }
}

async fn verdict_of(verdict: oneshot::Receiver<Answered>) -> Result<Reply, GrainError> {
    match verdict.await.map(|answered| answered.map_err(|unanswered| *unanswered)) {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(crate::call::Unanswered::Rejected(error))) => Err(error),
        _ => Err(GrainError::new(ErrorCode::Unknown, "the activation has ended")),
    }
}

fn definite_answer(error: &GrainError) -> Answer<StorageError> {
    match outcome_of_error(error) {
        Outcome::Rejected(rejection) if is_refusal(error) => Answer::Refused(rejection),
        _ => Answer::Failed,
    }
}

fn aborted(error: StorageError) -> GrainError {
    GrainError::new(ErrorCode::Aborted, error.to_string())
}
