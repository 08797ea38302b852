use std::time::Duration;

use prost::Message;

use crate::clock::since_1970;

/// A persistent timer that calls a method of a grain. The method may take the reminder as its message.
///
/// Reminders (`GrainContext::remind`) are deprecated. This type is not, because timers and backends use it too.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Reminder {
    /// The method to call.
    #[prost(string, tag = "1")]
    pub method: String,
    /// The due time, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub due: u64,
    /// The period in milliseconds, or 0 if the reminder fires only once.
    #[prost(uint64, tag = "3")]
    pub period: u64,
    /// A value that changes whenever the reminder is stored. It is below 2^63, so it fits in a signed 64-bit column.
    #[prost(uint64, tag = "4")]
    pub version: u64,
}

impl Reminder {
    /// Returns how overdue the reminder is. After an outage this is the time since the first missed call.
    #[must_use]
    pub fn late(&self) -> Duration {
        since_1970().saturating_sub(Duration::from_millis(self.due))
    }
}
