//! The memory budget of a member: the estimate for an activation, and which grains to deactivate. Not a stable API.
//!
//! The driver lists all activations for each [check](Budget::check), so a call has no LRU list to maintain. A check
//! frees a tenth of the budget, and growth causes the next one only once it is a fixed fraction of the total. The cost
//! for each loaded byte is therefore logarithmic, also if the budget cannot be met.

#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::ActivationId;

use crate::time::Timestamp;

/// The memory of an idle activation without transactions. Measured.
const PLAIN_ACTIVATION_BYTES: usize = 900;

/// The memory of an idle struct grain with an empty state: 2.3 KB in `checks/benches/tests/memory_budget.rs`, and an
/// allowance for the allocator.
const TRANSACTIONAL_ACTIVATION_BYTES: usize = 3_000;

/// A state is in memory as its encoding, and as a value that is assumed to be twice as large.
const STATE_FACTOR: usize = 3;

/// A check frees this fraction of the budget, in addition to the excess.
const HEADROOM_DIVISOR: usize = 10;

/// The estimate grows by at least this fraction before it causes another check.
const GROWTH_DIVISOR: usize = 16;

/// The first backoff after a check that has not met the budget: time for a few commits.
const MIN_BACKOFF: Duration = Duration::from_millis(20);

/// An excess is reported once it has lasted this long, and then at each interval.
const WARNING_DELAY: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Estimates the memory of an activation that has transactions, and a record of this size.
#[must_use]
pub const fn estimate(stored_bytes: usize) -> usize {
    stored_bytes.saturating_mul(STATE_FACTOR).saturating_add(TRANSACTIONAL_ACTIVATION_BYTES)
}

/// What a check knows of an activation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUse {
    /// Its estimated memory.
    pub bytes: usize,
    /// The position of its latest turn or read among those of the member; 0 before the first.
    pub last_use: u64,
}

impl MemoryUse {
    /// That of an activation without transactions.
    pub const PLAIN: Self = Self { bytes: PLAIN_ACTIVATION_BYTES, last_use: 0 };
}

/// The result of an attempt to deactivate a grain for its memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reclaim {
    /// It accepts no more messages.
    Deactivating,
    /// It was deactivating before.
    AlreadyDeactivating,
    /// It first stores its unsaved state or ends a tick, and is deactivated after that.
    Storing,
    /// It is in use, or could not be loaded again.
    Refused,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checked {
    /// The estimated memory of the grains that stay.
    pub bytes: usize,
    /// The next check is due when the estimate has grown by more than this, or else after `delay`.
    pub allowed_growth: usize,
    /// The longest time until the next check.
    pub delay: Duration,
    /// Whether to report that the budget cannot be met.
    pub warns: bool,
}

/// The policy. See the [module](self).
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    interval: Duration,
    excess: Option<Excess>,
}

/// Consecutive checks that have not met the budget.
#[derive(Debug)]
struct Excess {
    backoff: Duration,
    next_warning: Timestamp,
}

impl Budget {
    /// A budget of `limit` bytes that is checked at least once per `interval`.
    #[must_use]
    pub const fn new(limit: usize, interval: Duration) -> Self {
        Self { limit, interval, excess: None }
    }

    /// If the activations exceed the budget, passes the least recently used to `reclaim` until enough have accepted.
    pub fn check(
        &mut self,
        now: Timestamp,
        mut activations: Vec<(ActivationId, MemoryUse)>,
        mut reclaim: impl FnMut(ActivationId) -> Reclaim,
    ) -> Checked {
        let mut bytes = activations.iter().map(|(_, used)| used.bytes).sum();
        if bytes <= self.limit {
            return self.plan_next_check(now, bytes);
        }

        activations.sort_unstable_by_key(|(activation, used)| (used.last_use, *activation));
        let target = self.limit - self.limit / HEADROOM_DIVISOR;
        // No recently used grain is deactivated in place of one that is about to be stored.
        let mut storing = 0;
        for (activation, used) in activations {
            if bytes - storing <= target {
                break;
            }
            match reclaim(activation) {
                Reclaim::Deactivating | Reclaim::AlreadyDeactivating => bytes -= used.bytes,
                Reclaim::Storing => storing += used.bytes,
                Reclaim::Refused => {}
            }
        }
        self.plan_next_check(now, bytes)
    }

    fn plan_next_check(&mut self, now: Timestamp, bytes: usize) -> Checked {
        let allowed_growth = self.limit.saturating_sub(bytes).max(bytes / GROWTH_DIVISOR);
        if bytes <= self.limit {
            self.excess = None;
            return Checked { bytes, allowed_growth, delay: self.interval, warns: false };
        }

        let excess = self.excess.get_or_insert(Excess { backoff: MIN_BACKOFF, next_warning: now + WARNING_DELAY });
        let delay = excess.backoff.min(self.interval);
        excess.backoff = delay.saturating_mul(2);
        let warns = excess.next_warning <= now;
        if warns {
            excess.next_warning = now + WARNING_INTERVAL;
        }
        Checked { bytes, allowed_growth, delay, warns }
    }
}
