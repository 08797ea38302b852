//! Exponential backoff. This module is not a stable API.

use core::time::Duration;

/// A delay that doubles with each failure, up to a limit. Its user adds any jitter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// Creates a backoff whose first delay is `first`.
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// The delay that follows this many earlier ones.
    #[must_use]
    pub fn delay(self, earlier: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier)).min(self.max)
    }

    /// The delay that follows this one.
    #[must_use]
    pub fn after(self, delay: Duration) -> Duration {
        Self { first: delay, ..self }.delay(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_its_limit() {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
        let delays = [0, 1, 2, 3, u32::MAX].map(|earlier| backoff.delay(earlier));
        assert_eq!(delays, [100, 200, 400, 500, 500].map(Duration::from_millis));
        assert_eq!(backoff.after(backoff.delay(1)), backoff.delay(2));
        assert_eq!(backoff.after(Duration::MAX), backoff.delay(3));
    }
}
