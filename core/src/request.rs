//! The retry logic of one grain request: how to classify a failed attempt, whether and when to retry, and what to
//! return to the caller.
//!
//! # Guarantees
//! - A message that did not run is retried until the deadline, with exponential backoff and jitter. A message that may
//!   have run is retried only if the request is idempotent. A grain's error is a reply and never gets here, except
//!   `UNAVAILABLE`, which arrives as [`TryAgain`](NotDeliveredReason::TryAgain).
//! - A kind without a host fails at once, unless the driver expects one.
//! - Once an attempt may have run, the request is never reported as not delivered.
//! - A backoff never reaches the deadline. A request with no time for another attempt fails immediately.
//! - Retries caused by overload are limited to a small share of a node's requests; see [`RetryBudget`].
//! - A cached location is invalidated only when a peer reports it as stale. A timeout, an overload or a broken
//!   connection says nothing about where the grain runs.
//!
//! There is no per-attempt timeout, because a slow grain would be called repeatedly. An attempt ends with a reply, the
//! loss of its connection, or the deadline.
//!
//! # Source
//! Marc Brooker, "Exponential Backoff And Jitter" (AWS Architecture Blog, 2015), equal jitter.
//! protoactor-go at c318a5a0, `cluster/default_context.go` (`Request`), retries timeouts and dead letters alike, with
//! waits of nanoseconds, and drops the cached reference on both.
//!
//! # Example
//! The caller's task owns the [`Request`], a plain value, and creates it when the first attempt fails.
//! ```
//! use core::time::Duration;
//! use gristmill_core::Timestamp;
//! use gristmill_core::request::{Effect, Failure, NotDeliveredReason, Request, RetryPolicy};
//!
//! let deadline = Timestamp::from_millis(5_000);
//! let mut request = Request::new(deadline, RetryPolicy::lan(), false);
//! let failure = Failure::NotDelivered(NotDeliveredReason::Overloaded, String::new());
//! let random = 0; // from the driver's generator
//! let may_add_load = || true; // from the node's `RetryBudget`
//! let effect = request.handle(Timestamp::from_millis(3), failure, random, may_add_load);
//! assert_eq!(effect, Effect::Retry { after: Duration::from_millis(50), refresh: false });
//! ```

mod budget;
mod reason;
#[cfg(test)]
mod tests;

use alloc::string::String;
use core::time::Duration;

pub use crate::placement::Unresolved;
pub use budget::RetryBudget;
pub use reason::NotDeliveredReason;

use crate::backoff::Backoff;
use crate::time::Timestamp;
use reason::RetryStrategy;

/// The backoff between attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "backoff")]
pub struct RetryPolicy {
    /// The minimum backoff, which doubles with each failure. Default 50 ms: a few round trips in a data centre.
    /// Shorter: more load during a fault. Longer: more latency after a brief fault.
    pub min: Duration,
    /// The maximum backoff. Default 2 s: two probe intervals, in which a dead member's keys may have moved.
    pub max: Duration,
}

impl RetryPolicy {
    /// For members in one data centre: 50 ms to 2 s.
    #[must_use]
    pub const fn lan() -> Self {
        Self { min: Duration::from_millis(50), max: Duration::from_secs(2) }
    }

    /// For tests: 2 ms to 50 ms.
    #[must_use]
    pub const fn test() -> Self {
        Self { min: Duration::from_millis(2), max: Duration::from_millis(50) }
    }

    /// Validates the policy.
    ///
    /// # Errors
    /// The minimum is zero or exceeds the maximum.
    pub fn validate(&self) -> Result<(), InvalidPolicy> {
        if self.min.is_zero() {
            Err(InvalidPolicy::NoWait)
        } else if self.min > self.max {
            Err(InvalidPolicy::MinAboveMax { min: self.min, max: self.max })
        } else {
            Ok(())
        }
    }

    /// The backoff after `failed` attempts, drawn uniformly from the upper half of a ceiling that doubles up to `max`;
    /// `None` if the deadline comes first.
    pub(crate) fn wait(&self, failed: u32, remaining: Duration, random: u64) -> Option<Duration> {
        let ceiling = Backoff::new(self.min, self.max).delay(failed);
        let least = (ceiling / 2).max(self.min);
        if remaining <= least {
            return None;
        }
        let range = ceiling.min(remaining).saturating_sub(least).as_nanos();
        // The upper 64 bits of the product: `range` times a fraction below 1, and so never more than `range`.
        let jitter = range.saturating_mul(u128::from(random)) >> 64;
        Some(least.saturating_add(Duration::from_nanos(u64::try_from(jitter).unwrap_or(u64::MAX))))
    }
}

/// An invalid retry policy. Nothing was sent, and a retry does not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidPolicy {
    /// The minimum backoff is zero.
    #[error("the minimum retry backoff is zero")]
    NoWait,
    /// The minimum backoff exceeds the maximum.
    #[error("the minimum retry backoff, {min:?}, exceeds the maximum, {max:?}")]
    MinAboveMax {
        /// The configured minimum.
        min: Duration,
        /// The configured maximum.
        max: Duration,
    },
}

/// The failure of an attempt, or the final failure returned to the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The message did not run. The text is a human-readable detail and may be empty.
    NotDelivered(NotDeliveredReason, String),
    /// The message did not run, because there was no activation to send it to.
    Unresolved(Unresolved),
    /// The message may have run: it was sent, but the reply was lost.
    UnknownOutcome(String),
    /// The deadline has passed.
    DeadlinePassed {
        /// Whether the message had entered a connection's queue or a grain's mailbox, and so may have run.
        sent: bool,
    },
}

