//! What follows a part: the next grain, or after the last one the commit.

use std::future::ready;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gristmill_core::request::Unresolved;
use gristmill_core::transaction::atomic::{self, Mode, Stage, WaitLimit};
use gristmill_core::transaction::{CommitError, Write};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::Sql;
use tokio::time::Instant;

use super::commit::commit_all;
use super::wait::Wait;
use crate::call::atomic::write::PartWrite;
use crate::call::atomic::{AtomicCall, Receiver, cancelled, nothing_saved, too_large};
use crate::call::outcome::Outcome;
use crate::call::request_error::{RequestError, Undelivered};
use crate::call::storage_error::after_activation;
use crate::call::{Envelope, ErrorCode, GrainError, Reply, Reserved};
use crate::persistence::backend::GrainBackend;
use crate::persistence::driver::Caller;
use crate::persistence::driver::pipeline::Pipeline;
use crate::runtime::environment::random_range;
use crate::runtime::timer::deadline_in;
use crate::telemetry::warn_throttled;

/// The room that a reply leaves in its frame for the header.
const REPLY_OVERHEAD: usize = 128;

/// The results of all parts, or an error.
type HopResult = Result<Reply, GrainError>;

/// The previous grain of a running part, or the caller of the atomic call.
pub(crate) trait PartCaller: Sync {
    /// Records how far the part is. Returns `false` if the caller has stopped waiting, or was told that nothing was
    /// saved. The attempt must then not be [passed on](Stage::has_passed_on).
    fn advance(&self, stage: Stage) -> bool;

    /// Whether it has cancelled the attempt, or has stopped waiting.
    fn is_gone(&self) -> bool;

    /// Takes its reply channel.
    fn take(&self) -> Caller;
}

pub(super) struct Next<'a> {
    backend: &'a GrainBackend,
    pipeline: &'a Pipeline,
    caller: &'a dyn PartCaller,
    message: &'a Envelope,
    mode: Mode,
    deadline: Instant,
}

/// The attempt has no definite answer.
pub(super) struct InDoubt {
    pub(super) cause: String,
    /// The answer for the caller if the write turns out to be stored. Dropping it cancels the call to the next grain.
    pub(super) if_stored: BoxFuture<'static, HopResult>,
}

impl<'a> Next<'a> {
    pub(super) fn new(
        backend: &'a GrainBackend,
        pipeline: &'a Pipeline,
        mode: Mode,
        message: &'a Envelope,
        caller: &'a dyn PartCaller,
    ) -> Self {
        let default = || deadline_in(backend.request_timeout());
        let deadline = message.origin.deadline.map_or_else(default, |deadline| deadline.end);
        Self { backend, pipeline, caller, message, mode, deadline }
    }

    /// Returns the definite answer, if there is one in time. `call` has the results so far, with that of this part.
    pub(super) async fn pass_on(
        &self,
        mut call: AtomicCall,
        write: Option<Box<Write<Sql>>>,
    ) -> Result<HopResult, InDoubt> {
        self.backend.record_size_after(write.as_ref().and_then(|write| write.state.as_ref()));
        let receiver = call.advance();
        if !self.caller.advance(if receiver.is_some() { Stage::Forwarded } else { Stage::Storing }) {
            return Ok(Err(cancelled()));
        }
        let answer = match receiver {
            Some(receiver) => self.forward(call, write, receiver).await,
            None => self.commit(call, write).await,
        };
        answer.inspect_err(|in_doubt| self.report(&in_doubt.cause))
    }

    async fn forward(
        &self,
        mut call: AtomicCall,
        write: Option<Box<Write<Sql>>>,
        receiver: Receiver,
    ) -> Result<HopResult, InDoubt> {
        if let Some(write) = write {
            let Some(write) = PartWrite::new(*write) else { return Ok(Err(unknown_write())) };
            call.writes.push(write);
        }
        call.hop = random_range(1..u32::MAX);
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        let limit = WaitLimit::new(call.attempt, remaining);
        let deadline = self.deadline.max(deadline_in(limit.hop_timeout()));

        let next = &receiver.grain.clone();
        let is_caller_gone = &|| self.caller.is_gone();
        let mut wait =
            Wait { backend: self.backend, pipeline: self.pipeline, is_caller_gone, next, hop: call.hop, limit };
        let mut hop = self.backend.hop(receiver, self.message.origin.trace());
        if !hop.is_located() {
            match wait.within_limit(&mut hop.locate().boxed()).await {
                Some(Ok(())) => {}
                Some(Err(error)) => return Ok(Err(error_of_hop(error, next))),
                None => return Ok(Err(self.give_up(next))),
            }
        }

        let spent = self.message.origin.deadline.map(|deadline| deadline.begin.elapsed()).unwrap_or_default();
        call.age_micros = call.age_micros.saturating_add(spent.as_micros().try_into().unwrap_or(u32::MAX));
        let mut sent = async move { hop.send(&call, deadline).await }.boxed();
        if let Some(answer) = wait.while_in_progress(&mut sent).await {
            return definite(answer, next);
        }
        let Some(answer) = Box::pin(wait.cancel(&mut sent)).await else {
            let cause = self.too_long(next);
            let unknown = GrainError::new(ErrorCode::Unknown, cause.clone());
            return Err(InDoubt { cause, if_stored: sent.map(|answer| answer.map_err(|_| unknown)).boxed() });
        };
        Ok(definite(answer, next)?
            .map_err(|error| if error.code == ErrorCode::Aborted { self.give_up(next) } else { error }))
    }

