//! Stands in for an external service that jobs call. It logs each request to a file, which outlives a killed member.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use gristmill::MemberId;
use gristmill::durable::{StepContext, StepError};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::history::epoch_millis;
use crate::members;
use crate::messages::StartJob;

/// One execution of a job's step. Times are milliseconds since the Unix epoch.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(crate) struct Execution {
    /// The operation that started the job.
    pub(crate) operation: u64,
    pub(crate) key: String,
    pub(crate) member: String,
    pub(crate) began: u64,
    pub(crate) earliest_end: u64,
    /// Differs between executions. `None` for one that fails.
    pub(crate) result: Option<u64>,
}

pub(crate) async fn call(job: &StartJob, step: StepContext, member: MemberId) -> Result<u64, StepError> {
    let began = epoch_millis(SystemTime::now());
    let execution = Execution {
        operation: job.operation,
        key: step.key,
        member: member.to_string(),
        began,
        earliest_end: began + job.step_millis,
        result: (!job.fails_at_first || step.failures > 0).then(rand::random),
    };
    let line = format!("\n{}", serde_json::to_string(&execution)?);
    File::options().append(true).open(log())?.write_all(line.as_bytes())?;
    sleep(Duration::from_millis(job.step_millis)).await;
    Ok(execution.result.ok_or_else(|| io::Error::other("the workload fails this step"))?)
}

/// Skips a line that is incomplete because its member is still writing it, or was killed.
pub(crate) fn executions() -> Vec<Execution> {
    fs::read_to_string(log()).unwrap().lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Whether a fault that hits this member now interrupts a step.
pub(crate) fn is_called_by(member: MemberId) -> bool {
    let member = member.to_string();
    let soon = epoch_millis(SystemTime::now() + Duration::from_millis(100));
    executions().iter().any(|execution| execution.member == member && execution.earliest_end > soon)
}

pub(crate) fn clear() {
    File::create(log()).unwrap();
}

fn log() -> PathBuf {
    members::directory().join("service.log")
}
