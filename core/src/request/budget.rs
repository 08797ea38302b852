use crate::time::Timestamp;

/// Limits a node's retries after overload to one per five requests plus ten per second, so that retries cannot sustain
/// the overload that caused them.
///
/// Source: Kevin Oliver, "Retry Budgets" (Finagle's blog, 2016), with the same defaults.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct RetryBudget {
    spent: u64,
}

impl RetryBudget {
    const REQUESTS_PER_RETRY: u64 = 5;
    const PER_SECOND: u64 = 10;
    /// The initial balance.
    const RESERVE: u64 = 100;
    /// The maximum balance.
    const MAX_BALANCE: u64 = 1_000;

    /// Takes one retry from the budget, if any is left. `requests` is the node's total number of requests so far.
    #[must_use]
    pub fn withdraw(&mut self, now: Timestamp, requests: u64) -> bool {
        let seconds = now.since(Timestamp::ZERO).as_secs();
        let earned = Self::RESERVE + requests / Self::REQUESTS_PER_RETRY + seconds.saturating_mul(Self::PER_SECOND);
        self.spent = self.spent.max(earned.saturating_sub(Self::MAX_BALANCE));
        let left = self.spent < earned;
        self.spent += u64::from(left);
        left
    }
}
