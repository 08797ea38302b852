//! Turns the entries of a history into lines, and folds those that repeat.

use std::collections::{HashMap, HashSet};

use gristmill::ClusterIdentity;
use gristmill::generated::simulation::{Activity, ActivityKind, Source, excerpt};
use gristmill::storage::NewState;

use super::changes::{Change, changes};
use crate::world::history::{CommitOutcome, Entry, Event};

/// Fewer repeated lines stay, because a call that has run twice is often the mistake.
const MIN_FOLDED: usize = 10;

/// The number of changed fields that a line names.
const MAX_CHANGES: usize = 8;

pub(super) struct Line {
    pub(super) text: String,
    pub(super) is_fault: bool,
    /// What its repetitions have in common: not the time, the values of a state, or the arguments of a tick.
    pattern: String,
}

/// The JSON that each grain has stored.
type States<'a> = HashMap<&'a ClusterIdentity, &'a str>;

pub(super) fn lines<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<Line> {
    let mut states = States::new();
    let mut lines = Vec::new();
    for entry in entries {
        let mut line = Line::new(entry);
        if let Some((old, new)) = track_state(&mut states, &entry.event) {
            line.show_changes(old, new);
        }
        lines.push(line);
    }
    lines
}

/// Each line stays where it first occurs after a fault, and where it last occurs before something new happens.
pub(super) fn fold(lines: Vec<Line>) -> Vec<Line> {
    let repetitions = repetitions(&lines);
    let mut lines = lines.into_iter();
    let mut folded = Vec::new();
    for group in repetitions.chunk_by(|one, other| one == other) {
        let start = folded.len();
        folded.extend(lines.by_ref().take(group.len()));
        if group.len() >= MIN_FOLDED && group.contains(&true) {
            folded.truncate(start);
            let text = format!("      ...  ({} lines like those that follow, which a replay shows)", group.len());
            folded.push(Line { text, is_fault: false, pattern: String::new() });
        }
    }
    folded
}

/// Whether each line may be folded.
fn repetitions(lines: &[Line]) -> Vec<bool> {
    let mut earlier = HashSet::new();
    let mut repetitions = Vec::new();
    for line in lines {
        if line.is_fault {
            earlier.clear();
        }
        repetitions.push(!earlier.insert(&line.pattern));
    }

    let mut later = HashSet::new();
    for (line, is_repetition) in lines.iter().zip(&mut repetitions).rev() {
        if *is_repetition {
            *is_repetition = !later.insert(&line.pattern);
        } else {
            later.clear();
        }
    }
    repetitions
}

/// Returns the stored state and the new one, if the event is a commit and both are JSON objects.
fn track_state<'a>(states: &mut States<'a>, event: &'a Event) -> Option<(&'a str, &'a str)> {
    let Event::Commit(sent, outcome) = event else { return None };
    let change = sent.commit.state.as_ref()?;
    let new = match &change.new {
        NewState::Record(record) => str::from_utf8(&record.data).ok().filter(|text| text.starts_with('{')),
        NewState::Nothing => None,
        NewState::Version(_) => return None,
    };
    let old = match (outcome, new) {
        (CommitOutcome::Lost | CommitOutcome::Rejected(_), _) => states.get(&change.grain).copied(),
        (_, Some(new)) => states.insert(&change.grain, new),
        (_, None) => states.remove(&change.grain),
    };
    old.zip(new)
}

impl Line {
    fn new(entry: &Entry) -> Self {
        let content = match &entry.event {
            Event::Activity(Activity {
                grain,
                kind: ActivityKind::TurnBegan { method, source: Source::Timer | Source::LiveTopic, .. },
            }) => format!("{grain}: tick {method}"),
            event => event.text().unwrap_or_default(),
        };
        let pattern = format!("{:?} {content}", entry.process);
        Self { text: entry.to_string(), is_fault: matches!(entry.event, Event::Fault(_)), pattern }
    }

    /// A state that fits on the line stays whole.
    fn show_changes(&mut self, old: &str, new: &str) {
        let changes = changes(old, new);
        let shown = excerpt(new);
        // Ticks may append to a list.
        let paths: String = changes.iter().flat_map(|it| it.path.chars()).filter(|it| !it.is_ascii_digit()).collect();
        self.pattern = self.pattern.replacen(&shown, &paths, 1);
        if shown != new {
            self.text = self.text.replacen(&shown, &describe(&changes), 1);
        }
    }
}

fn describe(changes: &[Change<'_>]) -> String {
    let mut parts: Vec<_> = changes.iter().take(MAX_CHANGES).map(ToString::to_string).collect();
    if changes.len() > MAX_CHANGES {
        parts.push(format!("and {} more", changes.len() - MAX_CHANGES));
    }
    if parts.is_empty() { "unchanged".into() } else { format!("changes {{{}}}", parts.join(", ")) }
}
