//! Matches the record of a `Job::atomically` with the parts that a replay passes to it.
//!
//! The results are recorded in the order of the visits, which depends on the names of the grains. They could decode as
//! the results of other parts, so the record also identifies its own.
//!
//! A record fits unless a part was added or removed, or has another kind or method. A version may change the arguments,
//! and either the order of the parts or the names of their grains. The step then returns the results of the call that
//! was made.
//!
//! # A call that is stored, but not recorded
//! A deploy can come between the commit of the call and its record. The step then finds the reply through its key, in
//! the grains that the new version changes, and records it. The job is held unless the old call had as many parts, and
//! has made each change of the new one. If no change has kept its grain and method, no reply is found, and the call
//! takes effect again.
//!
//! A record that was made from such a reply may not identify its parts. It fits if its results decode, so a part that
//! was replaced by one of the same type goes unnoticed.

#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::calls::OpenCall;
use super::message::{JobId, RecordedParts, Step};
use crate::transaction::atomic::{self, Mode};
use crate::transaction::batch::atomic_keys::AtomicKeys;
use crate::transaction::batch::idempotency::IdempotencyKey;
use crate::transaction::stored::commit::Rows;
use crate::transaction::stored::format::{StoredAnswer, hash_128};

/// The atomic call of a step, as the running version makes it.
#[derive(Debug)]
pub struct AtomicStep {
    parts: Vec<StepPart>,
    /// The index of each visit's part. Empty if the parts are invalid.
    order: Vec<usize>,
}

/// A part of an [`AtomicStep`].
#[derive(Debug)]
pub struct StepPart {
    /// Its grain.
    pub grain: ClusterIdentity,
    /// Its method.
    pub method: &'static str,
    /// The canonical JSON of its arguments.
    pub arguments: Vec<u8>,
    /// Whether it changes nothing.
    pub is_read: bool,
}

/// A call that an earlier attempt of a step has stored, but not recorded.
#[derive(Debug, PartialEq, Eq)]
pub struct UnrecordedCall {
    /// The JSON of its results.
    pub reply: Bytes,
    /// For its record. `None` if it has made the same changes, perhaps with other arguments.
    pub parts: Option<RecordedParts>,
}

impl AtomicStep {
    /// Takes the parts in the order of the arguments.
    #[must_use]
    pub fn new(parts: Vec<StepPart>) -> Self {
        let grains: Vec<_> = parts.iter().map(|part| &part.grain).collect();
        let order = atomic::order(&grains).unwrap_or_default();
        Self { parts, order }
    }

    /// What the record of this call says about its parts.
    #[must_use]
    pub fn recorded_parts(&self) -> RecordedParts {
        let visits = self.visits().flat_map(|part| [&part.grain.kind, &part.grain.identity, part.method]);
        let methods = self.parts.iter().flat_map(|part| [&part.grain.kind, part.method]);
        let order = self.order.iter().map(|index| *index as u32).collect();
        RecordedParts { visits: hash(visits), methods: hash(methods), order, call: 0 }
    }

    /// The index of the part to which each result of a record belongs. `None` if the record has other parts.
    ///
    /// A version may reorder the parts, or address other grains with the same methods. A record that does not identify
    /// its parts is assumed to fit.
    #[must_use]
    pub fn order_of(&self, recorded: Option<&RecordedParts>) -> Option<Vec<usize>> {
        let Some(recorded) = recorded else { return Some(self.order.clone()) };
        let own = self.recorded_parts();
        if recorded.visits == own.visits || recorded.call == self.hash_of_call() {
            return Some(self.order.clone());
        }
        (recorded.methods == own.methods).then(|| recorded.order.iter().map(|index| *index as usize).collect())
    }

    /// The rows in which the grains of these parts would store the answer to the step's key.
    #[must_use]
    pub fn answer_rows(&self, key: &str) -> Vec<Range<Bytes>> {
        self.parts.iter().filter_map(|part| part.answer_row(key)).collect()
    }

    /// Finds a call that has succeeded in the [rows of the answers](Self::answer_rows).
    #[must_use]
    pub fn unrecorded_call(&self, key: &str, rows: Rows) -> Option<UnrecordedCall> {
        let rows = BTreeMap::from_iter(rows);
        let success_of = |part: &StepPart| {
            let row = rows.get(&part.answer_row(key)?.start)?;
            StoredAnswer::decode(row.clone()).ok().filter(|answer| answer.error.is_empty())
        };
        let answer = self.parts.iter().find_map(success_of)?;
        let has_made_each_change = self.parts.iter().all(|part| part.is_read || success_of(part).is_some());
        let parts = (!has_made_each_change).then(|| RecordedParts { call: answer.hash, ..RecordedParts::default() });
        Some(UnrecordedCall { reply: answer.data, parts })
    }

    /// `None` if the call stores nothing. It is revoked in the grain that is visited first.
    pub(super) fn open_call(&self, job: &JobId, step: Step) -> Option<OpenCall> {
        let mode = Mode::of(self.parts.iter().map(|part| part.is_read));
        let first = self.visits().next().filter(|_| mode == Mode::Commit)?;
        let key = format!("{:032x}", step.key(job));
        let digest = self.digest();
        let keys = self.visits().filter_map(|part| AtomicKeys::new(&part.grain, part.method, &key, &digest, true));
        let copies = keys.flat_map(|keys| [keys.own, keys.other]).skip(1).collect();
        Some(OpenCall { copies, ..OpenCall::new(job, step, &first.grain, first.method)? })
    }

    fn digest(&self) -> [u8; 16] {
        atomic::digest(self.visits().map(|part| (&part.grain, part.method, part.arguments.as_slice())))
    }

    fn visits(&self) -> impl Iterator<Item = &StepPart> {
        self.order.iter().filter_map(|index| self.parts.get(*index))
    }

    fn hash_of_call(&self) -> u64 {
        IdempotencyKey::hash_of(&self.digest())
    }
}

impl StepPart {
    fn answer_row(&self, key: &str) -> Option<Range<Bytes>> {
        Some(IdempotencyKey::new(&self.grain, self.method, key, &[])?.answer_row())
    }
}

fn hash<'a>(fields: impl Iterator<Item = &'a str>) -> u64 {
    u128::from_be_bytes(hash_128(&Vec::from_iter(fields.map(str::as_bytes)))) as u64
}
