//! The grain with hooks. Each hook executes a change, so the rules of the other features judge its effects.

use std::time::Duration;

use gristmill::{CallError, Turn};
use serde::{Deserialize, Serialize};

use super::client::{request, topic};
use super::execution::{Execution, Refused, execute};
use crate::change::{Call, Change, Delivery, DurableCall, Effect, ExecutionId, Grain, Hook, Schedule};
use crate::recorder::{Moment, Recorder};

/// Operations use other names.
const RENEWAL: Schedule = Schedule { delay: Duration::from_millis(700), name: Some(u8::MAX) };

/// A renewal can cause the next activation, so a run would not settle without a limit.
const MAX_RENEWALS: usize = 6;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Above those of the operations.
const FIRST_NUMBER: usize = 100_000;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Session {
    log: Vec<ExecutionId>,
}

/// The call that `on_deactivate` awaits has returned.
#[derive(Debug)]
pub(crate) struct HookCalled {
    pub(crate) started: Moment,
    pub(crate) result: Result<ExecutionId, CallError<Refused>>,
}

struct NumberTaken;

#[gristmill::grain]
impl Session {
    pub async fn apply(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        change: Change,
    ) -> Result<ExecutionId, CallError<Refused>> {
        self.execute(turn, recorder, change).finish().await
    }

    /// No message blocks it, because that problem would end with its activation.
    #[call(subscriber)]
    async fn receive(
        &mut self,
        turn: &Turn<Self>,
        recorder: &Recorder,
        change: Change,
    ) -> Result<(), CallError<Refused>> {
        let error = change.error.filter(|_| !change.always_fails());
        self.apply(turn, recorder, Change { error, ..change }).await.map(drop)
    }

    #[call(on_activate)]
    fn open(&mut self, turn: &Turn<Self>, recorder: &Recorder) {
        let hook = Some(Hook::OnActivate);
        let mut effects = vec![Effect::Subscribe(Delivery::Durable), Effect::Subscribe(Delivery::AtMostOnce)];
        if recorder.recorded(|it: &Execution| it.change.hook == hook) < MAX_RENEWALS {
            effects.push(send(recorder, Grain::Session, Some(RENEWAL)));
        }
        self.execute(turn, recorder, Change { effects, hook, ..next_change(recorder) });
    }

    #[call(on_deactivate)]
    async fn close(&mut self, turn: &Turn<Self>, recorder: &Recorder) {
        let effects = vec![
            Effect::Unsubscribe(Delivery::Durable),
            Effect::Unsubscribe(Delivery::AtMostOnce),
            send(recorder, Grain::Profile, None),
        ];
        self.execute(turn, recorder, Change { effects, hook: Some(Hook::OnDeactivate), ..next_change(recorder) });

        let started = recorder.now();
        let result = request(turn.cluster(), Grain::Profile, &next_change(recorder)).deadline(CALL_TIMEOUT).await;
        recorder.record_and_note(HookCalled { started, result });
    }
}

impl Session {
    fn execute(&mut self, turn: &Turn<Self>, recorder: &Recorder, change: Change) -> Execution {
        let execution = execute(turn, recorder, &mut self.log, change);
        for effect in &execution.change.effects {
            match effect {
                Effect::Subscribe(delivery) => turn.subscribe(&topic(*delivery)),
                Effect::Unsubscribe(delivery) => turn.unsubscribe(&topic(*delivery)),
                _ => {}
            }
        }
        execution
    }
}

fn send(recorder: &Recorder, target: Grain, schedule: Option<Schedule>) -> Effect {
    Effect::Send(DurableCall { call: Call { target, change: next_change(recorder) }, fallback: None, schedule })
}

fn next_change(recorder: &Recorder) -> Change {
    recorder.record(NumberTaken);
    Change::new((FIRST_NUMBER + recorder.recorded::<NumberTaken>(|_| true)) as u32)
}
