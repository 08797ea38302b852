//! Problems of the calls that grains run: errors, stuck methods and hot grains.

use gristmill::report::{Failure, Level};

use super::problem::{About, Facts, Problem, RECENT_WINDOW};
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

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let versions = facts.versions.iter().filter_map(|version| failing_version(facts, version));
    let stuck = facts.running.iter().filter_map(|running| stuck(facts, running));
    let kinds = facts.kinds.iter().filter_map(|kind| failing_kind(facts, kind));
    let hot = facts.hottest.iter().filter_map(|grain| hot(facts, grain));
    versions.chain(stuck).chain(kinds).chain(hot).collect()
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
    let failures = Vec::from_iter(failures.filter(|(member, it)| is_own(member) && is_recent(facts.view, member, it)));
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
    let recent = Vec::from_iter(kind.failures.iter().filter(|(node, it)| is_recent(view, node, it)));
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
    Some(problem.since(since).effect(effect.trim_start()).see(recent.first().map(|(_, last)| &last.grain)))
}

fn stuck(facts: &Facts<'_>, Running { call, member, since }: &Running<'_>) -> Option<Problem> {
    let method = &call.method;
    let time = duration(call.milliseconds);
    let (text, effect) = match &call.step {
        None if call.milliseconds >= STUCK_CALL => (
            format!("has been running {method} for {time}"),
            format!(
                "{} Deactivating the grain aborts the method at its next await; if the method blocks \
                 its thread, restart {member}.{}",
                if call.is_read { "It is a read, so other calls do not wait." } else { "Its other changes wait." },
                facts.storage_cause()
            ),
        ),
        Some(step) if call.milliseconds >= STUCK_STEP => (
            format!("has been in the step {step} of its job {method} for {time}"),
            format!(
                "The job cannot continue until the step returns. Restarting {member} repeats the step, and discarding \
                 the job cancels it."
            ),
        ),
        _ => return None,
    };
    Some(Problem::new(Level::Warning, "stuck", About::Grain(&call.grain), text).since(*since).effect(effect))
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

/// Uses the clock of the reporting node.
fn is_recent(view: &ClusterView, node: &str, failure: &Failure) -> bool {
    let now = view.nodes.get(node).map_or(view.at, |node| node.report.at);
    failure.outcome().is_failure() && now < failure.at + RECENT_WINDOW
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
