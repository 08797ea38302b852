//! The part of a node's report that only `gristmill-admin` reads.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use gristmill_core::membership::Downing;

use crate::node::Node;
use crate::runtime::clock::milliseconds;
use crate::runtime::sync::lock;
use crate::telemetry::CountedCalls;
use crate::telemetry::incidents::Increase;
use crate::telemetry::losses::{LossMetric, MemberLoss};
use crate::telemetry::statistics::{
    AdmissionReport, BrokenLink, Failure, HotGrain, LiveCounts, MemoryReport, MethodCalls, Minute, RunningCall,
    SlowCall, StorageReport, Withdrawal,
};

/// A node's methods, grains, storage backend and durable calls. The node keeps the windows and the start of each
/// condition itself, so a single report is complete, and does not depend on how often one is requested.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Diagnostics {
    /// The number of milliseconds that recent counts cover.
    #[prost(uint64, tag = "1")]
    pub window: u64,
    /// The recent calls that its grains have run.
    #[prost(message, repeated, tag = "2")]
    pub methods: Vec<MethodCalls>,
    /// The busiest grains of each kind.
    #[prost(message, repeated, tag = "3")]
    pub hottest: Vec<HotGrain>,
    /// The slowest calls of each kind.
    #[prost(message, repeated, tag = "4")]
    pub slowest: Vec<SlowCall>,
    /// The oldest calls and steps that are still running.
    #[prost(message, repeated, tag = "5")]
    pub running: Vec<RunningCall>,
    /// `None` without a storage backend.
    #[prost(message, optional, tag = "6")]
    pub storage: Option<StorageReport>,
    /// The durable calls in its slots.
    #[prost(message, required, tag = "7")]
    pub durable_calls: CountedCalls,
    /// Without metrics, the lists of methods, grains and running calls are empty.
    #[prost(bool, tag = "8")]
    pub has_metrics: bool,
    /// It stops without a majority, unless all members use the witness.
    #[prost(bool, tag = "9")]
    pub needs_majority: bool,
    /// When its topology last changed.
    #[prost(uint64, optional, tag = "10")]
    pub topology_since: Option<u64>,
    /// By kind, the first of its recent failures.
    #[prost(btree_map = "string, uint64", tag = "11")]
    pub failing_since: BTreeMap<String, u64>,
    /// Set if it has withdrawn.
    #[prost(message, optional, tag = "12")]
    pub withdrawal: Option<Withdrawal>,
    /// One of its warnings is that the witness is unavailable.
    #[prost(bool, tag = "13")]
    pub lacks_witness: bool,
    /// By kind and method, the jobs that have recently ended although they had diverged.
    #[prost(message, repeated, tag = "14")]
    pub diverged_jobs: Vec<Failure>,
    /// The time of the oldest write-behind change that is not stored yet.
    #[prost(uint64, optional, tag = "15")]
    pub unsaved_since: Option<u64>,
    /// By kind and method, the recent errors that no caller has received.
    #[prost(message, repeated, tag = "16")]
    pub unhandled_errors: Vec<Failure>,
    /// The recent increase of this metric.
    #[prost(message, optional, tag = "17")]
    pub lost_unsaved_states: Option<Increase>,
    /// The recent increase of this metric.
    #[prost(message, optional, tag = "18")]
    pub failed_deactivations: Option<Increase>,
    /// The recent increase of this metric.
    #[prost(message, optional, tag = "19")]
    pub lost_messages: Option<Increase>,
    /// The recent increase of this metric.
    #[prost(message, optional, tag = "20")]
    pub missed_topic_messages: Option<Increase>,
    /// The streams and ticks of each kind.
    #[prost(message, repeated, tag = "21")]
    pub live: Vec<LiveCounts>,
    /// By kind and method, the timers that have recently lagged.
    #[prost(message, repeated, tag = "22")]
    pub lagging_timers: Vec<Failure>,
    /// The recent increase of this metric.
    #[prost(message, optional, tag = "23")]
    pub lost_moved_states: Option<Increase>,
    /// `None` without a memory budget.
    #[prost(message, optional, tag = "24")]
    pub memory: Option<MemoryReport>,
    /// The members that it cannot reach directly.
    #[prost(message, repeated, tag = "25")]
    pub broken_links: Vec<BrokenLink>,
    /// `None` without a storage backend, and from versions before 0.1.5.
    #[prost(message, optional, tag = "26")]
    pub admission: Option<AdmissionReport>,
    /// The time since which it sheds calls because it is short of CPU.
    #[prost(uint64, optional, tag = "27")]
    pub short_of_cpu_since: Option<u64>,
    /// The number of such calls since the process started.
    #[prost(uint64, tag = "28")]
    pub cpu_shed_calls: u64,
    /// The losses of the members that have recently left or died.
    #[prost(message, repeated, tag = "29")]
    pub departed_losses: Vec<MemberLoss>,
    /// The stored kinds that no member has hosted for a while, and since when.
    #[prost(btree_map = "string, uint64", tag = "30")]
    pub unhosted_kinds: BTreeMap<String, u64>,
    /// The calls and job steps that its grains have run, in the minutes that were requested.
    #[prost(message, repeated, tag = "31")]
    pub served_minutes: Vec<Minute>,
}

