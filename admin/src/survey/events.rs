use std::collections::VecDeque;

use gristmill::report::Note;

const KEPT: usize = 1_000;

/// The same words of several nodes are one event if they lie within so many milliseconds.
const SAME_WITHIN: u64 = 10_000;

/// The notes of all nodes as one list, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Events(VecDeque<Event>);

#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) id: String,
    /// Always about a name.
    pub(crate) note: Note,
    /// The runs that have told it. What one of them tells twice has happened twice.
    witnesses: Vec<u64>,
    /// When the witness learned of it whose reason is given. Later ones have only heard of it.
    first: u64,
}

impl Events {
    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &Event> {
        self.0.iter().rev()
    }

    pub(super) fn add(&mut self, node: &str, run: u64, mut note: Note) {
        if note.about.is_empty() {
            note.about = node.into();
        }
        let from = self.0.partition_point(|it| it.note.at + SAME_WITHIN < note.at);
        let near = self.0.range_mut(from..).take_while(|it| it.note.at <= note.at + SAME_WITHIN);
        let same =
            near.filter(|it| it.note.about == note.about && it.note.text == note.text && !it.witnesses.contains(&run));
        if let Some(event) = same.min_by_key(|it| it.note.at.abs_diff(note.at)) {
            event.witnesses.push(run);
            if note.at < event.first {
                (event.first, event.note.why) = (note.at, note.why);
            }
            return;
        }
        let (id, first) = (format!("{run:016x}-{}", note.number), note.at);
        self.0
            .insert(self.0.partition_point(|it| it.note.at <= first), Event { id, note, witnesses: vec![run], first });
        if self.0.len() > KEPT {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn witnesses_are_merged_and_repetitions_are_not() {
        let mut events = Events::default();
        for (run, at, why) in
            [(1, 50, "heard"), (1, 900, "again"), (2, 40, "seen"), (2, 950, "heard"), (3, 99_000, "late")]
        {
            let mut note = Note::default();
            (note.at, note.about, note.text, note.why) = (at, "a:1".into(), "is dead".into(), why.into());
            events.add("b:1", run, note);
        }
        assert!(events.newest_first().map(|it| &it.note.why).eq(["late", "again", "seen"]));
    }
}
