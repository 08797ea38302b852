use std::collections::BTreeSet;

use gristmill::report::internal::Withdrawal;
use gristmill::report::{CallCounts, Level, NodeReport, Note, ReportError, Sighting, Subject, is_drained, kinds};
use gristmill::{Member, MemberStatus};
use serde::Serialize;
use serde_json::{Value, json};

use super::activity::served;
use super::format::{error_rate, time};
use super::storage::Storage;
use crate::view::{ClusterView, Node};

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
        let unresponsive = node.and_then(|node| node.unresponsive.as_ref());
        let last = |wanted: fn(&Note) -> bool| {
            view.events.newest_first().map(|event| &event.note).find(|note| note.about == name && wanted(note))
        };
        let sighted = || sighting.map(|it| (it.since, it.why.clone()));
        let (since, why) = match state {
            NodeState::Suspect => sighted(),
            NodeState::Dead => {
                last(|note| note.level() == Level::Error).map(|it| (Some(it.at), it.why.clone())).or_else(sighted)
            }
            NodeState::Silent => unresponsive
                .map(|(since, error)| (Some(*since), error.to_string()))
                .or_else(|| Some((Some(node?.polled_at), "it has not rejoined".into()))),
            NodeState::Draining | NodeState::Drained => {
                last(|note| note.subject() == Subject::Operators).map(|Note { at, text, why, .. }| {
                    (Some(*at), format!("it {text}{}{why}", if why.is_empty() { "" } else { ": " }))
                })
            }
            NodeState::Leaving | NodeState::Joining => None,
            NodeState::Up => match unresponsive {
                Some((_, older_version)) => Some((None, older_version.to_string())),
                None => node.map(|node| match withdrawal(&node.report) {
                    Some(it) => (Some(it.since), format!("it has withdrawn as member {}", it.address)),
                    None => (Some(node.report.since), String::new()),
                }),
            },
        }
        .unwrap_or_default();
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
        node.into_iter().flat_map(Node::calls).for_each(|(_, of_kind)| calls += &of_kind);
        let pauses = node.map(|node| node.report.pauses).filter(|pauses| pauses.count > 0);
        let diagnostics = node.and_then(|node| Some((self.name, &node.report, node.report.diagnostics.as_deref()?)));
        let served = diagnostics.filter(|(.., it)| it.has_metrics && !self.is_client()).map(|(.., it)| served(it));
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

pub(super) fn withdrawal(report: &NodeReport) -> Option<&Withdrawal> {
    report.diagnostics.as_ref()?.withdrawal.as_ref()
}

/// `member` is `None` unless the node is in the topology.
fn state(now: u64, node: Option<&Node>, member: Option<&Member>, sighting: Option<&Sighting>) -> NodeState {
    let is_silent = node.is_some_and(|node| matches!(node.unresponsive, Some((_, ReportError::Unanswered(_)))));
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