    /// The error of an attempt that the next grain will never pass on.
    fn give_up(&self, next: &ClusterIdentity) -> GrainError {
        let cause = self.too_long(next);
        if !self.caller.is_gone() {
            self.report(&cause);
        }
        nothing_saved(&cause)
    }

    fn too_long(&self, next: &ClusterIdentity) -> String {
        format!("{} has waited too long for {next}", self.backend.grain)
    }

    fn report(&self, cause: &str) {
        let telemetry = self.backend.telemetry();
        let identity = &self.backend.grain;
        let method = &*self.message.message;
        telemetry.metrics.atomic_fences.add(self.mode.needs_fence().into());
        telemetry.failure(identity, method, Outcome::Failed, &cause);
        warn_throttled!(in telemetry, %identity, method, cause, "an attempt of an atomic call got no answer");
    }

    async fn commit(&self, call: AtomicCall, write: Option<Box<Write<Sql>>>) -> Result<HopResult, InDoubt> {
        let Self { backend, mode, deadline, .. } = *self;
        // A duplicate has the writes of earlier grains if these have lost their key.
        let earlier = call.writes.into_iter().filter(|_| mode == Mode::Commit);
        let earlier: Option<Vec<_>> = earlier.map(PartWrite::into_write).collect();
        let Some(mut writes) = earlier else { return Ok(Err(unknown_write())) };
        writes.extend(write.map(|write| *write));

        let results = atomic::complete(&mut writes, &call.results);
        let limit = backend.frame_limit();
        if results.len() + REPLY_OVERHEAD > limit {
            return Ok(Err(too_large(results.len() + REPLY_OVERHEAD, limit)));
        }
        let results = Ok(Reply { message: Reserved::Atomic.into(), data: results.into() });
        if writes.is_empty() {
            return Ok(results);
        }

        match commit_all(backend, writes, &call.order, deadline).await {
            Ok(()) => Ok(results),
            Err(CommitError::Unknown(error)) => {
                Err(InDoubt { cause: error.to_string(), if_stored: ready(results).boxed() })
            }
            Err(CommitError::Conflict(error) | CommitError::NotStored(error) | CommitError::Statement(error, _)) => {
                Ok(Err(after_activation(error).into()))
            }
        }
    }
}

fn definite(answer: Result<Reply, RequestError>, next: &ClusterIdentity) -> Result<HopResult, InDoubt> {
    match answer.map_err(|error| error_of_hop(error, next)) {
        Err(error) if error.may_have_committed() => {
            Err(InDoubt { cause: error.message.clone(), if_stored: ready(Err(error)).boxed() })
        }
        answer => Ok(answer),
    }
}

/// Converts the error of the call to the `next` grain to one for the previous grain.
fn error_of_hop(error: RequestError, next: &dyn std::fmt::Display) -> GrainError {
    let code = match error {
        RequestError::Rejected(error) => return error,
        RequestError::TooLarge { bytes, limit } => return too_large(bytes, limit),
        _ if error.may_have_run() => ErrorCode::Unknown,
        // Another attempt would fail in the same way.
        RequestError::UnknownKind { .. }
        | RequestError::NotDelivered { reason: Undelivered::Unresolved(Unresolved::ActivationFailed(_)), .. } => {
            ErrorCode::Internal
        }
        _ => ErrorCode::Aborted,
    };
    GrainError::new(code, format!("the call to {next} has failed: {error}"))
}

fn unknown_write() -> GrainError {
    let problem = "a part of the atomic call has a write that this member does not know: it may be an older version";
    GrainError::new(ErrorCode::Unimplemented, problem)
}
