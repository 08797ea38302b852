//! The timeout of an application statement.

use std::time::{Duration, Instant};

use crate::environment::is_simulated;

/// The number of SQLite's virtual machine instructions between two checks.
pub(super) const CHECK_INTERVAL: i32 = 10_000;

/// The time that those instructions take in a simulation. A guess for a slow host.
const SIMULATED_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(super) enum Deadline {
    Real(Instant),
    /// Simulated time does not pass during a statement, and real time would not replay, so instructions are counted.
    Simulated {
        remaining: Duration,
    },
}

#[expect(clippy::disallowed_methods, reason = "not reached in a simulation")]
impl Deadline {
    pub(super) fn after(limit: Duration) -> Self {
        if is_simulated() { Self::Simulated { remaining: limit } } else { Self::Real(Instant::now() + limit) }
    }

    /// Returns whether the deadline has passed. Call it once per [`CHECK_INTERVAL`].
    pub(super) fn check(&mut self) -> bool {
        match self {
            Self::Real(deadline) => *deadline <= Instant::now(),
            Self::Simulated { remaining } => {
                *remaining = remaining.saturating_sub(SIMULATED_INTERVAL);
                remaining.is_zero()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::Environment;

    #[test]
    fn simulated_deadline_counts_checks() {
        let mut environment = Environment::new(1, Duration::ZERO, tokio::time::Instant::now());
        let mut deadline = environment.scope(|| Deadline::after(SIMULATED_INTERVAL * 3));
        assert_eq!([deadline.check(), deadline.check(), deadline.check()], [false, false, true]);
    }
}