impl Failure {
    /// Whether the receiver is overloaded, so that a retry adds to the problem.
    const fn is_overload(&self) -> bool {
        matches!(
            self,
            Self::NotDelivered(NotDeliveredReason::Overloaded | NotDeliveredReason::TryAgain, _)
                | Self::Unresolved(Unresolved::Overloaded | Unresolved::Unavailable(_))
        )
    }
}

/// The action to take after a failed attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Look up the activation and send again.
    Retry {
        /// The backoff, which ends before the deadline.
        after: Duration,
        /// Invalidate the stale cached location, unless it has since been replaced.
        refresh: bool,
    },
    /// Return this failure to the caller.
    GiveUp(Failure),
}

/// A request whose first attempt has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    deadline: Timestamp,
    policy: RetryPolicy,
    idempotent: bool,
    attempts: u32,
    /// The attempts that do not count towards the backoff, because the topology has changed since.
    earlier_attempts: u32,
    /// A stale location was already invalidated once, so the next retry backs off.
    refreshed: bool,
    expects_host: bool,
    /// The detail of the first attempt that may have run.
    maybe_ran: Option<String>,
}

impl Request {
    /// Creates a request whose first attempt is in flight.
    #[must_use]
    pub const fn new(deadline: Timestamp, policy: RetryPolicy, idempotent: bool) -> Self {
        Self {
            deadline,
            policy,
            idempotent,
            attempts: 1,
            earlier_attempts: 0,
            refreshed: false,
            expects_host: false,
            maybe_ran: None,
        }
    }

    /// The number of attempts so far, including the one in flight.
    #[must_use]
    pub const fn attempts(&self) -> u32 {
        self.attempts
    }

    /// The outcome of an attempt that may have run, if there was one.
    #[must_use]
    pub fn maybe_ran(&self) -> Option<Failure> {
        self.maybe_ran.clone().map(Failure::UnknownOutcome)
    }

    /// Restarts the backoff. The new owner may learn of the change a moment later, and a request that has waited for an
    /// eviction would otherwise sleep for its longest backoff just then.
    #[doc(hidden)]
    pub const fn topology_changed(&mut self) {
        self.earlier_attempts = self.attempts - 1;
    }

    /// Sets whether [`Unresolved::UnknownKind`] is retried.
    #[doc(hidden)]
    pub const fn expect_host(&mut self, expects_host: bool) {
        self.expects_host = expects_host;
    }

    /// Decides what to do after a failed attempt. `random` supplies 64 uniform bits for the jitter. `may_add_load` is
    /// consulted before retrying an attempt that was rejected because of overload.
    #[must_use]
    pub fn handle(
        &mut self,
        now: Timestamp,
        failure: Failure,
        random: u64,
        may_add_load: impl FnOnce() -> bool,
    ) -> Effect {
        let remaining = self.deadline.since(now);
        let next = match &failure {
            Failure::DeadlinePassed { sent } => return self.deadline_passed(*sent),
            Failure::NotDelivered(reason, _) => reason.next(),
            Failure::Unresolved(Unresolved::UnknownKind) if self.expects_host && !remaining.is_zero() => {
                RetryStrategy::Refresh
            }
            Failure::Unresolved(reason) => reason.next(),
            Failure::UnknownOutcome(_) if self.idempotent => RetryStrategy::BackOff,
            Failure::UnknownOutcome(_) => RetryStrategy::GiveUp,
        };

        let wait = match next {
            RetryStrategy::GiveUp => None,
            _ if remaining.is_zero() => {
                return self.deadline_passed(matches!(failure, Failure::UnknownOutcome(_)));
            }
            // A stale cache entry does not indicate a fault in the cluster, so retry immediately.
            RetryStrategy::RefreshNow if !self.refreshed => Some(Duration::ZERO),
            RetryStrategy::BackOff | RetryStrategy::RefreshNow | RetryStrategy::Refresh => {
                let available = remaining.saturating_sub(self.time_for_last_attempt(&failure));
                self.policy.wait(self.attempts - self.earlier_attempts, available, random)
            }
        };
        let Some(after) = wait.filter(|_| !failure.is_overload() || may_add_load()) else {
            return Effect::GiveUp(self.maybe_ran.take().map_or(failure, Failure::UnknownOutcome));
        };

        if let Failure::UnknownOutcome(detail) = failure {
            self.maybe_ran.get_or_insert(detail);
        }
        let refresh = matches!(next, RetryStrategy::RefreshNow | RetryStrategy::Refresh);
        self.refreshed |= refresh;
        self.attempts = self.attempts.saturating_add(1);
        Effect::Retry { after, refresh }
    }

    /// An attempt that begins just before the deadline would hide why a grain is unavailable. A deletion acts on that
    /// cause.
    const fn time_for_last_attempt(&self, failure: &Failure) -> Duration {
        match failure {
            Failure::Unresolved(Unresolved::Unavailable(_)) => self.policy.min,
            // An active grain answers quickly, and a call with a short timeout must keep its retry.
            Failure::NotDelivered(NotDeliveredReason::TryAgain, _) => Duration::from_millis(5),
            _ => Duration::ZERO,
        }
    }

    const fn deadline_passed(&self, sent: bool) -> Effect {
        Effect::GiveUp(Failure::DeadlinePassed { sent: sent || self.maybe_ran.is_some() })
    }
}
