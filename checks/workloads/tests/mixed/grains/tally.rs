//! The trait grain.

use std::time::Duration;

use gristmill::query::Index;
use gristmill::{CallError, ErrorCode, GrainContext, GrainError, State, Turn};

use super::execution::{Refused, execute};
use crate::change::ExecutionId;
use crate::recorder::Recorder;

/// A final code that the library itself does not return.
pub(super) const REFUSAL: ErrorCode = ErrorCode::NotFound;

/// A change is passed as JSON.
#[gristmill::grain]
pub(crate) trait Tally {
    async fn apply(&mut self, change: String, turn: &Turn) -> Result<u32, GrainError>;
    #[call(one_way)]
    async fn apply_one_way(&mut self, change: String, turn: &Turn);
    async fn set_reminder(&mut self, milliseconds: u64, context: &GrainContext) -> Result<(), GrainError>;
    async fn ring(&mut self) -> Result<(), GrainError>;
}

pub(super) struct StoredTally {
    recorder: Recorder,
    log: State<TallyLog>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct TallyLog {
    #[prost(uint32, repeated, tag = "1")]
    executions: Vec<u32>,
}

impl TallyLog {
    pub(crate) const LATEST: Index<TallyClient, Self, u32> = Index::new("latest", |log| log.executions.last().copied());

    pub(crate) fn entries(&self) -> Vec<ExecutionId> {
        self.executions.iter().copied().map(ExecutionId).collect()
    }
}

impl StoredTally {
    pub(super) fn new(recorder: Recorder) -> Self {
        Self { recorder, log: State::default() }
    }
}

impl Tally for StoredTally {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.log = State::load(context).await?;
        Ok(())
    }

    async fn apply(&mut self, change: String, turn: &Turn) -> Result<u32, GrainError> {
        let change = serde_json::from_str(&change).unwrap();
        let execution = execute(turn, &self.recorder, &mut self.log.entries(), change);
        self.log.save(|log| log.executions.push(execution.id.0)).await?;
        match execution.finish().await {
            Ok(execution) => Ok(execution.0),
            Err(CallError::Refused(Refused(execution))) => {
                Err(GrainError::new(REFUSAL, "as planned").with("execution", execution.0.to_string()))
            }
            Err(_) => Err(GrainError::internal("as planned")),
        }
    }

    /// It cannot return an error, so its change must not plan one.
    async fn apply_one_way(&mut self, change: String, turn: &Turn) {
        drop(self.apply(change, turn).await);
    }

    #[allow(deprecated, reason = "reminders are still supported")]
    async fn set_reminder(&mut self, milliseconds: u64, context: &GrainContext) -> Result<(), GrainError> {
        context.remind(Self::RING, Duration::from_millis(milliseconds)).await?;
        Ok(())
    }

    async fn ring(&mut self) -> Result<(), GrainError> {
        Ok(())
    }
}
