//! Runs one grain's part of an [atomic call](gristmill_core::transaction::atomic), in the task of its cell.

mod commit;
mod next;
mod wait;

use std::mem::take;
use std::sync::{Arc, Weak};

use gristmill_core::transaction::atomic::{Answer, Mode, PartOptions, PassBack, Returned, Stage};
use gristmill_core::transaction::recovery::Durability;
use gristmill_core::transaction::{AtomicKeys, TurnOutcome, Verdict};
use gristmill_messages::Payload;
use gristmill_storage::StorageError;
use smol_str::SmolStr;
use tokio::sync::oneshot;

pub(crate) use self::next::PartCaller;
use self::next::{InDoubt, Next};
use super::actions::Actions;
use super::keyed::{begin_keyed, key_too_long};
use super::permit::TurnPermit;
use super::pipeline::Pipeline;
use super::readers::Readers;
use super::waiter::{PreparedPart, result_of_call};
use super::{Caller, CommitWaiter, Executor, Input, Io, KeyedStep, WaiterKind};
use crate::call::atomic::{AtomicCall, Probe, Visit, cancelled, is_refusal, nothing_saved, refused_by};
use crate::call::awaited::GrainMethod;
use crate::call::storage_error::{after_activation, read_error};
use crate::call::{Answered, Envelope, ErrorCode, GrainError, Reply, ReplyTo, Reserved, ReservedReply, Unanswered};
use crate::persistence::backend::{GrainBackend, outcome_of_error, rows_of};

/// Takes a part through the pipeline of its grain, and passes the call on.
#[derive(Clone, Copy)]
pub(crate) struct Participant<'a> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) executor: &'a dyn Executor,
    pub(super) backend: &'a GrainBackend,
    pub(super) readers: &'a Readers,
}

/// What a grain knows about the idempotency key of a call.
pub(crate) enum KeyCheck {
    /// It has no answer.
    New,
    NeedsLookup,
    /// The call has this answer.
    Duplicate(Result<Reply, GrainError>),
}

/// Fences the part if the task of the cell is stopped while it waits for the answer.
struct FenceGuard<'a>(Option<Participant<'a>>);

