use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::MemberStatus;
use gristmill_core::membership::{Evidence, SuspicionOutcome};
use gristmill_messages::MemberId;
use gristmill_storage::internal::milliseconds;
use prost::Message;

use crate::call::reserved::is_own;
use crate::node::context::ClusterContext;
use crate::node::{MemberInfo, Node, PlacementMessage, Role};
use crate::runtime::sync::lock;
use crate::system::admin::health::warnings;
use crate::telemetry::statistics::{CallCounts, Failure, Minute, Note, Pauses, time_of_day};

/// Failures in a report, and as many refusals.
const FAILURES: usize = 20;

/// What a [`NodeReport`] is to have of the past. By default, neither notes nor minutes.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Wanted {
    #[prost(message, optional, tag = "1")]
    after_note: Option<u64>,
    #[prost(message, optional, tag = "2")]
    from_minute: Option<u64>,
}

/// A member or a client at one moment.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct NodeReport {
    /// Random, and the same as long as the counters and notes go on, also under a new id.
    #[prost(uint64, tag = "1")]
    pub run: u64,
    /// When the report was made.
    #[prost(uint64, tag = "2")]
    pub at: u64,
    /// When it began to join under its current id.
    #[prost(uint64, tag = "3")]
    pub since: u64,
    /// As [configured](crate::ClusterConfigBuilder::version).
    #[prost(string, tag = "4")]
    pub version: String,
    /// Whether it leaves to be drained, or to host again.
    #[prost(bool, tag = "5")]
    pub is_returning: bool,
    /// Whether it hosts nothing, because an operator has said so.
    #[prost(bool, tag = "6")]
    pub is_drained: bool,
    /// Why it reaches no member, if so.
    #[prost(string, optional, tag = "7")]
    pub isolated: Option<String>,
    /// As [`Health::warnings`](crate::Health::warnings).
    #[prost(string, repeated, tag = "8")]
    pub warnings: Vec<String>,
    /// Its activations, by kind.
    #[prost(btree_map = "string, uint64", tag = "9")]
    pub grains: BTreeMap<String, u64>,
    /// Grains whose calls wait here, because another member may still run them.
    #[prost(uint64, tag = "10")]
    pub held: u64,
    /// As [the metric](crate::MetricsSnapshot::stored_calls_wait), in milliseconds.
    #[prost(uint64, tag = "11")]
    pub stored_calls_wait: u64,
    /// Milliseconds for which the workers of its runtime were busy, on average.
    #[prost(uint64, tag = "12")]
    pub busy: u64,
    /// When it stood still.
    #[prost(message, required, tag = "13")]
    pub pauses: Pauses,
    /// The calls that it has made, by kind. `(unknown)` stands for the kinds that no member hosts.
    #[prost(btree_map = "string, message", tag = "14")]
    pub calls: BTreeMap<String, CallCounts>,
    /// The same for each minute of the last hour that had any, as far as [wanted](Wanted::minutes_from).
    #[prost(message, repeated, tag = "15")]
    pub minutes: Vec<Minute>,
    /// The last errors of its grains, and of its calls that no grain has answered. Newest first.
    #[prost(message, repeated, tag = "16")]
    pub failures: Vec<Failure>,
    /// Its last 1,000 events, as far as [wanted](Wanted::notes_after). Oldest first.
    #[prost(message, repeated, tag = "17")]
    pub notes: Vec<Note>,
    /// The members that it takes to be joining, leaving, suspect or dead.
    #[prost(message, repeated, tag = "18")]
    pub sightings: Vec<Sighting>,
    #[prost(string, repeated, tag = "19")]
    clients: Vec<String>,
    /// The grains that were cut off when it was last drained.
    #[prost(uint64, tag = "20")]
    pub cut_off: u64,
}

/// What a member knows of another one that is not simply up.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Sighting {
    /// A [`MemberId`] as text.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Where it listens.
    #[prost(string, tag = "2")]
    pub address: String,
    #[prost(string, tag = "3")]
    status: String,
    /// When it was first suspected, if it was.
    #[prost(uint64, optional, tag = "4")]
    pub since: Option<u64>,
    /// Its first accuser, or why it was declared dead.
    #[prost(string, tag = "5")]
    pub why: String,
}

impl Wanted {
    /// With the notes after this [number](Note::number); 0 for all.
    #[must_use]
    pub const fn notes_after(self, number: u64) -> Self {
        Self { after_note: Some(number), ..self }
    }

    /// With the minutes that began at this time or later; 0 for all. The last one may still run.
    #[must_use]
    pub const fn minutes_from(self, time: u64) -> Self {
        Self { from_minute: Some(time), ..self }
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
    /// The clients that are connected to it. Each client is connected to one member at least.
    pub fn clients(&self) -> impl Iterator<Item = MemberId> {
        self.clients.iter().filter_map(|id| id.parse().ok())
    }
}

pub(crate) async fn report(node: &Arc<Node>, wanted: Wanted) -> NodeReport {
    let grains = async { node.parts()?.placement.ask(PlacementMessage::Count).await }.await.unwrap_or_default();
    let grains = grains.into_iter().filter(|(kind, _)| !is_own(kind.as_str()));
    let sightings =
        if node.role == Role::Member { sightings(&ClusterContext::new(Arc::clone(node))).await } else { Vec::new() };
    let (records, metrics, runtime) =
        (&node.telemetry.statistics, node.telemetry.metrics.snapshot().unwrap_or_default(), node.runtime.metrics());
    let busy: Duration = (0..runtime.num_workers()).map(|worker| runtime.worker_total_busy_duration(worker)).sum();
    let (at, pauses) = (time_of_day(), *lock(&records.pauses));
    NodeReport {
        run: *records.run.get_or_init(rand::random),
        at,
        since: at.saturating_sub(milliseconds(node.clock.now().since_origin())),
        version: node.config.version.clone(),
        is_returning: node.returns.load(Ordering::SeqCst),
        is_drained: !node.hosts(),
        isolated: node.isolated().as_deref().cloned(),
        warnings: warnings(node),
        grains: grains.map(|(kind, grains)| (kind.to_string(), grains as u64)).collect(),
        held: metrics.held_identities,
        stored_calls_wait: milliseconds(metrics.stored_calls_wait),
        busy: milliseconds(busy) / runtime.num_workers() as u64,
        pauses,
        calls: records.calls.totals(),
        minutes: wanted.from_minute.map(|from| records.calls.minutes_from(from)).unwrap_or_default(),
        failures: records.failures.last(FAILURES, |_| true),
        notes: wanted.after_note.map(|after| node.telemetry.events.log.after(after)).unwrap_or_default(),
        sightings,
        cut_off: records.cut_off.load(Ordering::Relaxed),
        clients: node.peers.clients().iter().map(MemberId::to_string).collect(),
    }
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
                (Some(first), format!("its host refuses the connections of {}", first.by))
            }
            (Some(first), None) => (Some(first), format!("it does not answer the probes of {}", first.by)),
            _ => (None, String::new()),
        };
        let since = first.map(|first| time_of_day().saturating_sub(milliseconds(context.now().since(first.at))));
        let (id, address, status) = (member.id.to_string(), member.address.to_string(), status.to_string());
        sightings.push(Sighting { id, address, status, since, why });
    }
    sightings
}
