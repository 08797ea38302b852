//! The records and the waits of a job.

use gristmill::report::internal::{Excerpt, ListedStep, OpenWait, StepEvent};
use serde_json::{Value, json};

use super::format::time;
use super::value::value;

pub(crate) fn step(step: &ListedStep) -> Value {
    let event = match step.event() {
        StepEvent::Finished => "finished",
        StepEvent::Refused => "refused",
        StepEvent::Updated => "updated",
        StepEvent::WaitBegan => "wait_began",
        StepEvent::ConditionMet => "condition_met",
        StepEvent::DeadlinePassed => "deadline_passed",
        StepEvent::Dropped => "dropped",
        StepEvent::Patched => "patched",
    };
    json!({
        "index": step.index,
        "step": step.name,
        "number": step.number.saturating_add(1),
        "event": event,
        "until": step.until.map(time),
        "result": step.result.clone().map(|data| value(&Excerpt { data, size: step.result_size })),
    })
}

pub(super) fn wait(wait: &OpenWait) -> Value {
    let until = wait.until.map(time);
    json!({ "index": wait.index, "step": wait.name, "until": until, "has_condition": wait.has_condition })
}
