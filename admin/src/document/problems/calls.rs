//! Problems of durable calls and jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill::ClusterIdentity;
use gristmill::report::Level;
use gristmill::report::internal::{Backlog, Group, JOB, LARGE_BACKLOG, LONG_WAIT, Status, Summary};
use serde_json::json;

use super::obstacle::obstacle;
use super::problem::{About, Facts, Problem};
use super::symptom::Symptom;
use crate::document::calls::{error_text, status_name};
use crate::document::format::{count, duration};

/// A call that has failed this often is a problem, however recent it is.
const MAX_ATTEMPTS: u32 = 3;

/// The number of grains whose backlog is a problem of its own.
const MAX_BACKLOGS: usize = 3;

/// With a smaller share of its kind's waiting calls, a grain is not to blame for them.
const MIN_BACKLOG_SHARE: f64 = 0.25;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let Some(summary) = facts.calls.map(|calls| &calls.summary) else { return Vec::new() };
    let mut all = Vec::from_iter(by_kind(summary, Status::Refused).filter_map(|groups| dead_letters(&groups)));
    all.extend(by_kind(summary, Status::Failing).filter_map(|groups| failing(facts, &groups)));

    let backlogs = Vec::from_iter(summary.backlogs.iter().filter(|it| has_large_share(summary, it)).take(MAX_BACKLOGS));
    all.extend(by_kind(summary, Status::Waiting).filter_map(|groups| delayed(facts, &groups, &backlogs)));
    all.extend(backlogs.iter().map(|it| backlog(facts, it)));

    if !summary.groups.iter().any(|group| matches!(group.status(), Status::Waiting | Status::Failing)) {
        all.extend(uncounted(facts));
    }
    all
}

/// The groups of each kind, the largest first. Those that did not fit into the summary have an empty kind.
fn by_kind(summary: &Summary, status: Status) -> impl Iterator<Item = Vec<&Group>> {
    let mut kinds = BTreeMap::<&str, Vec<_>>::new();
    for group in summary.groups.iter().filter(|group| group.status() == status) {
        kinds.entry(&group.grain.kind).or_default().push(group);
    }
    kinds.into_values()
}

fn of_kind(level: Level, condition: &'static str, groups: &[&Group], noun: &str) -> Option<Problem> {
    let first = groups.first()?;
    let total = groups.iter().map(|group| group.count).sum();
    let status = status_name(first.status());
    let calls = count(total, noun);
    let problem = match &*first.grain.kind {
        "" => Problem::new(level, condition, About::Storage, format!("has {calls} of other kinds and methods"))
            .filter(json!({ "status": status })),
        kind => Problem::new(level, condition, About::Kind(kind), format!("has {calls}"))
            .see(Some(&first.grain))
            .filter(json!({ "status": status, "kind": kind })),
    };
    Some(problem.since(groups.iter().map(|group| group.since).min()))
}

fn dead_letters(groups: &[&Group]) -> Option<Problem> {
    let effect = format!("A dead letter does not run until it is retried. {}", main_error(groups)?);
    Some(of_kind(Level::Error, "dead_letters", groups, "dead letter")?.effect(effect))
}

fn failing(facts: &Facts<'_>, groups: &[&Group]) -> Option<Problem> {
    if !groups.iter().any(|group| group.attempts >= MAX_ATTEMPTS || Duration::from_millis(group.waited) >= LONG_WAIT) {
        return None;
    }

    let noun = if groups.iter().all(|group| group.is_job) { "failing job" } else { "failing durable call" };
    let attempts = count(groups.iter().map(|group| group.attempts).max()?.into(), "time");
    let retries = match groups {
        [only] if only.count == 1 => format!("It has failed {attempts}, and is retried with a backoff."),
        _ => format!("They have failed up to {attempts}, and are retried with a backoff."),
    };
    let error = main_error(groups)?;
    let grain = &groups.first()?.grain;
    let cause = obstacle(facts, grain).unwrap_or_default();
    let problem = of_kind(Level::Warning, "failing_calls", groups, noun)?
        .effect(format!("{retries} {error}{cause}"))
        .symptoms(groups.iter().map(|group| failures_of(group)))
        .explains(groups.iter().flat_map(|group| results_of_failures(group)))
        .explains(obstructed(facts, grain));
    Some(problem)
}

fn failures_of(group: &Group) -> Symptom {
    let grains = if group.count == 1 { Symptom::of_grain(&group.grain) } else { Symptom::of_kind(&group.grain.kind) };
    grains.method(&group.method).failing()
}

fn results_of_failures(group: &Group) -> [Symptom; 3] {
    let kind = Symptom::of_kind(&group.grain.kind);
    let grain = Symptom::of_grain(&group.grain);
    // A failed commit is recorded without a method, and a failed update under that of the wake-up.
    let commits = grain.clone().method("").failing();
    let others = if group.is_job { kind.clone().method(JOB) } else { grain.waiting() };
    // An overdue wake-up is counted in place of the job that fails.
    let attempts =
        if group.method == JOB { Symptom::of_grain(&group.grain).failing() } else { kind.method(&group.method) };
    [attempts, commits, others]
}

