//! The order in which the steps of an attempt return and begin, which gives a race the same winner in every replay.
//!
//! Concurrent results return one at a time, in the order of their records, and the function runs as far as it can
//! between two of them. That holds in the first attempt as in a replay, so `select!` never has two to choose from. A
//! step without a record begins only when no result can return, by which time the loser of a race has been dropped.
//!
//! The order applies among the steps that the function polls. A record that it does not reach, or whose future it has
//! stopped polling, delays no other, so a new version may remove and move steps.
//!
//! If several waits can end when a job resumes, the one that is polled first wins, so `biased` decides. A failed step
//! ends the attempt, and its race continues at the retry. If a wait can end by then, it wins, and the step does not run
//! again.
//!
//! # Tokio's timers
//! They leave no record, and do not keep the grain active. A step that a `timeout` has dropped never returns in a
//! replay, which waits for that timeout again, and fails if a new version has removed it. Two uses can diverge: a timer
//! that wins without dropping the step, as in `timeout(limit, &mut step)`, and a `timeout` in one branch of a race,
//! because another branch can win while the replay waits for it.
//!
//! Source: the event loop of Temporal's workflows, which delivers results in the order of the history.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;

use super::message::{Step, StepKind};

/// Schedules the steps that are *open*: reached, and neither returned nor dropped. Their names are unique.
#[derive(Debug, Default)]
pub struct StepOrder {
    open: BTreeMap<String, OpenStep>,
    /// The indexes of the records that the function has not consumed.
    unconsumed: BTreeSet<u32>,
    /// The steps that wait to return, by the index of their record.
    returning: BTreeMap<u32, String>,
    /// The steps that wait to begin.
    beginning: BTreeSet<String>,
    /// The steps that may proceed until the function is blocked again.
    released: BTreeSet<String>,
    /// The number of steps that were opened.
    opened: u64,
    /// The value of `opened` when a result last returned, or zero if the function has been blocked since.
    opened_at_return: u64,
    /// The records in flight that may decide a race: timeouts, patches, and the results of waits.
    pending_decisions: usize,
    /// The function is past the records before this index, even if this version lacks their steps.
    pub(super) position: u32,
}

/// Where the result of a step is recorded.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub(super) index: u32,
    pub(super) is_concurrent: bool,
    pub(super) is_in_order: bool,
}

/// Why a step is no longer open.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Closed {
    /// It has returned, or the result of another step has made the function drop it. A replay does the same.
    Deterministically,
    /// Something without a record, such as a timer, has made the function drop it.
    TimedOut { number: u32 },
    /// The same, while the result of an earlier attempt was waiting to return.
    TimedOutInReplay,
}

#[derive(Debug)]
struct OpenStep {
    number: u32,
    /// The number of steps that were opened before it.
    sequence: u64,
    result: Option<Place>,
    /// The index of its last record that is [in order](Step::is_in_order).
    position: Option<u32>,
    is_wait: bool,
    is_replayed: bool,
    has_returned: bool,
}

impl StepOrder {
    /// Whether a step without a record may begin. If not, it asks again once it is [released](Self::release).
    pub fn may_begin(&mut self, name: &str) -> bool {
        let is_released = self.released.remove(name);
        let may_begin = self.pending_decisions == 0 && (is_released || self.unconsumed.is_empty());
        if may_begin {
            self.beginning.remove(name);
        } else {
            self.beginning.insert(name.into());
        }
        may_begin
    }

    /// Like [`may_begin`](Self::may_begin), but only after the function has polled its waits. One that can already end
    /// then wins its race before the step has had any effect.
    pub fn may_begin_after_waits(&mut self, name: &str) -> bool {
        if self.released.contains(name) {
            return self.may_begin(name);
        }
        self.beginning.insert(name.into());
        false
    }

    /// Whether any wait is open.
    #[must_use]
    pub fn has_open_waits(&self) -> bool {
        self.open.values().any(|step| step.is_wait)
    }

    /// Whether a step may return its recorded result. If not, it asks again once it is [released](Self::release).
    pub fn may_return(&mut self, name: &str) -> bool {
        let Some(step) = self.open.get_mut(name) else { return true };
        let Some(Place { index, is_concurrent, .. }) = step.result else { return true };

        // Even the first of concurrent results waits, so that the other branches are polled and number their steps.
        let is_next = !is_concurrent && self.unconsumed.first() == Some(&index) && self.returning.is_empty();
        if !self.released.remove(name) && !is_next {
            self.returning.insert(index, name.into());
            return false;
        }

        step.has_returned = true;
        self.unconsumed.remove(&index);
        self.opened_at_return = self.opened;
        // Another branch may be held up by an added step, and reach earlier records after that.
        if let Some(position) = step.position
            && (position < self.position || self.open.values().all(|step| step.position.is_some()))
        {
            self.position = position;
        }
        true
    }

