//! The durable calls between a child job and its parent.
//!
//! The fallback of a child is the *answer* to its parent, so whatever rejects the child also answers. Unlike any other
//! fallback, it has no timeout, and is also sent after a success.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::format::{CHILD, StoredCall, encoded, hash_128};
use super::schema::{ChildJournal, ChildMessage, ChildOutcome, PendingChild};

/// The error of the calls and jobs that the deletion of their grain rejects.
pub(crate) const DELETED: &str = "the grain was deleted";

/// The name of a job, given the method of a call that may be a child.
///
/// That has a suffix, so version 0.1.4 retries it as an unknown method. It would otherwise end it without an answer.
#[must_use]
pub fn job_name(method: &str) -> &str {
    method.strip_suffix(CHILD).filter(|name| !name.is_empty()).unwrap_or(method)
}

impl StoredCall {
    /// Whether it starts a child job.
    #[must_use]
    pub fn is_child(&self) -> bool {
        self.or.as_ref().is_some_and(|or| or.method == CHILD)
    }

    /// Whether the program has given it a fallback.
    #[must_use]
    pub fn has_fallback(&self) -> bool {
        self.or.is_some() && !self.is_child()
    }

    /// Makes it the child that the job `parent` of `grain` starts with the record `index`.
    pub(crate) fn into_child(mut self, grain: &ClusterIdentity, parent: &Bytes, index: u32) -> Self {
        let answer = ChildMessage { child: self.id.clone(), parent: parent.clone(), index, ..ChildMessage::default() };
        self.or = Some(Box::new(answer.call_to(grain, 0)));
        self.method = format!("{}{CHILD}", self.method);
        self.job.get_or_insert_default().label = self.id.clone();
        self
    }

    /// Makes a child continue where it has failed.
    pub fn resume(&mut self, journal: ChildJournal) {
        let job = self.job.get_or_insert_default();
        job.steps = u32::try_from(journal.records.len()).unwrap_or(u32::MAX);
        job.void_steps = journal.void_steps;
        job.records = journal.records;
    }

    /// The outcome of a child that is rejected. It cannot resume without all of its records, or in a deleted grain.
    pub(crate) fn failure(&self, error: &str) -> ChildOutcome {
        let job = self.job.as_deref().filter(|job| job.records.len() == job.steps as usize && error != DELETED);
        let journal = job.map(|job| ChildJournal {
            records: job.records.clone(),
            void_steps: job.void_steps.clone(),
            refusals: self.refusals.clone(),
        });
        ChildOutcome { journal, ..ChildOutcome::failed(error.into()) }
    }

    /// The answer to its parent, if it is a child.
    pub(crate) fn answer(&self, outcome: ChildOutcome, now: u64) -> Option<Self> {
        let answer = self.or.as_deref().filter(|_| self.is_child())?;
        let message = ChildMessage { outcome, ..ChildMessage::decode(answer.message.clone()).ok()? };
        Some(Self { sender: Some(self.target()), ..message.call_to(&answer.target(), now) })
    }
}

impl ChildOutcome {
    pub(crate) const fn failed(error: String) -> Self {
        Self { result: None, error: Some(error), journal: None }
    }

    /// Of a child that has no step left when its grain is deleted. It has not returned, so only `()` is known.
    pub(crate) fn deleted() -> Self {
        Self { result: Some(Bytes::from_static(b"null")), ..Self::failed(DELETED.into()) }
    }
}

impl PendingChild {
    /// The call by which the grain of its parent cancels it.
    pub(crate) fn cancellation(&self, sender: &ClusterIdentity, now: u64) -> StoredCall {
        let message = ChildMessage { child: self.id.clone(), ..ChildMessage::default() };
        StoredCall { sender: Some(sender.clone()), ..message.call_to(&self.grain, now) }
    }
}

impl ChildMessage {
    fn call_to(&self, grain: &ClusterIdentity, now: u64) -> StoredCall {
        let id = u128::from_be_bytes(hash_128(&[CHILD.as_bytes(), &self.child, &self.parent]));
        StoredCall { sent: now, ..StoredCall::new(grain, CHILD, encoded(self), id) }
    }
}
