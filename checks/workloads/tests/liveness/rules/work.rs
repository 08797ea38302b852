//! Background work progresses, and the database is neither idle nor busy without a reason.

use std::time::Duration;

use gristmill_testkit::internal::Action;

use super::Observed;
use crate::form::Form;
use crate::grains::DELAY;
use crate::scenario::{Behaviour, Fault, FaultKind, RECOVERY, SECOND, Scenario};

/// The operations of a member in a second without any work, for each row that the database could write, and for each
/// call.
const IDLE_OPERATIONS: u32 = 100;
const OPERATIONS_PER_ROW: u32 = 3;
const OPERATIONS_PER_CALL: f64 = 3.0;

/// A deletion reads each table of its grain.
const OPERATIONS_PER_DELETION: u32 = 12;

/// After a crash, the grain needs a new member, and then its wake-up has to be due.
const RESUMPTION: Duration = Duration::from_secs(20);

/// The healthy background work is done within the time of a recovery, counted from the end of a fault of commits.
pub(super) fn background_progress(observed: &Observed<'_>) -> Result<(), String> {
    let scenario = observed.scenario;
    for (stream, traffic) in scenario.healthy.iter().enumerate().filter(|(_, it)| it.form.sends_work()) {
        let delays = |kind| match kind {
            FaultKind::Flood(spike) => spike.form == traffic.form,
            FaultKind::Deploy(deploy) => deploy.action == Action::RestartAll,
            kind => matches!(kind, FaultKind::Stall | FaultKind::SlowCommits(_) | FaultKind::LowCapacity(_)),
        };
        let unblocked = scenario.faults.iter().filter(|fault| delays(fault.kind)).map(|fault| fault.period.end).max();
        let delay = if traffic.form == Form::Scheduled { DELAY } else { time_behind_batch(scenario) };
        for call in observed.calls_of(stream) {
            let Some(answer) = call.answer.as_ref().filter(|answer| answer.error.is_none()) else { continue };
            let mut due = answer.at.max(unblocked.unwrap_or_default()) + delay + RECOVERY;
            for crash in &observed.records.crashes {
                if (call.sent.saturating_sub(RESUMPTION)..due).contains(crash) {
                    due = due.max(*crash + RESUMPTION);
                }
            }
            if call.completed.unwrap_or(scenario.length) > due {
                return Err(format!(
                    "the work of a call ({:?}) at {:?} is not done by {due:?}",
                    traffic.form, call.sent
                ));
            }
        }
    }
    Ok(())
}

/// The jobs of a batch in the healthy queue have arrived first, and their first attempts get half of the rate.
fn time_behind_batch(scenario: &Scenario) -> Duration {
    let time = |fault: &Fault| match fault.kind {
        FaultKind::Batch { jobs, behaviour: Behaviour::Fail(_) } => {
            Some(2 * jobs * SECOND / scenario.queues.steps_per_second?)
        }
        _ => None,
    };
    scenario.faults.iter().filter_map(time).sum()
}

/// All members are ready by the end of a deploy's period. In a cold start, only a member that is late warms up.
pub(super) fn deploy_completes(observed: &Observed<'_>) -> Result<(), String> {
    let deployed = observed.records.deployed;
    // With a witness, a cluster forms at once. A seed first waits for a second.
    let together = if observed.scenario.has_witness { Duration::ZERO } else { SECOND / 2 };
    for fault in &observed.scenario.faults {
        let FaultKind::Deploy(deploy) = fault.kind else { continue };
        let warms_up = deploy.action == Action::RestartAll && deployed.is_some_and(|it| it.spread_of_starts > together);
        let due = fault.period.end + if warms_up { observed.scenario.warm_up } else { Duration::ZERO };
        if deployed.is_none_or(|it| it.at > due) {
            return Err(format!("{fault:?} completes as {deployed:?}"));
        }
    }
    Ok(())
}

/// A flood or an import keeps the database 80 % busy. A database with batches is idle during the round trip after each.
/// That matters most for an import, which has to keep its batches short. Members that measure the latency of
/// distant calls leave it idle for a few of them.
pub(super) fn capacity_is_used(observed: &Observed<'_>) -> Result<(), String> {
    /// The time for which the database is measured, at the end of a fault or of the run.
    const SECONDS: u64 = 8;
    const DISTANT: Duration = Duration::from_millis(200);

    let faults = observed.scenario.faults.iter();
    for fault in faults.filter(|fault| matches!(fault.kind, FaultKind::Flood(_) | FaultKind::Import { .. })) {
        // The period of a spike is only an upper bound.
        let period =
            if matches!(fault.kind, FaultKind::Flood(_)) { fault.period.clone() } else { observed.period_of(fault) };
        // The last items of an import cannot fill the database.
        let end = period.end.saturating_sub(2 * SECOND).min(observed.scenario.length).as_secs();
        let Some(start) = end.checked_sub(SECONDS).filter(|start| *start > period.start.as_secs() + 2) else {
            continue;
        };
        let busy: Duration = observed.usage[start as usize..end as usize].iter().map(|usage| usage.busy).sum();
        let percent = 100.0 * busy.as_secs_f64() / SECONDS as f64;
        let required = match fault.kind {
            _ if !observed.scenario.speed.has_batches => 80.0,
            FaultKind::Import { .. } => 50.0,
            _ => 70.0,
        };
        let round_trips = fault.traffic().map_or(0, |traffic| traffic.form.round_trips());
        let is_distant = observed.scenario.speed.latency * round_trips >= DISTANT;
        if percent < if is_distant { required - 10.0 } else { required } {
            return Err(format!("the database is {percent:.0} % busy from second {start} to {end}, while work waits"));
        }
    }
    Ok(())
}

/// Simulated time hides a loop of reads, so their number has a bound.
pub(super) fn no_spinning(observed: &Observed<'_>) -> Result<(), String> {
    let scenario = observed.scenario;
    let of_members = IDLE_OPERATIONS * scenario.members as u32 + OPERATIONS_PER_ROW * scenario.speed.rows_per_second;
    let of_calls: f64 = scenario.streams().iter().map(|stream| stream.traffic.per_second * OPERATIONS_PER_CALL).sum();
    let erased = |fault: &Fault| if let FaultKind::Erasure { grains } = fault.kind { grains } else { 0 };
    let of_erasures = OPERATIONS_PER_DELETION * scenario.faults.iter().map(erased).sum::<u32>();
    let mut seconds = observed.usage.iter().enumerate();
    match seconds.find(|(_, usage)| usage.operations > of_members + of_erasures + of_calls as u32) {
        Some((second, usage)) => Err(format!("the database gets {} operations in second {second}", usage.operations)),
        None => Ok(()),
    }
}
