//! Checks a history against the stored journals. It trusts only the clock and the database.

use std::collections::{BTreeMap, BTreeSet};

use gristmill_support::witness::history::{Call, History, Operation, Turn};

#[derive(Debug, PartialEq)]
pub(crate) enum Violation<'a> {
    /// An activation began a turn after a later activation of its grain had begun one.
    Overlap { late: &'a Turn, after: &'a Turn },
    /// The stored journal lacks an acknowledged entry at the position that the reply stated.
    LostWrite(&'a Call),
    /// A read missed a write that was acknowledged before the read began.
    StaleRead { read: &'a Call, missed: &'a Call },
}

/// `journals` must have been read after the history.
pub(crate) fn check<'a>(history: &'a History, journals: &BTreeMap<String, Vec<u64>>) -> Vec<Violation<'a>> {
    let mut violations = overlaps(history);
    for (write, length) in answered(history, Operation::Write) {
        let stored = journals.get(&write.grain).and_then(|entries| entries.get(length as usize - 1));
        if stored != Some(&write.began) {
            violations.push(Violation::LostWrite(write));
        }
    }
    violations.extend(stale_reads(history));
    violations
}

fn overlaps(history: &History) -> Vec<Violation<'_>> {
    let mut turns: Vec<_> = history.turns.iter().collect();
    turns.sort_by_key(|turn| turn.began);
    let mut seen = BTreeSet::new();
    let mut newest = BTreeMap::new();
    let mut violations = Vec::new();
    for turn in turns {
        if seen.insert((&turn.grain, &turn.activation)) {
            newest.insert(&turn.grain, turn);
        } else if newest[&turn.grain].activation != turn.activation {
            violations.push(Violation::Overlap { late: turn, after: newest[&turn.grain] });
        }
    }
    violations
}

fn stale_reads(history: &History) -> Vec<Violation<'_>> {
    let mut writes = BTreeMap::<_, Vec<_>>::new();
    for (write, length) in answered(history, Operation::Write) {
        writes.entry(&write.grain).or_default().push((write, length));
    }
    let violation = |(read, seen): (_, u64)| {
        let Call { grain, began, .. }: &Call = read;
        let (missed, _) = writes.get(grain)?.iter().find(|(write, length)| write.ended < *began && *length > seen)?;
        Some(Violation::StaleRead { read, missed })
    };
    answered(history, Operation::Read).filter_map(violation).collect()
}

/// The successful calls, each with the length of the journal that it returned.
fn answered(history: &History, operation: Operation) -> impl Iterator<Item = (&Call, u64)> {
    let calls = history.calls.iter().filter(move |call| call.operation == operation);
    calls.filter_map(|call| Some((call, *call.outcome.as_ref().ok()?)))
}

mod tests;
