//! Finds the answers of a slot that have expired, through the backend's index of their times.

use core::time::Duration;

use bytes::Bytes;
use prost::Message as _;

use crate::transaction::stored::commit::Rows;
use crate::transaction::stored::format::StoredAnswer;
use crate::transaction::stored::index_scan::IndexScan;
use crate::wall_time;

/// The interval at which the index is read from its start, for answers that were stored with an earlier time.
const RESTART_INTERVAL: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// Earlier answers have been removed. Their index entries may remain for long, so scans begin here.
    pub(super) from: u64,
    restarted: u64,
    /// The end of the scan in flight.
    until: u64,
}

impl Expiry {
    /// The next scan, if more answers have expired.
    pub(super) fn scan(&mut self, slot: u8, retention: Duration, now: u64, limit: usize) -> Option<IndexScan> {
        if wall_time::distance(self.restarted, now) >= RESTART_INTERVAL {
            self.from = 0;
            self.restarted = now;
        }
        self.until = IndexScan::round_down(wall_time::before(now, retention));
        (self.from < self.until).then_some(IndexScan::Answers { slot, times: self.from..self.until, limit })
    }

    /// The value of `from` once the expired answers among these rows are removed.
    pub(super) fn next(&self, rows: &Rows, is_full: bool) -> u64 {
        let last = rows.iter().rev().filter_map(|(_, value)| answered(value)).find(|time| *time < self.until);
        last.filter(|_| is_full).map_or(self.until, IndexScan::round_down)
    }
}

/// The time of a stored answer.
pub(super) fn answered(value: &Bytes) -> Option<u64> {
    StoredAnswer::decode(value.clone()).ok().map(|answer| answer.answered)
}
