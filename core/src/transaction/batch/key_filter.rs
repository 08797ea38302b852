//! An in-memory filter of the idempotency keys that a grain has answered, which saves the lookup of a new key.
//!
//! Each lookup also reads one page of the grain's answers, so filling the filter costs at most a constant factor of the
//! lookups that were needed anyway. Once the last page is read, a key whose fingerprint is missing has no answer. That
//! holds only as long as no other activation commits, which the caller has to check. The revocation of a job's
//! call adds an answer too. That call's commit then fails, and leaves its key in the filter for the retry.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, StableHasher};

use crate::transaction::stored::keys::{self, Table};

/// The number of answers in the first page. It is small, since answers may be large, and doubles with each page.
const FIRST_PAGE: usize = 4;

const MAX_PAGE: usize = 64;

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
    /// The answers in `rest` have not been read. `limit` is the size of the next page.
    Filling {
        rest: Range<Bytes>,
        limit: usize,
    },
    Complete,
}

impl Default for KeyFilter {
    fn default() -> Self {
        Self { fingerprints: Vec::new(), step: FilterStep::Waiting(0) }
    }
}

impl KeyFilter {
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
            (FilterStep::Filling { .. }, Err(_)) => self.clear(RETRY_AFTER),
        }
    }

    /// The range and limit to read with the next lookup. `unstored` are the answers that a scan may not find yet.
    pub(crate) fn next_page<'a>(
        &mut self,
        grain: &ClusterIdentity,
        unstored: impl Iterator<Item = &'a Bytes>,
    ) -> Option<(Range<Bytes>, usize)> {
        match &mut self.step {
            FilterStep::Waiting(0) => {
                self.step = FilterStep::Filling { rest: Table::Answers.of_grain(grain), limit: FIRST_PAGE };
                for row in unstored {
                    self.insert(row);
                }
            }
            FilterStep::Waiting(lookups) => *lookups -= 1,
            FilterStep::Filling { .. } | FilterStep::Complete => {}
        }
        if let FilterStep::Filling { rest, limit } = &self.step { Some((rest.clone(), *limit)) } else { None }
    }

    /// Adds the page among the rows of that lookup.
    pub(crate) fn scanned(&mut self, rows: &BTreeMap<Bytes, Bytes>) {
        let FilterStep::Filling { rest, limit } = &self.step else { return };
        let page: Vec<_> = rows.range(rest.clone()).take(*limit).collect();
        let end = rest.end.clone();
        let next = page
            .get(limit - 1)
            .map(|(last, _)| FilterStep::Filling { rest: keys::after(last)..end, limit: (2 * limit).min(MAX_PAGE) });
        for (row, _) in &page {
            self.insert(row);
        }
        let has_overflowed = matches!(self.step, FilterStep::Waiting(_));
        if has_overflowed {
            return;
        }

        let bytes: usize = page.iter().map(|(_, answer)| answer.len()).sum();
        match next {
            None => self.step = FilterStep::Complete,
            Some(_) if bytes > MAX_PAGE_BYTES => self.clear(RETRY_AFTER),
            Some(next) => self.step = next,
        }
    }

    fn clear(&mut self, lookups: u16) {
        *self = Self { fingerprints: Vec::new(), step: FilterStep::Waiting(lookups) };
    }
}

fn fingerprint(row: &[u8]) -> u16 {
    let [high, low, ..] = StableHasher::mix(StableHasher::new().field(row).finish()).to_be_bytes();
    u16::from_be_bytes([high, low])
}
