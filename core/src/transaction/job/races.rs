//! Reverses a race that a call has lost to its time limit, although it has taken effect.
//!
//! The order of two concurrent records is arbitrary until the job acts on the first. If it has reached no step since
//! the wait returned, that wait is recorded again, after the call. The later record supersedes the earlier one in every
//! version, so the next replay receives the result of the call, and needs no fallback. A wait whose condition was met
//! stays the winner, because it may stand for a cancellation.
//!
//! A *time limit* is thus a sleep, or an `until` that has timed out. A race in which a third step has a result is not
//! reversed, because that step might win instead of the call.
//!
//! This applies only before a fallback. A call that occupies the job's own grain also delays the job's reaction to the
//! limit, so it [overtakes](super::Journal::overtaking_call) that record before the job can act on it.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::message::Step;

/// The name and the number of a step.
type StepName = (String, u32);

/// Follows the results of an attempt.
#[derive(Debug, Default)]
pub(super) struct Races {
    /// The recorded results that the function has not received.
    unreturned: BTreeMap<StepName, Recorded>,
    /// The first time limit that has returned since the function last reached a step.
    winner: Option<Winner>,
}

#[derive(Debug)]
enum Recorded {
    TimeLimit { record: Step, index: u32 },
    SuccessfulCall { index: u32 },
    Other,
}

#[derive(Debug)]
struct Winner {
    record: Step,
    index: u32,
    /// The steps that were open when it returned.
    rivals: Vec<StepName>,
}

impl Races {
    pub(super) fn step_reached(&mut self) {
        self.winner = None;
    }

    /// Notes the result of any step. A replay reports that of a call twice, and first as a call.
    pub(super) fn recorded(&mut self, record: Step, index: u32, is_call: bool) {
        let name = (record.name.clone(), record.number);
        let result = if is_call && !record.has_error() {
            Recorded::SuccessfulCall { index }
        } else if record.is_expired_wait() {
            Recorded::TimeLimit { record, index }
        } else {
            Recorded::Other
        };
        self.unreturned.entry(name).or_insert(result);
    }

    pub(super) fn returned<'a>(&mut self, name: &str, number: u32, open: impl Iterator<Item = (&'a str, u32)>) {
        if let Some(Recorded::TimeLimit { record, index }) = self.unreturned.remove(&(name.into(), number))
            && self.winner.is_none()
        {
            let rivals = open.map(|(name, number)| (name.into(), number)).collect();
            self.winner = Some(Winner { record, index, rivals });
        }
    }

    /// The record of a time limit that has to be stored again.
    pub(super) fn take_reversal(&mut self) -> Option<Step> {
        let Winner { record, index: limit, rivals } = self.winner.take()?;
        let mut has_beaten_call = false;
        for rival in rivals.iter().filter_map(|rival| self.unreturned.get(rival)) {
            match rival {
                Recorded::SuccessfulCall { index } => has_beaten_call |= *index > limit,
                Recorded::TimeLimit { .. } => {}
                // It might win instead of the call.
                Recorded::Other => return None,
            }
        }
        has_beaten_call.then_some(Step { is_concurrent: true, ..record })
    }
}
