use std::time::Duration;

use gristmill_messages::TopologyHash;
use gristmill_storage::Reminder;

use crate::call::request_error::RequestError;
use crate::call::{DecodeError, GrainError};
use crate::runtime::clock::since_1970;
use crate::runtime::hash::HashSet;

const RETRY_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Reminders beyond this limit are retried as often as any other that fails.
const MAX_ENTRIES: usize = 100_000;

/// The reminders whose grains lack their method. They stay stored unchanged, since a later version may have the method.
/// This member retries them when the topology changes, and otherwise once an hour.
#[derive(Default)]
pub(super) struct UnknownReminders {
    versions: HashSet<u64>,
    topology: TopologyHash,
    until: Duration,
}

impl UnknownReminders {
    pub(super) fn has(&mut self, reminder: &Reminder, topology: TopologyHash) -> bool {
        let now = since_1970();
        if topology != self.topology || now >= self.until {
            *self = Self { versions: HashSet::default(), topology, until: now + RETRY_INTERVAL };
        }
        self.versions.contains(&reminder.version)
    }

    /// `topology` is the hash from before the call.
    pub(super) fn add(&mut self, reminder: &Reminder, topology: TopologyHash) {
        if topology == self.topology && self.versions.len() < MAX_ENTRIES {
            self.versions.insert(reminder.version);
        }
    }
}

/// Whether the error is the reply of a typed or untyped grain that lacks the method.
pub(super) fn is_unknown(method: &str, error: &RequestError) -> bool {
    let untyped = || GrainError::from(DecodeError::OtherMessage { name: method.into() });
    matches!(error, RequestError::Rejected(error) if error.is_unknown_call() || *error == untyped())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::ErrorCode;

    /// Nodes recognize these errors from their peers by the text.
    #[test]
    fn unknown_method_errors_never_change() {
        let error = |text| GrainError::new(ErrorCode::Unimplemented, text);
        let typed = error("the grains `clock` on host:1 do not know the call `ring`: they may be an older version");
        let untyped = error("unexpected message ring");

        let sent = GrainError::unknown_call(&("clock", "a").into(), "host:1", "ring");
        assert_eq!(sent, typed.clone().with("gristmill:lacked-by", "clock/a"));
        assert_eq!(GrainError::from(DecodeError::OtherMessage { name: "ring".into() }), untyped);

        assert!(is_unknown("ring", &RequestError::Rejected(typed)));
        assert!(is_unknown("ring", &RequestError::Rejected(untyped)));
        assert!(!is_unknown("ring", &RequestError::Rejected(error("not written yet"))));
    }
}
