use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::incidents::IncidentCounter;
use crate::runtime::clock::wall_clock;
use crate::runtime::sharded::Sharded;
use crate::runtime::sync::lock;

/// The error returned when metrics are unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetricsError {
    /// Metrics are disabled in the [configuration](crate::ClusterConfigBuilder::metrics).
    #[error("metrics are disabled")]
    Disabled,
}

/// One metric of a [`MetricsSnapshot`], with the metadata that exporters need.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Metric {
    /// The name of the field, such as `gossip_sent_bytes`.
    pub name: &'static str,
    /// A short description of the metric.
    pub help: &'static str,
    /// `seconds`, `bytes`, or empty for a count.
    pub unit: &'static str,
    /// The metric type: counter or gauge.
    pub kind: MetricKind,
    /// The value, in that unit.
    pub value: f64,
}

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MetricKind {
    /// A value that only increases. It is reset when the node starts or rejoins.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
}

macro_rules! kind {
    (Gauge) => {
        MetricKind::Gauge
    };
    (DurationGauge) => {
        MetricKind::Gauge
    };
    (AgeGauge) => {
        MetricKind::Gauge
    };
    ($counter:ident) => {
        MetricKind::Counter
    };
}

macro_rules! number {
    ($value:expr, Duration) => {
        $value.as_secs_f64()
    };
    ($value:expr, $count:ident) => {
        $value as f64
    };
}

