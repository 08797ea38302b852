//! The admin API names the true cause of a problem, and the problem ends with it.

use std::ops::Range;
use std::time::Duration;

use serde_json::Value;

use super::Observed;
use crate::journal::Report;
use crate::scenario::{Fault, FaultKind, HealthyJob, RECOVERY, REPORT_RECOVERY, SECOND};

/// A fault has to be reported once it has lasted this long.
const OVERLOAD_DETECTION: Duration = Duration::from_secs(11);
const SLOWNESS_DETECTION: Duration = Duration::from_secs(8);

/// The median latency from which the database counts as slow.
const SLOW: Duration = Duration::from_millis(250);

/// The problem `recent_errors` describes this time.
const RECENT_ERRORS: Duration = Duration::from_secs(30);

/// Each problem has a current or recent fault. Only a lack of capacity is an overload.
pub(super) fn problem_has_a_cause(observed: &Observed<'_>) -> Result<(), String> {
    let faults = &observed.scenario.faults;
    // A commit may first wait for the batch before its own.
    let is_slow = 2 * observed.scenario.time_of_batch() + observed.scenario.time_of_bursts() > SLOW;
    let has_failing_steps = observed.scenario.queues.healthy_jobs == HealthyJob::Retried;
    for Report { at, problems } in &observed.records.reports {
        let has_cause = |problem: &&Value| {
            is_slow && problem["condition"] == "storage_slow"
                || has_failing_steps && problem["effect"].to_string().contains("too many requests")
                || faults.iter().any(|fault| explains(observed, fault, problem, *at))
        };
        if let Some(problem) = problems.iter().find(|problem| !has_cause(problem)) {
            return Err(format!("no fault explains this at {at:?}: {problem}"));
        }
    }
    Ok(())
}

/// A flood is an overload that names its kind, and slow commits are a slow database.
pub(super) fn cause_is_reported(observed: &Observed<'_>) -> Result<(), String> {
    let [Fault { kind, period }] = observed.scenario.faults.as_slice() else { return Ok(()) };
    let during = |times: Range<Duration>| observed.records.reports.iter().filter(move |it| times.contains(&it.at));
    let has =
        |report: &Report, condition, text| report.problem(condition).is_some_and(|it| it.to_string().contains(text));
    match *kind {
        FaultKind::Flood(_) => {
            let silent =
                during(period.start + OVERLOAD_DETECTION..period.end).find(|it| !has(it, "overloaded", "crowd"));
            silent.map_or(Ok(()), |Report { at, problems }| {
                Err(format!("no overload is reported at {at:?}: {problems:?}"))
            })
        }
        FaultKind::SlowCommits(delay)
            if delay.mean > SECOND / 2 && period.end - period.start >= delay.ramp + SLOWNESS_DETECTION =>
        {
            let is_reported = during(period.start..period.end + RECOVERY).any(|it| has(it, "storage_slow", "writes"));
            let is_visible = has_commits(observed, period.start..period.end - delay.longest());
            if is_reported || !is_visible { Ok(()) } else { Err("no slow database is reported".into()) }
        }
        _ => Ok(()),
    }
}

fn explains(observed: &Observed<'_>, fault: &Fault, problem: &Value, at: Duration) -> bool {
    let period = observed.period_of(fault);
    // The calls of a flood may wait until they time out.
    let wait = fault.traffic().map(|traffic| traffic.timeout).unwrap_or_default();
    let retention = if problem["condition"] == "recent_errors" { RECOVERY + RECENT_ERRORS } else { REPORT_RECOVERY };
    let is_recent = (period.start..period.end + wait + retention).contains(&at);
    is_recent && (problem["condition"] != "overloaded" || observed.exceeds_capacity(fault))
}

fn has_commits(observed: &Observed<'_>, during: Range<Duration>) -> bool {
    let streams = observed.scenario.healthy.iter().enumerate().filter(|(_, traffic)| traffic.form.commits());
    streams.flat_map(|(stream, _)| observed.calls_of(stream)).any(|call| during.contains(&call.sent))
}
