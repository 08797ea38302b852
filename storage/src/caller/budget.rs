use std::time::Duration;

use tokio::time::Instant;

use super::Caller;

/// The timeout of an operation that no caller is waiting for. A database failover usually takes less.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an operation waits for an unreachable backend if it will be retried anyway.
const RETRIED_OUTAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout of an operation whose caller's deadline has passed. A slow method can still commit on a healthy backend,
/// but its grain is soon free for the callers that still wait.
const LATE_TIMEOUT: Duration = Duration::from_secs(2);

/// The time budget of a storage operation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    /// The deadline while the backend is busy.
    pub(crate) deadline: Instant,
    /// The deadline while the backend is unreachable or locked.
    pub(crate) outage_deadline: Instant,
}

impl Budget {
    /// Returns a budget that expires shortly before the current call's deadline, so that the caller receives the
    /// storage error instead of a timeout.
    ///
    /// One-way messages, timers and `on_deactivate` have no caller that would retry, so they wait longer. Activations
    /// and work outside a grain are retried, so they wait only briefly during an outage.
    pub(crate) fn current() -> Self {
        let caller = Caller::current();
        let now = Instant::now();
        match caller.deadline.map(|end| end.saturating_duration_since(now)) {
            Some(Duration::ZERO) => Self { deadline: now + LATE_TIMEOUT, outage_deadline: now + LATE_TIMEOUT },
            Some(remaining) => {
                let margin = (remaining / 10).min(Duration::from_millis(100));
                let deadline = now + remaining - margin;
                Self { deadline, outage_deadline: deadline }
            }
            None => {
                let outage_timeout = if caller.is_last_attempt { DEFAULT_TIMEOUT } else { RETRIED_OUTAGE_TIMEOUT };
                Self { deadline: now + DEFAULT_TIMEOUT, outage_deadline: now + outage_timeout }
            }
        }
    }

    /// The deadline for a query of the user. A method that outlasts its caller may still need a long one.
    pub(crate) fn deadline_of_query() -> Instant {
        let now = Instant::now();
        let is_late = Caller::current().deadline.is_some_and(|end| end <= now);
        if is_late { now + DEFAULT_TIMEOUT } else { Self::current().deadline }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn passed_deadline_gets_less_time_than_a_default_call() {
        let budget = async |deadline| {
            let caller = Caller { deadline: Some(deadline), is_last_attempt: true, ..Caller::default() };
            caller.scope(async { Budget::current() }).await
        };
        let late = budget(Instant::now()).await;
        let punctual = budget(Instant::now() + Duration::from_secs(5)).await;
        assert!(late.deadline < punctual.deadline);
        assert!(late.outage_deadline < punctual.outage_deadline);
    }

    #[tokio::test]
    async fn late_query_gets_the_default_timeout() {
        let now = Instant::now();
        let caller = Caller { deadline: Some(now), ..Caller::default() };
        assert!(caller.scope(async { Budget::deadline_of_query() }).await >= now + DEFAULT_TIMEOUT);
    }
}
