//! The recorded steps of a job, as one attempt replays them.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::{DecodeError, Message as _};

use super::message::{JobId, Step};
use crate::transaction::stored::commit::Rows;
use crate::transaction::stored::format::{MAX_STEPS, hash_128};
use crate::transaction::stored::keys;

/// The total size of the names and results that a job may record. An attempt loads them all.
pub const MAX_JOURNAL_BYTES: usize = 8 * 1024 * 1024;

/// Numbers the steps of an attempt, and finds their records.
#[derive(Debug, Default)]
pub struct Journal {
    recorded: BTreeMap<StepKey, Bytes>,
    uses: BTreeMap<String, u32>,
    steps: u32,
    bytes: usize,
}

/// A [`Step`] without its value.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct StepKey {
    name: String,
    number: u32,
    is_deadline: bool,
}

impl Journal {
    /// The rows of a job with this many steps.
    #[must_use]
    pub fn rows(grain: &ClusterIdentity, job: &JobId, steps: u32) -> Range<Bytes> {
        keys::step(grain, job, 0)..keys::step(grain, job, steps)
    }

    /// Decodes the [rows](Self::rows).
    ///
    /// # Errors
    /// A row is damaged.
    pub fn new(rows: Rows) -> Result<Self, DecodeError> {
        let mut journal = Self::default();
        for (_, row) in rows {
            let step = Step::decode(row)?;
            journal.reserve(&step);
            let Step { name, number, is_deadline, value } = step;
            journal.recorded.insert(StepKey { name, number, is_deadline }, value);
        }
        Ok(journal)
    }

    /// The next step with this name, without a value.
    pub fn next(&mut self, name: &str) -> Step {
        let uses = self.uses.entry(name.into()).or_default();
        *uses += 1;
        Step { name: name.into(), number: *uses - 1, ..Step::default() }
    }

    /// Takes the value of a step, if an earlier attempt has recorded it.
    pub fn take(&mut self, step: &Step) -> Option<Bytes> {
        self.recorded.remove(&StepKey { name: step.name.clone(), number: step.number, is_deadline: step.is_deadline })
    }

    /// Whether another step may begin.
    #[must_use]
    pub const fn has_room(&self) -> bool {
        self.steps < MAX_STEPS
    }

    /// Counts a step that is about to be recorded. Returns false if it exceeds a limit.
    pub fn reserve(&mut self, step: &Step) -> bool {
        self.steps += 1;
        self.bytes += step.name.len() + step.value.len();
        self.steps <= MAX_STEPS && self.bytes <= MAX_JOURNAL_BYTES
    }
}

impl Step {
    /// The idempotency key of this step of a job. External services store it, so it never changes.
    #[must_use]
    pub fn key(&self, job: &JobId) -> u128 {
        u128::from_be_bytes(hash_128(&[job, self.name.as_bytes(), &self.number.to_be_bytes()]))
    }

    /// The id under which the failures of this step of a job are counted.
    #[must_use]
    pub fn id(&self, job: &JobId) -> u64 {
        (self.key(job) >> 64) as u64
    }
}
