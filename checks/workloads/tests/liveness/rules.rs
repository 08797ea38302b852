//! The rules. They judge by what callers and operators have seen, and by the faults that were injected.

mod beginnings;
mod calls;
mod reports;
mod tenants;
mod work;

use std::ops::Range;
use std::time::Duration;

use crate::database::{QUERY_CONNECTIONS, Usage};
use crate::journal::{Call, Records};
use crate::scenario::{DEFAULT_TIMEOUT, Fault, FaultKind, NEVER, RECOVERY, Scenario};

type Rule = fn(&Observed<'_>) -> Result<(), String>;

const RULES: &[(&str, Rule)] = &[
    ("crashes_are_bounded", tenants::crashes_are_bounded),
    ("batch_runs_or_is_reported", tenants::batch_runs_or_is_reported),
    ("erasure_completes", beginnings::erasure_completes),
    ("abandoned_rooms_stop_no_deploy", beginnings::abandoned_rooms_stop_no_deploy),
    ("bad_version_stops_its_rollout", beginnings::bad_version_stops_its_rollout),
    ("recovery", calls::recovery),
    ("no_harm", calls::no_harm),
    ("isolation", calls::isolation),
    ("flood_is_shed", calls::flood_is_shed),
    ("background_progress", work::background_progress),
    ("deploy_completes", work::deploy_completes),
    ("capacity_is_used", work::capacity_is_used),
    ("no_spinning", work::no_spinning),
    ("problem_has_a_cause", reports::problem_has_a_cause),
    ("cause_is_reported", reports::cause_is_reported),
];

pub(crate) struct Observed<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) records: Records,
    /// For each second.
    pub(crate) usage: Vec<Usage>,
}

/// `GRISTMILL_RULE` selects a single rule.
pub(crate) fn first_violation(observed: &Observed<'_>) -> Option<(&'static str, String)> {
    let only = std::env::var("GRISTMILL_RULE").ok().filter(|name| !name.is_empty());
    if let Some(only) = &only {
        assert!(RULES.iter().any(|(name, _)| name == only), "GRISTMILL_RULE: no rule is named {only}");
    }
    let mut rules = RULES.iter().filter(|(name, _)| only.as_ref().is_none_or(|only| only == name));
    rules.find_map(|(name, rule)| Some((*name, rule(observed).err()?)))
}

impl Observed<'_> {
    fn calls_of(&self, stream: usize) -> impl Iterator<Item = &Call> {
        self.records.calls.iter().filter(move |call| call.stream == stream)
    }

    /// When a fault was in effect.
    fn period_of(&self, fault: &Fault) -> Range<Duration> {
        let Range { start, end } = fault.period;
        match fault.kind {
            FaultKind::Import { items, .. } => {
                let done = &self.records.imported;
                let last = done.values().max().filter(|_| done.len() == items as usize);
                start..last.copied().unwrap_or(NEVER)
            }
            // A spike of calls with a long timeout is served, with the two thirds that healthy calls leave.
            FaultKind::Flood(traffic) if !fault.lasts() && traffic.timeout > DEFAULT_TIMEOUT => {
                let rows = traffic.per_second * (end - start).as_secs_f64() * f64::from(traffic.form.rows());
                start..start + self.scenario.speed.row_time().mul_f64(1.5 * rows)
            }
            _ => start..end,
        }
    }

    /// Whether a job has killed its process during this time, or within a recovery before it.
    fn has_crash(&self, during: Range<Duration>) -> bool {
        self.records.crashes.iter().any(|crash| *crash <= during.end && during.start < *crash + RECOVERY)
    }

    /// Whether a fault asks more of the database than it can do.
    fn exceeds_capacity(&self, fault: &Fault) -> bool {
        match fault.kind {
            FaultKind::Flood(_) | FaultKind::Import { .. } | FaultKind::LowCapacity(_) => true,
            FaultKind::Erasure { .. } => true,
            FaultKind::SlowQueries { time, traffic } => {
                let queries = traffic.per_second * f64::from(traffic.form.queries());
                queries * time.as_secs_f64() > (QUERY_CONNECTIONS * self.scenario.members) as f64
            }
            FaultKind::Stall | FaultKind::SlowCommits(_) | FaultKind::Deploy(_) | FaultKind::BrokenRooms(_) => false,
            FaultKind::LockedTable(_) | FaultKind::LockedRows(_) | FaultKind::Batch { .. } => false,
        }
    }
}
