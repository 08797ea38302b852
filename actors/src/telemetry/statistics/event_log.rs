use std::collections::VecDeque;
use std::sync::Mutex;

use crate::runtime::sync::lock;
use crate::telemetry::statistics::{push_within, shortened, time_of_day};

const KEPT: usize = 1_000;

/// What happens all the time is written down once in so many milliseconds.
const RARELY: u64 = 10 * 60_000;

/// An event in words, such as "shop-2:7711" "is dead", because "its host refuses connections".
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[non_exhaustive]
pub struct Note {
    /// Counts the notes of its node, from 1.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// When its node learned of it.
    #[prost(uint64, tag = "2")]
    pub at: u64,
    #[prost(enumeration = "Subject", tag = "3")]
    subject: i32,
    #[prost(enumeration = "Level", tag = "4")]
    level: i32,
    /// The address of the member that it is about; empty for the node that tells it.
    #[prost(string, tag = "5")]
    pub about: String,
    /// What has happened, without the subject. The wording may change.
    #[prost(string, tag = "6")]
    pub text: String,
    /// The reason; may be empty.
    #[prost(string, tag = "7")]
    pub why: String,
}

/// What a [`Note`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, prost::Enumeration)]
#[non_exhaustive]
#[repr(i32)]
pub enum Subject {
    /// Joins, leaves, suspicions, pauses, connections and settings.
    Members = 0,
    /// Handovers, storages and reminders.
    Grains = 1,
    /// What an [`Operator`](crate::Operator) has ordered.
    Operators = 2,
}

/// How much a [`Note`] matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[non_exhaustive]
#[repr(i32)]
pub enum Level {
    /// Part of normal operation.
    Info = 0,
    /// Worth a look.
    Warning = 1,
    /// Calls fail or wait, or data is at risk.
    Error = 2,
}

impl Note {
    pub(crate) fn new(subject: Subject, level: Level, text: impl ToString, why: impl ToString) -> Self {
        Self {
            subject: subject.into(),
            level: level.into(),
            text: shortened(text),
            why: shortened(why),
            ..Self::default()
        }
    }

    pub(crate) fn about(self, member: impl ToString) -> Self {
        Self { about: member.to_string(), ..self }
    }
}

/// The last notes of a node.
#[derive(Debug, Default)]
pub(crate) struct EventLog(Mutex<VecDeque<Note>>);

impl EventLog {
    pub(crate) fn add(&self, note: Note) {
        let mut notes = lock(&self.0);
        let number = notes.back().map_or(1, |last| last.number + 1);
        push_within(&mut notes, KEPT, Note { number, at: time_of_day(), ..note });
    }

    /// For what repeats, and would push everything else out.
    pub(crate) fn add_rarely(&self, note: Note) {
        let since = time_of_day().saturating_sub(RARELY);
        let is_known = lock(&self.0).iter().rev().take_while(|it| it.at > since).any(|it| it.text == note.text);
        if !is_known {
            self.add(note);
        }
    }

    /// Oldest first.
    pub(crate) fn after(&self, number: u64) -> Vec<Note> {
        lock(&self.0).iter().filter(|note| note.number > number).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_thousand_are_kept_without_floods() {
        let (log, note) = (EventLog::default(), |text| Note::new(Subject::Members, Level::Info, text, ""));
        (0..1_500).for_each(|_| log.add(note("has joined")));
        (0..1_500).for_each(|_| log.add_rarely(note("refuses connections")));
        assert!(log.after(0).iter().map(|note| note.number).eq(502..=1_501));
        assert_eq!(log.after(1_500)[0].text, "refuses connections");
    }
}
