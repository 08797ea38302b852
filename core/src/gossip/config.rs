use core::num::NonZeroUsize;
use core::time::Duration;

use super::message::Delta;

/// The interval, fanout and message limits of gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The time between rounds. Default 300 ms, protoactor's `GossipInterval`. Shorter: faster propagation and more
    /// messages, most of them empty.
    pub interval: Duration,
    /// The number of peers per round. Default 3, protoactor's `GossipFanOut`. With one, updates take more rounds; with
    /// all, every member sends everything to every other.
    pub fanout: NonZeroUsize,
    /// The time after which an unacknowledged delta counts as lost, checked once per round. Default 500 ms,
    /// protoactor's `GossipRequestTimeout`. If it is below the round-trip time, nothing is ever acknowledged.
    pub request_timeout: Duration,
    /// The maximum number of values per message. Default 1,000 (estimate): one value each for that many members.
    pub max_entries_per_message: NonZeroUsize,
    /// The maximum encoded size of a message. Default 256 KiB, which delays a probe behind it on the control lane by 2
    /// ms at 1 Gbit/s. Lower: a new member needs more round trips for the full state.
    pub max_bytes_per_message: usize,
    /// The minimum time between two full-state requests to one peer. Default 5 s (estimate). Two members have different
    /// digests while their views differ, and each request costs a transfer in both directions.
    pub full_state_interval: Duration,
}

impl Config {
    /// For members in one data centre.
    #[must_use]
    pub const fn lan() -> Self {
        Self {
            interval: Duration::from_millis(300),
            fanout: at_least_one(3),
            request_timeout: Duration::from_millis(500),
            max_entries_per_message: at_least_one(1_000),
            max_bytes_per_message: 256 * 1024,
            full_state_interval: Duration::from_secs(5),
        }
    }

    /// For tests: rounds of 10 ms.
    #[must_use]
    pub const fn test() -> Self {
        Self {
            interval: Duration::from_millis(10),
            request_timeout: Duration::from_millis(25),
            full_state_interval: Duration::from_millis(50),
            ..Self::lan()
        }
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// A duration is zero, or the message limit is too small for a single value.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        for (field, value) in [("interval", self.interval), ("request_timeout", self.request_timeout)] {
            if value.is_zero() {
                return Err(InvalidConfig::Zero { field });
            }
        }
        if self.max_bytes_per_message < Delta::MIN_BYTES {
            return Err(InvalidConfig::TooFewBytes { bytes: self.max_bytes_per_message });
        }
        Ok(())
    }
}

/// An invalid gossip configuration. Nothing was started, and a retry does not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidConfig {
    /// A duration that must be positive is zero.
    #[error("gossip: {field} is zero")]
    Zero {
        /// The name of the setting.
        field: &'static str,
    },
    /// A value of the maximum size would not fit into a message.
    #[error("gossip: max_bytes_per_message is {bytes}; the minimum is {min}", min = Delta::MIN_BYTES)]
    TooFewBytes {
        /// The configured value.
        bytes: usize,
    },
}

const fn at_least_one(n: usize) -> NonZeroUsize {
    match NonZeroUsize::new(n) {
        Some(n) => n,
        None => NonZeroUsize::MIN,
    }
}
