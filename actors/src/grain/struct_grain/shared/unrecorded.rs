//! The steps at which the dry run of a job has stopped.

use std::collections::BTreeMap;

use gristmill_core::transaction::job::Step;
use gristmill_messages::ClusterIdentity;

#[derive(Default)]
pub(crate) struct UnrecordedSteps {
    pub(crate) steps: Vec<UnrecordedStep>,
    /// By the name of the step.
    callees: BTreeMap<String, Callee>,
}

pub(crate) struct UnrecordedStep {
    pub(crate) step: Step,
    pub(crate) kind: UnrecordedKind,
}

pub(crate) enum UnrecordedKind {
    Call(Callee),
    /// Its work returns `()`.
    WithoutResult,
    WithResult,
}

/// What a `Job::call` calls.
pub(crate) struct Callee {
    pub(crate) grain: ClusterIdentity,
    pub(crate) method: &'static str,
}

impl UnrecordedSteps {
    /// Notes that the next step with this name is a call.
    pub(crate) fn expect_call(&mut self, name: &str, callee: Callee) {
        self.callees.insert(name.into(), callee);
    }

    /// Adds a step whose result has this size.
    pub(crate) fn add(&mut self, step: &Step, result_size: usize) {
        let kind = match self.callees.remove(&step.name) {
            _ if result_size == 0 => UnrecordedKind::WithoutResult,
            Some(callee) => UnrecordedKind::Call(callee),
            None => UnrecordedKind::WithResult,
        };
        self.steps.push(UnrecordedStep { step: step.clone(), kind });
    }
}
