use std::collections::VecDeque;
use std::sync::Mutex;

use crate::runtime::sync::lock;
use crate::telemetry::statistics::{push_bounded, time_of_day, truncated};

const MAX_ENTRIES: usize = 1_000;

/// The minimum interval between entries for a recurring event, in milliseconds.
const THROTTLE_INTERVAL: u64 = 10 * 60_000;

/// An event log entry, such as "shop-2:7711" "is dead" because "its host refuses connections".
#[doc(alias = "event log entry")]
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[non_exhaustive]
pub struct Note {
    /// The sequence number in the log of its node, starting at 1.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The time at which the node recorded the event, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub at: u64,
    #[prost(enumeration = "Subject", tag = "3")]
    subject: i32,
    #[prost(enumeration = "Level", tag = "4")]
    level: i32,
    /// The address of the member concerned, or empty if the entry is about the reporting node.
    #[prost(string, tag = "5")]
    pub about: String,
    /// A description of the event, without the grammatical subject. The wording may change.
    #[prost(string, tag = "6")]
    pub text: String,
    /// The reason. May be empty.
    #[prost(string, tag = "7")]
    pub why: String,
}

/// The category of an [event log entry](Note).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, prost::Enumeration)]
#[non_exhaustive]
#[repr(i32)]
pub enum Subject {
    /// Joins, leaves, suspicions, stalls, connections and settings.
    Members = 0,
    /// Handovers, storage backends and reminders.
    Grains = 1,
    /// [`Operator`](crate::Operator) commands.
    Operators = 2,
}

/// The severity of an [event log entry](Note).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[non_exhaustive]
#[repr(i32)]
pub enum Level {
    /// Part of normal operation.
    Info = 0,
    /// May need attention.
    Warning = 1,
    /// Calls are failing or blocked, or data is at risk.
    Error = 2,
}

impl Note {
    pub(crate) fn new(subject: Subject, level: Level, text: impl ToString, why: impl ToString) -> Self {
        Self {
            subject: subject.into(),
            level: level.into(),
            text: truncated(text),
            why: truncated(why),
            ..Self::default()
        }
    }

    pub(crate) fn about(self, member: impl ToString) -> Self {
        Self { about: member.to_string(), ..self }
    }
}

/// The most recent event log entries of a node.
#[derive(Debug, Default)]
pub(crate) struct EventLog(Mutex<VecDeque<Note>>);

impl EventLog {
    pub(crate) fn add(&self, note: Note) {
        let mut notes = lock(&self.0);
        let number = notes.back().map_or(1, |last| last.number + 1);
        push_bounded(&mut notes, MAX_ENTRIES, Note { number, at: time_of_day(), ..note });
    }

    /// Adds an entry unless one with the same text is recent, so that a recurring event does not evict all others.
    pub(crate) fn add_throttled(&self, note: Note) {
        let since = time_of_day().saturating_sub(THROTTLE_INTERVAL);
        let is_known = lock(&self.0).iter().rev().take_while(|it| it.at > since).any(|it| it.text == note.text);
        if !is_known {
            self.add(note);
        }
    }

    /// Returns the entries after a sequence number, oldest first.
    pub(crate) fn after(&self, number: u64) -> Vec<Note> {
        lock(&self.0).iter().filter(|note| note.number > number).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_bounded_and_throttles_recurring_events() {
        let log = EventLog::default();
        let note = |text| Note::new(Subject::Members, Level::Info, text, "");
        (0..1_500).for_each(|_| log.add(note("has joined")));
        (0..1_500).for_each(|_| log.add_throttled(note("refuses connections")));
        assert!(log.after(0).iter().map(|note| note.number).eq(502..=1_501));
        assert_eq!(log.after(1_500)[0].text, "refuses connections");
    }
}