    /// Called when the function is blocked. Returns the steps that may proceed now.
    pub fn release(&mut self) -> Vec<String> {
        self.opened_at_return = 0;
        self.released = match self.returning.pop_first() {
            Some((_, name)) => [name].into(),
            None if self.pending_decisions == 0 => take(&mut self.beginning),
            None => BTreeSet::new(),
        };
        self.released.iter().cloned().collect()
    }

    /// Whether any step is open.
    #[must_use]
    pub fn has_open_steps(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether a step waits to be released.
    #[must_use]
    pub fn has_waiting_steps(&self) -> bool {
        !self.returning.is_empty() || !self.beginning.is_empty()
    }

    /// Whether any other step is open.
    #[must_use]
    pub fn is_concurrent(&self, step: &Step) -> bool {
        self.open.iter().any(|(name, open)| *name != step.name || open.number != step.number)
    }

    /// Notes that this attempt has stored a record.
    pub fn recorded(&mut self, step: &Step, index: u32) {
        if step.is_timeout() || step.ends_wait() {
            self.pending_decisions = self.pending_decisions.saturating_sub(1);
        }
        if let Some(open) = self.open.get_mut(&step.name)
            && open.number == step.number
        {
            if step.is_in_order {
                open.position = Some(index);
            }
            if step.is_deadline {
                return;
            }
            open.result = Some(Place { index, is_concurrent: step.is_concurrent, is_in_order: step.is_in_order });
            self.unconsumed.insert(index);
        }
    }

    /// The position of the code that runs now. Unless a result has resumed it, it may be a branch that a timer has held
    /// up, and so be before any record.
    pub(super) const fn position_of_branch(&self) -> u32 {
        if self.opened_at_return == 0 { 0 } else { self.position }
    }

    /// Adds a record of an earlier attempt.
    pub(super) fn expect(&mut self, index: u32) {
        self.unconsumed.insert(index);
    }

    /// Consumes the deadline of an open wait, which does not return.
    pub(super) fn skip(&mut self, name: &str, deadline: Place) {
        self.unconsumed.remove(&deadline.index);
        if let Some(wait) = self.open.get_mut(name).filter(|_| deadline.is_in_order) {
            wait.position.get_or_insert(deadline.index);
        }
    }

    /// Lets no step begin until one more timeout or result of a wait is [recorded](Self::recorded).
    pub const fn await_decision(&mut self) {
        self.pending_decisions += 1;
    }

    /// Their names and numbers.
    pub(super) fn open_steps(&self) -> impl Iterator<Item = (&str, u32)> {
        self.open.iter().map(|(name, step)| (name.as_str(), step.number))
    }

    /// The number of the open step with this name, if it has returned its result.
    pub(super) fn returned(&self, name: &str) -> Option<u32> {
        self.open.get(name).filter(|step| step.has_returned).map(|step| step.number)
    }

    pub(super) fn open_number(&self, name: &str) -> Option<u32> {
        self.open.get(name).map(|step| step.number)
    }

    pub(super) fn open(&mut self, step: &Step, result: Option<Place>) {
        let is_wait = step.kind() == StepKind::Wait;
        let is_replayed = result.is_some();
        let position = result.filter(|place| place.is_in_order).map(|place| place.index);
        // This step cannot tell how far its branch has got, so the position stays there until it returns.
        if position.is_none() {
            self.position = self.position_of_branch();
        }
        let open = OpenStep {
            number: step.number,
            sequence: self.opened,
            result,
            position,
            is_wait,
            is_replayed,
            has_returned: false,
        };
        self.open.insert(step.name.clone(), open);
        self.opened += 1;
    }

    pub(super) fn close(&mut self, name: &str) -> Closed {
        let Some(step) = self.open.remove(name) else { return Closed::Deterministically };
        self.beginning.remove(name);
        let mut was_waiting = self.released.remove(name);
        if let Some(Place { index, .. }) = step.result {
            self.unconsumed.remove(&index);
            was_waiting |= self.returning.remove(&index).is_some();
        }

        if step.has_returned || step.sequence < self.opened_at_return {
            Closed::Deterministically
        } else if step.is_replayed && was_waiting {
            Closed::TimedOutInReplay
        } else {
            Closed::TimedOut { number: step.number }
        }
    }
}
