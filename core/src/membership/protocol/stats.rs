use core::time::Duration;

/// Membership statistics. Counters run from the start of the machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Probes started.
    pub probes: u64,
    /// Probes that failed both directly and indirectly.
    pub failed: u64,
    /// Accusations that this node raised.
    pub accusations: u64,
    /// Suspicions that this node knew of and that were refuted.
    pub refuted: u64,
    /// Anti-entropy comparisons that this node started.
    pub comparisons: u64,
    /// The round-trip time of the last acknowledged probe.
    pub round_trip: Option<Duration>,
    /// The current number of settled members, which count toward the majority.
    pub settled: usize,
    /// Lifeguard's local health score, from 0 (healthy) to 8. Probes take `1 + health` times as long.
    pub health: u32,
}