impl Diagnostics {
    /// A recent count per second.
    #[must_use]
    pub fn rate(&self, count: u64) -> f64 {
        count as f64 * 1e3 / self.window.max(1_000) as f64
    }

    /// The recent increase of a metric that has a problem.
    #[must_use]
    pub const fn increase(&self, metric: LossMetric) -> Option<Increase> {
        match metric {
            LossMetric::UnsavedStates => self.lost_unsaved_states,
            LossMetric::MovedStates => self.lost_moved_states,
            LossMetric::MemoryStates => None,
            LossMetric::Deactivations => self.failed_deactivations,
            LossMetric::Messages => self.lost_messages,
            LossMetric::TopicMessages => self.missed_topic_messages,
        }
    }

    pub(super) fn of(node: &Node, from_minute: Option<u64>) -> Self {
        let telemetry = &node.telemetry;
        let statistics = &node.telemetry.statistics;
        let durable_calls = lock(&telemetry.durable_calls).clone();
        let topology_since = lock(&statistics.views).back().map(|(since, _)| *since);
        let mut unhosted_kinds = node.checks.unhosted_kinds();
        unhosted_kinds.retain(|kind, _| !node.view.has_running_host(kind));
        Self {
            window: milliseconds(statistics.window()),
            methods: statistics.served.recent(),
            hottest: statistics.served.hottest(),
            slowest: statistics.served.slowest(),
            running: statistics.running.oldest(),
            storage: node.config.storage.as_ref().map(|storage| storage.report()),
            durable_calls,
            has_metrics: telemetry.metrics.is_on(),
            needs_majority: node.config.downing != Downing::Off,
            topology_since,
            failing_since: statistics.failures.failing_since(),
            withdrawal: node.departure.withdrawal().as_deref().cloned(),
            lacks_witness: node.witness.outage().is_some() && !node.departure.is_withdrawn(),
            diverged_jobs: statistics.diverged_jobs.recent(),
            unsaved_since: telemetry.metrics.unsaved_state_age.oldest(),
            unhandled_errors: statistics.unhandled.recent(),
            lost_unsaved_states: statistics.lost_unsaved_states.recent(),
            failed_deactivations: statistics.failed_deactivations.recent(),
            lost_messages: statistics.lost_messages.recent(),
            missed_topic_messages: statistics.missed_topic_messages.recent(),
            live: statistics.served.live_counts(),
            lagging_timers: statistics.lagging_timers.recent(),
            lost_moved_states: statistics.lost_moved_states.recent(),
            memory: lock(&statistics.memory).clone(),
            broken_links: node.links.broken().values().cloned().collect(),
            admission: node.config.storage.as_ref().map(|_| node.admission.report()),
            short_of_cpu_since: node.cpu.overloaded_since(),
            cpu_shed_calls: statistics.cpu_shed_calls.load(Ordering::Relaxed),
            departed_losses: telemetry.departed_losses(),
            unhosted_kinds,
            served_minutes: from_minute.map(|from| statistics.served.minutes_from(from)).unwrap_or_default(),
        }
    }
}