fn main_error(groups: &[&Group]) -> Option<String> {
    let first = groups.first()?;
    if first.grain.kind.is_empty() {
        return Some("The list has their errors.".into());
    }
    let which = if groups.len() == 1 { "The error" } else { "The most frequent error" };
    let error = error_text(first).filter(|_| !first.error.is_empty()).unwrap_or_else(|| "see the list".into());
    Some(format!("{which}, from {}: {error}", first.method))
}

fn has_large_share(summary: &Summary, backlog: &Backlog) -> bool {
    let groups =
        summary.groups.iter().filter(|it| it.status() == Status::Waiting && it.grain.kind == backlog.grain.kind);
    backlog.count as f64 >= MIN_BACKLOG_SHARE * groups.map(|group| group.count).sum::<u64>() as f64
}

fn backlog(facts: &Facts<'_>, backlog @ Backlog { grain, since, .. }: &Backlog) -> Problem {
    let trend = match backlog.change() {
        None => "The next count shows whether it shrinks.".into(),
        Some(0.0) => "It is not shrinking.".into(),
        Some(change @ ..0.0) => {
            let left = duration((backlog.count as f64 / -change * 1e3) as u64);
            format!("It is shrinking by {:.1} calls per second, and would be gone in {left}.", -change)
        }
        Some(change) => format!("It is growing by {change:.1} calls per second."),
    };
    let stuck = facts.running.iter().find(|it| it.call.grain == *grain && it.call.step.is_none() && !it.call.is_read);
    let cause = match stuck {
        Some(it) => format!(" The grain has been running {} for {}.", it.call.method, duration(it.call.milliseconds)),
        None => cause(facts, grain),
    };

    let text = count(backlog.count, "durable call");
    let age = duration(facts.view.at.saturating_sub(*since));
    Problem::new(Level::Warning, "backlog", About::Grain(grain), format!("has a backlog of {text}"))
        .since(*since)
        .effect(format!("The oldest has waited for {age}. {trend}{cause}"))
        .filter(json!({ "status": "waiting", "kind": grain.kind, "name": grain.identity }))
        .symptoms([Symptom::of_grain(grain).waiting()])
        .explains([Symptom::of_grain(grain).waiting()])
        .explains(obstructed(facts, grain))
}

fn delayed(facts: &Facts<'_>, groups: &[&Group], named: &[&Backlog]) -> Option<Problem> {
    let oldest = groups.iter().max_by_key(|group| group.waited)?;
    let is_unnamed = |grain: &ClusterIdentity| named.iter().all(|backlog| backlog.grain != *grain);
    let is_large = |it: &&Backlog| it.count >= LARGE_BACKLOG && it.grain.kind == oldest.grain.kind;
    let has_backlog = facts.calls?.summary.backlogs.iter().filter(is_large).any(|it| is_unnamed(&it.grain));
    if !(has_backlog || Duration::from_millis(oldest.waited) >= LONG_WAIT && is_unnamed(&oldest.grain)) {
        return None;
    }

    let age = duration(facts.view.at.saturating_sub(oldest.since));
    let cause = cause(facts, &oldest.grain);
    let effect = format!("The oldest has waited for {age}. No call is lost.{cause}");
    let problem = of_kind(Level::Warning, "delayed_calls", groups, "waiting durable call")?
        .effect(effect)
        .symptoms([Symptom::of_grain(&oldest.grain).method(&oldest.method).waiting()])
        .explains(groups.iter().map(|group| Symptom::of_kind(&group.grain.kind).method(&group.method).waiting()))
        .explains(obstructed(facts, &oldest.grain));
    Some(problem)
}

fn cause(facts: &Facts<'_>, grain: &ClusterIdentity) -> String {
    obstacle(facts, grain).unwrap_or_else(|| facts.storage_cause().into())
}

/// If the grain cannot run, the first problem that says so explains the others of its kind.
fn obstructed(facts: &Facts<'_>, grain: &ClusterIdentity) -> Option<Symptom> {
    obstacle(facts, grain).map(|_| Symptom::of_kind(&grain.kind))
}

/// The sweepers see the oldest call of each inbox even where the counts are deferred, or a member is too old to count.
fn uncounted(facts: &Facts<'_>) -> Option<Problem> {
    let (_, node) = facts.view.reports().max_by_key(|(_, node)| node.report.stored_calls_wait)?;
    let wait = node.report.stored_calls_wait;
    if Duration::from_millis(wait) <= LONG_WAIT {
        return None;
    }
    let since = node.report.at.saturating_sub(wait);
    if facts.calls?.at.is_some_and(|counted| Duration::from_millis(counted.saturating_sub(since)) >= LONG_WAIT) {
        // The calls have run since the sweeper saw them.
        return None;
    }

    let problem = Problem::new(Level::Warning, "delayed_calls", About::Storage, "has delayed durable calls")
        .since(since)
        .effect("No call is lost. They run once their grains can activate and the storage backend responds.")
        .filter(json!({ "status": "waiting" }))
        .symptoms([Symptom::of_cluster()]);
    Some(problem)
}
