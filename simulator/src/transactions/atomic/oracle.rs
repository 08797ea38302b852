//! Checks answers against the sequence of stored states, which is the serial order of all calls.

use std::collections::BTreeMap;

use gristmill_core::transaction::{NewData, RowChange, Write};
use prost::bytes::Bytes;

use crate::transactions::oracle::{Checked, JOURNAL, rule};
use crate::transactions::storage::Statement;

pub(super) const GRAINS: usize = 3;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) balance: u32,
    /// No two changes have the same.
    pub(super) stamp: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Read,
    /// A read that refuses if the balance is zero.
    Check,
    Deposit,
    Withdraw,
    /// A change whose statement violates a constraint.
    Violate,
}

/// The answer to an attempt. The number is that of the attempt whose methods have produced it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reply {
    Returned(usize),
    Refused(usize),
    Aborted,
    Unknown,
}

/// An atomic call, or a plain turn.
#[derive(Debug)]
pub(super) struct Call {
    /// The grain and the method of each part, in the order of the visits.
    pub(super) parts: Vec<(usize, Method)>,
    pub(super) has_key: bool,
    pub(super) is_atomic: bool,
    pub(super) answer: Option<Reply>,
    /// The index of the states that were stored when it began.
    began: usize,
    /// The attempt that was stored, and the index of its states.
    stored: Option<(usize, usize)>,
}

#[derive(Debug)]
struct Attempt {
    call: usize,
    /// By position.
    steps: BTreeMap<usize, Step>,
    is_undone: bool,
}

/// A method that has run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) grain: usize,
    pub(super) cell: usize,
    pub(super) before: State,
    pub(super) after: State,
}

/// The indexes of the oldest states that a plain read may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReadBounds {
    acknowledged: usize,
    applied: usize,
}

#[derive(Debug)]
pub(super) struct Oracle {
    pub(super) calls: Vec<Call>,
    attempts: Vec<Attempt>,
    /// The states of all grains after each stored attempt.
    history: Vec<[State; GRAINS]>,
    /// For each grain, the index of its last acknowledged call.
    acknowledged: [usize; GRAINS],
    /// For each activation, the index of its last stored part.
    applied: BTreeMap<usize, usize>,
}

impl State {
    pub(super) fn encode(self) -> NewData {
        NewData::Saved { schema: 1, data: [self.balance, self.stamp].map(u32::to_be_bytes).concat().into() }
    }

    /// An empty record has the default state.
    pub(super) fn decode(data: &[u8]) -> Self {
        match data.as_chunks().0 {
            [balance, stamp] => Self { balance: u32::from_be_bytes(*balance), stamp: u32::from_be_bytes(*stamp) },
            _ => Self::default(),
        }
    }
}

impl Method {
    pub(super) const fn is_change(self) -> bool {
        !matches!(self, Self::Read | Self::Check)
    }
}

impl Call {
    pub(super) fn has_change(&self) -> bool {
        self.parts.iter().any(|(_, method)| method.is_change())
    }

    pub(super) const fn is_stored(&self) -> bool {
        self.stored.is_some()
    }
}

/// The row by which a commit shows that it has a change of this attempt.
pub(super) fn journal(attempt: usize) -> (Bytes, RowChange) {
    ([&[JOURNAL], &attempt.to_be_bytes()[..]].concat().into(), RowChange::Clear)
}

fn attempt_in(key: &[u8]) -> Option<usize> {
    Some(usize::from_be_bytes(key.strip_prefix(&[JOURNAL])?.try_into().ok()?))
}

impl Oracle {
    pub(super) fn new() -> Self {
        Self {
            calls: Vec::new(),
            attempts: Vec::new(),
            history: vec![[State::default(); GRAINS]],
            acknowledged: [0; GRAINS],
            applied: BTreeMap::new(),
        }
    }

    /// Returns the number of the call.
    pub(super) fn begin_call(&mut self, parts: Vec<(usize, Method)>, is_atomic: bool, has_key: bool) -> usize {
        let began = self.history.len() - 1;
        self.calls.push(Call { parts, has_key, is_atomic, answer: None, began, stored: None });
        self.calls.len() - 1
    }

    /// Returns the number of the attempt. Turns that share a commit must begin theirs in the order in which they run.
    pub(super) fn begin_attempt(&mut self, call: usize) -> usize {
        self.attempts.push(Attempt { call, steps: BTreeMap::new(), is_undone: false });
        self.attempts.len() - 1
    }

    /// Whether a grain had stored a change when a call began.
    pub(super) fn had_record(&self, call: usize, grain: usize) -> bool {
        self.history[self.calls[call].began][grain] != State::default()
    }

