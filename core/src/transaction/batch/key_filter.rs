//! An in-memory filter of the idempotency keys that a grain has answered, which saves the lookup of a new key.
//!
//! Each lookup also reads one page of the grain's answers, so filling the filter costs at most a constant factor of the
//! lookups that were needed anyway. Once the last page is read, a key whose fingerprint is missing has no answer. That
//! holds only as long as no other activation commits, which the caller has to check.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, StableHasher};

use crate::transaction::stored::keys::{self, Table};

/// The number of answers in a page.
pub(crate) const PAGE: usize = 32;

/// Larger pages cost more than the lookups that they save.
const MAX_PAGE_BYTES: usize = 64 * 1024;

/// The number of fingerprints. A full filter takes 4 KiB, and has 3 % false positives.
const CAPACITY: usize = 2_048;

/// The number of lookups after which a grain with too many answers tries again.
const RETRY_AFTER: u16 = 4_096;

#[derive(Debug)]
pub(crate) struct KeyFilter {
    /// Sorted.
    fingerprints: Vec<u16>,
    step: FilterStep,
}

#[derive(Debug)]
enum FilterStep {
    /// Filling starts after this number of lookups.
    Waiting(u16),
    /// The answers in this range have not been read.
    Filling(Range<Bytes>),
    Complete,
}

impl KeyFilter {
    pub(crate) const fn new() -> Self {
        Self { fingerprints: Vec::new(), step: FilterStep::Waiting(0) }
    }

    /// Whether the grain certainly has no answer in this row.
    pub(crate) fn excludes(&self, row: &[u8]) -> bool {
        matches!(self.step, FilterStep::Complete) && self.fingerprints.binary_search(&fingerprint(row)).is_err()
    }

    /// Adds the row of an answer, which need not be stored yet.
    pub(crate) fn insert(&mut self, row: &[u8]) {
        let fingerprint = fingerprint(row);
        match (&self.step, self.fingerprints.binary_search(&fingerprint)) {
            (FilterStep::Waiting(_), _) | (_, Ok(_)) => {}
            (_, Err(position)) if self.fingerprints.len() < CAPACITY => self.fingerprints.insert(position, fingerprint),
            // Many of the answers may have expired.
            (FilterStep::Complete, Err(_)) => self.clear(0),
            (FilterStep::Filling(_), Err(_)) => self.clear(RETRY_AFTER),
        }
    }

    /// The range to read with the lookup that begins now. `unstored` are the answers that a scan may not find yet.
    pub(crate) fn next_page<'a>(
        &mut self,
        grain: &ClusterIdentity,
        unstored: impl Iterator<Item = &'a Bytes>,
    ) -> Option<Range<Bytes>> {
        match &mut self.step {
            FilterStep::Waiting(0) => {
                self.step = FilterStep::Filling(Table::Answers.of_grain(grain));
                unstored.for_each(|row| self.insert(row));
            }
            FilterStep::Waiting(lookups) => *lookups -= 1,
            FilterStep::Filling(_) | FilterStep::Complete => {}
        }
        if let FilterStep::Filling(rest) = &self.step { Some(rest.clone()) } else { None }
    }

    /// Adds the page among the rows of a lookup. Returns the range that the page covers.
    pub(crate) fn scanned(&mut self, mut range: Range<Bytes>, rows: &BTreeMap<Bytes, Bytes>) -> Range<Bytes> {
        let page = || rows.range(range.clone()).take(PAGE);
        page().for_each(|(row, _)| self.insert(row));
        if page().map(|(_, answer)| answer.len()).sum::<usize>() > MAX_PAGE_BYTES {
            self.clear(RETRY_AFTER);
        }
        let next = page().nth(PAGE - 1).map(|(last, _)| keys::after(last));
        if matches!(self.step, FilterStep::Filling(_)) {
            self.step = next.clone().map_or(FilterStep::Complete, |next| FilterStep::Filling(next..range.end.clone()));
        }
        range.end = next.unwrap_or(range.end);
        range
    }

    fn clear(&mut self, lookups: u16) {
        *self = Self { fingerprints: Vec::new(), step: FilterStep::Waiting(lookups) };
    }
}

fn fingerprint(row: &[u8]) -> u16 {
    let [high, low, ..] = StableHasher::mix(StableHasher::new().field(row).finish()).to_be_bytes();
    u16::from_be_bytes([high, low])
}
