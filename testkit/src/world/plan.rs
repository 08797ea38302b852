//! What determines a run, and its text in `GRISTMILL_REPLAY`.
//!
//! A fault is tied to an event of a grain and not to a time, so that it keeps its place when shrinking removes an
//! earlier fault. The text is the seed, and then for each fault `/ACTION.MEMBER.PEER.MS@POINT.GRAIN.NUMBER.MS`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::fault::{Action, Fault};

/// A seed and faults. Equal plans give equal runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub(super) seed: u64,
    pub(super) faults: Vec<PlannedFault>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PlannedFault {
    pub(super) point: Point,
    pub(super) delay: Duration,
    /// Its members are counted from the member that reaches the point.
    pub(super) fault: Fault,
}

/// An injection point, such as the third commit of a grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Point {
    pub(super) kind: PointKind,
    /// A hash of the grain's identity; `None` to count the events of all grains.
    pub(super) grain: Option<u16>,
    pub(super) number: u32,
}

/// A point, and the time at which a run has reached it.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReachedPoint {
    pub(super) point: Point,
    pub(super) at: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PointKind {
    /// The cluster has formed, and `World::start` is about to return.
    Start,
    TurnBegin,
    TurnEnd,
    StepBegin,
    StepEnd,
    /// A commit was sent, and has not reached the database.
    Commit,
    /// The future of `World::may_crash` is about to continue, or has begun to wait.
    Caller,
}

impl Plan {
    /// A plan without faults.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { seed, faults: Vec::new() }
    }

    /// The actions of its faults.
    #[must_use]
    pub fn actions(&self) -> Vec<Action> {
        self.faults.iter().map(|planned| planned.fault.action).collect()
    }
}

impl Point {
    pub(super) const START: Self = Self { kind: PointKind::Start, grain: None, number: 0 };
}

impl PointKind {
    const ALL: [Self; 7] =
        [Self::Start, Self::TurnBegin, Self::TurnEnd, Self::StepBegin, Self::StepEnd, Self::Commit, Self::Caller];

    /// Whether the random faults of the cluster use it. Most turns end at the time at which they begin.
    pub(super) const fn is_random(self) -> bool {
        !matches!(self, Self::TurnBegin | Self::Caller)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::TurnBegin => "turn-begin",
            Self::TurnEnd => "turn-end",
            Self::StepBegin => "step-begin",
            Self::StepEnd => "step-end",
            Self::Commit => "commit",
            Self::Caller => "caller",
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.seed)?;
        for PlannedFault { point, delay, fault } in &self.faults {
            let grain = point.grain.map_or_else(|| "any".into(), |grain| format!("{grain:x}"));
            write!(f, "/{}.{}.{}.{}", fault.action.name(), fault.member, fault.peer, fault.duration.as_millis())?;
            write!(f, "@{}.{grain}.{}.{}", point.kind.name(), point.number, delay.as_millis())?;
        }
        Ok(())
    }
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.trim().split('/');
        let seed = parts.next().unwrap_or_default();
        let seed = seed.parse().map_err(|_| format!("`{seed}` is not a seed"))?;
        let faults = parts.map(|part| parse_fault(part).ok_or_else(|| format!("`{part}` is not a fault")));
        Ok(Self { seed, faults: faults.collect::<Result<_, _>>()? })
    }
}

fn parse_fault(text: &str) -> Option<PlannedFault> {
    let fields: Vec<_> = text.split(['.', '@']).collect();
    let [action, member, peer, duration, kind, grain, number, delay] = fields.try_into().ok()?;
    let milliseconds = |text: &str| text.parse::<u32>().ok().map(|time| Duration::from_millis(time.into()));
    let fault = Fault {
        action: *Action::ALL.iter().find(|known| known.name() == action)?,
        member: member.parse::<u16>().ok()?.into(),
        peer: peer.parse::<u16>().ok()?.into(),
        duration: milliseconds(duration)?,
    };
    let point = Point {
        kind: PointKind::ALL.into_iter().find(|known| known.name() == kind)?,
        grain: if grain == "any" { None } else { Some(u16::from_str_radix(grain, 16).ok()?) },
        number: number.parse().ok()?,
    };
    Some(PlannedFault { point, delay: milliseconds(delay)?, fault })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_a_plan_round_trips() {
        let mut plan = Plan::new(u64::MAX);
        for (action, kind) in Action::ALL.iter().zip(PointKind::ALL.into_iter().cycle()) {
            let fault = Fault { action: *action, member: 1, peer: 2, duration: Duration::from_millis(300) };
            let point = Point { kind, grain: (kind != PointKind::Start).then_some(0xbeef), number: 4 };
            plan.faults.push(PlannedFault { point, delay: Duration::from_millis(5), fault });
        }
        assert_eq!(plan.to_string().parse(), Ok(plan));
    }

    #[test]
    fn truncated_text_is_rejected() {
        assert_eq!("7/crash.0.0.500@commit".parse::<Plan>(), Err("`crash.0.0.500@commit` is not a fault".into()));
        assert_eq!("crash".parse::<Plan>(), Err("`crash` is not a seed".into()));
    }
}
