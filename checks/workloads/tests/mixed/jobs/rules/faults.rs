//! Which faults may have affected a job.

use gristmill_testkit::internal::{Action, Fault};

/// Whether a fault leaves the membership alone, and so affects only the grains of its own member.
pub(super) const fn is_local(fault: Fault) -> bool {
    matches!(fault.action, Action::ClockAhead | Action::ClockBehind | Action::LateCommit)
}

/// Whether a fault can stop a member without a handover, or make it seem silent for ten seconds.
pub(super) const fn may_lose_runner(fault: Fault) -> bool {
    !matches!(
        fault.action,
        Action::Restart
            | Action::RollingRestart
            | Action::Surge
            | Action::SurgeUpgrade
            | Action::ScaleOut
            | Action::Canary
            | Action::RollingUpgrade
            | Action::RollingRollback
            | Action::FailedCommit
            | Action::UnacknowledgedCommit
            | Action::ResetConnections
            | Action::SlowDatabase
            | Action::LimitedDatabase
            | Action::ClockFast
            | Action::ClockSlow
    )
}
