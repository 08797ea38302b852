//! The local grain. Like the counter of the guide, it sends its batch in a tick or when it is deactivated.

use std::time::Duration;

use gristmill::{CallError, Turn};

use super::execution::{Refused, execute};
use super::relay::RelayClient;
use crate::change::{Change, ExecutionId, Grain};
use crate::recorder::Recorder;

/// Shorter than the silence after which a cluster counts as settled.
const BATCH_DELAY: Duration = Duration::from_millis(800);

#[derive(Default, Clone)]
pub(crate) struct Batcher {
    batch: Vec<ExecutionId>,
}

#[gristmill::grain(memory)]
impl Batcher {
    pub async fn apply(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        change: Change,
    ) -> Result<ExecutionId, CallError<Refused>> {
        if self.batch.is_empty() {
            turn.start_timer(BATCH_DELAY, turn.me().flush());
        }
        execute(turn, recorder, &mut self.batch, change).finish().await
    }

    fn flush(&mut self, turn: &Turn<Self>) {
        turn.stop_timer(turn.me().flush());
        for execution in self.batch.drain(..) {
            turn.send(RelayClient::new(turn, Grain::Relay.name()).receipt(execution));
        }
    }

    #[call(on_deactivate)]
    fn stop(&mut self, turn: &Turn<Self>) {
        self.flush(turn);
    }
}
