use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::runtime::sharded::Sharded;

/// Why there are no metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetricsError {
    /// They are switched off in the [configuration](crate::ClusterConfigBuilder::metrics).
    #[error("metrics are disabled")]
    Disabled,
}

/// A metric in a [`MetricsSnapshot`], as exporters need it.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Metric {
    /// The name of the field, such as `gossip_sent_bytes`.
    pub name: &'static str,
    /// What it measures, in a sentence or two.
    pub help: &'static str,
    /// `seconds` or `bytes`; empty for a number of things.
    pub unit: &'static str,
    /// Whether it can fall.
    pub kind: MetricKind,
    /// Its value in the unit.
    pub value: f64,
}

/// How a metric changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MetricKind {
    /// Only rises, until the node starts or rejoins.
    Counter,
    /// Rises and falls.
    Gauge,
}

macro_rules! kind {
    (Gauge) => {
        MetricKind::Gauge
    };
    (LastTime) => {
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
        /// The metrics of a node since the start of its current instance; a [rejoin](crate::OnEviction::Rejoin) begins at
        /// zero.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct MetricsSnapshot { $($(#[doc = $help])* pub $metric: $value),* }

        impl MetricsSnapshot {
            /// Every metric, for an exporter. In the text format of Prometheus:
            ///
            /// ```
            /// # use std::fmt::Write;
            /// # let snapshot = gristmill::MetricsSnapshot::default();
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
    /// Active members in the newest topology.
    members: Gauge as u64,
    /// Version of the newest topology.
    topology_version: Gauge as u64,
    /// Grains that are active on this member.
    activations: Gauge as u64,
    /// Identities whose calls wait here, because another member may still run them.
    held_identities: Gauge as u64,
    /// Requests begun here.
    requests: Counter as u64,
    /// Attempts after the first.
    retries: Counter as u64,
    /// Failed lookups of an identity, counted for each attempt.
    unresolved: Counter as u64,
    /// One-way messages that this node passed on to the next activation, because the last one had ended without them.
    passed_on: Counter as u64,
    /// One-way messages that this node gave up: the mailbox of their grain was full, or it did not activate in time.
    lost_messages: Counter as u64,
    /// Calls for reminders that succeeded. Each member makes some, whoever owns the grains.
    reminders: Counter as u64,
    /// Calls for reminders that failed, and are made again.
    failed_reminders: Counter as u64,
    /// Calls of turns that failed here, and are made again.
    failed_stored_calls: Counter as u64,
    /// Calls of turns that a grain of this member refused for good.
    refused_stored_calls: Counter as u64,
    /// The age of the oldest durable call that is waiting or failing, in the slots of this member. It counts from the
    /// first send, or from the time for which the call was scheduled.
    stored_calls_wait: LastTime as Duration in "seconds",
    /// Durable calls that can run as soon as their grain gets to them, in the slots of this member.
    durable_calls_waiting: Gauge as u64,
    /// Durable calls that have failed and will be retried, in the slots of this member.
    durable_calls_failing: Gauge as u64,
    /// Durable calls whose time has not come, in the slots of this member.
    durable_calls_scheduled: Gauge as u64,
    /// Dead letters in the slots of this member.
    durable_calls_refused: Gauge as u64,
    /// Cancellations by grains of this member that found no scheduled call.
    missed_cancellations: Counter as u64,
    /// Messages that a system actor of this node refused because its queue was full.
    shed: Counter as u64,
    /// Malformed or unexpected messages of peers.
    malformed: Counter as u64,
    /// Connections that were refused during their handshake.
    refused_connections: Counter as u64,
    /// Failed sends to peers.
    failed_sends: Counter as u64,
    /// Probes begun.
    probes: Total as u64,
    /// Probes without an answer, direct or indirect.
    failed_probes: Total as u64,
    /// Accusations by this node.
    accusations: Total as u64,
    /// Suspicions that were refuted, and therefore false.
    refuted_suspicions: Total as u64,
    /// Full comparisons of membership tables that this node began.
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
    /// Members that count when the sides of a partition are compared: those that have settled and have not left, this
    /// node included. A partition of `n` members is decided as documented when each of them reports `n`.
    settled_members: Gauge as u64,
    /// How unreliable this node takes its own probes to be: 0 (reliable) to 8.
    local_health: Gauge as u64,
    /// Round trip of the last answered probe; zero before the first.
    probe_round_trip: LastTime as Duration in "seconds",
    /// Gossip rounds begun. The metrics of gossip cover the values that members share, not the membership.
    gossip_rounds: Counter as u64,
    /// Encoded bytes of the deltas sent, without frames, failed sends included.
    gossip_sent_bytes: Counter as u64 in "bytes",
    /// Encoded bytes of the deltas received, refused ones included.
    gossip_received_bytes: Counter as u64 in "bytes",
    /// Values in the deltas sent.
    gossip_sent_entries: Counter as u64,
    /// Values in the deltas received, known ones included.
    gossip_received_entries: Counter as u64,
    /// Deltas without an acknowledgement; also counted in `failed_sends`.
    gossip_failed_sends: Counter as u64,
    /// Deltas and values of peers that were refused. A few are normal while members join and leave.
    gossip_refused: Counter as u64,
    /// How long the last change of the topology took until all members applied it, as seen here; zero before the first.
    topology_convergence: LastTime as Duration in "seconds",
}

impl Metrics {
    /// Whether anything is counted: to skip what is costly to measure.
    pub(crate) const fn is_on(&self) -> bool {
        self.on
    }
}

/// Counts events of all threads, also when metrics are off: the retry budget depends on the requests.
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

/// A number that one actor writes.
#[derive(Debug, Default)]
pub(crate) struct Gauge(AtomicU64);

impl Gauge {
    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A count that one actor keeps, copied from it.
type Total = Gauge;

/// The last of several durations, written by one actor.
#[derive(Debug, Default)]
pub(crate) struct LastTime(Gauge);

impl LastTime {
    pub(crate) fn set(&self, time: Duration) {
        self.0.set(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    fn get(&self) -> Duration {
        Duration::from_nanos(self.0.get())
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
        assert_eq!(sent.help, "Encoded bytes of the deltas sent, without frames, failed sends included.");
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
