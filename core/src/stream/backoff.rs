//! When a stream that is followed is opened again.

use core::time::Duration;

use crate::request::RetryPolicy;

/// The backoff of a follower. It reopens at once after a move, but does not spin on a stream that keeps failing.
#[derive(Debug)]
pub struct FollowerBackoff {
    policy: RetryPolicy,
    attempts: u32,
}

impl FollowerBackoff {
    /// The backoff of a stream that has not failed yet.
    #[must_use]
    pub const fn new(policy: RetryPolicy) -> Self {
        Self { policy, attempts: 0 }
    }

    /// Records that the stream has failed after it was open for this long.
    pub fn interrupted(&mut self, after: Duration) {
        if after >= self.policy.max {
            self.attempts = 0;
        }
    }

    /// Returns the delay before the next attempt. `random` supplies 64 uniform bits for the jitter.
    pub fn next_delay(&mut self, random: u64) -> Duration {
        let failed = self.attempts;
        self.attempts = failed.saturating_add(1);
        if failed == 0 {
            return Duration::ZERO;
        }
        self.policy.wait(failed, Duration::MAX, random).unwrap_or(self.policy.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_that_has_lasted_resets_the_backoff() {
        let mut backoff = FollowerBackoff::new(RetryPolicy::lan());
        let delays = [0, 0, 0, 1, 2].map(|seconds| {
            backoff.interrupted(Duration::from_secs(seconds));
            backoff.next_delay(0).as_millis()
        });
        assert_eq!(delays, [0, 50, 100, 200, 0]);
    }
}
