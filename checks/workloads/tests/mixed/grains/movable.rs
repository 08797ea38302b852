//! The state of the room and the lobby, and what their hooks do with it.

use std::time::Duration;

use tokio::time::sleep;

use crate::change::{ExecutionId, Grain};
use crate::recorder::Recorder;

/// Long enough for a fault or a further move to interrupt a hook.
const HOOK_DURATION: Duration = Duration::from_millis(30);

#[gristmill::value]
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Memory {
    /// The last [`Opened::number`], so that the states of any two activations differ.
    pub(crate) opening: Option<usize>,
    pub(crate) log: Vec<ExecutionId>,
    pub(crate) timers: Vec<Timer>,
    pub(crate) closings: usize,
}

#[gristmill::value]
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Timer {
    pub(crate) starter: ExecutionId,
    pub(crate) period: Duration,
    pub(crate) ticks: usize,
}

/// `on_activate` begins.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) grain: Grain,
    pub(crate) number: usize,
    pub(crate) found: Memory,
}

/// Until this time, `on_activate` fails for a state that has moved.
#[derive(Debug)]
pub(crate) struct StartsFail {
    pub(crate) until: Duration,
}

/// It has done so.
pub(crate) struct StartFailed(pub(crate) Grain);

/// `on_deactivate` returns.
#[derive(Debug)]
pub(crate) struct Closed(pub(crate) Memory);

impl Memory {
    pub(super) fn fails_to_open(&self, grain: Grain, recorder: &Recorder) -> bool {
        let now = recorder.now().time;
        let fails = self.opening.is_some() && recorder.recorded(|it: &StartsFail| now < it.until) > 0;
        if fails {
            recorder.record(StartFailed(grain));
        }
        fails
    }

    pub(super) async fn open(&mut self, grain: Grain, recorder: &Recorder) {
        let number = recorder.recorded::<Opened>(|_| true);
        recorder.record_and_note(Opened { grain, number, found: self.clone() });
        self.opening = Some(number);
        sleep(HOOK_DURATION).await;
    }

    pub(super) async fn close(&mut self, recorder: &Recorder) {
        self.closings += 1;
        sleep(HOOK_DURATION).await;
        recorder.record(Closed(self.clone()));
    }
}
