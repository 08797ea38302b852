//! Problems of the calls that grains run: errors, stuck methods and hot grains.

use gristmill::report::Level;
use gristmill::report::internal::BETWEEN_STEPS;
use serde_json::json;

use super::problem::{About, Facts, Problem};
use super::symptom::Symptom;
use crate::document::activity::{Hot, Running, Version};
use crate::document::format::{ERROR_RATE_THRESHOLD, duration, error_rate, is_failing};
use crate::document::kinds::Kind;
use crate::view::{ClusterView, MINUTE};

/// A method that has run for this many milliseconds is stuck.
const STUCK_CALL: u64 = 30_000;

/// The same for a step of a job, which is meant for long work.
const STUCK_STEP: u64 = 10 * MINUTE;

/// A grain is hot if it gets this many calls per second, and [`HOT_SHARE`] of the calls to its kind.
const HOT_RATE: f64 = 100.0;

const HOT_SHARE: f64 = 0.75;

pub(super) fn failing_versions(facts: &Facts<'_>) -> Vec<Problem> {
    facts.versions.iter().filter_map(|version| failing_version(facts, version)).collect()
}

pub(super) fn stuck_methods(facts: &Facts<'_>) -> Vec<Problem> {
    facts.running.iter().filter_map(|running| stuck(facts, running)).collect()
}

pub(super) fn failing_kinds(facts: &Facts<'_>) -> Vec<Problem> {
    facts.kinds.iter().filter_map(|kind| failing_kind(facts, kind)).collect()
}

pub(super) fn hot_grains(facts: &Facts<'_>) -> Vec<Problem> {
    facts.hottest.iter().filter_map(|grain| hot(facts, grain)).collect()
}

/// One failing grain makes its member fail too, so a member is blamed only if its version sets it apart.
fn failing_version(facts: &Facts<'_>, version: &Version<'_>) -> Option<Problem> {
    if !is_failing(&version.served.calls) {
        return None;
    }
    let share = error_rate(&version.served.calls);
    let is_better = |it: &&Version<'_>| it.served.calls.total() > 0 && 10.0 * error_rate(&it.served.calls) < share;
    let other = facts.versions.iter().find(is_better)?;
    let (worst, worst_share) = *version.members.first()?;

    let is_own = |member: &str| version.members.iter().any(|(name, _)| *name == member);
    let failures = facts.kinds.iter().flat_map(|kind| &kind.failures);
    let failures = Vec::from_iter(failures.filter(|(member, it)| is_own(member) && facts.is_recent(member, it)));
    let last = failures.iter().max_by_key(|(_, it)| it.at);

    let text = format!("fails {:.0} % of the calls that it runs, with {}", worst_share * 100.0, named(version.name));
    let effect = format!(
        "Members with {} fail {:.0} % of their calls, compared with {:.0} % for {}. Roll it back, or drain them.{}",
        named(version.name),
        share * 100.0,
        error_rate(&other.served.calls) * 100.0,
        named(other.name),
        last.map(|(_, it)| format!(" Last error, from {}: {}", it.grain, it.text)).unwrap_or_default(),
    );
    let problem = Problem::new(Level::Error, "version_fails", About::Member(worst), text).effect(effect);
    let since = failures.iter().map(|(_, it)| it.since).min();
    Some(problem.since(since).see(last.map(|(_, it)| &it.grain)))
}

fn failing_kind(facts: &Facts<'_>, kind: &Kind<'_>) -> Option<Problem> {
    let view = facts.view;
    let about = About::Kind(kind.name);
    let recent = Vec::from_iter(kind.failures.iter().filter(|(node, it)| facts.is_recent(node, it)));
    let (problem, before) = match error_rate(&kind.calls) {
        share if share >= ERROR_RATE_THRESHOLD => {
            let text = format!("fails {:.0} % of its calls", share * 100.0);
            (Problem::new(Level::Error, "kind_fails", about, text), failing_since(view, kind.name))
        }
        _ if recent.is_empty() => return None,
        _ => (Problem::new(Level::Warning, "recent_errors", about, "has recent errors"), None),
    };

    let last = recent.first().map(|(node, last)| {
        let version = view.nodes.get(*node).map(|it| &*it.report.version).filter(|version| !version.is_empty());
        let version = version.map(|version| format!(" with version {version}")).unwrap_or_default();
        format!("Last error, from {}, seen by {node}{version}: {}", last.grain, last.text)
    });
    let last = last.unwrap_or_else(|| "Its callers get errors.".into());
    let effect = format!("{} {last}", facts.storage_cause());
    let since = recent.iter().map(|(_, it)| it.since).chain(before).min();
    let problem =
        problem.symptoms(recent.iter().map(|(_, it)| Symptom::of_grain(&it.grain).method(&it.method).failing()));
    Some(problem.since(since).effect(effect.trim_start()).see(recent.first().map(|(_, last)| &last.grain)))
}

