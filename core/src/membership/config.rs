//! Membership settings and their validation.

pub(super) mod timing;

use core::time::Duration;

use crate::topology::Topology;

/// The split-brain strategy: how a cluster reacts to a network partition. All members must use the same one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[doc(alias = "split brain")]
pub enum Downing {
    /// The side with more than half of the members keeps serving; in a tie, the side with the oldest member does. The
    /// other members stop serving before it takes over their keys, and then shut down or rejoin.
    #[default]
    KeepMajority,
    /// Each side declares the other dead, takes over its keys and keeps serving, so grains can have two activations.
    Off,
}

/// Timing and limits of the membership protocol. All members of a cluster need the same values.
///
/// Each setting lists its default in [`Config::lan`] and the effect of a higher value. "memberlist" marks a default
/// taken from `DefaultLANConfig` in `config.go` of hashicorp/memberlist; "estimate" marks one that was not measured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The split-brain strategy.
    ///
    /// Default: [`Downing::KeepMajority`].
    pub downing: Downing,
    /// The interval at which each member probes one other member.
    ///
    /// Default: 1 s (memberlist). Higher: slower detection of a failed host, less traffic.
    pub probe_interval: Duration,
    /// The time after which an unanswered probe is retried through other members. It must be shorter than
    /// `probe_interval`, at the end of which an unreachable member becomes suspect.
    ///
    /// Default: 500 ms (memberlist). Higher: slow members are suspected less often, but indirect probes have less time.
    pub probe_timeout: Duration,
    /// The number of members that are asked to probe an unresponsive member.
    ///
    /// Default: 3 (memberlist). Higher: fewer false suspicions under message loss, more traffic. With 0, a member is
    /// suspected as soon as it misses one probe.
    pub indirect_probes: usize,
    /// The suspicion timeout, in probe intervals, once other members have confirmed the suspicion. It applies to up to
    /// ten members; each further factor of ten adds two thirds of it. [`Downing::KeepMajority`] adds the time that the
    /// other side of a partition needs to stop, 4.5 s for up to ten members.
    ///
    /// Default: 4 (memberlist). Higher: members survive longer stalls, but the grains of a failed host fail over later.
    pub suspicion_multiplier: u32,
    /// The factor by which the suspicion timeout is longer while no other member confirms the suspicion.
    ///
    /// Default: 6 (memberlist). Higher: a member with a faulty network does less harm to others, but a crash that only
    /// one member detects takes longer to confirm.
    pub suspicion_stretch: u32,
    /// A member that hears from no other member for this long considers itself isolated and declares no member dead.
    /// Applies only to clusters of three or more.
    ///
    /// Default: 5 s, shorter than any suspicion timeout. Higher: an isolated member may declare others dead before it
    /// detects its isolation.
    pub isolated_after: Duration,
    /// Suspends evictions of unresponsive members while more than one in this many members became suspect within eight
    /// probe intervals, because a network fault is then more likely. See `halt_above` for small clusters.
    ///
    /// Default: 3 (estimate). Higher: fewer suspects suspend evictions, so a faulty network evicts fewer members, but
    /// failover takes longer when several hosts fail together.
    pub halt_at_one_in: usize,
    /// Up to this many suspects never suspend evictions, however small the cluster is.
    ///
    /// Default: 3 (estimate), so that a small cluster can lose several members at once. Higher: a faulty network may
    /// evict more members.
    pub halt_above: usize,
    /// The interval at which each member gossips pending updates to random members. Changes that it detects itself are
    /// sent immediately.
    ///
    /// Default: 200 ms (memberlist). Higher: slower propagation, less traffic.
    pub gossip_interval: Duration,
    /// The number of random members that receive each round of gossip.
    ///
    /// Default: 3 (memberlist). Higher: faster propagation, more traffic.
    pub gossip_fanout: usize,
    /// The number of times each member retransmits an update in a cluster of up to ten members. Each further factor of
    /// ten adds the same number.
    ///
    /// Default: 4 (memberlist). Higher: updates reach all members despite more message loss, with more traffic.
    pub retransmit_multiplier: u32,
    /// The maximum number of updates in one message.
    ///
    /// Default: 32 (estimate), about 3 KB. Higher: bursts of changes propagate faster, in larger messages.
    pub max_updates_per_message: usize,
    /// The anti-entropy interval. Two members whose tables differ compare them at most once per interval, and each
    /// member compares with at most four others.
    ///
    /// Default: 1 s (estimate). Higher: lost updates are repaired later, with less traffic.
    pub sync_interval: Duration,
    /// How long the id of a dead member is blocked, and how long a member that left is remembered. Stale updates cannot
    /// bring the member back for a further half of this time.
    ///
    /// Default: 60 s. Higher: tolerates updates that are delayed for longer, but more members are remembered.
    pub quarantine_ttl: Duration,
    /// Membership changes within this window are published as one topology. The first change after a quiet period is
    /// published immediately.
    ///
    /// Default: 100 ms (estimate). Higher: grains move less often while many members start, but they move later. With
    /// 0, each change is published immediately.
    pub topology_window: Duration,
    /// The initial backoff between join attempts. It doubles after each attempt.
    ///
    /// Default: 100 ms (estimate). Higher: joining takes longer when no seed is ready at first.
    pub join_retry_min: Duration,
    /// The maximum backoff between join attempts.
    ///
    /// Default: 2 s (estimate). Higher: fewer attempts, but a slower join after a long outage of the seeds.
    pub join_retry_max: Duration,
    /// Startup fails if no seed accepts the node within this time. A seed forms a new cluster instead of failing.
    ///
    /// Default: 10 s. Higher: a node survives a longer outage of all seeds, but reports wrong addresses later.
    pub join_timeout: Duration,
    /// How long a seed waits before it forms a cluster itself, for each seed that is listed before it and does not
    /// refuse connections.
    ///
    /// Default: 5 s (estimate), much longer than a join. Higher: less risk of two clusters when seeds cannot reach each
    /// other at first, but a slower start when the hosts of the first seeds are unresponsive.
    pub form_after: Duration,
    /// The interval at which a few members contact the addresses of missing members, so that separated parts of a
    /// cluster merge. A seed waits two intervals before it forms a cluster, or three if earlier seeds refuse
    /// connections.
    ///
    /// Default: 500 ms (estimate). Higher: a slower cluster start, fewer connection attempts to missing members.
    pub contact_interval: Duration,
    /// How long a node keeps gossiping after it has left.
    ///
    /// Default: 1 s, five gossip rounds. Higher: a slower shutdown, but all members are more likely to learn that the
    /// node left gracefully.
    pub leave_linger: Duration,
    /// The maximum number of blocked dead members. Beyond it, the oldest is forgotten early.
    ///
    /// Default: 1,024. Higher: larger topologies after many failures.
    pub max_quarantined: usize,
    /// The maximum size of the member table, including members that are dead or have left. Beyond it, new members are
    /// rejected.
    ///
    /// Default: 10,000. Higher: more memory, if that many members exist.
    pub max_members: usize,
}

