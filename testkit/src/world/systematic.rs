//! The plans that inject a fault at each turn, step and commit of a test.
//!
//! A commit adds about four runs, and each wait in `may_crash` two short ones. Up to three runs also wait for the real
//! clock's next second, to expose a job that reads it.
//!
//! `long_faults` adds a run for each commit, in which its grain cannot commit for two minutes. That takes a few real
//! seconds. `surges` and `crashing_version` each add a run for each turn or commit.
//!
//! The random plans use these options too. Half of the seeds get a deploy of `surges`. If it replaces all members, the
//! new one starts within 3 s of their shutdown.

use std::time::Duration;

use super::fault::{Action, Fault, MAX_LONG_FAULT, MAX_UPTIME};
use super::plan::{Plan, PlannedFault, Point, PointKind, ReachedPoint};

const BRIEF: Duration = Duration::from_millis(200);

/// Long enough for the eviction of a member with a witness and the default timing.
const UNTIL_EVICTED: Duration = Duration::from_secs(6);

/// A turn or step that takes less has only read from the database, or has made one call.
const MIN_INTERRUPTED_WORK: Duration = Duration::from_millis(10);

/// The passes that find the most mistakes come first.
pub(super) const PASSES: &[Pass] = &[
    Pass::new(Action::CallerCrash, Selection::Each(PointKind::Caller), Duration::ZERO),
    Pass::new(Action::Crash, Selection::EachEffect, BRIEF),
    Pass::new(Action::CrashAfterCommit, Selection::Each(PointKind::Commit), BRIEF),
    Pass::new(Action::Crash, Selection::DuringWork, BRIEF),
    Pass::new(Action::CrashInRealTime, Selection::FirstSteps, BRIEF),
    Pass::new(Action::UpgradeAll, Selection::EachEffect, Duration::ZERO),
    Pass::new(Action::RollingUpgrade, Selection::EachEffect, Duration::ZERO),
    Pass::new(Action::ResetConnections, Selection::Each(PointKind::TurnEnd), Duration::ZERO),
    Pass::new(Action::LateCommit, Selection::Each(PointKind::Commit), BRIEF),
    Pass::new(Action::Stall, Selection::Each(PointKind::StepBegin), UNTIL_EVICTED),
    Pass::new(Action::Restart, Selection::Each(PointKind::StepBegin), Duration::ZERO),
    Pass::new(Action::Surge, Selection::EachEffect, Duration::ZERO),
    Pass::new(Action::CrashLoop, Selection::EachEffect, MAX_UPTIME),
];

/// The next version may have other commits and steps.
pub(super) const PASSES_AFTER_UPGRADE: &[Pass] = &[
    Pass::new(Action::RollbackAll, Selection::EachEffect, Duration::ZERO),
    Pass::new(Action::Crash, Selection::EachEffect, BRIEF),
    Pass::new(Action::CrashAfterCommit, Selection::Each(PointKind::Commit), BRIEF),
];

/// One grain falls behind while the timeouts of the others expire. After a fault that stops all grains, the late work
/// would race with those timeouts, and often win.
pub(super) const LONG_PASSES: &[Pass] =
    &[Pass::new(Action::GrainOutage, Selection::Each(PointKind::Commit), MAX_LONG_FAULT)];

/// These replace the crashes and the rollbacks of all members at once, in a test that has only rolling restarts.
pub(super) const ROLLING_PASSES: &[Pass] = &[Pass::new(Action::Restart, Selection::EachEffect, Duration::ZERO)];
pub(super) const ROLLING_PASSES_AFTER_UPGRADE: &[Pass] =
    &[Pass::new(Action::RollingRollback, Selection::EachEffect, Duration::ZERO)];

/// One run for each selected point, with the same fault.
#[derive(Debug)]
pub(super) struct Pass {
    pub(super) fault: Fault,
    selection: Selection,
}

#[derive(Debug, Clone, Copy)]
enum Selection {
    Each(PointKind),
    /// Each commit and end of a step, and the end of each turn that has no commit.
    EachEffect,
    /// After one and two thirds of each turn and step that waits, which may be between two of its requests.
    DuringWork,
    /// The ends of the first three steps, for a fault that is expensive.
    FirstSteps,
}

/// The plan in which the next version handles all calls of the test.
pub(super) fn upgrade() -> Plan {
    let fault = Fault::new(Action::RollingUpgrade, 0, Duration::ZERO);
    Plan { seed: 0, faults: vec![PlannedFault { point: Point::START, delay: Duration::ZERO, fault }] }
}

impl Pass {
    const fn new(action: Action, selection: Selection, duration: Duration) -> Self {
        Self { fault: Fault::new(action, 0, duration), selection }
    }

    /// The fault of each run, given the points of a run without it.
    pub(super) fn faults(&self, mut points: &[ReachedPoint]) -> Vec<PlannedFault> {
        let mut faults = Vec::new();
        while let [reached, later @ ..] = points {
            for delay in self.selection.delays(reached, later) {
                faults.push(PlannedFault { point: reached.point, delay, fault: self.fault });
            }
            points = later;
        }
        if matches!(self.selection, Selection::FirstSteps) {
            faults.truncate(3);
        }
        faults
    }
}

impl Selection {
    /// The times after a point at which a fault is injected.
    fn delays(self, reached: &ReachedPoint, later: &[ReachedPoint]) -> Vec<Duration> {
        let kind = reached.point.kind;
        let mut of_grain = later.iter().filter(|next| next.point.grain == reached.point.grain);
        let is_included = match (self, kind) {
            (Self::DuringWork, _) => return delays_during_work(reached, of_grain),
            (Self::Each(wanted), _) => kind == wanted,
            (Self::FirstSteps, _) => kind == PointKind::StepEnd,
            (Self::EachEffect, PointKind::TurnEnd) => {
                of_grain.next().is_none_or(|it| it.point.kind != PointKind::Commit)
            }
            (Self::EachEffect, _) => matches!(kind, PointKind::Commit | PointKind::StepEnd),
        };
        if is_included { vec![Duration::ZERO] } else { Vec::new() }
    }
}

fn delays_during_work<'a>(begin: &ReachedPoint, mut later: impl Iterator<Item = &'a ReachedPoint>) -> Vec<Duration> {
    let end = match begin.point.kind {
        PointKind::TurnBegin => later.find(|next| next.point.kind == PointKind::TurnEnd),
        PointKind::StepBegin => later.find(|next| next.point.kind == PointKind::StepEnd),
        _ => None,
    };
    let duration = end.map_or(Duration::ZERO, |end| end.at - begin.at);
    if duration < MIN_INTERRUPTED_WORK {
        return Vec::new();
    }
    // The text of a plan has whole milliseconds.
    let third = Duration::from_millis(duration.as_millis() as u64 / 3);
    vec![third, 2 * third]
}