fn stuck(facts: &Facts<'_>, running: &Running<'_>) -> Option<Problem> {
    let call = running.call;
    let problem = match &call.step {
        None if call.milliseconds >= STUCK_CALL => stuck_call(facts, running),
        Some(step) if call.milliseconds >= STUCK_STEP => stuck_job(running, step),
        _ => return None,
    };
    // A method that hangs in many grains has one cause.
    let symptom = Symptom::of_kind(&call.grain.kind).method(&call.method).waiting();
    Some(problem.since(running.since).symptoms([symptom.clone()]).explains([symptom]))
}

fn stuck_call(facts: &Facts<'_>, Running { call, member, .. }: &Running<'_>) -> Problem {
    let text = format!("has been running {} for {}", call.method, duration(call.milliseconds));
    let effect = format!(
        "{} Deactivating the grain aborts the method at its next await; if the method blocks its thread, restart \
         {member}.{}",
        if call.is_read { "It is a read, so other calls do not wait." } else { "Its other changes wait." },
        facts.storage_cause()
    );
    let grain = Symptom::of_grain(&call.grain);
    let blocked = if call.is_read { grain.method(&call.method) } else { grain };
    Problem::new(Level::Warning, "stuck", About::Grain(&call.grain), text).effect(effect).explains([blocked])
}

fn stuck_job(Running { call, member, .. }: &Running<'_>, step: &str) -> Problem {
    let place = if step == BETWEEN_STEPS { "outside the steps".into() } else { format!("in the step {step}") };
    let text = format!("has been {place} of its job {} for {}", call.method, duration(call.milliseconds));
    let effect = format!(
        "The job cannot continue until this code returns. Restarting {member} repeats it, and discarding the job \
         cancels it."
    );
    let filter = json!({ "job": true, "kind": call.grain.kind, "name": call.grain.identity, "method": call.method });
    Problem::new(Level::Warning, "stuck", About::Grain(&call.grain), text).effect(effect).filter(filter)
}

/// The only grain of a kind is meant to get all its calls.
fn hot(facts: &Facts<'_>, Hot { grain, member, per_second, share }: &Hot<'_>) -> Option<Problem> {
    let has_others = facts.kinds.iter().any(|kind| kind.name == grain.kind && kind.grains > 1);
    let is_hot = has_others && *per_second >= HOT_RATE && *share >= HOT_SHARE;
    if !is_hot {
        return None;
    }

    let text = format!("gets {per_second:.0} calls per second, {:.0} % of the calls to its kind", share * 100.0);
    let effect = format!(
        "It runs one change at a time, on {member}, so more members do not help. Find its callers, or split it."
    );
    Some(Problem::new(Level::Warning, "hot_grain", About::Grain(grain), text).effect(effect))
}

fn named(version: &str) -> String {
    if version.is_empty() { "no version".into() } else { format!("version {version}") }
}

/// Returns the first of a kind's failures that lies in its current run of minutes with a high error rate.
fn failing_since(view: &ClusterView, kind: &str) -> Option<u64> {
    let has_failed = |start: &u64| {
        let calls = view.minutes.get(start).and_then(|minute| minute.get(kind));
        calls.is_some_and(|calls| error_rate(calls) >= ERROR_RATE_THRESHOLD)
    };
    let current = view.at - view.at % MINUTE;
    let run = (0..view.at / MINUTE).rev().map(|minute| minute * MINUTE).take_while(has_failed).last();
    let first = view.reports().filter_map(|(_, node)| node.report.diagnostics.as_ref()?.failing_since.get(kind)).min();
    match first {
        Some(first) => Some(run.unwrap_or(current).max(*first)),
        None => run.map(|start| start + MINUTE),
    }
}
