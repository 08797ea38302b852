use std::collections::BTreeSet;

use gristmill::report::{CallCounts, Level, Note, ReportError, Sighting, Subject, is_drained, kinds};
use gristmill::{Member, MemberStatus};
use serde::Serialize;
use serde_json::{Value, json};

use super::words::time;
use crate::survey::{Node, Survey};

/// A member that has left in order to come back is a problem after so many milliseconds, and forgotten after so many.
const RETURNS_WITHIN: u64 = 30_000;
const MISSED_FOR: u64 = 600_000;

/// The most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Suspect,
    /// It did not answer the survey, and no member suspects it yet.
    Silent,
    Dead,
    Draining,
    Leaving,
    Joining,
    Drained,
    Up,
}

/// A member or a client.
pub(super) struct Row<'a> {
    pub(super) name: &'a str,
    id: &'a str,
    pub(super) state: State,
    pub(super) since: Option<u64>,
    pub(super) why: String,
    node: Option<&'a Node>,
    member: Option<&'a Member>,
}

/// Trouble first, then by name.
pub(super) fn all(survey: &Survey) -> Vec<Row<'_>> {
    let sightings = survey.sightings();
    let is_shown = |node: &Node| node.is_asked || (node.report.is_returning && survey.at < node.asked_at + MISSED_FOR);
    let nodes = survey.nodes.iter().filter(|(_, node)| is_shown(node)).map(|(name, _)| &**name);
    let names: BTreeSet<_> = nodes.chain(sightings.keys().copied()).collect();
    let mut rows: Vec<_> = names.into_iter().map(|name| Row::new(survey, name, sightings.get(name).copied())).collect();
    rows.sort_by_key(|row| (row.state, row.name.len()));
    rows
}

impl<'a> Row<'a> {
    fn new(survey: &'a Survey, name: &'a str, sighting: Option<&'a Sighting>) -> Self {
        let (node, member) =
            (survey.nodes.get(name), survey.topology.members().iter().find(|it| it.address.as_str() == name));
        let (state, silence) = (state(survey.at, node, member, sighting), node.and_then(|node| node.silence.as_ref()));
        let last = |wanted: fn(&Note) -> bool| {
            survey.events.newest_first().map(|event| &event.note).find(|note| note.about == name && wanted(note))
        };
        let sighted = || sighting.map(|it| (it.since, it.why.clone()));
        let (since, why) = match state {
            State::Suspect => sighted(),
            State::Dead => {
                last(|note| note.level() == Level::Error).map(|it| (Some(it.at), it.why.clone())).or_else(sighted)
            }
            State::Silent => silence
                .map(|(since, error)| (Some(*since), error.to_string()))
                .or_else(|| Some((Some(node?.asked_at), "it has not joined again".into()))),
            State::Draining | State::Drained => {
                last(|note| note.subject() == Subject::Operators).map(|Note { at, text, why, .. }| {
                    (Some(*at), format!("it {text}{}{why}", if why.is_empty() { "" } else { ": " }))
                })
            }
            State::Leaving | State::Joining => None,
            State::Up => match silence {
                Some((_, older_version)) => Some((None, older_version.to_string())),
                None => node.map(|node| (Some(node.report.since), String::new())),
            },
        }
        .unwrap_or_default();
        let id = sighting.map(|it| &*it.id).or(node.map(|it| &*it.id)).unwrap_or_default();
        Self { name, id, state, since, why: survey.with_names(&why), node, member }
    }

    pub(super) fn is_client(&self) -> bool {
        self.node.is_some_and(|node| node.is_client)
    }

    pub(super) fn hosts(&self) -> bool {
        self.member.is_some_and(|member| !is_drained(member))
    }

    pub(super) fn json(&self) -> Value {
        // Old figures are never shown as current.
        let node = self.node.filter(|node| node.is_asked && node.silence.is_none());
        let mut calls = CallCounts::default();
        node.into_iter().flat_map(Node::calls).for_each(|(_, of_kind)| calls += &of_kind);
        let pauses = node.map(|node| node.report.pauses).filter(|pauses| pauses.count > 0);
        json!({
            "id": self.id,
            "name": self.name,
            "state": self.state,
            "since": self.since.map(time),
            "why": self.why,
            "version": node.map(|node| &node.report.version),
            "kinds": self.member.into_iter().flat_map(kinds).collect::<Value>(),
            "grains": node.map(|node| node.report.grains.values().sum::<u64>()),
            "load": node.and_then(Node::load),
            "calls": node.and_then(Node::seconds).map(|seconds| calls.total() as f64 / seconds),
            "errors": node.map(|_| super::kinds::failing(&calls)),
            "pause": pauses.map(|pauses| json!({ "ms": pauses.last, "at": time(pauses.at) })),
        })
    }
}

/// `member` is none unless it is in the topology.
fn state(now: u64, node: Option<&Node>, member: Option<&Member>, sighting: Option<&Sighting>) -> State {
    let is_silent = node.is_some_and(|node| matches!(node.silence, Some((_, ReportError::Unanswered(_)))));
    let is_client = node.is_some_and(|node| node.is_client);
    let is_overdue = node.is_some_and(|node| node.report.is_returning && now > node.asked_at + RETURNS_WITHIN);
    let report = node.map(|node| &node.report).filter(|report| report.is_returning);
    match (sighting.map(Sighting::status), member, report) {
        (Some(MemberStatus::Dead), ..) => State::Dead,
        (Some(MemberStatus::Suspect), ..) => State::Suspect,
        _ if is_silent && (member.is_some() || is_client) || is_overdue => State::Silent,
        (.., Some(returning)) if returning.is_drained => State::Joining,
        (.., Some(_)) => State::Draining,
        (_, Some(member), _) if is_drained(member) => State::Drained,
        (_, Some(_), _) => State::Up,
        (Some(MemberStatus::Joining), ..) => State::Joining,
        _ if is_client => State::Up,
        _ => State::Leaving,
    }
}
