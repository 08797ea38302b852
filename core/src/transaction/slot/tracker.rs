//! What a sweeper remembers while the backend has an old snapshot.
//!
//! A snapshot, such as that of a backup, keeps deleted rows in the database. A scan of a slot then passes every call
//! that was handled since the snapshot was taken. So the sweeper reads the whole slot only rarely, and in between:
//!
//! - the calls that were appended after the last horizon, by their sequence numbers;
//! - the inboxes that were not empty, each from its first call;
//! - the `D` rows from shortly before the first one that was left.
//!
//! It reads the whole slot after 10 minutes, and then whenever the snapshot's age has doubled, but at least every
//! 6 hours. In between, it still finds a missed call within a second. A scheduled call waits for the next pass only if
//! it was stored more than 12 s after its due time, including clock skew, and its grain deactivated within a second.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;

use crate::transaction::stored::commit::Rows;
use crate::transaction::stored::keys;
use crate::wall_time;

/// The number of inboxes that are remembered. With more, the sweeper reads the whole slot.
pub(super) const MAX_INBOXES: usize = 256;

/// How far before its time a `D` row may be stored and still be found at once. A grain sets a timer for earlier ones.
/// On a stopping member it cannot, so this also covers a slow commit of a wake-up that is due at once.
const DUE_MARGIN: Duration = Duration::from_secs(12);

const MIN_PASS_INTERVAL: Duration = Duration::from_secs(10 * 60);
const MAX_PASS_INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);

#[derive(Debug)]
pub(super) struct SlotTracker {
    /// When the old snapshot was noticed.
    since: u64,
    /// When the last pass over the whole slot was due.
    restarted: u64,
    /// The horizon at the start of this tick.
    horizon: u64,
    coverage: Coverage,
    /// The first known key of each inbox that may not be empty, by its prefix.
    inboxes: BTreeMap<Bytes, Bytes>,
    /// The time from which `D` rows are read.
    pub(super) due_from: u64,
}

/// Which calls `inboxes` accounts for.
#[derive(Debug, Clone, Copy)]
enum Coverage {
    Unknown,
    /// Those up to this sequence number, once the current pass over the slot has ended.
    Passing(u64),
    /// Those up to this sequence number.
    Until(u64),
}

/// The time between two passes over a slot. It doubles with the age of the snapshot, as the cost of a pass does.
pub(super) fn pass_interval(since: u64, last_pass: u64) -> Duration {
    wall_time::between(since, last_pass).clamp(MIN_PASS_INTERVAL, MAX_PASS_INTERVAL)
}

impl SlotTracker {
    pub(super) const fn new(now: u64) -> Self {
        Self {
            since: now,
            restarted: now,
            horizon: 0,
            coverage: Coverage::Unknown,
            inboxes: BTreeMap::new(),
            due_from: 0,
        }
    }

    /// Begins a tick. Returns the sequence number after which to read, unless the whole slot has to be read.
    pub(super) fn tick(&mut self, now: u64, horizon: u64) -> Option<u64> {
        if wall_time::distance(self.restarted, now) >= pass_interval(self.since, self.restarted) {
            *self = Self { since: self.since, ..Self::new(now) };
        }
        self.horizon = horizon;
        if let Coverage::Until(number) = self.coverage { Some(number) } else { None }
    }

    pub(super) fn begin_pass(&mut self) {
        self.coverage = Coverage::Passing(self.horizon);
        self.inboxes = BTreeMap::new();
    }

    pub(super) const fn end_pass(&mut self) {
        if let Coverage::Passing(number) = self.coverage {
            self.coverage = Coverage::Until(number);
        }
    }

    /// Remembers the inbox of a row.
    pub(super) fn found(&mut self, key: &Bytes) {
        let Some((inbox, _)) = keys::parse_inbox(key) else { return };
        let first = self.inboxes.entry(key.slice_ref(inbox)).or_insert_with(|| key.clone());
        *first = key.min(first).clone();
        if self.inboxes.len() > MAX_INBOXES {
            self.coverage = Coverage::Unknown;
            self.inboxes = BTreeMap::new();
        }
    }

    /// Adds the rows that were appended. Returns the rest of each known inbox, unless there are too many.
    pub(super) fn appended(&mut self, rows: &Rows) -> Option<Vec<Range<Bytes>>> {
        for (key, _) in rows {
            self.found(key);
        }
        let Coverage::Until(number) = &mut self.coverage else { return None };
        if rows.len() >= MAX_INBOXES {
            return None;
        }
        *number = self.horizon.max(*number);
        Some(self.inboxes.iter().map(|(inbox, first)| first.clone()..keys::behind(inbox)).collect())
    }

    /// Replaces the known inboxes by those that still have a first row.
    pub(super) fn checked(&mut self, rows: &Rows) {
        self.inboxes.clear();
        for (key, _) in rows {
            self.found(key);
        }
    }

    /// Handles the first page of the `D` rows that were due at `until`.
    pub(super) fn found_due(&mut self, rows: &Rows, until: u64) {
        let first = rows.iter().find_map(|(key, _)| keys::parse_due(key)).map_or(until, |(time, _)| time);
        self.due_from = wall_time::before(first, DUE_MARGIN);
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec};

    use super::*;

    fn row(grain: usize, number: u64) -> (Bytes, Bytes) {
        ([format!("Q\0kind\0{grain}\0").as_bytes(), &number.to_be_bytes()].concat().into(), Bytes::new())
    }

    #[test]
    fn due_row_is_found_after_a_commit_of_ten_seconds() {
        let mut tracker = SlotTracker::new(0);
        tracker.found_due(&Rows::new(), 60_000);
        assert!((1..=50_000).contains(&tracker.due_from));
    }

    /// Has read the slot at time 0 and horizon 10, and found one call.
    fn after_a_pass() -> SlotTracker {
        let mut tracker = SlotTracker::new(0);
        assert_eq!(tracker.tick(0, 10), None);
        tracker.begin_pass();
        tracker.found(&row(0, 12).0);
        tracker.end_pass();
        tracker
    }

    #[test]
    fn row_that_appears_late_moves_its_inbox_back() {
        let mut tracker = after_a_pass();
        assert_eq!(tracker.tick(1, 20), Some(10));
        let inboxes = tracker.appended(&vec![row(0, 11), row(0, 12)]).unwrap();
        assert_eq!(Vec::from_iter(inboxes.into_iter().map(|inbox| inbox.start)), [row(0, 11).0]);
        tracker.checked(&vec![]);
        assert_eq!((tracker.tick(2, 20), tracker.appended(&vec![])), (Some(20), Some(vec![])));
    }

    #[test]
    fn too_many_inboxes_need_another_pass() {
        let mut tracker = after_a_pass();
        assert!(tracker.appended(&(1..200).map(|grain| row(grain, 15)).collect()).is_some());
        assert_eq!(tracker.appended(&(200..400).map(|grain| row(grain, 16)).collect()), None);
        assert_eq!(tracker.tick(1, 20), None);
    }

    #[test]
    fn passes_become_rarer_with_the_age_of_the_snapshot() {
        let mut tracker = after_a_pass();
        let is_due = |minute: &u64| {
            let is_due = tracker.tick(minute * 60_000, 10).is_none();
            tracker.begin_pass();
            tracker.end_pass();
            is_due
        };
        assert_eq!(Vec::from_iter((1..1_100).filter(is_due)), [10, 20, 40, 80, 160, 320, 640, 1_000]);
    }
}
