//! The trait grain that hands its memory over. It ignores the effects of a change.

use gristmill::hosting::DeactivationReason;
use gristmill::{Call, ErrorCode, GrainContext, GrainError, Reply};

use super::execution::Execution;
use super::movable::{Memory, Opened};
use crate::change::Grain;
use crate::recorder::Recorder;

pub(super) struct Lobby {
    recorder: Recorder,
    memory: Memory,
}

impl Lobby {
    pub(super) fn new(recorder: Recorder) -> Self {
        Self { recorder, memory: Memory::default() }
    }
}

impl gristmill::Grain for Lobby {
    /// Its second run fails after a move, and the state must survive that.
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let moved = context.handed_over::<String>();
        if let Some(json) = &moved {
            self.memory = serde_json::from_str(json).unwrap();
        }
        if self.memory.fails_to_open(Grain::Lobby, &self.recorder) {
            return Err(GrainError::internal("as planned"));
        }
        self.memory.open(Grain::Lobby, &self.recorder).await;
        if moved.is_some() && self.recorder.recorded(|opened: &Opened| opened.grain == Grain::Lobby) == 2 {
            return Err(GrainError::new(ErrorCode::Unavailable, "as planned"));
        }
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let change = serde_json::from_str(&call.decode::<String>()?).unwrap();
        let execution = Execution::new(context, &self.recorder, &self.memory.log, change);
        self.recorder.record_and_note(execution.clone());
        let id = execution.finish().await.map_err(|_| GrainError::internal("as planned"))?;
        self.memory.log.push(id);
        Reply::message(&id.0)
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
        self.memory.close(&self.recorder).await;
        context.hand_over(&serde_json::to_string(&self.memory).unwrap());
    }
}
