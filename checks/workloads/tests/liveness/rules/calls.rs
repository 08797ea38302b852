//! Healthy calls succeed, unless they need what is broken.

use std::time::Duration;

use gristmill::RequestError;
use gristmill_testkit::internal::Action;

use super::Observed;
use crate::form::{Form, Lazy};
use crate::journal::Call;
use crate::scenario::{DEFAULT_TIMEOUT, Fault, FaultKind, RECOVERY, Traffic};

/// How a healthy call relates to the brief fault of its run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exposure {
    /// There is none, or the call does not need what it affects.
    Unaffected,
    /// The call meets slow commits, and its timeout is twice its latency or more. Or it has the default timeout in a
    /// deploy that leaves some members running.
    Delayed,
    /// The call needs what is broken, or is sent during the recovery from that.
    Affected,
    Recovered,
}

/// 99 % of the calls succeed beside a fault.
pub(super) fn isolation(observed: &Observed<'_>) -> Result<(), String> {
    check(observed, Exposure::Unaffected, 1)
}

/// No call fails because the database is slow, if it has the capacity and the latency fits the timeout twice.
pub(super) fn no_harm(observed: &Observed<'_>) -> Result<(), String> {
    check(observed, Exposure::Delayed, tolerated_percentage(observed))
}

/// The service is as before a fault, soon after its end.
pub(super) fn recovery(observed: &Observed<'_>) -> Result<(), String> {
    check(observed, Exposure::Recovered, tolerated_percentage(observed))
}

/// Once a flood has been detected, 95 % of its failures are `Overloaded`. A change in memory has run by then, so it
/// returns the error of its query instead.
pub(super) fn flood_is_shed(observed: &Observed<'_>) -> Result<(), String> {
    let faults = &observed.scenario.faults;
    let last_change = faults.iter().map(|it| if it.lasts() { it.period.start } else { it.period.end }).max();
    for (position, stream) in observed.scenario.streams().iter().enumerate() {
        let Some(fault) = stream.fault.filter(|fault| observed.exceeds_capacity(fault)) else { continue };
        let queries = fault.time_to_measure_queries();
        if queries > stream.traffic.timeout {
            continue;
        }
        let detected = last_change.map(|time| time + RECOVERY + queries);
        let is_shed = |error: &RequestError| match stream.traffic.form {
            Form::Miss(Lazy::MemoryChange) => error.to_string().contains("too many queries"),
            _ => *error == RequestError::Overloaded,
        };
        let calls = observed.calls_of(position).filter(|call| Some(call.sent) > detected);
        let errors = Vec::from_iter(calls.filter_map(Call::error));
        let others = Vec::from_iter(errors.iter().filter(|error| !is_shed(error)));
        if 20 * others.len() > errors.len() {
            return Err(format!("{} of {} failed calls were not shed: {}", others.len(), errors.len(), others[0]));
        }
    }
    Ok(())
}

/// Beside a fault that lasts, 1 % of the calls may fail, as in [`isolation`]. Otherwise none may.
fn tolerated_percentage(observed: &Observed<'_>) -> usize {
    usize::from(observed.scenario.faults.iter().any(Fault::lasts))
}

fn check(observed: &Observed<'_>, exposure: Exposure, tolerated_percentage: usize) -> Result<(), String> {
    for (stream, traffic) in observed.scenario.healthy.iter().enumerate() {
        let calls = observed.calls_of(stream).filter(|call| exposure_of(observed, *traffic, call.sent) == exposure);
        let errors = Vec::from_iter(calls.map(Call::error));
        let failures = Vec::from_iter(errors.iter().flatten());
        if failures.len() > (errors.len() * tolerated_percentage).div_ceil(100) {
            let Traffic { form, .. } = traffic;
            return Err(format!("{} of {} calls ({form:?}) fail: {}", failures.len(), errors.len(), failures[0]));
        }
    }
    Ok(())
}

fn exposure_of(observed: &Observed<'_>, traffic: Traffic, sent: Duration) -> Exposure {
    if observed.has_crash(sent..sent + traffic.timeout) {
        return Exposure::Affected;
    }
    let Some(fault) = observed.scenario.faults.iter().find(|fault| !fault.lasts()) else { return Exposure::Unaffected };
    let period = observed.period_of(fault);
    if sent >= period.end + RECOVERY {
        return Exposure::Recovered;
    }
    if sent + traffic.timeout < period.start {
        return Exposure::Unaffected;
    }
    let delay = match fault.kind {
        FaultKind::Flood(spike) if spike.form == traffic.form => return Exposure::Affected,
        FaultKind::Deploy(deploy) if deploy.action == Action::RestartAll => return Exposure::Affected,
        FaultKind::Deploy(_) if traffic.timeout >= DEFAULT_TIMEOUT => return Exposure::Delayed,
        FaultKind::Deploy(_) => return Exposure::Affected,
        // Whether a change of that method will commit shows only after it has run.
        FaultKind::LowCapacity(_) if traffic.form.round_trips() > 0 || traffic.form == Form::Hit(Lazy::Sender) => {
            return Exposure::Affected;
        }
        FaultKind::Stall if traffic.form.commits() => period.end - period.start,
        FaultKind::SlowCommits(delay) if traffic.form.commits() => delay.longest(),
        _ => return Exposure::Unaffected,
    };
    let has_capacity = !observed.scenario.faults.iter().any(|it| matches!(it.kind, FaultKind::Flood(_)));
    let fits = 2 * latency(observed, traffic, fault, delay) <= traffic.timeout;
    if has_capacity && fits { Exposure::Delayed } else { Exposure::Affected }
}

/// The time that a call would take without admission control, if commits are delayed by this.
fn latency(observed: &Observed<'_>, traffic: Traffic, fault: &Fault, delay: Duration) -> Duration {
    let speed = observed.scenario.speed;
    let burst = observed.scenario.time_of_bursts();
    let commit = match fault.kind {
        // The work that has accumulated needs a third of that time.
        FaultKind::Stall => return delay * 4 / 3 + speed.latency * traffic.form.round_trips() + burst,
        // It first waits for a connection.
        _ if speed.has_batches => 2 * delay,
        _ => delay,
    };
    (commit + speed.latency) * traffic.form.round_trips() + burst
}
