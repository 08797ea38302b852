use std::collections::HashMap;

use gristmill::report::{Note, Subject};
use serde_json::{Value, json};

use super::format::{level, time};
use crate::view::{ClusterView, Event, MINUTE};

/// Repeated events are folded if they are at most this many milliseconds apart.
const FOLD_WINDOW: u64 = 10 * MINUTE;

/// How repeated events are listed.
#[derive(Clone, Copy)]
pub(crate) enum Repeats {
    Folded,
    Separate,
}

/// The newest of some repeated events.
struct Fold<'a> {
    event: &'a Event,
    times: u64,
    since: u64,
}

/// Returns up to `limit` events, newest first.
pub(crate) fn events(view: &ClusterView, limit: usize, repeats: Repeats) -> Value {
    let json = |Fold { event: Event { id, note, .. }, times, since }| {
        let topic = match note.subject() {
            Subject::Grains => "grains",
            Subject::Operators => "operators",
            _ => "members",
        };
        json!({
            "id": id,
            "at": time(note.at),
            "topic": topic,
            "level": level(note.level()),
            "who": note.about,
            "text": view.with_names(&note.text),
            "why": view.with_names(&note.why),
            "times": times,
            "since": time(since),
        })
    };
    fold(view.events.newest_first(), repeats).into_iter().take(limit).map(json).collect()
}

fn fold<'a>(newest_first: impl Iterator<Item = &'a Event>, repeats: Repeats) -> Vec<Fold<'a>> {
    let mut folds = Vec::<Fold<'_>>::new();
    let mut open = HashMap::<_, usize>::new();
    for event in newest_first {
        let key = match repeats {
            Repeats::Folded => key(&event.note),
            Repeats::Separate => None,
        };
        let at = event.note.at;
        let newer = key.as_ref().and_then(|key| folds.get_mut(*open.get(key)?));
        if let Some(fold) = newer.filter(|fold| fold.since <= at + FOLD_WINDOW) {
            fold.times += 1;
            fold.since = at;
        } else {
            if let Some(key) = key {
                open.insert(key, folds.len());
            }
            folds.push(Fold { event, times: 1, since: at });
        }
    }
    folds
}

/// The node and the words of the text that are not numbers. Commands have no key: each is an audit record.
fn key(note: &Note) -> Option<(&str, Vec<&str>)> {
    let words = note.text.split(' ').filter(|word| word.parse::<f64>().is_err());
    (note.subject() != Subject::Operators).then(|| (&*note.about, words.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::Events;

    #[test]
    fn repeats_are_folded_across_other_events_but_commands_not() {
        let mut events = Events::default();
        for (minute, about, text) in [
            (0, "a:1", "stalled for 9.0 s"),
            (20, "a:1", "stalled for 0.6 s"),
            (21, "b:1", "stalled for 0.6 s"),
            (22, "a:1", "was asked by oncall to drain"),
            (23, "a:1", "was asked by oncall to drain"),
            (29, "a:1", "stalled for 1.5 s"),
            (38, "a:1", "stalled for 0.7 s"),
        ] {
            let mut note = Note::default();
            note.at = minute * MINUTE;
            note.about = about.into();
            note.text = text.into();
            note.set_subject(if text.contains("oncall") { Subject::Operators } else { Subject::Members });
            events.add("a:1", 1, note);
        }
        let folds = |repeats| {
            let folds = fold(events.newest_first(), repeats).into_iter();
            Vec::from_iter(folds.map(|it| (it.event.note.at / MINUTE, it.times, it.since / MINUTE)))
        };
        assert_eq!(folds(Repeats::Folded), [(38, 3, 20), (23, 1, 23), (22, 1, 22), (21, 1, 21), (0, 1, 0)]);
        assert_eq!(folds(Repeats::Separate).len(), 7);
    }
}
