//! What counts as a problem, and what follows from it.

use std::cmp::Reverse;

use gristmill::ClusterIdentity;
use gristmill::report::{Level, NodeReport};
use serde_json::{Value, json};

use super::kinds::{Kind, failing};
use super::members::{Row, State};
use super::words::{count, level, time};
use crate::survey::{MINUTE, Survey};

/// For so many milliseconds an error or a long pause is a problem.
const RECENT: u64 = 30_000;

/// The share of failed calls from which a kind is bad.
const FAILING: f64 = 0.01;

/// In milliseconds.
const LONG_PAUSE: u64 = 1_000;

/// Things that the headline names.
const NAMED: usize = 3;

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

/// The worst first.
pub(super) fn all<'a>(survey: &'a Survey, members: &[Row<'a>], kinds: &[Kind<'a>]) -> Vec<Problem<'a>> {
    let left = members.iter().filter(|row| row.state == State::Up && row.hosts()).count();
    let mut all: Vec<_> = members.iter().filter_map(|row| of_member(row, left)).collect();
    if !members.iter().any(Row::hosts) {
        let (text, effect) = (
            "sees no member that hosts grains".into(),
            "Each call fails. Start a member, or let one host again.".into(),
        );
        let since = survey.events.newest_first().next().map(|event| event.note.at);
        all.push(Problem {
            level: Level::Error,
            about: "member",
            who: &survey.seen_by,
            text,
            since,
            effect,
            see: None,
        });
    }
    all.extend(kinds.iter().filter_map(|kind| of_kind(survey, kind)));
    all.extend(survey.reports().flat_map(|(name, node)| in_report(survey, name, &node.report)));
    all.sort_by_key(|problem| Reverse(problem.level));
    all
}

pub(super) fn headline(problems: &[Problem<'_>], members: &[Row<'_>]) -> String {
    let planned = members.iter().filter_map(|row| match row.state {
        State::Draining => Some(format!("{} is being drained", row.name)),
        State::Drained => Some(format!("{} is drained", row.name)),
        _ => None,
    });
    let problems = sentence(problems.iter().map(|it| format!("{} {}", it.who, it.text)).collect(), "more problem");
    let problems = problems.unwrap_or_else(|| "All is well.".into());
    sentence(planned.collect(), "more member").into_iter().fold(problems, |first, second| format!("{first} {second}"))
}

fn sentence(mut parts: Vec<String>, more: &str) -> Option<String> {
    let last = if parts.len() > NAMED { count(parts.split_off(NAMED).len() as u64, more) } else { parts.pop()? };
    Some(if parts.is_empty() { format!("{last}.") } else { format!("{}, and {last}.", parts.join(", ")) })
}

fn of_member<'a>(row: &Row<'a>, left: usize) -> Option<Problem<'a>> {
    let (level, text, effect) = match row.state {
        State::Suspect | State::Silent if row.hosts() => {
            let effect = "Calls to its grains wait, or fail at their deadline. Once it is declared dead, they start on other members.";
            (Level::Error, "does not answer", effect.into())
        }
        State::Suspect | State::Silent => (Level::Warning, "does not answer", "It owns no grains.".into()),
        State::Dead => (
            Level::Warning,
            "is dead",
            format!("Its grains start elsewhere when they are called. Members that still host: {left}."),
        ),
        State::Draining | State::Leaving | State::Joining | State::Drained | State::Up => return None,
    };
    Some(Problem { level, about: "member", who: row.name, text: text.into(), since: row.since, effect, see: None })
}

fn of_kind<'a>(survey: &Survey, kind: &Kind<'a>) -> Option<Problem<'a>> {
    // By the clock of the node that tells.
    let now = |node: &str| survey.nodes.get(node).map_or(survey.at, |node| node.report.at);
    let recent = kind.failures.iter().filter(|(node, it)| it.outcome().is_failure() && now(node) < it.at + RECENT);
    let recent: Vec<_> = recent.map(|(_, failure)| *failure).collect();
    let (level, text, before) = match failing(&kind.calls) {
        share if share >= FAILING => {
            (Level::Error, format!("fails {:.0} % of its calls", share * 100.0), failing_since(survey, kind.name))
        }
        _ if recent.is_empty() => return None,
        _ => (Level::Warning, "has had errors".into(), None),
    };
    let effect = recent.first().map_or_else(
        || "Its callers get errors.".into(),
        |last| format!("The last error, of {}: {}", last.grain, last.text),
    );
    let (since, see) = (recent.iter().map(|it| it.since).chain(before).min(), recent.first().map(|last| &last.grain));
    Some(Problem { level, about: "kind", who: kind.name, text, since, effect, see })
}

/// The end of the first of the minutes up to now in which a kind has failed. Nodes keep only their last errors.
fn failing_since(survey: &Survey, kind: &str) -> Option<u64> {
    let has_failed = |end: &u64| {
        survey
            .minutes
            .get(&end.saturating_sub(MINUTE))
            .and_then(|it| it.get(kind))
            .is_some_and(|calls| failing(calls) >= FAILING)
    };
    (0..=survey.at / MINUTE).rev().map(|minute| minute * MINUTE).take_while(has_failed).last()
}

fn in_report<'a>(survey: &Survey, who: &'a str, report: &NodeReport) -> Vec<Problem<'a>> {
    // A problem with the words of a note began with that note.
    let noted = |text: &str| {
        survey.events.newest_first().map(|it| &it.note).find(|it| it.about == who && it.text == text).map(|it| it.at)
    };
    let mut all = Vec::new();
    let mut add = |level, text: &str, since: Option<u64>, effect: &str| {
        let since = since.or_else(|| noted(text));
        all.push(Problem { level, about: "member", who, text: text.into(), since, effect: effect.into(), see: None });
    };
    if let Some(why) = &report.isolated {
        add(Level::Error, "reaches no member", None, &format!("Its calls fail, while the others may be well: {why}."));
    }
    if !report.warnings.is_empty() {
        add(Level::Warning, "has a wrong setting or certificate", None, &report.warnings.join("; "));
    }
    if report.held > 0 {
        let effect = format!("{} cannot start, since other members may still run them.", count(report.held, "grain"));
        add(Level::Warning, "lets calls wait", None, &effect);
    }
    if report.stored_calls_wait > RECENT {
        let effect = "None is lost. They are handled when their grain can start and the storage answers.";
        add(Level::Warning, "sees stored calls wait", Some(report.at.saturating_sub(report.stored_calls_wait)), effect);
    }
    let pause = report.pauses;
    if pause.last >= LONG_PAUSE && report.at < pause.at + RECENT {
        let effect =
            "Its calls were late. Look for a limit of its processor time, or for code that blocks its threads.";
        add(Level::Warning, &format!("stood still for {:.1} s", pause.last as f64 / 1e3), Some(pause.at), effect);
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
