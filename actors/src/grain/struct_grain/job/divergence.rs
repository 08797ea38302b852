//! Reports or prevents the end of a job whose replay has diverged.

use std::collections::BTreeMap;

use gristmill_core::transaction::job::{Divergence, JobId, Jobs, Message, job_name};
use gristmill_messages::logging;

use super::host::JobHost;
use crate::call::{ErrorCode, GrainError};
use crate::grain::GrainContext;
use crate::runtime::sync::lock;
use crate::telemetry::observer::struct_grain as observer;

/// A job that diverges if the running turn ends it.
pub(super) struct DivergingJob {
    pub(super) id: JobId,
    method: String,
    pub(super) divergence: Divergence,
}

impl DivergingJob {
    pub(super) fn of(message: &Message, jobs: &Jobs) -> Option<Self> {
        Self::new(&message.job, message.divergence.clone()?, jobs)
    }

    /// The jobs that are held, or whose running attempt has not reached a recorded step.
    pub(super) fn all(host: &JobHost, jobs: &Jobs) -> Vec<Self> {
        let runs = lock(&host.runs);
        let replayed = runs.iter().filter(|(_, run)| run.lock().has_replayed);
        let running = replayed.filter_map(|(id, run)| Some((id, run.divergence()?)));
        // An attempt that has replayed the steps supersedes the stored error.
        let held =
            jobs.held().filter(|(id, _)| !runs.get(*id).is_some_and(|run| run.lock().has_replayed && run.is_in_step()));
        let all = BTreeMap::from_iter(held.chain(running));
        all.into_iter().filter_map(|(id, divergence)| Self::new(id, divergence, jobs)).collect()
    }

    fn new(id: &JobId, divergence: Divergence, jobs: &Jobs) -> Option<Self> {
        let (call, _) = jobs.get(id)?;
        Some(Self { id: id.clone(), method: job_name(&call.method).into(), divergence })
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
        self.report(context);
        Ok(())
    }

    pub(super) fn report(&self, context: &GrainContext) {
        let identity = &context.identity;
        let job = &self.method;
        let divergence = &self.divergence.description;
        // Not throttled: the log is the only list of the grains that may need a repair.
        logging::warn!(%identity, %job, %divergence, "a job has diverged from its recorded steps, and ends");

        let telemetry = &context.cluster.original_node().telemetry;
        telemetry.metrics.diverged_jobs.add_one();
        telemetry.statistics.diverged_jobs.add(identity, job, divergence);
        observer::job_diverged(identity, job, divergence);
    }
}
