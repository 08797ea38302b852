//! What the deletion of a grain means for its jobs.
//!
//! The deletion sends the fallback of each job that it finds. So the deleting turn first ends the jobs that it has
//! cancelled, and those that have nothing left to do. Afterwards, no call of a job may create the grain again.

use alloc::vec::Vec;

use gristmill_messages::ClusterIdentity;

use super::message::{JobId, Runner};
use super::table::{Jobs, StartedJob};
use crate::transaction::batch::turn::{Outgoing, Transaction};
use crate::transaction::stored::commit::RowChange;
use crate::transaction::stored::keys;
use crate::transaction::stored::schema::ChildOutcome;

/// A job with more crashes since its last step may crash in a replay too, and its grain could not be deleted.
const MAX_DEATHS_FOR_REPLAY: u32 = 2;

/// The job that makes a direct call to its own grain.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CallingJob {
    /// The job.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: JobId,
    /// The activation that has begun its attempt.
    #[prost(message, required, tag = "2")]
    pub runner: Runner,
    /// The caller is another task to which the job has passed its client. It may outlive the job.
    #[prost(bool, tag = "3")]
    pub is_detached: bool,
}

#[doc(hidden)]
impl Jobs {
    /// Whether the activation `me` runs a call of a job, because the grain was not deleted since the job began.
    ///
    /// A deletion leaves no trace, so a job that was cancelled after a move is rejected too.
    #[must_use]
    pub fn admits_call(&self, caller: &CallingJob, me: Runner, has_record: bool) -> bool {
        caller.runner == me || self.jobs.contains_key(&caller.id) || caller.is_detached && has_record
    }

    /// Ends the jobs that a deleting turn has cancelled, and returns those to replay before their fallbacks are sent.
    pub fn begin_deletion<S>(&self, grain: &ClusterIdentity, transaction: &mut Transaction<S>) -> Vec<JobId> {
        let mut falling_back = Vec::new();
        for (id, job) in self.jobs.iter() {
            let has_fallback = job.call.or.as_ref().is_some_and(|fallback| !fallback.is_for(grain));
            let has_ended = transaction.rows.get(&keys::jobs(grain, &[b"C", id])) == Some(&RowChange::Clear);
            if is_cancelled(job, transaction) {
                end_silently(grain, id, transaction);
            } else if has_fallback && !has_ended && job.progress.deaths <= MAX_DEATHS_FOR_REPLAY {
                falling_back.push(id.clone());
            }
        }
        falling_back
    }

    /// Ends a job that has no step left without its fallback. The deletion removes its other rows.
    pub fn end_in_deletion<S>(&self, grain: &ClusterIdentity, job: &JobId, transaction: &mut Transaction<S>, now: u64) {
        let answer = self.get(job).and_then(|(call, _)| call.answer(ChildOutcome::deleted(), now));
        transaction.calls.extend(answer.map(Outgoing::Send));
        end_silently(grain, job, transaction);
    }
}

fn end_silently<S>(grain: &ClusterIdentity, job: &JobId, transaction: &mut Transaction<S>) {
    transaction.rows.insert(keys::jobs(grain, &[b"C", job]), RowChange::Clear);
}

fn is_cancelled<S>(job: &StartedJob, transaction: &Transaction<S>) -> bool {
    let Some(stored) = &job.call.job else { return false };
    transaction.calls.iter().any(|call| matches!(call, Outgoing::Cancel(label, _) if stored.label == label[..]))
}
