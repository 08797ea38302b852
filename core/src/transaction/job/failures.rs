//! What a job stores about its failed attempts.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::message::Refusals;
use crate::transaction::retry;

pub(super) const CRASHED: &str = "its member has crashed while running it";

/// What operators see of a job that has failed, or has crashed its member repeatedly.
pub(crate) struct FailingJob<'a> {
    pub(crate) method: &'a str,
    pub(crate) attempts: u32,
    pub(crate) since: u64,
    pub(crate) error: &'a str,
}

/// The value of the row that a job has from its first failure until its end. Fields are only ever added.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Failures {
    /// The error of the last failed attempt.
    #[prost(string, tag = "1")]
    pub(super) last_error: String,
    /// Keyed by [step id](super::Step::id).
    #[prost(btree_map = "fixed64, uint32", tag = "2")]
    of_steps: BTreeMap<u64, u32>,
    /// Those of the last failed attempt.
    #[prost(message, optional, tag = "3")]
    pub(super) refusals: Option<Refusals>,
}

impl Failures {
    /// The number of attempts that have failed during the work of a step.
    #[must_use]
    pub fn of_step(&self, id: u64) -> u32 {
        self.of_steps.get(&id).copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, error: &str, steps: &[u64]) {
        self.last_error = retry::truncated(error).into();
        for step in steps {
            let count = self.of_steps.entry(*step).or_default();
            *count = count.saturating_add(1);
        }
    }
}
