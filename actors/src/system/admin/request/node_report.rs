use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::MemberStatus;
use gristmill_core::departure::Next;
use gristmill_core::membership::{Evidence, SuspicionOutcome};
use gristmill_messages::MemberId;
use prost::Message;

use super::diagnostics::Diagnostics;
use crate::call::reserved::is_reserved_kind;
use crate::node::context::ClusterContext;
use crate::node::{MemberInfo, Node, PlacementMessage, Role};
use crate::runtime::clock::milliseconds;
use crate::runtime::environment::{is_simulated, random};
use crate::runtime::sync::lock;
use crate::system::admin::health::warnings;
use crate::telemetry::statistics::{CallCounts, Failure, Minute, Note, Pauses, time_of_day};

/// The maximum number of failures in a report, and likewise of rejections.
const MAX_FAILURES: usize = 20;

/// Report options: the history that a [`NodeReport`] includes. By default it has neither event log entries nor
/// per-minute statistics.
#[doc(alias = "report options")]
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Wanted {
    #[prost(message, optional, tag = "1")]
    after_note: Option<u64>,
    #[prost(message, optional, tag = "2")]
    from_minute: Option<u64>,
    #[prost(bool, tag = "3")]
    diagnostics: bool,
}

/// A snapshot of a member or a client.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct NodeReport {
    /// A random id that stays the same for as long as the counters and the event log continue, even across a rejoin.
    #[prost(uint64, tag = "1")]
    pub run: u64,
    /// When the report was created.
    #[prost(uint64, tag = "2")]
    pub at: u64,
    /// When the node began to join under its current id.
    #[prost(uint64, tag = "3")]
    pub since: u64,
    /// The [version of the program](crate::ClusterConfigBuilder::version).
    #[prost(string, tag = "4")]
    pub version: String,
    /// Whether the node is leaving in order to rejoin, for a drain or to resume hosting.
    #[prost(bool, tag = "5")]
    pub is_returning: bool,
    /// Whether an operator has drained the node, so that it hosts nothing.
    #[prost(bool, tag = "6")]
    pub is_drained: bool,
    /// The reason that the node cannot reach any member, if it is isolated.
    #[prost(string, optional, tag = "7")]
    pub isolated: Option<String>,
    /// See [`Health::warnings`](crate::Health::warnings).
    #[prost(string, repeated, tag = "8")]
    pub warnings: Vec<String>,
    /// The number of activations, by kind.
    #[prost(btree_map = "string, uint64", tag = "9")]
    pub grains: BTreeMap<String, u64>,
    /// The number of grains whose calls are held here during a handover, because another member may still run them.
    #[prost(uint64, tag = "10")]
    pub held: u64,
    /// The [metric of the same name](crate::MetricsSnapshot::stored_calls_wait), in milliseconds.
    #[prost(uint64, tag = "11")]
    pub stored_calls_wait: u64,
    /// The total busy time of the runtime's worker threads in milliseconds, averaged over the workers.
    #[prost(uint64, tag = "12")]
    pub busy: u64,
    /// The stalls of the process.
    #[prost(message, required, tag = "13")]
    pub pauses: Pauses,
    /// The calls that the node has made, by kind. `(unknown)` covers the kinds that no member hosts.
    #[prost(btree_map = "string, message", tag = "14")]
    pub calls: BTreeMap<String, CallCounts>,
    /// The same for each minute of the last hour that had calls, if [requested](Wanted::minutes_from).
    #[prost(message, repeated, tag = "15")]
    pub minutes: Vec<Minute>,
    /// The latest errors of the node's grains, and of its calls that no grain answered. Newest first.
    #[prost(message, repeated, tag = "16")]
    pub failures: Vec<Failure>,
    /// Up to the last 1,000 event log entries, if [requested](Wanted::notes_after). Oldest first.
    #[prost(message, repeated, tag = "17")]
    pub notes: Vec<Note>,
    /// The members that the node considers joining, leaving, suspect or dead.
    #[prost(message, repeated, tag = "18")]
    pub sightings: Vec<Sighting>,
    #[prost(string, repeated, tag = "19")]
    clients: Vec<String>,
    /// The number of grains that were stopped forcibly in the last drain.
    #[prost(uint64, tag = "20")]
    pub cut_off: u64,
    /// `None` unless requested, and from older versions.
    #[doc(hidden)]
    #[prost(message, optional, boxed, tag = "21")]
    pub diagnostics: Option<Box<Diagnostics>>,
}

/// One member's observation of another member whose status is not `Up`.
#[doc(alias = "observation")]
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Sighting {
    /// A [`MemberId`] as text.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The member's address.
    #[prost(string, tag = "2")]
    pub address: String,
    #[prost(string, tag = "3")]
    status: String,
    /// When the member was first suspected, if it was.
    #[prost(uint64, optional, tag = "4")]
    pub since: Option<u64>,
    /// The first accusation against the member, or the reason that it was declared dead.
    #[prost(string, tag = "5")]
    pub why: String,
}

