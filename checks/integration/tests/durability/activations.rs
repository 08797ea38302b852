//! Reconstructs the activations of diaries from the [trace](crate::trace): what each ran, and how it ended.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use crate::diary::{Line, Source};
use crate::trace::{self, Event, Reason, Record, Status};

pub(crate) struct Activation<'a> {
    pub(crate) grain: &'a str,
    pub(crate) epoch: u64,
    /// Never empty. Includes the turns that were undone.
    pub(crate) turns: Vec<Turn>,
    /// The status of its process at the first turn.
    pub(crate) before: &'a Status,
    /// A status by which its process must have counted what it lost. `None` if the process was killed too early.
    pub(crate) after: Option<&'a Status>,
    pub(crate) end: End,
    /// It has moved, and another member was cut off before the grain's next turn. That member may have held the changes
    /// that could not be stored.
    pub(crate) is_receiver_cut_off: bool,
    /// The trace from its first turn on.
    later: &'a [Record],
}

pub(crate) struct Turn {
    pub(crate) line: Line,
    pub(crate) previous: Option<Line>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum End {
    /// It is still active, its member has not rejoined yet, or it was stopped while it was activating.
    Pending,
    /// Its process was killed while it was active.
    Killed,
    /// Its member was evicted or fenced itself while it was active.
    Left,
    /// Its member withdrew while it was active. That may cut it off, but its unsaved changes move on.
    Withdrawn,
    /// It has ended on a member in good standing.
    Reported(Reason),
}

/// Returns the activations in the order of their first turns.
pub(crate) fn of(trace: &[Record]) -> Vec<Activation<'_>> {
    let mut activations = Vec::<Activation<'_>>::new();
    for (index, record) in trace.iter().enumerate() {
        let Event::Turn { grain, line, previous } = &record.event else { continue };
        let turn = Turn { line: *line, previous: *previous };
        if let Some(known) = activations.iter_mut().rfind(|it| it.epoch == line.epoch && it.grain == grain) {
            known.turns.push(turn);
            continue;
        }
        let before = &record.status;
        let later = &trace[index..];
        let mut activation = Activation {
            grain,
            epoch: line.epoch,
            turns: vec![turn],
            before,
            after: None,
            end: End::Pending,
            is_receiver_cut_off: false,
            later,
        };
        activation.find_end();
        activations.push(activation);
    }
    activations
}

impl<'a> Activation<'a> {
    pub(crate) const fn line(&self, source: Source) -> Line {
        Line { epoch: self.epoch, source }
    }

    pub(crate) fn lines(&self) -> impl DoubleEndedIterator<Item = Line> {
        self.turns.iter().map(|turn| turn.line)
    }

    /// Whether it has run a change, which shows that `on_activate` has succeeded.
    pub(crate) fn has_started(&self) -> bool {
        self.lines().any(|line| line.is_change())
    }

    /// Whether it was stopped without time to flush, or to fence a commit in flight.
    pub(crate) const fn is_cut_off(&self) -> bool {
        matches!(self.end, End::Killed | End::Left | End::Withdrawn | End::Reported(Reason::Forced))
    }

    /// The first and the last status of each other process, from its first turn on.
    pub(crate) fn other_processes(&self) -> impl Iterator<Item = Range<&'a Status>> {
        let mut processes = BTreeMap::new();
        for Record { status, .. } in self.later.iter().filter(|it| it.status.process != self.before.process) {
            processes.entry(status.process).or_insert(status..status).end = status;
        }
        processes.into_values()
    }

    /// Whether another member that ran at this record of `later` was killed or evicted before the grain's next turn.
    fn loses_other_member(&self, index: usize) -> bool {
        let (before, after) = self.later.split_at(index);
        let is_turn = |it: &Record| matches!(&it.event, Event::Turn { grain, .. } if grain == self.grain);
        let from_next_turn = &after[after.iter().position(is_turn).unwrap_or(after.len())..];
        let latest = BTreeMap::from_iter(before.iter().map(|it| (&it.status.address, &it.status)));
        latest.into_values().filter(|other| other.process != self.before.process && !other.has_left).any(|other| {
            let runs_on = from_next_turn.iter().any(|it| it.status.member == other.member && !it.status.has_left);
            !runs_on && trace::is_killed_or_evicted(self.later, other)
        })
    }

    fn find_end(&mut self) {
        let later = self.later;
        let Status { address, process, member, .. } = self.before;
        let statuses = later.iter().map(|record| &record.status);
        // Only a kill puts another process at an address.
        let is_killed = statuses.clone().any(|it| it.address == *address && it.process != *process);
        let rejoined = statuses.clone().rfind(|it| it.process == *process && it.member != *member && !it.has_left);
        let has_left = rejoined.is_some() || statuses.clone().any(|it| it.member == *member && it.has_left);

        for (index, Record { event, status }) in later.iter().enumerate() {
            let is_own = status.member == *member;
            match event {
                Event::Ended { grain, epoch, reason }
                    if grain == self.grain && *epoch == self.epoch && is_own && !status.has_left =>
                {
                    self.end = End::Reported(*reason);
                    self.after = Some(status);
                    self.is_receiver_cut_off = *reason == Reason::Moved && self.loses_other_member(index);
                    return;
                }
                // The grain has moved, and a stalled member may end its activation before it learns why.
                Event::Turn { grain, .. } if grain == self.grain && !is_own && has_left => break,
                _ => {}
            }
        }
        if rejoined.is_some() {
            self.end = if trace::is_killed_or_evicted(later, self.before) { End::Left } else { End::Withdrawn };
            self.after = rejoined;
            let is_own = |it: &Record| match &it.event {
                Event::Turn { grain, line, .. } => grain == self.grain && line.epoch == self.epoch,
                _ => false,
            };
            let last_turn = later.iter().rposition(is_own).unwrap();
            let withdrawal = later.iter().position(|it| it.status.process == *process && it.status.has_withdrawn);
            self.is_receiver_cut_off = self.end == End::Withdrawn
                && withdrawal.is_some_and(|index| self.loses_other_member(index.max(last_turn + 1)));
        } else if is_killed {
            self.end = End::Killed;
        }
    }
}

impl fmt::Display for Activation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "activation {} of pid {}, end: {:?}", self.epoch, self.before.process, self.end)
    }
}
