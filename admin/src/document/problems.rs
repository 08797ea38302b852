//! Detects problems and describes their impact.

use std::cmp::Reverse;

use gristmill::ClusterIdentity;
use gristmill::report::{Level, NodeReport};
use serde_json::{Value, json};

use super::format::{count, level, time};
use super::kinds::{Kind, error_rate};
use super::members::{NodeState, Row};
use crate::view::{ClusterView, MINUTE};

/// An error or a long pause counts as a problem for this many milliseconds.
const RECENT_WINDOW: u64 = 30_000;

/// The error rate at which a kind gets the level `bad`.
const ERROR_RATE_THRESHOLD: f64 = 0.01;

/// The shortest pause that counts as a problem, in milliseconds.
const LONG_PAUSE: u64 = 1_000;

/// The maximum number of problems, and of drained members, that the headline names.
const MAX_HEADLINE_ITEMS: usize = 3;

/// The texts of the event log entries that mark the start of a problem. They must match those that nodes write.
const ISOLATED_EVENT: &str = "reaches no member";
const HANDOVER_PENDING_EVENT: &str = "lets calls wait";

pub(super) struct Problem<'a> {
    pub(super) level: Level,
    /// `member` or `kind`.
    about: &'static str,
    who: &'a str,
    text: String,
    since: Option<u64>,
    effect: String,
    see: Option<&'a ClusterIdentity>,
}

/// Returns all problems, most severe first.
pub(super) fn all<'a>(view: &'a ClusterView, members: &[Row<'a>], kinds: &[Kind<'a>]) -> Vec<Problem<'a>> {
    let hosts = members.iter().filter(|row| row.state == NodeState::Up && row.hosts()).count();
    let mut all: Vec<_> = members.iter().filter_map(|row| member_problem(row, hosts)).collect();
    if !members.iter().any(Row::hosts) {
        let (text, effect) = (
            "finds no member that hosts grains".into(),
            "All calls fail. Start a member, or resume hosting on a drained one.".into(),
        );
        let since = view.events.newest_first().next().map(|event| event.note.at);
        all.push(Problem { level: Level::Error, about: "member", who: &view.seen_by, text, since, effect, see: None });
    }
    all.extend(kinds.iter().filter_map(|kind| kind_problem(view, kind)));
    all.extend(view.reports().flat_map(|(name, node)| reported_problems(view, name, &node.report)));
    all.sort_by_key(|problem| Reverse(problem.level));
    all
}

pub(super) fn headline(problems: &[Problem<'_>], members: &[Row<'_>]) -> String {
    let planned = members.iter().filter_map(|row| match row.state {
        NodeState::Draining => Some(format!("{} is being drained", row.name)),
        NodeState::Drained => Some(format!("{} is drained", row.name)),
        _ => None,
    });
    let problems = sentence(problems.iter().map(|it| format!("{} {}", it.who, it.text)).collect(), "more problem");
    let problems = problems.unwrap_or_else(|| "The cluster is healthy.".into());
    sentence(planned.collect(), "more member").into_iter().fold(problems, |first, second| format!("{first} {second}"))
}

fn sentence(mut parts: Vec<String>, more: &str) -> Option<String> {
    let last = if parts.len() > MAX_HEADLINE_ITEMS {
        count(parts.split_off(MAX_HEADLINE_ITEMS).len() as u64, more)
    } else {
        parts.pop()?
    };
    Some(if parts.is_empty() { format!("{last}.") } else { format!("{}, and {last}.", parts.join(", ")) })
}

fn member_problem<'a>(row: &Row<'a>, hosts: usize) -> Option<Problem<'a>> {
    let (level, text, effect) = match row.state {
        NodeState::Suspect | NodeState::Silent if row.hosts() => {
            let effect =
                "Calls to its grains wait or time out. Once it is declared dead, the grains activate on other members.";
            (Level::Error, "is not responding", effect.into())
        }
        NodeState::Suspect | NodeState::Silent => (Level::Warning, "is not responding", "It owns no grains.".into()),
        NodeState::Dead => (
            Level::Warning,
            "is dead",
            format!("Its grains activate on other members when called. Members still hosting: {hosts}."),
        ),
        NodeState::Draining | NodeState::Leaving | NodeState::Joining | NodeState::Drained | NodeState::Up => {
            return None;
        }
    };
    Some(Problem { level, about: "member", who: row.name, text: text.into(), since: row.since, effect, see: None })
}

