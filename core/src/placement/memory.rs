//! The memory budget of a member: the estimate for an activation, and which grains to deactivate. Not a stable API.
//!
//! The driver lists all activations for each [check](Budget::check), so a call has no LRU list to maintain. A check
//! frees a tenth of the budget, and growth causes the next one only once it is a fixed fraction of the total. The cost
//! for each loaded byte is therefore logarithmic, also if the budget cannot be met.
//!
//! The estimate ranks and weighs the grains. Where the process can be measured, that corrects their total.

mod correction;
#[cfg(test)]
mod tests;
mod thrashing;

use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::ActivationId;

use self::correction::Correction;
pub use self::correction::Process;
pub use self::thrashing::Thrashing;
use crate::time::Timestamp;

/// The memory of an idle activation without transactions. Measured.
const PLAIN_ACTIVATION_BYTES: usize = 900;

/// The memory of an idle struct grain with an empty state: 2.3 KB in `checks/benches/tests/memory_budget.rs`, and an
/// allowance for the allocator.
const TRANSACTIONAL_ACTIVATION_BYTES: usize = 3_000;

/// The task and the journal of a job that waits.
const JOB_BYTES: usize = 8_000;

/// A state, like the arguments of a job, is in memory as its encoding, and as a value of twice that size.
const STATE_FACTOR: usize = 3;

/// A check frees this fraction of the budget, in addition to the excess.
const HEADROOM_DIVISOR: usize = 10;

/// The estimate grows by at least this fraction before it causes another check.
const GROWTH_DIVISOR: usize = 16;

/// The first backoff after a check that has not met the budget: time for a few commits.
const MIN_BACKOFF: Duration = Duration::from_millis(20);

/// An excess of the estimate is reported once it has lasted this long.
const REPORT_DELAY: Duration = Duration::from_secs(5);

/// Estimates the memory of an activation that has transactions, and a record of this size.
#[must_use]
pub const fn estimate(stored_bytes: usize) -> usize {
    stored_bytes.saturating_mul(STATE_FACTOR).saturating_add(TRANSACTIONAL_ACTIVATION_BYTES)
}

/// Estimates the memory of a grain's jobs, whose arguments have this size together.
#[must_use]
pub const fn estimate_jobs(count: usize, argument_bytes: usize) -> usize {
    argument_bytes.saturating_mul(STATE_FACTOR).saturating_add(count.saturating_mul(JOB_BYTES))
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
    /// It first stores its unsaved state, frees its waiting jobs or ends a tick, and is deactivated after that.
    Storing,
    /// It is in use, or could not be loaded again.
    Refused,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checked {
    /// The estimated memory of the grains that stay.
    pub bytes: usize,
    /// The budget for that estimate, after its correction.
    pub limit: usize,
    /// The next check is due when the estimate has grown by more than this.
    pub allowed_growth: usize,
    /// It is also due when the resident memory exceeds this.
    pub allowed_resident: usize,
    /// The longest time until the next check.
    pub delay: Duration,
    /// Set if the budget cannot be met.
    pub exceeded: Option<Exceeded>,
}

/// What exceeds the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exceeded {
    /// The grains that cannot be deactivated.
    Grains,
    /// The process. It is near its limit, or has recently grown far beyond the budget.
    Process,
}

/// The policy. See the [module](self).
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    interval: Duration,
    correction: Correction,
    excess: Option<Excess>,
}

/// Consecutive checks that have not met the budget.
#[derive(Debug)]
struct Excess {
    backoff: Duration,
    since: Timestamp,
}

impl Budget {
    /// A budget of `limit` bytes that is checked at least once per `interval`.
    #[must_use]
    pub const fn new(limit: usize, interval: Duration) -> Self {
        Self { limit, interval, correction: Correction::new(limit), excess: None }
    }

    /// If the activations exceed the budget, passes the least recently used to `reclaim` until enough have accepted.
    pub fn check(
        &mut self,
        now: Timestamp,
        process: Option<Process>,
        activations: Vec<(ActivationId, MemoryUse)>,
        reclaim: impl FnMut(ActivationId) -> Reclaim,
    ) -> Checked {
        let mut bytes = activations.iter().map(|(_, used)| used.bytes).sum();
        let corrected = process.map(|process| self.correction.update(now, process, bytes));
        let limit = corrected.map_or(self.limit, |corrected| corrected.cap.min(self.limit));
        if bytes > limit {
            bytes -= free(bytes - limit + limit / HEADROOM_DIVISOR, activations, reclaim);
        }

        let delay = self.next_delay(now, bytes > limit);
        let has_lasted = self.excess.as_ref().is_some_and(|excess| now.since(excess.since) >= REPORT_DELAY);
        let exceeded = if corrected.is_some_and(|corrected| corrected.is_out_of_control) {
            Some(Exceeded::Process)
        } else {
            has_lasted.then_some(Exceeded::Grains)
        };
        Checked {
            bytes,
            limit,
            allowed_growth: limit.saturating_sub(bytes).max(bytes / GROWTH_DIVISOR),
            allowed_resident: corrected.map_or(usize::MAX, |corrected| corrected.next_resident),
            delay,
            exceeded,
        }
    }

    fn next_delay(&mut self, now: Timestamp, is_exceeded: bool) -> Duration {
        if !is_exceeded {
            self.excess = None;
            return self.interval;
        }
        let excess = self.excess.get_or_insert(Excess { backoff: MIN_BACKOFF, since: now });
        let delay = excess.backoff.min(self.interval);
        excess.backoff = delay.saturating_mul(2);
        delay
    }
}

/// Tries to free `wanted` bytes, and returns those of the grains that are deactivating.
fn free(
    wanted: usize,
    mut activations: Vec<(ActivationId, MemoryUse)>,
    mut reclaim: impl FnMut(ActivationId) -> Reclaim,
) -> usize {
    activations.sort_unstable_by_key(|(activation, used)| (used.last_use, *activation));
    let mut freed = 0;
    // No recently used grain is deactivated in place of one that is about to be stored.
    let mut storing = 0;
    for (activation, used) in activations {
        if freed + storing >= wanted {
            break;
        }
        match reclaim(activation) {
            Reclaim::Deactivating | Reclaim::AlreadyDeactivating => freed += used.bytes,
            Reclaim::Storing => storing += used.bytes,
            Reclaim::Refused => {}
        }
    }
    freed
}
