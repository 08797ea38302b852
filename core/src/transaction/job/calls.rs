//! Settles the calls of a job whose results are not recorded, before its fallback is sent.
//!
//! The commit of a call adds the row of its answer, and fails if that exists. So a call with an answer has ended, and
//! adding the row *revokes* one that has not. Neither needs the target, which may be slow, down or of an older version.
//!
//! This happens when a job refuses, has failed for a day, or is deleted. A deletion first waits up to 2 s for a call
//! that is running. If a call has succeeded, the job is replayed with its result, and needs no fallback if it then
//! returns `Ok`. If the target runs a revoked call, its commit fails.
//!
//! The row is all the evidence there is. It expires after `idempotency_retention`, and is lost with the deletion of the
//! target, or of all grains of an atomic call. The call and the fallback can then both take effect.

use alloc::format;
use alloc::vec::Vec;
use core::iter::once;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::message::{JobId, Step};
use crate::transaction::batch::idempotency::IdempotencyKey;
use crate::transaction::batch::turn::Transaction;
use crate::transaction::stored::commit::RowChange;
use crate::transaction::stored::format::{REVOKED, StoredAnswer, encoded};
use crate::transaction::stored::keys::Table;

/// A `Job::call` or `Job::atomically` that an attempt has reached, and whose result is not recorded.
#[derive(Debug, Clone)]
pub struct OpenCall {
    /// Its step, without a value.
    pub step: Step,
    /// Its key in the target.
    pub key: IdempotencyKey,
    /// The other keys under which an atomic call may have its answer. They outlive the deletion of its first grain.
    pub(super) copies: Vec<IdempotencyKey>,
    /// The job's own grain has run it, so its result precedes the records that follow in that grain.
    pub(super) has_run_here: bool,
}

impl OpenCall {
    pub(super) fn new(job: &JobId, step: Step, target: &ClusterIdentity, method: &str) -> Option<Self> {
        let key = IdempotencyKey::new(target, method, &format!("{:032x}", step.key(job)), &[])?;
        Some(Self { step, key, copies: Vec::new(), has_run_here: false })
    }

    /// All keys under which it may have an answer.
    pub fn keys(&self) -> impl Iterator<Item = &IdempotencyKey> {
        once(&self.key).chain(&self.copies)
    }

    /// Whether it calls this grain.
    #[must_use]
    pub fn is_for(&self, grain: &ClusterIdentity) -> bool {
        Table::Answers.of_grain(grain).contains(&self.key.row)
    }

    /// What `Job::call` records for a reply. The call may have been one branch of a race.
    #[must_use]
    pub fn record(&self, reply: &[u8]) -> Step {
        Step { value: [br#"{"Ok":"#, reply, b"}"].concat().into(), is_concurrent: true, ..self.step.clone() }
    }

    /// The change that revokes it. Its commit fails if the call has an answer by then.
    #[must_use]
    pub fn revocation(&self, now: u64) -> (Bytes, RowChange) {
        let problem = "the job that made this call has ended".into();
        let answer = StoredAnswer { answered: now, error: REVOKED.into(), problem, ..StoredAnswer::default() };
        (self.key.row.clone(), RowChange::Add(encoded(&answer)))
    }

    /// Revokes it in the commit of a turn.
    pub fn revoke_in<S>(&self, transaction: &mut Transaction<S>, now: u64) {
        transaction.rows.extend([self.revocation(now)]);
    }
}