macro_rules! metrics {
    ($($(#[doc = $help:literal])* $metric:ident: $storage:ident as $value:ident $(in $unit:literal)?,)*) => {
        /// The metrics of a node since it started. A [rejoin](crate::OnEviction::Rejoin) resets them to zero, except
        /// those that begin with `lost_`, and `missed_topic_messages`, `failed_deactivations` and `unhandled_errors`.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct MetricsSnapshot { $($(#[doc = $help])* pub $metric: $value),* }

        impl MetricsSnapshot {
            /// Returns all metrics, for use by an exporter. This example writes the Prometheus text format:
            ///
            /// ```
            /// # use std::fmt::Write;
            /// # let snapshot = gristmill::monitoring::MetricsSnapshot::default();
            /// let mut text = String::new();
            /// for metric in snapshot.iter() {
            ///     let kind = format!("{:?}", metric.kind).to_lowercase();
            ///     let unit = if metric.name.ends_with(metric.unit) { "" } else { &format!("_{}", metric.unit) };
            ///     let name = format!("{}{unit}{}", metric.name, if kind == "counter" { "_total" } else { "" });
            ///     writeln!(text, "# HELP gristmill_{name} {}", metric.help)?;
            ///     writeln!(text, "# TYPE gristmill_{name} {kind}\ngristmill_{name} {}", metric.value)?;
            /// }
            /// assert!(text.contains("# TYPE gristmill_requests_total counter\ngristmill_requests_total 0\n"));
            /// # Ok::<_, std::fmt::Error>(())
            /// ```
            pub fn iter(&self) -> impl Iterator<Item = Metric> + use<> {
                [$(Metric {
                    name: stringify!($metric),
                    help: concat!($($help),*).trim_ascii(),
                    unit: concat!($($unit)?),
                    kind: kind!($storage),
                    value: number!(self.$metric, $value),
                }),*].into_iter()
            }
        }

        #[derive(Debug)]
        pub(crate) struct Metrics { on: bool, $(pub(crate) $metric: $storage),* }

        impl Metrics {
            pub(crate) fn new(on: bool) -> Self {
                Self { on, $($metric: Default::default()),* }
            }

            pub(crate) fn snapshot(&self) -> Result<MetricsSnapshot, MetricsError> {
                if !self.on {
                    return Err(MetricsError::Disabled);
                }
                Ok(MetricsSnapshot { $($metric: self.$metric.get()),* })
            }
        }
    };
}

metrics! {
    /// Active members in the current topology.
    members: Gauge as u64,
    /// Version of the current topology.
    topology_version: Gauge as u64,
    /// Grains that are active on this member.
    activations: Gauge as u64,
    /// Grains whose calls are waiting on this member for a handover from another member.
    held_identities: Gauge as u64,
    /// Moving grains whose state waits on this member, to be fetched or to be activated.
    parked_states: Gauge as u64,
    /// Memory budget of this member, or zero without one.
    memory_budget_bytes: Gauge as u64 in "bytes",
    /// Estimated memory of this member's grains at the last check of its budget, or zero without one.
    grain_memory_bytes: Gauge as u64 in "bytes",
    /// Grains that this member deactivated to meet its memory budget.
    memory_deactivations: Counter as u64,
    /// Calls and one-way messages started on this node.
    requests: Counter as u64,
    /// Retries of calls and one-way messages.
    retries: Counter as u64,
    /// Attempts of atomic calls that this node has repeated.
    atomic_retries: Counter as u64,
    /// Parts of atomic calls that this member has cancelled or fenced because they got no definite answer in time.
    atomic_fences: Counter as u64,
    /// Failed grain lookups, counted per attempt.
    unresolved: Counter as u64,
    /// One-way messages that this node forwarded to the next activation because the previous one had ended.
    passed_on: Counter as u64,
    /// One-way messages that this node dropped because the mailbox was full or the grain did not activate in time.
    lost_messages: SharedCounter as u64,
    /// Errors and panics that no caller received, such as those of timers, tasks, one-way messages and hosted actors.
    unhandled_errors: SharedCounter as u64,
    /// Successful reminder calls. Any member can make them, regardless of which one owns the grain.
    reminders: Counter as u64,
    /// Failed reminder calls, which are retried.
    failed_reminders: Counter as u64,
    /// Durable calls that failed on this member and are retried.
    failed_stored_calls: Counter as u64,
    /// Durable calls that ended with a refusal or a final failure on this member.
    refused_stored_calls: Counter as u64,
    /// Age of the oldest waiting or failing durable call in the slots of this member, measured from its first send or
    /// its scheduled time.
    stored_calls_wait: DurationGauge as Duration in "seconds",
    /// Durable calls that are ready to run, in the slots of this member.
    durable_calls_waiting: Gauge as u64,
    /// Durable calls that have failed and will be retried, in the slots of this member.
    durable_calls_failing: Gauge as u64,
    /// Scheduled calls that are not due yet, in the slots of this member.
    durable_calls_scheduled: Gauge as u64,
    /// Dead letters in the slots of this member.
    durable_calls_refused: Gauge as u64,
    /// Cancellations by grains of this member that found no scheduled call.
    missed_cancellations: Counter as u64,
    /// Messages of topics that this node could not publish or deliver, or that its streams may have missed.
    missed_topic_messages: SharedCounter as u64,
    /// Jobs that ended on this member although their replay had diverged from their recorded steps.
    diverged_jobs: Counter as u64,
    /// Age of the oldest write-behind change on this member that is not stored yet.
    unsaved_state_age: AgeGauge as Duration in "seconds",
    /// Activations that ended on this member before their write-behind changes were known to be stored.
    lost_unsaved_states: SharedCounter as u64,
    /// Memory grains on this member whose changed state was reset by a move or a failure.
    lost_memory_states: SharedCounter as u64,
    /// Moving grains whose memory this member has dropped.
    lost_moved_states: SharedCounter as u64,
    /// Activations on this member whose `on_deactivate` failed, was cut off or was skipped.
    failed_deactivations: SharedCounter as u64,
    /// Recent `lost_unsaved_states` of the members that have left or died in the last five minutes. It includes the
    /// unsaved states that a dead member last reported.
    departed_lost_unsaved_states: Gauge as u64,
    /// Recent `lost_moved_states` of the members that have left or died in the last five minutes. It includes the
    /// movable grains that a dead member last reported.
    departed_lost_moved_states: Gauge as u64,
    /// Recent `lost_memory_states` of the members that have left or died in the last five minutes.
    departed_lost_memory_states: Gauge as u64,
    /// Recent `failed_deactivations` of the members that have left or died in the last five minutes.
    departed_failed_deactivations: Gauge as u64,
    /// Recent `lost_messages` of the members that have left or died in the last five minutes.
    departed_lost_messages: Gauge as u64,
    /// Recent `missed_topic_messages` of the members that have left or died in the last five minutes.
    departed_missed_topic_messages: Gauge as u64,
    /// Messages that a system actor of this node refused because its queue was full.
    shed: Counter as u64,
    /// Malformed or unexpected messages from peers.
    malformed: Counter as u64,
    /// Connections that were refused during their handshake.
    refused_connections: Counter as u64,
    /// Failed sends to peers.
    failed_sends: Counter as u64,
    /// Probes started.
    probes: Total as u64,
    /// Probes without an answer, direct or indirect.
    failed_probes: Total as u64,
    /// Suspicions raised by this node.
    accusations: Total as u64,
    /// Suspicions that were refuted, and therefore false.
    refuted_suspicions: Total as u64,
    /// Full membership table comparisons started by this node.
    table_comparisons: Total as u64,
    /// Members that are joining.
    joining_members: Gauge as u64,
    /// Members that are up and not suspected.
    up_members: Gauge as u64,
    /// Members that are suspected.
    suspects: Gauge as u64,
    /// Members that are leaving.
    leaving_members: Gauge as u64,
    /// Dead members in quarantine.
    dead_members: Gauge as u64,
    /// Members that count when the sides of a partition are compared: those that have settled and not left, including
    /// this node. The partition guarantees for `n` members hold once each of them reports `n`.
    settled_members: Gauge as u64,
    /// 1 if all members use the [witness](crate::ClusterConfigBuilder::witness), otherwise 0.
    witness: Gauge as u64,
    /// Local health score, which rates this node's own probes from 0 (reliable) to 8 (unreliable).
    local_health: Gauge as u64,
    /// Round-trip time of the last answered probe, or zero before the first.
    probe_round_trip: DurationGauge as Duration in "seconds",
    /// Gossip rounds started. The gossip metrics cover shared values, not membership.
    gossip_rounds: Counter as u64,
    /// Encoded size of the gossip deltas sent, excluding framing and including failed sends.
    gossip_sent_bytes: Counter as u64 in "bytes",
    /// Encoded size of the gossip deltas received, including rejected ones.
    gossip_received_bytes: Counter as u64 in "bytes",
    /// Values in the gossip deltas sent.
    gossip_sent_entries: Counter as u64,
    /// Values in the gossip deltas received, including those already known.
    gossip_received_entries: Counter as u64,
    /// Gossip deltas that were not acknowledged. Also counted in `failed_sends`.
    gossip_failed_sends: Counter as u64,
    /// Rejected gossip deltas and values from peers. A few are normal while members join and leave.
    gossip_refused: Counter as u64,
    /// Time until all members had applied the last topology change, as seen by this node, or zero before the first.
    topology_convergence: DurationGauge as Duration in "seconds",
}

impl Metrics {
    /// Whether metrics are enabled. Callers skip costly measurements if not.
    pub(crate) const fn is_on(&self) -> bool {
        self.on
    }
}

/// A counter for any thread. It counts even when metrics are disabled, because the retry budget depends on `requests`.
#[derive(Debug, Default)]
pub(crate) struct Counter(Sharded<AtomicU64>);

impl Counter {
    #[inline]
    pub(crate) fn add_one(&self) {
        self.add(1);
    }

    #[inline]
    pub(crate) fn add(&self, count: u64) {
        self.0.local().fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.iter().map(|shard| shard.load(Ordering::Relaxed)).sum()
    }
}

/// A counter that all instances of a node share.
pub(crate) type SharedCounter = Arc<IncidentCounter>;

/// A gauge that a single actor writes.
#[derive(Debug, Default)]
pub(crate) struct Gauge(AtomicU64);

impl Gauge {
    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A counter that is copied from the actor that maintains it.
type Total = Gauge;

/// The most recent value of a duration, written by a single actor.
#[derive(Debug, Default)]
pub(crate) struct DurationGauge(Gauge);

impl DurationGauge {
    pub(crate) fn set(&self, time: Duration) {
        self.0.set(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    fn get(&self) -> Duration {
        Duration::from_nanos(self.0.get())
    }
}

/// The age of the oldest of many items. It counts the items for each time, in milliseconds on the wall clock.
#[derive(Debug, Default)]
pub(crate) struct AgeGauge(Mutex<BTreeMap<u64, usize>>);

impl AgeGauge {
    /// Adds, removes or changes the time of an item.
    pub(crate) fn replace(&self, old: Option<u64>, new: Option<u64>) {
        let mut counts = lock(&self.0);
        if let Some(Entry::Occupied(mut count)) = old.map(|old| counts.entry(old)) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if let Some(new) = new {
            *counts.entry(new).or_default() += 1;
        }
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.0).values().sum()
    }

    pub(crate) fn oldest(&self) -> Option<u64> {
        lock(&self.0).keys().next().copied()
    }

    fn get(&self) -> Duration {
        Duration::from_millis(self.oldest().map_or(0, |oldest| wall_clock().saturating_sub(oldest)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // proves MG-5.1 as far as counting goes
    #[test]
    fn counts_of_all_threads_are_summed() {
        let metrics = Metrics::new(true);
        std::thread::scope(|scope| {
            for _ in 0..10 {
                scope.spawn(|| (0..100).for_each(|_| metrics.requests.add_one()));
            }
        });
        metrics.gossip_sent_bytes.add(7);
        metrics.members.set(3);
        metrics.topology_convergence.set(Duration::from_millis(5));
        let read = metrics.snapshot().unwrap();
        assert_eq!((read.requests, read.gossip_sent_bytes, read.members), (1_000, 7, 3));
        assert_eq!(read.topology_convergence, Duration::from_millis(5));
        let find = |name| read.iter().find(|metric| metric.name == name).unwrap();
        let sent = find("gossip_sent_bytes");
        assert_eq!((sent.kind, sent.unit, sent.value), (MetricKind::Counter, "bytes", 7.0));
        assert_eq!(sent.help, "Encoded size of the gossip deltas sent, excluding framing and including failed sends.");
        let convergence = find("topology_convergence");
        assert_eq!((convergence.kind, convergence.unit, convergence.value), (MetricKind::Gauge, "seconds", 0.005));
    }

    // proves MG-5.1 as far as disabled metrics go
    #[test]
    fn disabled_metrics_cannot_be_read() {
        let metrics = Metrics::new(false);
        assert_eq!(metrics.snapshot(), Err(MetricsError::Disabled));
    }
}
