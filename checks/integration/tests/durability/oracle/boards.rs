//! Checks that each turn of a movable grain finds the state that the previous one has left.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{Check, Verdict};
use crate::trace::{self, Event, Reason, Record, Status};

#[derive(Debug)]
struct Mark<'a> {
    /// Its position in the trace.
    index: usize,
    number: u64,
    previous: Option<u64>,
    status: &'a Status,
}

pub(super) fn check(trace: &[Record], verdict: &mut Verdict) {
    let mut boards = BTreeMap::<_, Vec<_>>::new();
    for (index, Record { event, status }) in trace.iter().enumerate() {
        if let Event::Mark { grain, number, previous } = event {
            boards.entry(grain).or_default().push(Mark { index, number: *number, previous: *previous, status });
        }
    }
    for (grain, marks) in boards {
        check_board(trace, grain, &marks, verdict);
    }
}

fn check_board(trace: &[Record], grain: &str, marks: &[Mark<'_>], verdict: &mut Verdict) {
    let mut last = &marks[0];
    for mark in &marks[1..] {
        let is_continued = || marks.iter().any(|it| it.previous == Some(mark.number));
        if mark.previous == Some(last.number) {
            verdict.moved_states += usize::from(mark.status.member != last.status.member);
        } else if !is_continued() && is_lost_during(trace, mark.status, 0..last.index) {
            // The turn had begun before its member stalled.
            continue;
        } else if mark.previous.is_some() {
            verdict.report(Check::OlderState, grain, format!("{mark:?} follows {last:?}"));
        } else if !loses_holder(trace, grain, last, mark) {
            verdict.report(Check::Reset, grain, format!("{mark:?} follows {last:?}"));
        }
        last = mark;
    }
}

/// Once the grain has begun to move, any member may hold its state.
fn loses_holder(trace: &[Record], grain: &str, last: &Mark<'_>, next: &Mark<'_>) -> bool {
    let period = last.index..next.index;
    let has_moved = trace[period.clone()].iter().any(|record| {
        matches!(&record.event, Event::Ended { grain: it, reason: Reason::Moved | Reason::Forced, .. } if it == grain)
    });
    let members = BTreeMap::from_iter(trace[..next.index].iter().map(|it| (&it.status.member, &it.status)));
    let mut holders = members.into_values().filter(|it| has_moved || it.member == last.status.member);
    holders.any(|holder| is_lost_during(trace, holder, period.clone()))
}

/// Whether a member is killed or evicted within these records. The trace shows that only later, but the member can at
/// most finish the turns that it has begun.
fn is_lost_during(trace: &[Record], member: &Status, period: Range<usize>) -> bool {
    let mut grains = BTreeSet::new();
    let mut later = trace[period.end..].iter().filter(|it| it.status.member == member.member);
    let runs_on = later.any(|record| match &record.event {
        Event::Turn { grain, .. } | Event::Mark { grain, .. } => !grains.insert(grain),
        _ => false,
    });
    let is_over = |it: &Record| it.status.address == member.address && it.status.member != member.member;
    let mut earlier = trace[..period.start].iter().skip_while(|it| it.status.member != member.member);
    !runs_on && !earlier.any(is_over) && trace::is_killed_or_evicted(trace, member)
}