    pub(super) fn call_of(&self, attempt: usize) -> usize {
        self.attempts[attempt].call
    }

    /// Only the first run counts if a message is delivered twice.
    pub(super) fn ran(&mut self, attempt: usize, position: usize, step: Step) {
        self.attempts[attempt].steps.entry(position).or_insert(step);
    }

    /// Records writes that the backend has applied at one instant.
    pub(super) fn stored(&mut self, writes: &[Write<Statement>]) -> Checked {
        let mut changes = BTreeMap::<usize, usize>::new();
        for attempt in writes.iter().flat_map(|write| &write.rows).filter_map(|(key, _)| attempt_in(key)) {
            *changes.entry(attempt).or_default() += 1;
        }
        changes.into_iter().try_for_each(|(attempt, changes)| self.store_attempt(attempt, changes))
    }

    fn store_attempt(&mut self, number: usize, changes: usize) -> Checked {
        let attempt = &self.attempts[number];
        let call = &mut self.calls[attempt.call];
        let expected = call.parts.iter().filter(|(_, method)| method.is_change()).count();
        rule(changes == expected, "A1", || format!("attempt {number} has stored {changes} of {expected} changes"))?;
        rule(!attempt.is_undone, "A4", || format!("attempt {number} was reported as undone, and is stored"))?;
        let is_first = call.stored.is_none() && call.answer.is_none();
        rule(is_first, "A5", || format!("attempt {number} is stored after {call:?}"))?;

        let index = self.history.len();
        let mut states = self.history[index - 1];
        for step in attempt.steps.values() {
            let stored = states[step.grain];
            rule(step.before == stored, "A2", || format!("attempt {number} replaces {stored:?} by {step:?}"))?;
            states[step.grain] = step.after;
            if call.is_atomic {
                self.applied.insert(step.cell, index);
            }
        }
        call.stored = Some((number, index));
        self.history.push(states);
        Ok(())
    }

    /// Records what a client has learned about an attempt.
    pub(super) fn answered(&mut self, attempt: usize, reply: Reply) -> Checked {
        let number = self.call_of(attempt);
        match reply {
            Reply::Unknown => return Ok(()),
            Reply::Aborted => return self.undone(attempt),
            Reply::Returned(source) if self.calls[number].has_change() => self.acknowledge(source)?,
            Reply::Returned(source) => self.check_instant(source)?,
            Reply::Refused(source) => self.undone(source).and_then(|()| self.check_instant(source))?,
        }
        let call = &mut self.calls[number];
        let first = *call.answer.get_or_insert(reply);
        let is_only = first == reply && !(call.is_stored() && matches!(reply, Reply::Refused(_)));
        rule(is_only || !call.has_change(), "A5", || format!("{call:?} is answered with {reply:?}"))
    }

    fn undone(&mut self, number: usize) -> Checked {
        let attempt = &mut self.attempts[number];
        attempt.is_undone = true;
        let is_stored = self.calls[attempt.call].stored.is_some_and(|(stored, _)| stored == number);
        rule(!is_stored, "A4", || format!("attempt {number} is stored, and reported as undone"))
    }

    fn acknowledge(&mut self, attempt: usize) -> Checked {
        let call = &self.calls[self.call_of(attempt)];
        let Some((_, index)) = call.stored.filter(|(stored, _)| *stored == attempt) else {
            return Err(("A4", format!("attempt {attempt} is acknowledged, but not stored")));
        };
        for (grain, _) in &call.parts {
            self.acknowledged[*grain] = self.acknowledged[*grain].max(index);
        }
        Ok(())
    }

    fn check_instant(&self, number: usize) -> Checked {
        let Attempt { call, steps, .. } = &self.attempts[number];
        let were_stored = |states: &[State; GRAINS]| steps.values().all(|step| states[step.grain] == step.before);
        let has_instant = self.history[self.calls[*call].began..].iter().any(were_stored);
        rule(has_instant, "A3", || format!("attempt {number} has seen {steps:?}"))
    }

    pub(super) fn begin_read(&self, grain: usize, cell: usize) -> ReadBounds {
        ReadBounds { acknowledged: self.acknowledged[grain], applied: self.applied.get(&cell).copied().unwrap_or(0) }
    }

    pub(super) fn read(&self, grain: usize, state: State, bounds: ReadBounds) -> Checked {
        let is_stored_since = |index: usize| self.history[index..].iter().any(|states| states[grain] == state);
        let problem = || format!("a read of grain {grain} with {bounds:?} sees {state:?}");
        rule(is_stored_since(bounds.acknowledged), "A6", problem)?;
        rule(is_stored_since(bounds.applied), "A7", problem)
    }
}
