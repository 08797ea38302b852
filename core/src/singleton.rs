//! When a member requests the activation of a singleton again. Not a stable API.
//!
//! Each member that declares a singleton sends these requests, because its owner may run a version that does not.
//!
//! | after | the next request follows |
//! | --- | --- |
//! | a handover, `stop()`, a deletion or a panic | at once |
//! | several activations in a row that each ended within a second | within 2 s |
//! | an activation that failed with a transient error | with a backoff of up to 2 s |
//! | any other failed activation | with a backoff from 1 s to 30 s |
//!
//! An owner that does not declare the singleton deactivates it when it is idle, and another member then requests it
//! again. The backoff after a failure is longer there, because those members share one rate of requests.

use core::time::Duration;

use crate::placement::Unresolved;
use crate::request::RetryPolicy;
use crate::time::Timestamp;
use crate::work::retry::shortest_backoff;

/// An activation that ends sooner counts as a failure, so that a grain which keeps stopping causes no busy loop.
const MIN_LIFETIME: Duration = Duration::from_secs(1);

/// Less than for durable work, because nothing takes the place of a singleton, and there are few of them.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// An activation that ends sooner is short. This includes a `stop` in `on_activate`, which takes up to 10 s.
const STABLE_LIFETIME: Duration = Duration::from_secs(15);

/// So many short activations in a row are a restart loop.
const RESTART_LOOP: u32 = 5;

/// A singleton keeps ending soon after its activation.
#[derive(Debug, thiserror::Error)]
#[error("{0} activations in a row have each ended within {STABLE_LIFETIME:?}")]
pub struct RestartLoop(u32);

/// The backoff of one singleton on one owner.
#[derive(Debug)]
pub struct SingletonBackoff {
    policy: RetryPolicy,
    /// The number of members that share one rate of failing requests.
    requesters: u32,
    active_since: Option<Timestamp>,
    /// Consecutive failures of the grain's own code.
    failures: u32,
    /// Consecutive transient failures and short activations.
    retries: u32,
    /// Consecutive activations that have ended within [`STABLE_LIFETIME`].
    restarts: u32,
}

impl SingletonBackoff {
    /// Creates the backoff of the owner.
    #[must_use]
    pub const fn of_owner(policy: RetryPolicy) -> Self {
        Self { policy, requesters: 1, active_since: None, failures: 0, retries: 0, restarts: 0 }
    }

    /// Creates the backoff of another of the kind's hosts. Together, they retry no more often than the owner.
    #[must_use]
    pub fn of_peer(policy: RetryPolicy, hosts: usize) -> Self {
        Self { requesters: u32::try_from(hosts.max(1)).unwrap_or(u32::MAX), ..Self::of_owner(policy) }
    }

    /// Records that a request has found the grain active.
    pub fn found_active(&mut self, now: Timestamp) {
        self.active_since.get_or_insert(now);
        self.failures = 0;
    }

    /// Returns the delay after the end of an activation.
    pub fn after_end(&mut self, now: Timestamp, random: u64) -> Duration {
        self.record_end(now);
        let is_first = self.retries == 0;
        let delay = self.next_retry(random);
        if is_first { Duration::ZERO } else { delay }
    }

    /// Returns the delay after a failed request: that of a call if the failure is transient, and else that of durable
    /// work.
    pub fn after_failure(&mut self, now: Timestamp, failure: &Unresolved, random: u64) -> Duration {
        self.record_end(now);
        let delay = if matches!(failure, Unresolved::ActivationFailed(_)) {
            self.failures = self.failures.saturating_add(1);
            shortest_backoff(self.failures).min(MAX_BACKOFF)
        } else {
            self.next_retry(random)
        };
        let has_run = matches!(failure, Unresolved::ActivationFailed(_) | Unresolved::Unavailable(_));
        if has_run { delay.saturating_mul(self.requesters) } else { delay }
    }

    /// Returns the restart loop that the latest activations form, if any.
    #[must_use]
    pub fn restart_loop(&self) -> Option<RestartLoop> {
        (self.restarts >= RESTART_LOOP).then_some(RestartLoop(self.restarts))
    }

    fn record_end(&mut self, now: Timestamp) {
        let Some(lifetime) = self.active_since.take().map(|since| now.since(since)) else { return };
        self.restarts = if lifetime < STABLE_LIFETIME { self.restarts.saturating_add(1) } else { 0 };
        if lifetime >= MIN_LIFETIME {
            self.retries = 0;
        }
    }

    fn next_retry(&mut self, random: u64) -> Duration {
        let delay = self.policy.wait(self.retries, Duration::MAX, random);
        self.retries = self.retries.saturating_add(1);
        delay.unwrap_or(self.policy.max)
    }
}
