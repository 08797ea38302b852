use std::time::Duration;

use prost::Message;

use crate::clock::{milliseconds, since_1970};
use crate::commit::version;

/// A call that a grain has asked for: see `GrainContext::remind`. The called method may
/// take it as its message.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Reminder {
    /// The method that is called.
    #[prost(string, tag = "1")]
    pub method: String,
    /// When, in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub due: u64,
    /// Milliseconds until the next call; 0: there is one call.
    #[prost(uint64, tag = "3")]
    pub period: u64,
    /// Another one for each reminder that is stored. Below 2^63, as databases have it.
    #[prost(uint64, tag = "4")]
    pub version: u64,
}

impl Reminder {
    /// A reminder that is due `after` this time, with a new version.
    #[doc(hidden)]
    #[must_use]
    pub fn new(method: &str, after: Duration, period: Duration) -> Self {
        let due = milliseconds(since_1970().saturating_add(after));
        Self { method: method.into(), due, period: milliseconds(period), version: version() }
    }

    /// How long ago it was due. After an outage, since the first call that was missed.
    #[must_use]
    pub fn late(&self) -> Duration {
        since_1970().saturating_sub(Duration::from_millis(self.due))
    }

    /// What follows when it is taken now. Calls that were missed do not.
    #[doc(hidden)]
    #[must_use]
    pub fn next(&self) -> Option<Self> {
        let missed = milliseconds(self.late()).checked_div(self.period)?;
        Some(Self { due: self.due + (missed + 1) * self.period, version: version(), ..self.clone() })
    }
}
