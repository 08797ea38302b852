use std::collections::BTreeSet;

use gristmill::report::internal::Withdrawal;
use gristmill::report::{CallCounts, Level, NodeReport, Note, ReportError, Sighting, Subject, is_drained, kinds};
use gristmill::{Member, MemberStatus};
use serde::Serialize;
use serde_json::{Value, json};

use super::activity::served;
use super::format::{error_rate, time};
use super::storage::Storage;
use crate::view::{ClusterView, Node, Outage};

/// A rejoining member becomes a problem after this many milliseconds.
const REJOIN_TIMEOUT: u64 = 30_000;

/// A rejoining member is no longer listed after this many milliseconds.
const REJOIN_RETENTION: u64 = 600_000;

/// The displayed state of a node, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum NodeState {
    Suspect,
    /// The node did not respond to the last poll, but no member suspects it yet.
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
    pub(super) state: NodeState,
    pub(super) since: Option<u64>,
    pub(super) why: String,
    pub(super) node: Option<&'a Node>,
    pub(super) member: Option<&'a Member>,
}

/// Returns unhealthy nodes first, then sorts by name.
pub(super) fn all(view: &ClusterView) -> Vec<Row<'_>> {
    let sightings = view.sightings();
    let is_shown =
        |node: &Node| node.is_polled || (node.report.is_returning && view.at < node.polled_at + REJOIN_RETENTION);
    let nodes = view.nodes.iter().filter(|(_, node)| is_shown(node)).map(|(name, _)| &**name);
    let names: BTreeSet<_> = nodes.chain(sightings.keys().copied()).collect();
    let mut rows: Vec<_> = names.into_iter().map(|name| Row::new(view, name, sightings.get(name).copied())).collect();
    rows.sort_by_key(|row| (row.state, row.name.len()));
    rows
}

impl<'a> Row<'a> {
    fn new(view: &'a ClusterView, name: &'a str, sighting: Option<&'a Sighting>) -> Self {
        let node = view.nodes.get(name);
        let member = view.topology.members().iter().find(|it| it.address.as_str() == name);
        let state = state(view.at, node, member, sighting);
        let Cause { since, why } = cause(view, name, state, sighting).unwrap_or_default();
        let id = sighting.map(|it| &*it.id).or(node.map(|it| &*it.id)).unwrap_or_default();
        Self { name, id, state, since, why: view.with_names(&why), node, member }
    }

    pub(super) fn is_client(&self) -> bool {
        self.node.is_some_and(|node| node.is_client)
    }

    pub(super) fn hosts(&self) -> bool {
        self.member.is_some_and(|member| !is_drained(member))
    }

    pub(super) fn json(&self) -> Value {
        // Never show stale measurements as current.
        let node = self.node.filter(|node| node.is_polled && node.unresponsive.is_none());
        let mut calls = CallCounts::default();
        if let Some(node) = node {
            for of_kind in node.calls().values() {
                calls += of_kind;
            }
        }
        let pauses = node.map(|node| node.report.pauses).filter(|pauses| pauses.count > 0);
        let diagnostics = node.and_then(|node| node.diagnostics(self.name));
        let served = diagnostics.map(|it| it.diagnostics).filter(|it| it.has_metrics && !self.is_client()).map(served);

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
            "errors": node.map(|_| error_rate(&calls)),
            "served": served.map(|it| json!({ "calls": it.per_second, "errors": error_rate(&it.calls) })),
            "storage": Storage::of(diagnostics.into_iter()).as_ref().map(Storage::json),
            "pause": pauses.map(|pauses| json!({ "ms": pauses.last, "at": time(pauses.at) })),
        })
    }
}

/// Since when a node is in its state, and why.
#[derive(Default)]
struct Cause {
    since: Option<u64>,
    why: String,
}

impl Cause {
    fn at(since: u64, why: impl ToString) -> Self {
        Self { since: Some(since), why: why.to_string() }
    }
}

fn cause(view: &ClusterView, name: &str, state: NodeState, sighting: Option<&Sighting>) -> Option<Cause> {
    let node = view.nodes.get(name);
    let mut log = view.events.newest_first().map(|event| &event.note).filter(|note| note.about == name);
    let sighted = sighting.map(|it| Cause { since: it.since, why: it.why.clone() });

    match state {
        NodeState::Suspect => sighted,
        NodeState::Dead => match log.find(|note| note.level() == Level::Error) {
            Some(note) => Some(Cause::at(note.at, &note.why)),
            None => sighted,
        },
        NodeState::Silent => match &node?.unresponsive {
            Some(Outage { since, error }) => Some(Cause::at(*since, error)),
            None => Some(Cause::at(node?.polled_at, "it has not rejoined")),
        },
        NodeState::Draining | NodeState::Drained => {
            let Note { at, text, why, .. } = log.find(|note| note.subject() == Subject::Operators)?;
            let separator = if why.is_empty() { "" } else { ": " };
            Some(Cause::at(*at, format!("it {text}{separator}{why}")))
        }
        NodeState::Leaving | NodeState::Joining => None,
        NodeState::Up => node.map(cause_while_up),
    }
}

fn cause_while_up(node: &Node) -> Cause {
    if let Some(older_version) = &node.unresponsive {
        return Cause { since: None, why: older_version.error.to_string() };
    }
    match withdrawal(&node.report) {
        Some(it) => Cause::at(it.since, format!("it has withdrawn as member {}", it.address)),
        None => Cause::at(node.report.since, ""),
    }
}

pub(super) fn withdrawal(report: &NodeReport) -> Option<&Withdrawal> {
    report.diagnostics.as_ref()?.withdrawal.as_ref()
}

/// `member` is `None` unless the node is in the topology.
fn state(now: u64, node: Option<&Node>, member: Option<&Member>, sighting: Option<&Sighting>) -> NodeState {
    let outage = node.and_then(|node| node.unresponsive.as_ref());
    let is_silent = outage.is_some_and(|outage| matches!(outage.error, ReportError::Unanswered(_)));
    let is_client = node.is_some_and(|node| node.is_client);
    let is_overdue = node.is_some_and(|node| node.report.is_returning && now > node.polled_at + REJOIN_TIMEOUT);
    let report = node.map(|node| &node.report).filter(|report| report.is_returning);
    match (sighting.map(Sighting::status), member, report) {
        (Some(MemberStatus::Dead), ..) => NodeState::Dead,
        (Some(MemberStatus::Suspect), ..) => NodeState::Suspect,
        _ if is_silent && (member.is_some() || is_client) || is_overdue => NodeState::Silent,
        (.., Some(returning)) if returning.is_drained => NodeState::Joining,
        (.., Some(_)) => NodeState::Draining,
        (_, Some(member), _) if is_drained(member) => NodeState::Drained,
        (_, Some(_), _) => NodeState::Up,
        (Some(MemberStatus::Joining), ..) => NodeState::Joining,
        _ if is_client => NodeState::Up,
        _ => NodeState::Leaving,
    }
}
