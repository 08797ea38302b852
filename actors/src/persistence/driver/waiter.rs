//! The callers that wait for a commit, and how each learns the machine's verdict.

use std::sync::Arc;

use gristmill_core::transaction::{Snapshot, StoredAnswer, Verdict, Write};
use gristmill_storage::{Sql, StorageError};
use tokio::sync::{SetOnce, oneshot};
use tokio::time::Instant;

use super::actions::Actions;
use super::permit::TurnPermit;
use crate::call::outcome::Outcome;
use crate::call::storage_error::after_activation;
use crate::call::{ErrorCode, GrainError, Reply, ReplyTo};
use crate::persistence::backend::GrainBackend;
use crate::telemetry::unhandled::ErrorSource;

/// The caller of a turn.
#[derive(Default)]
pub(crate) struct Caller {
    pub(crate) reply: ReplyTo,
    pub(crate) deadline: Option<Instant>,
    /// It has sent a one-way message, so it learns of no error.
    pub(crate) is_one_way: bool,
    /// The id by which it can cancel its part of an atomic call, or 0.
    pub(crate) hop: u32,
}

/// A caller that is waiting for the machine's verdict.
pub(super) struct CommitWaiter {
    pub(super) deadline: Option<Instant>,
    pub(super) kind: WaiterKind,
    pub(super) actions: Option<Box<Actions>>,
    pub(super) permit: TurnPermit,
    /// See [`Caller::hop`].
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have parts"))]
    pub(super) hop: u32,
}

pub(super) enum WaiterKind {
    /// A call, with the result of its turn.
    Call(ReplyTo, Result<Reply, GrainError>),
    /// The same for a one-way message whose method has succeeded.
    OneWay(Result<Reply, GrainError>),
    /// `State::save`.
    Save {
        done: oneshot::Sender<Result<(), StorageError>>,
        /// It was called in `on_activate`.
        is_activating: bool,
    },
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have reads"))]
    Read(Arc<ReadVerdict>),
    /// A part of an atomic call. The sender is taken when the part is forwarded.
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have parts"))]
    Part(Option<oneshot::Sender<PreparedPart>>),
}

/// The write with which a part is forwarded, or the error with which it has ended before that.
pub(super) type PreparedPart = Result<Option<Box<Write<Sql>>>, GrainError>;

/// The snapshot for a read, or `None` if it has to ask again.
pub(super) type ReadVerdict = SetOnce<Option<Snapshot>>;

impl CommitWaiter {
    pub(super) fn new(deadline: Option<Instant>, kind: WaiterKind) -> Self {
        Self { deadline, kind, actions: None, permit: TurnPermit::default(), hop: 0 }
    }

    pub(super) fn take_reply(&mut self) -> ReplyTo {
        if let WaiterKind::Call(reply, _) = &mut self.kind { reply.take() } else { ReplyTo::default() }
    }

    pub(super) fn answer(self, verdict: Verdict<StorageError>, backend: &GrainBackend) {
        self.permit.finish(matches!(verdict, Verdict::Confirmed), backend.rows_per_permit());
        match self.kind {
            WaiterKind::Call(reply, own) => reply.answer(result_of_call(own, verdict)),
            WaiterKind::OneWay(own) => {
                if let Err(error) = result_of_call(own, verdict) {
                    backend.telemetry().failure(&backend.grain, "", Outcome::of(&error), &error);
                    backend.telemetry().unhandled(ErrorSource::OneWay, &backend.grain, "", &error);
                }
            }
            WaiterKind::Save { done, .. } => answer_save(done, verdict),
            WaiterKind::Read(shared) => {
                let snapshot = if let Verdict::Read(snapshot) = verdict { Some(snapshot) } else { None };
                // Each waiter is answered once, so setting cannot fail.
                let _ = shared.set(snapshot);
            }
            WaiterKind::Part(None) => {}
            WaiterKind::Part(Some(waiting)) => {
                // Its write has not left, so the error of an earlier commit is definite for it.
                let problem = result_of_call(Reply::empty(), verdict).err().map(|error| error.message);
                drop(waiting.send(Err(GrainError::new(ErrorCode::Aborted, problem.unwrap_or_default()))));
            }
        }
    }
}

/// `own` is the result of the call's turn.
pub(super) fn result_of_call(
    own: Result<Reply, GrainError>,
    verdict: Verdict<StorageError>,
) -> Result<Reply, GrainError> {
    match verdict {
        Verdict::Confirmed | Verdict::Read(_) => own,
        Verdict::Duplicate(answer) => stored_answer(*answer),
        Verdict::KeyReused => {
            let problem = "a call with this key has already run with a different message, so this one has not run. \
                           If both are meant to be the same call, do not resend it with a new key";
            Err(GrainError::new(ErrorCode::InvalidArgument, problem))
        }
        Verdict::Failed(error) => Err(after_activation(error).into()),
        Verdict::Aborted => {
            let problem = "nothing was saved, because this activation is stale or an earlier commit failed";
            Err(GrainError::new(ErrorCode::Aborted, problem))
        }
    }
}

fn answer_save(done: oneshot::Sender<Result<(), StorageError>>, verdict: Verdict<StorageError>) {
    let saved = match verdict {
        Verdict::Confirmed => Ok(()),
        Verdict::Failed(error) => Err(after_activation(error)),
        Verdict::Aborted | Verdict::Duplicate(_) | Verdict::KeyReused => Err(StorageError::StaleWriter),
        // Only a read gets this verdict.
        Verdict::Read(_) => return,
    };
    // Sending fails if the save was dropped.
    let _ = done.send(saved);
}

fn stored_answer(answer: StoredAnswer) -> Result<Reply, GrainError> {
    let StoredAnswer { reply, data, error, problem, details, .. } = answer;
    if error.is_empty() {
        return Ok(Reply::encoded(reply, data));
    }
    Err(GrainError { code: error.into(), message: problem, details })
}
