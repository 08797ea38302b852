//! Reverses a race that a call has lost to a wait, such as its time limit, although it has taken effect.
//!
//! The order of two concurrent records is arbitrary until the job acts on the first. If it has reached no step since
//! the wait returned, that wait is recorded again, after the call. The later record supersedes the earlier one in every
//! version, so the next replay receives the result of the call, and needs no fallback.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::message::Step;

/// Follows the waits and the calls of an attempt. Both are identified by their name and number.
#[derive(Debug, Default)]
pub(super) struct Races {
    /// The results of waits that the function has not received.
    waits: BTreeMap<(String, u32), Wait>,
    /// The same for successful calls, with the index of each record.
    calls: BTreeMap<(String, u32), u32>,
    /// The first wait that has returned since the function last reached a step.
    winner: Option<Wait>,
}

#[derive(Debug)]
struct Wait {
    record: Step,
    index: u32,
}

impl Races {
    pub(super) fn step_reached(&mut self) {
        self.winner = None;
    }

    pub(super) fn wait_recorded(&mut self, record: Step, index: u32) {
        self.waits.insert((record.name.clone(), record.number), Wait { record, index });
    }

    pub(super) fn call_recorded(&mut self, record: &Step, index: u32) {
        if !record.has_error() {
            self.calls.insert((record.name.clone(), record.number), index);
        }
    }

    pub(super) fn step_returned(&mut self, name: &str, number: u32) {
        let step = (name.into(), number);
        self.calls.remove(&step);
        let wait = self.waits.remove(&step);
        self.winner = self.winner.take().or(wait);
    }

    /// The record of a wait that has to be stored again.
    pub(super) fn take_reversal(&mut self) -> Option<Step> {
        let winner = self.winner.take_if(|wait| self.calls.values().any(|call| *call > wait.index))?;
        Some(Step { is_concurrent: true, ..winner.record })
    }
}
