//! The steps of an attempt whose results are refusals, which an operator's retry runs again with the same keys.
//!
//! A step is *refused* if it is:
//!
//! - a call with a refusal or a final failure. The retry also removes its stored reply;
//! - a `Job::step` whose result is an `Err`;
//! - an update whose result is an `Err`, if it has changed no stored field and done nothing through its turn;
//! - a child that has failed, and [can resume](super::parent). The retry also ignores the record that has started it.
//!
//! The job has *acted* on a refusal if it has then reached a step or wait that was not refused too. That step may be a
//! compensation, so the retry replays such a refusal. A diverged job keeps all its refusals, because it may have acted
//! in a step that this version does not reach. An automatic retry keeps them too.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::message::{JobId, Refusals, Step};
use crate::transaction::refusals::RefusalLog;
use crate::transaction::stored::schema::ChildOutcome;

/// Finds the refused steps on which the job has not acted.
#[derive(Debug, Default)]
pub struct RefusedSteps {
    /// The records that the function has not received, by the name and number of their step.
    unreturned: BTreeMap<(String, u32), RefusedStep>,
    /// The same for children that have failed, until their results are recorded.
    failed_children: BTreeMap<(String, u32), Refusals>,
    /// The number in the log of each open step.
    open: BTreeMap<String, u32>,
    returned: RefusalLog<RefusedStep>,
}

#[derive(Debug)]
struct RefusedStep {
    step: Step,
    refusals: Refusals,
}

impl RefusedSteps {
    /// Their [ids](Step::id).
    #[must_use]
    pub fn ids(&self, job: &JobId) -> Vec<u64> {
        self.unhandled().map(|refused| refused.step.id(job)).collect()
    }

    /// What a retry has to ignore and remove, to run them again.
    #[must_use]
    pub fn refusals(&self) -> Refusals {
        Refusals {
            steps: self.unhandled().flat_map(|refused| &refused.refusals.steps).copied().collect(),
            answers: self.unhandled().flat_map(|refused| &refused.refusals.answers).cloned().collect(),
        }
    }

    /// Notes how the child of a step has ended. `index` is that of the record that has started it.
    pub fn child_ended(&mut self, step: &Step, index: u32, outcome: &ChildOutcome) {
        if let Some(journal) = &outcome.journal {
            let refusals = Refusals { steps: vec![index], answers: journal.refusals.clone() };
            self.failed_children.insert((step.name.clone(), step.number), refusals);
        }
    }

    /// `answer` is the row of its stored answer, if it is a call.
    pub(super) fn recorded(&mut self, step: &Step, index: u32, answer: Option<Bytes>) {
        if let Some(outcome) = &step.child {
            return self.child_ended(step, index, outcome);
        }
        let key = || (step.name.clone(), step.number);
        let of_child = if step.ends_wait() { self.failed_children.remove(&key()) } else { None };
        if let Some(mut refusals) = of_child.or_else(|| step.is_refused().then(Refusals::default)) {
            refusals.steps.push(index);
            refusals.answers.extend(answer);
            self.unreturned.insert(key(), RefusedStep { step: Step { value: Bytes::new(), ..step.clone() }, refusals });
        }
    }

    /// Notes that a step which an earlier attempt has recorded is a call.
    pub(super) fn set_answer(&mut self, step: Step, answer: Bytes) {
        if let Some(refused) = self.unreturned.get_mut(&(step.name, step.number)) {
            refused.refusals.answers = vec![answer];
        }
    }

    pub(super) fn open(&mut self, name: &str) {
        self.open.insert(name.into(), self.returned.begin());
    }

    /// `returned` is the number of the step, unless it was dropped.
    pub(super) fn close(&mut self, name: &str, returned: Option<u32>) {
        if let Some((name, begun)) = self.open.remove_entry(name)
            && let Some(refused) = returned.and_then(|number| self.unreturned.remove(&(name, number)))
        {
            self.returned.refuse(begun, refused);
        }
    }

    fn unhandled(&self) -> impl Iterator<Item = &RefusedStep> {
        self.returned.unhandled().chain(self.unreturned.values())
    }
}
