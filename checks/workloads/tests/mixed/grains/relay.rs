//! The memory grain.

use gristmill::{CallError, Turn};
use serde::Deserialize;

use super::execution::{Refused, execute};
use crate::change::{Change, ExecutionId};
use crate::recorder::Recorder;

#[derive(Default, Clone)]
pub(crate) struct Relay {
    log: Vec<ExecutionId>,
}

/// The arguments of [`Relay::receipt`].
#[derive(Deserialize)]
pub(crate) struct Receipt {
    pub(crate) execution: ExecutionId,
}

#[gristmill::grain(memory)]
impl Relay {
    pub async fn apply(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        change: Change,
    ) -> Result<ExecutionId, CallError<Refused>> {
        execute(turn, recorder, &mut self.log, change).finish().await
    }

    /// An execution that stores no log sends this call, by which the oracle recognizes its commit.
    pub fn receipt(&mut self, _execution: ExecutionId) {}
}