impl Participant<'_> {
    /// Fails unless the grain is a stored struct grain.
    pub(crate) fn check_kind(self, call: &AtomicCall) -> Result<(), GrainError> {
        let problem = match self.pipeline.lock().machine.durability() {
            Some(Durability::Stored) => return Ok(()),
            Some(Durability::Memory) => "its grain is not stored: remove `memory` from it, or send it a durable call",
            Some(Durability::Local) => "its kind is local: call it after the atomic call",
            None => "its member hosts a trait grain: make that a struct grain, or send it a durable call",
        };
        Err(GrainError::not_atomic(&self.method(call), &problem))
    }

    /// See [`Machine::may_begin_part`](super::Machine::may_begin_part).
    pub(crate) fn may_begin(self) -> bool {
        self.pipeline.lock().machine.may_begin_part()
    }

    /// `None` if the call has no idempotency key.
    pub(crate) fn keys(self, call: &AtomicCall) -> Result<Option<AtomicKeys>, GrainError> {
        let keys = || AtomicKeys::new(&self.backend.grain, &call.method, &call.key, &call.digest, call.owns_key);
        call.has_key().then(|| keys().ok_or_else(|| key_too_long(&call.key))).transpose()
    }

    /// See [`Machine::needs_lookup_of_both`](super::Machine::needs_lookup_of_both).
    pub(crate) fn needs_lookup(self, keys: &AtomicKeys) -> bool {
        self.pipeline.lock().machine.needs_lookup_of_both(keys)
    }

    /// Begins the turn of a part that stores the key, unless that has an answer.
    pub(crate) async fn check_key(self, call: &AtomicCall, keys: &AtomicKeys) -> Result<KeyCheck, GrainError> {
        let key = self.pipeline.lock().machine.choose_key(keys, call.part());
        let (caller, answer) = oneshot::channel();
        match begin_keyed(self.pipeline, self.executor, &key, &mut ReplyTo::local(caller), None) {
            KeyedStep::Runs => return Ok(KeyCheck::New),
            KeyedStep::NeedsLookup => return Ok(KeyCheck::NeedsLookup),
            KeyedStep::Duplicate => {}
        }
        let stored = match verdict_of(answer).await {
            // If this grain was deleted, it may have accepted the key for another call since.
            Err(error) if !is_refusal(&error) && error.is_final() => {
                self.later_answer(call).await?.ok_or_else(|| self.reused_key(call, error))?
            }
            Err(error) if !is_refusal(&error) => return Err(error),
            stored => stored,
        };
        Ok(KeyCheck::Duplicate(stored))
    }

    /// Makes the turn of the part the running one.
    pub(crate) fn begin(self, mut visit: Visit, keys: Option<&AtomicKeys>) {
        visit.call.checks_absence &= self.backend.storage.locks_missing_records();
        let call = &visit.call;
        let mut inner = self.pipeline.lock();
        let turn = inner.turn.get_or_insert_default();
        turn.id = keys.map(|keys| u128::from_be_bytes(keys.turn_id));
        turn.transaction.set_job_depth(call.job_depth);
        turn.transaction.set_part(call.part());
        turn.visit = Some(Box::new(visit));
    }

    /// Whether the running turn is a part for which an earlier one holds its grain.
    pub(crate) fn runs_later_part(self) -> bool {
        self.pipeline.turn(|turn| turn.visit.as_ref().is_some_and(|visit| visit.call.position() > 0)) == Some(true)
    }

    /// `None` if the running turn is no part.
    pub(crate) fn take_visit(self) -> Option<Box<Visit>> {
        self.pipeline.turn(|turn| turn.visit.take())?
    }

    /// Checks what the method has done.
    pub(super) async fn check_turn(
        self,
        visit: &mut Visit,
        message: &Envelope,
        answer: Result<Reply, GrainError>,
    ) -> Result<Reply, GrainError> {
        let problem = self.pipeline.turn(|turn| turn.problem.take()).flatten();
        let checked = match self.check_method(&visit.call, message, problem.map_or(answer, Err)) {
            Err(error) if !error.is_denial() => self.continue_if_answered(visit, error).await,
            checked => checked,
        };
        if checked.as_ref().is_err_and(|error| !is_refusal(error)) {
            self.pipeline
                .turn(|turn| turn.transaction.set_part(PartOptions { stores_refusal: false, ..visit.call.part() }));
        }
        checked
    }

    /// Returns the error of a method, unless a later grain has an answer to the key.
    async fn continue_if_answered(self, visit: &mut Visit, error: GrainError) -> Result<Reply, GrainError> {
        let answer = self.later_answer(&visit.call).await?.ok_or(error)?;
        visit.found(answer);
        self.pipeline.turn(|turn| turn.transaction.set_part(visit.call.part()));
        Reply::empty()
    }

    /// Reads the rows of the later grains, because those may be busy or down.
    async fn later_answer(self, call: &AtomicCall) -> Result<Option<Result<Reply, GrainError>>, GrainError> {
        let keys = call.later_keys();
        if keys.is_empty() {
            return Ok(None);
        }
        let rows =
            self.backend.storage.first_rows_of_each(AtomicKeys::answer_rows(&keys), 1).await.map_err(failed_read)?;
        let Some(verdict) = AtomicKeys::find_answer(&keys, &rows) else { return Ok(None) };
        let is_reused = matches!(verdict, Verdict::KeyReused);
        let answer = result_of_call(Reply::empty(), verdict);
        Ok(Some(answer.map_err(|error| if is_reused { self.reused_key(call, error) } else { error })))
    }

    /// Looks for a part that was undone, and whose answer waits for a check of the version.
    pub(crate) fn probe_undone(self, probe: Probe) -> Stage {
        let mut inner = self.pipeline.lock();
        let Some(waiter) = inner.machine.callers().find(|waiter| waiter.hop == probe.hop) else {
            return Stage::Waiting;
        };
        if probe.cancels {
            let reply = waiter.take_reply();
            drop(inner);
            reply.answer(Err(cancelled()));
        }
        Stage::Storing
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
                let checked = self.pipeline.turn(|turn| turn.transaction.check_part()).unwrap_or(Ok(()));
                checked.map(|()| result).map_err(|problem| GrainError::not_atomic(&self.method(call), &problem))
            }
            Err(error) if error.is_denial() || error.is_unknown_call() => Err(error),
            Err(error) if error.is_final() => Err(refused_by(error, call.position())),
            Err(error) => {
                // After `Unavailable`, the previous grain would resend this attempt while it holds its own part.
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
        caller: &dyn PartCaller,
    ) {
        let mut guard = FenceGuard(Some(self));
        let held = self.pipeline.lock().permit.take();
        let mut permit = TurnPermit::for_commit(self.backend, held, None);
        let (prepared, publications) = self.end_turn();
        let write = match prepared.await.unwrap_or_else(|_| Err(aborted(StorageError::StaleWriter))) {
            Ok(write) => write,
            Err(error) => {
                guard.0 = None;
                caller.take().reply.answer(Err(error));
                return;
            }
        };

        let mode = call.mode();
        // The first part holds the permit of the whole call. The others are taken to write as much.
        let rows = write.as_deref().map_or(0, rows_of).max(1) * (1 + call.later_parts.len());
        call.results.push(result.data());
        // A retry may wait for a stuck grain for seconds, while the other calls of its method need the permit.
        if call.attempt > 1 {
            permit.suspend();
        }
        let answer = Next::new(self.backend, self.pipeline, mode, message, caller).pass_on(call, write).await;
        match answer.as_ref().map(classify) {
            Ok(Returned::Abort) | Err(_) if self.backend.has_lasting_delay() => permit.finish_thrashing(),
            // A duplicate has only read its answer, so its latency is not that of a commit.
            returned => permit.finish(matches!(returned, Ok(Returned::Results)) && mode != Mode::Duplicate, rows),
        }
        let answer = match answer {
            Ok(answer) => answer,
            Err(in_doubt) if mode.needs_fence() => {
                guard.0 = None;
                self.resolve(in_doubt, publications, caller).await;
                return;
            }
            Err(InDoubt { cause, .. }) => Err(nothing_saved(&cause)),
        };

        let returned = classify(&answer);
        let pass_back = returned.pass_back(mode, matches!(stored_answer, Some(Ok(_))), caller.is_gone());
        let answer = match pass_back {
            PassBack::Unchanged | PassBack::AtOnce => answer,
            PassBack::WithLease => self.confirm_activation().await.and(stored_answer.unwrap_or(answer)),
            PassBack::Cancelled => Err(cancelled()),
            PassBack::Unconfirmed => answer.map_err(|error| unconfirmed(&error)),
        };
        let input = returned.into_answer();
        guard.0 = None;
        let Caller { mut reply, deadline, hop, .. } = caller.take();
        if let (PassBack::AtOnce | PassBack::Cancelled, Err(error)) = (pass_back, &answer) {
            reply.take().answer(Err(error.clone()));
        }
        let actions = publications.filter(|_| matches!(input, Answer::Succeeded) && answer.is_ok());
        // The machine answers a stored part at once, so only an undone one can be cancelled there.
        let waiter = CommitWaiter { actions, hop, ..CommitWaiter::new(deadline, WaiterKind::Call(reply, answer)) };
        self.executor.submit(self.pipeline.lock(), Input::Answered(waiter, input));
    }

    /// Hands the turn to the machine. Also returns the publications that the reply has to wait for.
    fn end_turn(self) -> (oneshot::Receiver<PreparedPart>, Option<Box<Actions>>) {
        let (waiting, prepared) = oneshot::channel();
        let mut inner = self.pipeline.lock();
        let mut turn = inner.turn.take().unwrap_or_default();
        if turn.stops {
            turn.stop_grain(self.backend, true);
        }
        let publications = turn.actions.as_mut().and_then(|actions| actions.take_publications());
        let caller = CommitWaiter { actions: turn.actions, ..CommitWaiter::new(None, WaiterKind::Part(Some(waiting))) };
        // The last grain fills in the results.
        let outcome = TurnOutcome::Returned { name: Reserved::Atomic.name().into(), data: Payload::default() };
        inner.read = Weak::new();

        let mut io = None;
        self.executor.handle(inner, Input::TurnEnded(caller, outcome, Some(turn.transaction)), &mut io);
        match io {
            // No other turn can share the commit.
            Some(Io::Prepare) => drop(self.executor.submit(self.pipeline.lock(), Input::Prepare)),
            Some(io) => self.executor.spawn(io),
            None => {}
        }
        self.readers.turn_ended(false);
        (prepared, publications)
    }

    /// Fences a part whose write has left, and which has no definite answer.
    async fn resolve(
        self,
        InDoubt { cause, if_stored }: InDoubt,
        publications: Option<Box<Actions>>,
        caller: &dyn PartCaller,
    ) {
        caller.advance(Stage::Storing);
        let (resolved, verdict) = oneshot::channel();
        self.answer_unknown(ReplyTo::local(resolved), cause.clone());
        let confirmed = match verdict_of(verdict).await {
            Ok(_) => self.confirm_activation().await,
            Err(error) if error.code == ErrorCode::Aborted => Err(nothing_saved(&cause)),
            Err(_) => Err(GrainError::new(ErrorCode::Unknown, cause)),
        };

        let Caller { reply, deadline, .. } = caller.take();
        if let Err(error) = confirmed {
            reply.answer(Err(error));
            return;
        }
        // The grain need not wait for that answer, since its own part is stored.
        let replier = self.backend.replier();
        self.backend.runtime().spawn(async move {
            let answer = if_stored.await;
            replier.answer_after(publications.unwrap_or_default().publications, reply, deadline, answer);
        });
    }

    /// The waiter has no deadline, so that it gets the outcome of the fence.
    fn answer_unknown(self, reply: ReplyTo, cause: String) {
        let caller = CommitWaiter::new(None, WaiterKind::Call(reply, Reply::empty()));
        self.executor
            .submit(self.pipeline.lock(), Input::Answered(caller, Answer::Unknown(StorageError::Failed(cause))));
    }

    /// Fails if the grain's next activation may have loaded its state before the commit.
    async fn confirm_activation(self) -> Result<(), GrainError> {
        let holds_lease = self.backend.confirm_membership().await.is_ok();
        if holds_lease && !self.readers.is_discarded() && self.readers.failure().is_none() {
            return Ok(());
        }
        let problem = format!("the activation of {} may have been replaced during the commit", self.backend.grain);
        Err(GrainError::new(ErrorCode::Unknown, problem))
    }

    /// Names the grain at which another call has used the key.
    fn reused_key(self, call: &AtomicCall, error: GrainError) -> GrainError {
        let later = call.later_parts.iter().find(|part| part.owns_key && !call.owns_key);
        let owner = later.map_or(&*self.backend.grain, |part| &part.grain);
        let message = format!("{}. An atomic call's key belongs to its first argument, here {owner}", error.message);
        GrainError { message, ..error }
    }

    fn method(self, call: &AtomicCall) -> GrainMethod {
        GrainMethod { grain: Arc::clone(&self.backend.grain), method: SmolStr::new(&call.method) }
    }
}