impl Wanted {
    /// Includes the event log entries after this [number](Note::number); 0 for all.
    #[must_use]
    pub const fn notes_after(self, number: u64) -> Self {
        Self { after_note: Some(number), ..self }
    }

    /// Includes the minutes that began at or after this time; 0 for all. The last one may be incomplete.
    #[must_use]
    pub const fn minutes_from(self, time: u64) -> Self {
        Self { from_minute: Some(time), ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn diagnostics(self) -> Self {
        Self { diagnostics: true, ..self }
    }
}

impl Sighting {
    /// `Joining`, `Leaving`, `Suspect` or `Dead`.
    #[must_use]
    pub fn status(&self) -> MemberStatus {
        match &*self.status {
            "joining" => MemberStatus::Joining,
            "leaving" => MemberStatus::Leaving,
            "dead" => MemberStatus::Dead,
            _ => MemberStatus::Suspect,
        }
    }
}

impl NodeReport {
    /// The clients that are connected to the node. Each client is connected to at least one member.
    pub fn clients(&self) -> impl Iterator<Item = MemberId> {
        self.clients.iter().filter_map(|id| id.parse().ok())
    }
}

pub(crate) async fn report(node: &Arc<Node>, wanted: Wanted) -> NodeReport {
    let grains = match node.parts() {
        Some(parts) => parts.placement.ask(PlacementMessage::Count).await.unwrap_or_default(),
        None => Default::default(),
    };
    let grains = grains.into_iter().filter(|(kind, _)| !is_reserved_kind(kind.as_str()));
    let sightings =
        if node.role == Role::Member { sightings(&ClusterContext::new(Arc::clone(node))).await } else { Vec::new() };

    let statistics = &node.telemetry.statistics;
    let metrics = node.telemetry.metrics.snapshot().unwrap_or_default();
    let at = time_of_day();
    let pauses = *lock(&statistics.pauses);

    NodeReport {
        run: *statistics.run.get_or_init(random),
        at,
        since: at.saturating_sub(milliseconds(node.clock.now().since_origin())),
        version: node.config.version.clone(),
        is_returning: node.departure.state().next() == Some(Next::Rejoin) && node.departure.fenced().is_none(),
        is_drained: !node.hosts(),
        isolated: node.isolated().as_deref().cloned(),
        warnings: warnings(node),
        grains: grains.map(|(kind, grains)| (kind.to_string(), grains as u64)).collect(),
        held: metrics.held_identities,
        stored_calls_wait: milliseconds(metrics.stored_calls_wait),
        busy: busy_milliseconds(node),
        pauses,
        calls: statistics.calls.totals(),
        minutes: wanted.from_minute.map(|from| statistics.calls.minutes_from(from)).unwrap_or_default(),
        failures: statistics.failures.last(MAX_FAILURES, |_| true),
        notes: wanted.after_note.map(|after| node.telemetry.events.log.after(after)).unwrap_or_default(),
        sightings,
        cut_off: statistics.cut_off.load(Ordering::Relaxed),
        diagnostics: wanted.diagnostics.then(|| Box::new(Diagnostics::of(node, wanted.from_minute))),
        clients: node.peers.clients().iter().map(MemberId::to_string).collect(),
    }
}

/// The mean busy time of the workers. Tokio measures it in real time, so a simulation reports none.
fn busy_milliseconds(node: &Node) -> u64 {
    if is_simulated() {
        return 0;
    }
    let runtime = node.runtime.metrics();
    #[expect(clippy::disallowed_methods, reason = "not reached in a simulation")]
    let busy: Duration = (0..runtime.num_workers()).map(|worker| runtime.worker_total_busy_duration(worker)).sum();
    milliseconds(busy) / runtime.num_workers() as u64
}

async fn sightings(context: &ClusterContext) -> Vec<Sighting> {
    let mut sightings = Vec::new();
    for MemberInfo { member, status } in context.members().await.unwrap_or_default() {
        if matches!(status, MemberStatus::Up | MemberStatus::Removed) {
            continue;
        }
        let known = context.explain(member.id).await.ok().flatten().unwrap_or_default();
        let (first, why) = match (known.accusations.first(), known.outcome) {
            (first, Some((SuspicionOutcome::Dead(reason), _))) => (first, reason.to_string()),
            (Some(first), None) if first.evidence == Evidence::ConnectionRefused => {
                (Some(first), format!("its host refuses connections from {}", first.by))
            }
            (Some(first), None) => (Some(first), format!("it does not answer probes from {}", first.by)),
            _ => (None, String::new()),
        };
        let since = first.map(|first| time_of_day().saturating_sub(milliseconds(context.now().since(first.at))));
        sightings.push(Sighting {
            id: member.id.to_string(),
            address: member.address.to_string(),
            status: status.to_string(),
            since,
            why,
        });
    }
    sightings
}
