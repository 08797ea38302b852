//! The plans that inject a fault at each turn, step and commit of a test.

use std::time::Duration;

use super::fault::{Action, Fault, FaultKind};
use super::injector::FaultSpace;
use super::plan::{Plan, PlannedFault, Point, PointKind};

const BRIEF: Duration = Duration::from_millis(200);

/// Long enough for the eviction of a member with a witness and the default timing.
const UNTIL_EVICTED: Duration = Duration::from_secs(6);

/// Where a fault is injected.
#[derive(Debug, Clone, Copy)]
enum Places {
    Each(PointKind),
    /// Each commit and end of a step, and the end of each turn that has no commit.
    EachEffect,
    /// The ends of the first three steps, for a fault that is expensive.
    FirstSteps,
}

/// Each pass injects one action. Those that find the most mistakes come first.
const PASSES: &[(Action, Places, Duration)] = &[
    (Action::Crash, Places::EachEffect, BRIEF),
    (Action::CrashAfterCommit, Places::Each(PointKind::Commit), BRIEF),
    (Action::CrashInRealTime, Places::FirstSteps, BRIEF),
    (Action::UpgradeAll, Places::EachEffect, Duration::ZERO),
    (Action::RollbackAll, Places::EachEffect, Duration::ZERO),
    (Action::RollingUpgrade, Places::EachEffect, Duration::ZERO),
    (Action::ResetConnections, Places::Each(PointKind::TurnEnd), Duration::ZERO),
    (Action::LateCommit, Places::Each(PointKind::Commit), BRIEF),
    (Action::Stall, Places::Each(PointKind::StepBegin), UNTIL_EVICTED),
    (Action::Restart, Places::Each(PointKind::StepBegin), Duration::ZERO),
];

pub(super) fn plans(space: &FaultSpace) -> Vec<Plan> {
    let mut plans = Vec::new();
    for &(action, places, duration) in PASSES {
        if space.actions.contains(&action) {
            plans.extend(places.select(&space.points).into_iter().map(|point| plan(action, point, duration)));
        }
    }
    plans
}

fn plan(action: Action, point: Point, duration: Duration) -> Plan {
    let at = |point, action| PlannedFault { point, delay: Duration::ZERO, fault: Fault::new(action, 0, duration) };
    let mut plan = Plan::default();
    if action.kind() == Some(FaultKind::Rollback) {
        plan.faults.push(at(Point::START, Action::RollingUpgrade));
    }
    plan.faults.push(at(point, action));
    plan
}

impl Places {
    fn select(self, points: &[Point]) -> Vec<Point> {
        let of_kind = |kind| points.iter().copied().filter(move |point| point.kind == kind);
        match self {
            Self::Each(kind) => of_kind(kind).collect(),
            Self::FirstSteps => of_kind(PointKind::StepEnd).take(3).collect(),
            Self::EachEffect => effects(points),
        }
    }
}

fn effects(mut points: &[Point]) -> Vec<Point> {
    let mut effects = Vec::new();
    while let [point, later @ ..] = points {
        let is_effect = match point.kind {
            PointKind::Commit | PointKind::StepEnd => true,
            PointKind::Start | PointKind::StepBegin => false,
            PointKind::TurnEnd => {
                let next = later.iter().find(|next| next.grain == point.grain);
                next.is_none_or(|next| next.kind != PointKind::Commit)
            }
        };
        if is_effect {
            effects.push(*point);
        }
        points = later;
    }
    effects
}
