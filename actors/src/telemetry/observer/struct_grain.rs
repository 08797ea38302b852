//! The hooks for reads and jobs, which only struct grains have.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use gristmill_core::transaction::job::Request;
use gristmill_messages::ClusterIdentity;

use super::report;
use crate::call::GrainError;
use crate::telemetry::activity::{ActivityKind, Source};

#[inline]
pub(crate) fn read(grain: &ClusterIdentity, method: &str) {
    report(grain, || ActivityKind::Read { method: method.into() });
}

pub(crate) fn job_began(grain: &ClusterIdentity, job: &str) {
    report(grain, || ActivityKind::JobBegan { job: job.into() });
}

/// `end` is `None` if another attempt has to continue.
pub(crate) fn job_ended(grain: &ClusterIdentity, job: &str, end: Option<&Request>) {
    let error = match end {
        Some(Request::Failed(error) | Request::Rejected(error)) => Some(error.as_str()),
        Some(_) => None,
        None => Some("an interruption, and will resume"),
    };
    report(grain, || ActivityKind::JobEnded { job: job.into(), error: error.map(String::from) });
}

pub(crate) fn job_diverged(grain: &ClusterIdentity, job: &str, description: &str) {
    report(grain, || ActivityKind::JobDiverged { job: job.into(), description: description.into() });
}

pub(crate) fn step_began(grain: &ClusterIdentity, job: &str, step: &str) {
    report(grain, || ActivityKind::StepBegan { job: job.into(), step: step.into() });
}

pub(crate) fn step_ended(grain: &ClusterIdentity, job: &str, step: &str, error: Option<&GrainError>) {
    report(grain, || ActivityKind::StepEnded {
        job: job.into(),
        step: step.into(),
        error: error.map(GrainError::to_string),
    });
}

/// Runs the closure of a job's update, and reports it as a turn.
pub(crate) fn update<T>(grain: &ClusterIdentity, job: &str, step: &str, change: impl FnOnce() -> T) -> T {
    let method = || format!("update {step:?} of job {job}");
    report(grain, || ActivityKind::TurnBegan { method: method(), arguments: String::new(), source: Source::Job });
    let ended = catch_unwind(AssertUnwindSafe(change));
    report(grain, || ActivityKind::TurnEnded { method: method(), error: ended.is_err().then(|| "a panic".into()) });
    ended.unwrap_or_else(|panic| resume_unwind(panic))
}
