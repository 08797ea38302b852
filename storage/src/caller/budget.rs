use std::time::Duration;

use tokio::time::Instant;

use super::Caller;

/// How long something waits at most for which no caller waits. A failover of a database mostly takes less.
const NO_CALLER: Duration = Duration::from_secs(60);

/// How long something waits for a storage that is not reached, if it is tried again after that.
const TRIED_AGAIN: Duration = Duration::from_secs(2);

/// How long a caller waits for a storage.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    /// As long as the storage is busy.
    pub(crate) until: Instant,
    /// As long as the storage is not reached, or locked.
    pub(crate) outage: Instant,
}

impl Budget {
    /// As long as the caller of the grain that runs, and a little less, so that it is told the reason.
    ///
    /// One-way messages, timers and `on_deactivate` have no caller that would try again, and wait longer. An
    /// activation, and what runs outside of a grain, is tried again, and waits only for a moment.
    pub(crate) fn of_caller() -> Self {
        let (caller, now) = (Caller::current(), Instant::now());
        let left = caller.deadline.map(|end| end.saturating_duration_since(now)).filter(|left| !left.is_zero());
        match left.map(|left| now + left - (left / 10).min(Duration::from_millis(100))) {
            Some(until) => Self { until, outage: until },
            None => {
                let outage = if caller.is_last_attempt { NO_CALLER } else { TRIED_AGAIN };
                Self { until: now + NO_CALLER, outage: now + outage }
            }
        }
    }
}
