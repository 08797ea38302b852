//! The life of each member's process, as the simulation has controlled it.

use std::ops::Range;

use gristmill_testkit::internal::{Event, ProcessId};

use super::{History, begins_a_shutdown};
use crate::recorder::{Moment, Observed};

impl History {
    pub(crate) fn events_of(&self, process: ProcessId) -> impl DoubleEndedIterator<Item = &Observed<Event>> {
        self.events.iter().filter(move |event| event.process == Some(process))
    }

    /// Those that run at some moment of a period.
    pub(crate) fn processes_during(&self, period: &Range<Moment>) -> impl Iterator<Item = ProcessId> {
        let starts = self.events.iter().filter(|it| it.at < period.end && matches!(it.value, Event::Started(_)));
        starts.filter_map(|it| it.process).filter(|it| self.end_of(*it).is_none_or(|end| end >= period.start))
    }

    pub(crate) fn crash_of(&self, process: ProcessId) -> Option<Moment> {
        let is_exit = |event: &Observed<Event>| matches!(&event.value, Event::Note(text) if text.starts_with("exits"));
        let has_joined = |end: &Moment| self.member_of(process, *end).is_some();
        self.end_of(process).filter(|end| has_joined(end) && !self.events_of(process).any(is_exit))
    }

    /// From the signal to the end of the process.
    pub(crate) fn shutdown_of(&self, process: ProcessId) -> Option<Range<Moment>> {
        Some(self.events_of(process).find(|event| begins_a_shutdown(event))?.at..self.end_of(process)?)
    }

    fn end_of(&self, process: ProcessId) -> Option<Moment> {
        self.events_of(process).find(|event| matches!(event.value, Event::Ended)).map(|event| event.at)
    }
}
