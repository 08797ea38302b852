//! An in-memory filter of the idempotency keys that a grain has answered, which saves the lookup of a new key.
//!
//! Each lookup also reads one page of the grain's answers, so filling the filter costs at most a constant factor of the
//! lookups that were needed anyway. Once the last page is read, a key whose fingerprint is missing has no answer. That
//! holds only as long as no other activation commits, which the caller has to check. The revocation of a job's
//! call adds an answer too. That call's commit then fails, and leaves its key in the filter for the retry.
//!
//! A filter does not learn that answers expire. When it is full, it is therefore emptied and filled again. It grows
//! only while it is being filled, so its size follows the number of answers that are stored.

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

/// The number of fingerprints that any filter may hold, in 6 KiB.
const MIN_CAPACITY: usize = 2_048;

/// The largest filter takes 384 KiB, and has 0.8 % false positives. An insertion moves half of it.
const MAX_CAPACITY: usize = 131_072;

type Fingerprint = [u8; 3];

#[derive(Debug)]
pub(crate) struct KeyFilter {
    /// Sorted.
    fingerprints: Vec<Fingerprint>,
    capacity: usize,
    step: FilterStep,
}

#[derive(Debug)]
enum FilterStep {
    /// Filling starts after this number of lookups.
    Waiting(usize),
    /// The answers in `rest` have not been read. `limit` is the size of the next page.
    Filling {
        rest: Range<Bytes>,
        limit: usize,
    },
    Complete,
}

impl Default for KeyFilter {
    fn default() -> Self {
        Self { fingerprints: Vec::new(), capacity: MIN_CAPACITY, step: FilterStep::Waiting(0) }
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
            (_, Err(position)) if self.fingerprints.len() < self.capacity => {
                self.fingerprints.insert(position, fingerprint)
            }
            // Many of the answers may have expired.
            (FilterStep::Complete, Err(_)) => *self = Self::default(),
            (FilterStep::Filling { .. }, Err(_)) => self.give_up(),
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

    /// Grows a filter that is being filled, unless a quarter of it is free. `reserve` receives the total number of
    /// bytes that the filter needs beyond its minimum, and returns whether it may have them.
    pub(crate) fn resize(&mut self, reserve: impl FnOnce(usize) -> bool) {
        let length = self.fingerprints.len();
        let grows = matches!(self.step, FilterStep::Filling { .. }) && length > self.capacity / 4 * 3;
        let capacity = if grows { (2 * length).min(MAX_CAPACITY) } else { self.capacity };
        if reserve((capacity - MIN_CAPACITY) * size_of::<Fingerprint>()) && grows {
            self.fingerprints.reserve_exact(capacity - length);
            self.capacity = capacity;
        }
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
            Some(_) if bytes > MAX_PAGE_BYTES => self.give_up(),
            Some(next) => self.step = next,
        }
    }

    /// The next attempt waits for so many lookups that each reads at most half an answer in vain, on average.
    fn give_up(&mut self) {
        *self = Self { step: FilterStep::Waiting(2 * self.capacity), ..Self::default() };
    }
}

fn fingerprint(row: &[u8]) -> Fingerprint {
    let [high, middle, low, ..] = StableHasher::mix(StableHasher::new().field(row).finish()).to_be_bytes();
    [high, middle, low]
}