impl Drop for FenceGuard<'_> {
    fn drop(&mut self) {
        if let Some(participant) = take(&mut self.0) {
            // A closed machine forwards no part, so one that has not left yet stays here.
            participant.executor.submit(participant.pipeline.lock(), Input::Close);
            participant.answer_unknown(ReplyTo::default(), "the activation was stopped".into());
            participant.backend.deactivate();
        }
    }
}

async fn verdict_of(verdict: oneshot::Receiver<Answered>) -> Result<Reply, GrainError> {
    match verdict.await.map(|answered| answered.map_err(|unanswered| *unanswered)) {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(Unanswered::Rejected(error))) => Err(error),
        _ => Err(GrainError::new(ErrorCode::Unknown, "the activation has ended")),
    }
}

fn classify(answer: &Result<Reply, GrainError>) -> Returned {
    match answer {
        Ok(reply) if reply.message == ReservedReply::Stored.name() => Returned::StoredResults,
        Ok(_) => Returned::Results,
        Err(error) if error.is_denial() => Returned::Denial,
        Err(error) if error.code == ErrorCode::Aborted => Returned::Abort,
        Err(error) => match outcome_of_error(error) {
            TurnOutcome::Rejected(rejection) if is_refusal(error) => Returned::Refusal(rejection),
            _ => Returned::Failure,
        },
    }
}

fn unconfirmed(error: &GrainError) -> GrainError {
    let remedy = "the call is stored, so retry with the same key for its results";
    GrainError::new(ErrorCode::Unknown, format!("{remedy}; in this duplicate, {}", error.message))
}

pub(super) fn failed_read(error: StorageError) -> GrainError {
    aborted(after_activation(read_error(error)))
}

fn aborted(error: StorageError) -> GrainError {
    GrainError::new(ErrorCode::Aborted, error.to_string())
}
