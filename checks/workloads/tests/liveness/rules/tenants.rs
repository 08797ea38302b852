//! The batch of a tenant does bounded harm, and either runs or is reported.

use std::time::Duration;

use super::Observed;
use crate::scenario::{Behaviour, FaultKind};

/// One job may crash eight processes. The others of its batch may crash a few until it is found, and one afterwards.
const MAX_CRASHES: usize = 14;

/// A queue of a quiet grain has room for this many sleeping jobs.
const ROOM: u32 = 2_000;

/// The time until a queue that has stopped is a problem.
const DETECTION: Duration = Duration::from_secs(25);

pub(super) fn crashes_are_bounded(observed: &Observed<'_>) -> Result<(), String> {
    match observed.records.crashes.as_slice() {
        crashes if crashes.len() > MAX_CRASHES => Err(format!("{} processes crash: {crashes:?}", crashes.len())),
        _ => Ok(()),
    }
}

/// Each job of a batch that sleeps or crashes makes its first step, or the queue is a problem until the run ends.
pub(super) fn batch_runs_or_is_reported(observed: &Observed<'_>) -> Result<(), String> {
    let records = &observed.records;
    for fault in &observed.scenario.faults {
        let FaultKind::Batch { jobs, behaviour } = fault.kind else { continue };
        let begun = records.imported.len();
        let may_stop = match behaviour {
            Behaviour::Sleep if begun < jobs as usize => jobs > ROOM,
            Behaviour::Crash { .. } => true,
            _ => continue,
        };
        let stopped = records.imported.values().chain(&records.crashes).max().copied().unwrap_or_default();
        let mut later = records.reports.iter().filter(|report| report.at > stopped + DETECTION).peekable();
        let is_reported = later.peek().is_some() && later.all(|report| report.problem("blocked_queues").is_some());
        if !may_stop || !is_reported {
            return Err(format!("{begun} of {jobs} jobs have begun by {stopped:?}; is it a problem? {is_reported}"));
        }
    }
    Ok(())
}
