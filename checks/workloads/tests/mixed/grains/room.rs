//! The movable struct grain. No hook starts its timers, so they tick after a move only if they have moved.

use std::future::pending;
use std::time::Duration;

use gristmill::{CallError, Turn};

use super::execution::{Refused, execute};
use super::movable::{Memory, Timer};
use super::relay::RelayClient;
use crate::caller::{Mode, Sent};
use crate::change::{Change, Effect, ErrorKind, ExecutionId, Grain};
use crate::recorder::Recorder;

pub(crate) const TURN_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of the tick that stops its timer.
const TICKS: usize = 8;

#[gristmill::value]
#[derive(Default, Clone)]
pub(crate) struct Room {
    memory: Memory,
}

/// A turn has begun to wait for its timeout.
pub(crate) struct Hung;

#[derive(Debug)]
pub(crate) struct RoomTick {
    pub(crate) starter: ExecutionId,
    /// Whether the state lists its timer.
    pub(crate) is_expected: bool,
}

#[gristmill::grain(memory, movable)]
impl Room {
    pub async fn apply(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        change: Change,
    ) -> Result<ExecutionId, CallError<Refused>> {
        let is_plain = recorder.recorded(|sent: &Sent| sent.change == change.id && sent.mode != Mode::Keyed) > 0;
        let execution = execute(turn, recorder, &mut self.memory.log, change);
        if !is_plain || execution.change.has_durable_effect() {
            turn.send(RelayClient::new(turn, Grain::Relay.name()).receipt(execution.id));
        }
        if let [Effect::StartTimer(period)] = execution.change.effects[..] {
            self.memory.timers.push(Timer { starter: execution.id, period, ticks: 0 });
            turn.start_timer(period, turn.me().tick(execution.id));
        }
        if execution.error == Some(ErrorKind::Panic) && execution.id.0.is_multiple_of(2) {
            // The timeout must undo the turn, as the panic would.
            recorder.record(Hung);
            pending::<()>().await;
        }
        execution.finish().await
    }

    fn tick(&mut self, turn: &Turn<Self>, recorder: &Recorder, starter: ExecutionId) {
        let timer = self.memory.timers.iter_mut().find(|timer| timer.starter == starter);
        recorder.record(RoomTick { starter, is_expected: timer.is_some() });
        match timer {
            Some(timer) if timer.ticks + 1 < TICKS => timer.ticks += 1,
            _ => {
                self.memory.timers.retain(|timer| timer.starter != starter);
                turn.stop_timer(turn.me().tick(starter));
            }
        }
    }

    #[call(on_activate)]
    async fn open(&mut self, recorder: &Recorder) -> Result<(), CallError> {
        if self.memory.fails_to_open(Grain::Room, recorder) {
            return Err(CallError::failed("as planned"));
        }
        self.memory.open(Grain::Room, recorder).await;
        Ok(())
    }

    #[call(on_deactivate)]
    async fn close(&mut self, recorder: &Recorder) {
        self.memory.close(recorder).await;
    }
}
