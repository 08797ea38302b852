//! Which faults may have affected a job.

use std::ops::Range;
use std::time::Duration;

use gristmill_testkit::internal::{Action, Event, Fault};

use crate::history::History;

/// The time after the end of a fault within which its evictions and restarts are over.
const RECOVERY: Duration = Duration::from_secs(15);

/// The faults that were active during a time, or from which the cluster was recovering.
pub(super) fn faults_during(history: &History, time: Range<Duration>) -> impl Iterator<Item = Fault> {
    history.events.iter().filter_map(move |event| {
        let Event::Fault(fault) = &event.value else { return None };
        let began = event.at.time;
        (began <= time.end && time.start < began + fault.duration + RECOVERY).then_some(*fault)
    })
}

/// Whether a fault can stop a member without a handover, or make it seem silent for ten seconds.
pub(super) const fn may_lose_runner(fault: Fault) -> bool {
    !matches!(
        fault.action,
        Action::Restart
            | Action::RollingRestart
            | Action::Canary
            | Action::RollingUpgrade
            | Action::RollingRollback
            | Action::FailedCommit
            | Action::UnacknowledgedCommit
            | Action::ResetConnections
            | Action::SlowDatabase
            | Action::ClockFast
            | Action::ClockSlow
    )
}
