//! Compares the steps that an attempt reaches with those that earlier attempts have recorded.
//!
//! A version may move a step to any later point, so a record that is not reached proves nothing until the job ends. A
//! record of another kind is a divergence at once. So is one that its step cannot return, which always holds the job:
//! it can neither continue, nor send a fallback for a step that has taken effect.
//!
//! With `hold_diverged_jobs`, a job that has only missed a record runs its other steps first. It is held when it
//! returns, refuses, or deletes its grain in an update. If another turn deletes the grain, a held job is reported, and
//! ends like any other.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::message::{Divergence, Request, Step, StepKind};

/// The number of steps that a description names.
const MAX_NAMED_STEPS: usize = 3;

/// The number of characters that a description has of a name.
const MAX_NAME_CHARS: usize = 60;

/// The recorded steps that an attempt has yet to reach.
#[derive(Debug, Default)]
pub struct ExpectedSteps {
    unreached: BTreeMap<String, Uses>,
    /// Describes the first step that does not match its record.
    mismatch: Option<String>,
    /// A step cannot return its record.
    has_unusable_record: bool,
}

/// How often a name is used.
#[derive(Debug, Default)]
struct Uses {
    recorded: u32,
    reached: u32,
    /// The index of its last record.
    last: u32,
}

impl ExpectedSteps {
    /// The names of the records that are not reached yet.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.unreached.keys().cloned().collect()
    }

    /// Stops expecting the records with this name.
    pub(super) fn remove(&mut self, name: &str) {
        self.unreached.remove(name);
    }

    /// Notes that a step cannot return its record, which has another type or other parts.
    pub fn reject_record(&mut self, name: &str) {
        self.has_unusable_record = true;
        self.mismatch.get_or_insert(format!("the record of `{name:.MAX_NAME_CHARS$}` does not fit that step"));
    }

    /// Whether a divergence holds the job, given the setting of its kind.
    #[must_use]
    pub const fn holds_job(&self, holds_diverged_jobs: bool) -> bool {
        holds_diverged_jobs || self.has_unusable_record
    }

    /// Whether the attempt has diverged, whatever it does next.
    #[must_use]
    pub const fn has_mismatch(&self) -> bool {
        self.mismatch.is_some()
    }

    /// Describes how the job would diverge if it ended now.
    #[must_use]
    pub fn divergence(&self) -> Option<String> {
        if self.mismatch.is_some() || self.unreached.is_empty() {
            return self.mismatch.clone();
        }
        let named = self.unreached.iter().take(MAX_NAMED_STEPS).map(|(name, uses)| uses.describe(name));
        let named = Vec::from_iter(named).join(", ");
        let steps = match self.unreached.len() {
            1 => format!("step {named}"),
            ..=MAX_NAMED_STEPS => format!("steps {named}"),
            count => format!("steps {named} and {} more", count - MAX_NAMED_STEPS),
        };
        Some(format!("the replay did not reach the recorded {steps}"))
    }

    /// Whether a record at this index or a later one is not reached yet.
    pub(super) fn has_record_from(&self, index: u32) -> bool {
        self.unreached.values().any(|uses| uses.last >= index)
    }

    pub(super) fn add(&mut self, record: &Step, index: u32) {
        let uses = self.unreached.entry(record.name.clone()).or_default();
        uses.recorded = uses.recorded.max(record.number.saturating_add(1));
        uses.last = index;
    }

    pub(super) fn reach(&mut self, step: &Step, recorded: StepKind) {
        let name = &step.name;
        let Some(uses) = self.unreached.get_mut(name) else { return };
        uses.reached += 1;
        if uses.reached >= uses.recorded {
            self.unreached.remove(name);
        }

        if recorded != StepKind::Unknown && recorded != step.kind() {
            let before = describe_kind(recorded);
            let now = describe_kind(step.kind());
            self.mismatch.get_or_insert(format!("`{name:.MAX_NAME_CHARS$}` is recorded as {before}, but is now {now}"));
        }
    }
}

impl Uses {
    fn describe(&self, name: &str) -> String {
        match self.reached {
            0 => format!("`{name:.MAX_NAME_CHARS$}`"),
            reached => format!("`{name:.MAX_NAME_CHARS$}` (reached {reached} of {} times)", self.recorded),
        }
    }
}

impl Divergence {
    /// The request that ends the attempt. That of a held job is a failure, which members of any version understand.
    #[must_use]
    pub fn ending(&self, end: Request) -> Request {
        if !self.is_held {
            return end;
        }
        let held = format!(
            "DIVERGED: {}. The job is held: deploy a version that has the step as recorded, declare a removed one with \
             `Job::removed_steps`, or discard the job",
            self.description
        );
        match end {
            Request::Failed(error) | Request::Rejected(error) => {
                Request::Failed(format!("{held}. The attempt ended with: {error}"))
            }
            _ => Request::Failed(held),
        }
    }
}

const fn describe_kind(kind: StepKind) -> &'static str {
    match kind {
        StepKind::Unknown | StepKind::Work => "a step",
        StepKind::Update => "an update",
        StepKind::Wait => "a wait",
    }
}
