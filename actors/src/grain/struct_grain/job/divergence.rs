//! Reports or prevents the end of a job whose replay has diverged.

use gristmill_core::transaction::job::{Divergence, JobId, Jobs, Message};
use gristmill_messages::logging;

use crate::call::{ErrorCode, GrainError};
use crate::grain::GrainContext;
use crate::telemetry::observer::struct_grain as observer;

/// A job that diverges if the running turn ends it.
pub(super) struct DivergingJob {
    id: JobId,
    method: String,
    divergence: Divergence,
}

impl DivergingJob {
    pub(super) fn of(message: &Message, jobs: &Jobs) -> Option<Self> {
        let divergence = message.divergence.clone()?;
        let (call, _) = jobs.get(&message.job)?;
        Some(Self { id: message.job.clone(), method: call.method.clone(), divergence })
    }

    /// Checks the jobs that the turn leaves. An error undoes the turn.
    ///
    /// The report precedes the commit, so that a crash can repeat it, but not lose it.
    pub(super) fn check(&self, jobs: &Jobs, context: &GrainContext) -> Result<(), GrainError> {
        if jobs.get(&self.id).is_some() {
            return Ok(());
        }
        if self.divergence.is_held {
            return Err(GrainError::new(ErrorCode::InvalidArgument, "an update that deletes the grain was undone"));
        }

        let identity = &context.identity;
        let job = &self.method;
        let divergence = &self.divergence.description;
        // Not throttled: the log is the only list of the grains that may need a repair.
        logging::warn!(%identity, %job, %divergence, "a job has diverged from its recorded steps, and ends");

        let telemetry = &context.cluster.instance().telemetry;
        telemetry.metrics.diverged_jobs.add_one();
        telemetry.statistics.diverged_jobs.add(identity, job, divergence);
        observer::job_diverged(identity, job, divergence);
        Ok(())
    }
}
