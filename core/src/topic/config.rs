use core::time::Duration;

/// Timeouts and limits of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// How long a member stays subscribed without renewing. A node renews three times per lease. Default 30 s
    /// (estimate). Shorter costs more renewals; longer keeps delivering to dead subscribers.
    pub lease: Duration,
    /// How long subscribers have to accept a publication. Default 3 s, less than the 5 s that a publisher waits for its
    /// receipt. Shorter gives up on slow subscribers; longer keeps publishers waiting for dead ones.
    pub delivery_timeout: Duration,
    /// The maximum number of subscribers; further ones get `Overloaded`. Default 10,000 (estimate).
    pub max_subscribers: usize,
    /// The maximum number of publications in flight; further ones get `Overloaded`. Default 16,384, the limit of calls
    /// in flight on one connection.
    pub max_publications: usize,
}

impl Config {
    /// The defaults, for nodes in one data centre.
    #[must_use]
    pub const fn lan() -> Self {
        Self {
            lease: Duration::from_secs(30),
            delivery_timeout: Duration::from_secs(3),
            max_subscribers: 10_000,
            max_publications: 16_384,
        }
    }
}