impl Config {
    /// The capacity of a join response, the only message that carries a full table.
    pub(super) const MAX_MEMBERS: usize = Topology::MAX_MEMBERS;
    /// The upper limit for durations, so that their sums and products cannot overflow.
    pub(crate) const MAX_DURATION: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    /// The upper limit for multipliers, for the same reason.
    const MAX_MULTIPLIER: u32 = 1_000;

    /// The default profile, for nodes in one data centre.
    #[must_use]
    pub const fn lan() -> Self {
        Self {
            downing: Downing::KeepMajority,
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            indirect_probes: 3,
            suspicion_multiplier: 4,
            suspicion_stretch: 6,
            isolated_after: Duration::from_secs(5),
            halt_at_one_in: 3,
            halt_above: 3,
            gossip_interval: Duration::from_millis(200),
            gossip_fanout: 3,
            retransmit_multiplier: 4,
            max_updates_per_message: 32,
            sync_interval: Duration::from_secs(1),
            quarantine_ttl: Duration::from_secs(60),
            topology_window: Duration::from_millis(100),
            join_retry_min: Duration::from_millis(100),
            join_retry_max: Duration::from_secs(2),
            join_timeout: Duration::from_secs(10),
            form_after: Duration::from_secs(5),
            contact_interval: Duration::from_millis(500),
            leave_linger: Duration::from_secs(1),
            max_quarantined: 1024,
            max_members: 10_000,
        }
    }