fn kind_problem<'a>(view: &ClusterView, kind: &Kind<'a>) -> Option<Problem<'a>> {
    // Use the clock of the reporting node.
    let now = |node: &str| view.nodes.get(node).map_or(view.at, |node| node.report.at);
    let recent =
        kind.failures.iter().filter(|(node, it)| it.outcome().is_failure() && now(node) < it.at + RECENT_WINDOW);
    let recent: Vec<_> = recent.map(|(_, failure)| *failure).collect();
    let (level, text, before) = match error_rate(&kind.calls) {
        share if share >= ERROR_RATE_THRESHOLD => {
            (Level::Error, format!("fails {:.0} % of its calls", share * 100.0), failing_since(view, kind.name))
        }
        _ if recent.is_empty() => return None,
        _ => (Level::Warning, "has recent errors".into(), None),
    };
    let effect = recent.first().map_or_else(
        || "Its callers get errors.".into(),
        |last| format!("Last error, from {}: {}", last.grain, last.text),
    );
    let (since, see) = (recent.iter().map(|it| it.since).chain(before).min(), recent.first().map(|last| &last.grain));
    Some(Problem { level, about: "kind", who: kind.name, text, since, effect, see })
}

/// Returns the end of the first minute in a kind's current run of failing minutes. It uses the history, because nodes
/// keep only their most recent errors.
fn failing_since(view: &ClusterView, kind: &str) -> Option<u64> {
    let has_failed = |end: &u64| {
        view.minutes
            .get(&end.saturating_sub(MINUTE))
            .and_then(|it| it.get(kind))
            .is_some_and(|calls| error_rate(calls) >= ERROR_RATE_THRESHOLD)
    };
    (0..=view.at / MINUTE).rev().map(|minute| minute * MINUTE).take_while(has_failed).last()
}

fn reported_problems<'a>(view: &ClusterView, who: &'a str, report: &NodeReport) -> Vec<Problem<'a>> {
    let logged_at = |text: &str| {
        view.events.newest_first().map(|it| &it.note).find(|it| it.about == who && it.text == text).map(|it| it.at)
    };
    let mut all = Vec::new();
    let mut add = |level, text: &str, since: Option<u64>, effect: &str| {
        all.push(Problem { level, about: "member", who, text: text.into(), since, effect: effect.into(), see: None });
    };
    if let Some(why) = &report.isolated {
        let effect = format!("Its calls fail, but the rest of the cluster may be healthy: {why}.");
        add(Level::Error, "is isolated", logged_at(ISOLATED_EVENT), &effect);
    }
    if !report.warnings.is_empty() {
        add(Level::Warning, "has a configuration warning", None, &report.warnings.join("; "));
    }
    if report.held > 0 {
        let effect = format!("{} cannot activate until the previous owner has finished.", count(report.held, "grain"));
        add(Level::Warning, "is waiting for a grain handover", logged_at(HANDOVER_PENDING_EVENT), &effect);
    }
    if report.stored_calls_wait > RECENT_WINDOW {
        let effect = "No call is lost. They run once their grains can activate and the storage backend responds.";
        let since = report.at.saturating_sub(report.stored_calls_wait);
        add(Level::Warning, "has delayed durable calls", Some(since), effect);
    }
    let pause = report.pauses;
    if pause.last >= LONG_PAUSE && report.at < pause.at + RECENT_WINDOW {
        let effect = "Its calls were delayed. Check its CPU limit, and look for code that blocks its threads.";
        add(Level::Warning, &format!("stalled for {:.1} s", pause.last as f64 / 1e3), Some(pause.at), effect);
    }
    all
}

impl Problem<'_> {
    pub(super) fn json(&self) -> Value {
        json!({
            "level": level(self.level),
            "about": self.about,
            "who": self.who,
            "text": self.text,
            "since": self.since.map(time),
            "effect": self.effect,
            "see": self.see.map(|grain| json!({ "kind": grain.kind, "name": grain.identity })),
        })
    }
}
