//! Tells from its records which waits a job is in.
//!
//! A wait that loses a race records nothing. So each record lists the job's other waits, and the last one is enough to
//! find them all. Until the next record, the loser of a race still counts.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::iter::once;
use core::ops::Range;

use prost::Message as _;

use super::message::Step;
use super::schema::{OpenWait, OtherWaits};
use crate::transaction::stored::commit::Rows;

/// The deadline of a wait without a timeout. It is stored, and never changes.
pub const MAX_DEADLINE: u64 = 1_000 * 365 * 24 * 60 * 60 * 1_000;

/// The number of other waits that a record can list.
const MAX_OTHER_WAITS: usize = 16;

/// Some records of a job, by their indexes.
#[derive(Debug, Default)]
pub struct Records(pub BTreeMap<u32, Step>);

/// The recorded deadlines of the waits that have not ended. An attempt keeps them while it waits, so they are no map.
#[derive(Debug, Default)]
pub(super) struct Deadlines(Vec<Deadline>);

#[derive(Debug)]
struct Deadline {
    name: String,
    number: u32,
    index: u32,
}

impl Records {
    /// Adds the rows of steps, except for damaged ones.
    pub fn add(&mut self, rows: Rows) {
        for (key, row) in rows {
            if let Some(index) = key.last_chunk()
                && let Ok(record) = Step::decode(row)
            {
                self.0.insert(u32::from_be_bytes(*index), record);
            }
        }
    }

    /// The indexes to read after the job's last record. If that lacks its list, they go back by `depth` records.
    #[must_use]
    pub fn needed_for_waits(&self, depth: u32) -> Vec<Range<u32>> {
        let Some((&index, last)) = self.0.last_key_value() else { return Vec::new() };
        match &last.other_waits {
            Some(waits) => waits.deadlines.iter().map(|&index| index..index.saturating_add(1)).collect(),
            None if last.is_concurrent && index > 0 => once(index.saturating_sub(depth)..index).collect(),
            None => Vec::new(),
        }
    }

    /// The waits that the job is in, by their deadlines.
    #[must_use]
    pub fn waits(&self) -> Vec<OpenWait> {
        let mut deadlines = Deadlines::default();
        for (index, record) in &self.0 {
            deadlines.add(record, *index);
        }
        let mut waits = Vec::new();
        for Deadline { name, index, .. } in deadlines.0 {
            if let Some(record) = self.0.get(&index) {
                waits.push(OpenWait { index, name, until: record.deadline(), has_condition: record.has_condition });
            }
        }
        waits.sort_by_key(|wait| wait.until.unwrap_or(MAX_DEADLINE));
        waits
    }

    /// Whether the last record has begun a wait, while no other step was open.
    #[must_use]
    pub fn end_with_only_wait(&self) -> bool {
        self.0.last_key_value().is_some_and(|(_, last)| last.is_deadline && !last.is_concurrent)
    }
}

impl Deadlines {
    /// Applies the next record.
    pub(super) fn add(&mut self, record: &Step, index: u32) {
        match &record.other_waits {
            Some(waits) => self.0.retain(|wait| waits.deadlines.contains(&wait.index)),
            None if record.is_concurrent => self.remove(&record.name),
            None => self.0.clear(),
        }
        if record.is_deadline {
            self.insert(record, index);
        }
    }

    /// Notes the deadline of a wait, unless a later wait with its name is known.
    pub(super) fn insert(&mut self, wait: &Step, index: u32) {
        if self.0.iter().all(|known| known.name != wait.name) {
            self.0.push(Deadline { name: wait.name.clone(), number: wait.number, index });
        }
    }

    pub(super) fn close(&mut self, name: &str, number: u32) {
        self.0.retain(|wait| wait.number != number || wait.name != name);
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.0.retain(|wait| wait.name != name);
    }

    pub(super) fn other_waits(&self, record: &Step) -> Option<Box<OtherWaits>> {
        let others = self.0.iter().filter(|wait| wait.name != record.name);
        let deadlines = Vec::from_iter(others.map(|wait| wait.index).take(MAX_OTHER_WAITS + 1));
        let is_implied = deadlines.is_empty() && !record.is_concurrent;
        (!is_implied && deadlines.len() <= MAX_OTHER_WAITS).then(|| Box::new(OtherWaits { deadlines }))
    }
}

impl Step {
    /// The time in the record of a deadline, unless the wait has no timeout.
    #[must_use]
    pub fn deadline(&self) -> Option<u64> {
        let time = str::from_utf8(&self.value).ok()?.parse().ok()?;
        (self.is_deadline && time < MAX_DEADLINE).then_some(time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As version 0.1.4 writes it.
    fn record(name: &str, is_deadline: bool, is_concurrent: bool) -> Step {
        Step { name: name.into(), is_deadline, is_concurrent, value: "7".into(), ..Step::default() }
    }

    #[test]
    fn waits_are_found_in_records_without_a_list() {
        let mut records = Records::default();
        for (index, (record, expected)) in (0..).zip([
            (record("a", true, true), "a"),
            (record("b", true, true), "ab"),
            (record("a", false, true), "b"),
            (record("c", true, false), "c"),
            (record("c", false, false), ""),
        ]) {
            records.0.insert(index, record);
            assert_eq!(String::from_iter(records.waits().into_iter().map(|wait| wait.name)), expected);
        }
    }

    #[test]
    fn stored_bytes_of_patches_and_waits_never_change() {
        let other_waits = Some(Box::new(OtherWaits { deadlines: [3].into() }));
        let step = Step { is_in_order: true, other_waits, has_condition: Some(false), ..Step::of_patch("a") };
        assert_eq!(step.encode_to_vec(), b"\x0a\x08+patch a\x48\x01\x52\x03\x0a\x01\x03\x58\x00");
    }
}
