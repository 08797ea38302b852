//! The part of a turn that all grains share.

use std::fmt;
use std::panic::resume_unwind;
use std::time::SystemTime;

use gristmill::storage::Sql;
use gristmill::{CallError, GrainContext, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::client::{TAG, send, topic};
use super::relay::RelayClient;
use crate::change::{Change, Effect, ErrorKind, ExecutionId, Grain};
use crate::recorder::Recorder;

/// A grain has begun to execute a change.
#[derive(Clone)]
pub(crate) struct Execution {
    pub(crate) id: ExecutionId,
    pub(crate) grain: Grain,
    pub(crate) change: Change,
    /// How it will end.
    pub(crate) error: Option<ErrorKind>,
    /// The last entry of the log that it has found.
    pub(crate) previous: Option<ExecutionId>,
    pub(crate) tag: Option<u32>,
    pub(crate) turn_id: String,
    /// The wall clock of its member.
    pub(crate) clock: SystemTime,
    pub(crate) due: SystemTime,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("refused in {0:?}")]
pub(crate) struct Refused(pub(crate) ExecutionId);

/// Appends an execution to the log, and performs the effects that all forms of grain support. The grain adds its own,
/// and then calls [`Execution::finish`].
pub(super) fn execute<G>(turn: &Turn<G>, recorder: &Recorder, log: &mut Vec<ExecutionId>, change: Change) -> Execution {
    let execution = Execution { turn_id: turn.id(), due: turn.due(), ..Execution::new(turn, recorder, log, change) };
    recorder.record_and_note(execution.clone());
    log.push(execution.id);
    execution.perform_effects(turn);
    execution
}

fn planned_error(recorder: &Recorder, grain: Grain, change: &Change) -> Option<ErrorKind> {
    let error = change.error?;
    let earlier = recorder.recorded(|it: &Execution| it.change.id == change.id && it.grain == grain);
    error.executions.is_none_or(|executions| earlier < executions).then_some(error.kind)
}

impl Execution {
    /// The next execution, without what only a turn knows.
    pub(super) fn new(context: &GrainContext, recorder: &Recorder, log: &[ExecutionId], mut change: Change) -> Self {
        let id = ExecutionId(recorder.recorded::<Self>(|_| true) as u32);
        let grain = Grain::of(context.identity()).unwrap();
        change.set_sender_of_effects(id);
        Self {
            id,
            grain,
            error: planned_error(recorder, grain, &change),
            change,
            previous: log.last().copied(),
            tag: context.metadata(TAG),
            turn_id: String::new(),
            clock: context.time_of_day(),
            due: context.time_of_day(),
        }
    }

    pub(super) async fn finish(self) -> Result<ExecutionId, CallError<Refused>> {
        if !self.change.duration.is_zero() {
            sleep(self.change.duration).await;
        }
        match self.error {
            None => Ok(self.id),
            Some(ErrorKind::Refusal) => Err(Refused(self.id).into()),
            Some(ErrorKind::Failure) => Err(CallError::failed("as planned").into()),
            Some(ErrorKind::Panic) => resume_unwind(Box::new("as planned")),
        }
    }

    fn perform_effects<G>(&self, turn: &Turn<G>) {
        for effect in &self.change.effects {
            match effect {
                Effect::Send(call) => send(turn, call),
                Effect::Cancel(name) => turn.cancel_named(&name.to_string()),
                Effect::Publish(delivery, message) => turn.publish(&topic(*delivery), message),
                Effect::TakeSeat(seat) => {
                    let insert = Sql::new("INSERT INTO seats VALUES ($1, $2)");
                    turn.execute(insert.bind(i64::from(*seat)).bind(i64::from(self.id.0)));
                }
                Effect::Delete => turn.delete_grain(),
                Effect::Subscribe(_) | Effect::Unsubscribe(_) | Effect::Job(_) | Effect::StartTimer(_) => {}
            }
        }
        if self.grain == Grain::Relay || self.change.deletes() {
            turn.send(RelayClient::new(turn.cluster(), Grain::Relay.name()).receipt(self.id));
        }
    }
}

impl fmt::Debug for Execution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of change {:?} on {}", self.id, self.change.id, self.grain.identity())
    }
}