    /// A profile for nodes in one data centre whose processes never stall for long. It detects a crash three times as
    /// fast as [`Config::lan`], but a member that stalls for three seconds may be declared dead.
    #[must_use]
    pub const fn fast_lan() -> Self {
        Self {
            probe_interval: Duration::from_millis(300),
            probe_timeout: Duration::from_millis(150),
            isolated_after: Duration::from_millis(1500),
            gossip_interval: Duration::from_millis(100),
            sync_interval: Duration::from_millis(500),
            ..Self::lan()
        }
    }

    /// A profile for tests on one machine, many times faster than [`Config::lan`].
    #[must_use]
    pub const fn test() -> Self {
        Self {
            probe_interval: Duration::from_millis(100),
            probe_timeout: Duration::from_millis(50),
            isolated_after: Duration::from_millis(500),
            gossip_interval: Duration::from_millis(20),
            sync_interval: Duration::from_millis(50),
            quarantine_ttl: Duration::from_secs(2),
            topology_window: Duration::from_millis(10),
            join_retry_min: Duration::from_millis(20),
            join_retry_max: Duration::from_millis(100),
            join_timeout: Duration::from_secs(2),
            form_after: Duration::from_millis(300),
            contact_interval: Duration::from_millis(50),
            leave_linger: Duration::from_millis(100),
            ..Self::lan()
        }
    }

    /// Checks that the settings are in range and consistent.
    ///
    /// # Errors
    /// The first violated rule, with the offending values.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.check_not_zero()?;
        self.check_limits()?;

        if self.probe_timeout >= self.probe_interval {
            return Err(ConfigError::ProbeTimeout { timeout: self.probe_timeout, interval: self.probe_interval });
        }
        if self.join_retry_min > self.join_retry_max {
            return Err(ConfigError::JoinRetry { min: self.join_retry_min, max: self.join_retry_max });
        }
        Ok(())
    }

    const fn positive_durations(&self) -> [(&'static str, Duration); 10] {
        [
            ("probe_interval", self.probe_interval),
            ("probe_timeout", self.probe_timeout),
            ("isolated_after", self.isolated_after),
            ("gossip_interval", self.gossip_interval),
            ("sync_interval", self.sync_interval),
            ("quarantine_ttl", self.quarantine_ttl),
            ("join_retry_min", self.join_retry_min),
            ("join_timeout", self.join_timeout),
            ("form_after", self.form_after),
            ("contact_interval", self.contact_interval),
        ]
    }

    fn check_not_zero(&self) -> Result<(), ConfigError> {
        if let Some((field, _)) = self.positive_durations().into_iter().find(|(_, value)| value.is_zero()) {
            return Err(ConfigError::Zero { field });
        }

        let counts = [
            ("suspicion_multiplier", self.suspicion_multiplier as usize),
            ("suspicion_stretch", self.suspicion_stretch as usize),
            ("halt_at_one_in", self.halt_at_one_in),
            ("gossip_fanout", self.gossip_fanout),
            ("retransmit_multiplier", self.retransmit_multiplier as usize),
            ("max_updates_per_message", self.max_updates_per_message),
            ("max_quarantined", self.max_quarantined),
            ("max_members", self.max_members),
        ];
        if let Some((field, _)) = counts.into_iter().find(|(_, value)| *value == 0) {
            return Err(ConfigError::Zero { field });
        }
        Ok(())
    }

    fn check_limits(&self) -> Result<(), ConfigError> {
        let may_be_zero = [
            ("topology_window", self.topology_window),
            ("join_retry_max", self.join_retry_max),
            ("leave_linger", self.leave_linger),
        ];
        let mut times = self.positive_durations().into_iter().chain(may_be_zero);
        if let Some((field, value)) = times.find(|(_, value)| *value > Self::MAX_DURATION) {
            return Err(ConfigError::TooLong { field, value, limit: Self::MAX_DURATION });
        }

        let limits = [
            ("max_members", self.max_members, Self::MAX_MEMBERS),
            ("max_quarantined", self.max_quarantined, Topology::MAX_BLOCKED),
            ("suspicion_multiplier", self.suspicion_multiplier as usize, Self::MAX_MULTIPLIER as usize),
            ("suspicion_stretch", self.suspicion_stretch as usize, Self::MAX_MULTIPLIER as usize),
        ];
        if let Some((field, value, limit)) = limits.into_iter().find(|(_, value, limit)| value > limit) {
            return Err(ConfigError::TooMany { field, value, limit });
        }
        Ok(())
    }

    pub(crate) fn suspicion_timeout(&self, members: usize) -> Duration {
        let spread = 1.0 + 0.65 * (libm::log10(members.max(10) as f64) - 1.0);
        self.probe_interval.saturating_mul(self.suspicion_multiplier).mul_f64(spread)
    }

    pub(super) fn retransmits(&self, members: usize) -> u32 {
        // n has ceil(log10(n + 1)) decimal digits. Ten members count as one digit, as for the suspicion timeout.
        let digits = if members <= 10 { 1 } else { members.ilog10() + 1 };
        self.retransmit_multiplier.saturating_mul(digits)
    }
}

