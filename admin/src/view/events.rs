use std::collections::VecDeque;

use gristmill::report::Note;

const MAX_EVENTS: usize = 1_000;

/// Identical entries from different nodes are merged if they are at most this many milliseconds apart.
const MERGE_WINDOW: u64 = 10_000;

/// The merged event logs of all nodes, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Events(VecDeque<Event>);

#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) id: String,
    /// The log entry. Its `about` is never empty.
    pub(crate) note: Note,
    /// The process runs that reported the event. If one run reports it twice, it happened twice.
    reporters: Vec<u64>,
    /// The time of the earliest report. Its reason is the one shown, since later reporters learned of it by gossip.
    first: u64,
}

impl Events {
    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &Event> {
        self.0.iter().rev()
    }

    pub(crate) fn add(&mut self, node: &str, run: u64, mut note: Note) {
        if note.about.is_empty() {
            note.about = node.into();
        }

        let from = self.0.partition_point(|it| it.note.at + MERGE_WINDOW < note.at);
        let near = self.0.range_mut(from..).take_while(|it| it.note.at <= note.at + MERGE_WINDOW);
        let same =
            near.filter(|it| it.note.about == note.about && it.note.text == note.text && !it.reporters.contains(&run));
        if let Some(event) = same.min_by_key(|it| it.note.at.abs_diff(note.at)) {
            event.reporters.push(run);
            if note.at < event.first {
                event.first = note.at;
                event.note.why = note.why;
            }
            return;
        }

        let position = self.0.partition_point(|it| it.note.at <= note.at);
        let id = format!("{run:016x}-{}", note.number);
        self.0.insert(position, Event { id, first: note.at, note, reporters: vec![run] });
        if self.0.len() > MAX_EVENTS {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_are_merged_but_repeats_from_one_node_are_not() {
        let mut events = Events::default();
        for (run, at, why) in
            [(1, 50, "heard"), (1, 900, "again"), (2, 40, "seen"), (2, 950, "heard"), (3, 99_000, "late")]
        {
            let mut note = Note::default();
            note.at = at;
            note.about = "a:1".into();
            note.text = "is dead".into();
            note.why = why.into();
            events.add("b:1", run, note);
        }
        assert!(events.newest_first().map(|it| &it.note.why).eq(["late", "again", "seen"]));
    }
}