/// An invalid membership configuration. Nothing was started; a retry needs different values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A setting that must be positive is zero.
    #[error("membership: {field} is zero")]
    Zero {
        /// The name of the setting.
        field: &'static str,
    },
    /// A number is too large: a table must fit into one message, and products must not overflow.
    #[error("membership: {field} {value} is above {limit}")]
    TooMany {
        /// The name of the setting.
        field: &'static str,
        /// The configured value.
        value: usize,
        /// The maximum.
        limit: usize,
    },
    /// A duration is too long. Infinite durations are not supported.
    #[error("membership: {field} {value:?} is above {limit:?}")]
    TooLong {
        /// The name of the setting.
        field: &'static str,
        /// The configured value.
        value: Duration,
        /// The maximum.
        limit: Duration,
    },
    /// The probe timeout is too long: a probe must complete before the next one starts.
    #[error("membership: probe_timeout {timeout:?} is not below probe_interval {interval:?}")]
    ProbeTimeout {
        /// The configured value.
        timeout: Duration,
        /// The configured value.
        interval: Duration,
    },
    /// The initial backoff exceeds the maximum.
    #[error("membership: join_retry_min {min:?} is above join_retry_max {max:?}")]
    JoinRetry {
        /// The configured value.
        min: Duration,
        /// The configured value.
        max: Duration,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_is_valid() {
        for config in [Config::lan(), Config::fast_lan(), Config::test()] {
            assert_eq!(config.validate(), Ok(()));
        }
    }

    #[test]
    fn invalid_settings_are_named_in_the_error() {
        let config = Config { gossip_fanout: 0, ..Config::lan() };
        assert_eq!(config.validate(), Err(ConfigError::Zero { field: "gossip_fanout" }));
        let value = Config::MAX_DURATION + Duration::from_nanos(1);
        let config = Config { quarantine_ttl: value, ..Config::lan() };
        let refused = ConfigError::TooLong { field: "quarantine_ttl", value, limit: Config::MAX_DURATION };
        assert_eq!(config.validate(), Err(refused));
        let config = Config { max_members: 65_537, ..Config::lan() };
        let refused = ConfigError::TooMany { field: "max_members", value: 65_537, limit: 65_536 };
        assert_eq!(config.validate(), Err(refused));
        let second = Duration::from_secs(1);
        let config = Config { probe_timeout: second, ..Config::lan() };
        assert_eq!(config.validate(), Err(ConfigError::ProbeTimeout { timeout: second, interval: second }));
        let config = Config { join_retry_min: second * 3, ..Config::lan() };
        assert_eq!(config.validate(), Err(ConfigError::JoinRetry { min: second * 3, max: second * 2 }));
    }

    #[test]
    fn a_suspicion_lasts_longer_in_a_larger_cluster() {
        let config = Config::lan();
        assert_eq!(config.suspicion_timeout(3), Duration::from_secs(4));
        assert_eq!(config.suspicion_timeout(10), Duration::from_secs(4));
        assert_eq!(config.suspicion_timeout(100), Duration::from_millis(6600));
        assert_eq!(config.suspicion_timeout(1000), Duration::from_millis(9200));
    }

    #[test]
    fn retransmits_grow_with_cluster_size() {
        let config = Config::lan();
        assert_eq!([0, 1, 9, 10, 11, 99, 100].map(|members| config.retransmits(members)), [4, 4, 4, 4, 8, 8, 12]);
    }
}
