//! A read of a grain's rows that sees the changes which are not stored yet.
//!
//! A removed row stays in the backend until its commit, so a read has to pass it. A loop that reads and removes the
//! first row would pass all earlier ones each time. A read therefore takes what the [`RowCache`] knows, and merges
//! pages of stored rows with the pending changes only for the rest.

#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Included};
use core::ops::Range;

use bytes::Bytes;

use super::batch::pipeline::Pipeline;
use super::batch::row_cache::{RowCache, ScanId};
use super::batch::turn::Transaction;
use super::stored::commit::{Order, RowChange, Rows};
use super::stored::keys;

/// The number of pending removals that the first scan of a read covers. Later ones may not be in its way.
const FIRST_REMOVALS: usize = if cfg!(test) { 1 } else { 256 };

/// The factor by which that grows with each further scan.
const REMOVALS_GROWTH: usize = if cfg!(test) { 2 } else { 8 };

/// The changes of a batch or of a turn.
type Layer = BTreeMap<Bytes, RowChange>;

/// A read of the first rows of a range. [`Machine::continue_read`](crate::transaction::Machine::continue_read) advances
/// it.
#[derive(Debug)]
pub struct RowRead {
    /// The keys that it has not passed.
    rest: Range<Bytes>,
    order: Order,
    limit: usize,
    uses_cache: bool,
    found: Rows,
    max_removals: usize,
    page: Option<Page>,
}

/// The scan that a [`RowRead`] needs next, in its order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowScan {
    /// The range of keys.
    pub keys: Range<Bytes>,
    /// The maximum number of rows.
    pub limit: usize,
}

#[derive(Debug)]
struct Page {
    id: ScanId,
    scan: RowScan,
    /// Copied before the scan, so that it does not matter which commits finish in the meantime.
    changes: Vec<(Bytes, RowChange)>,
    /// `None` while the scan is in flight.
    stored: Option<Rows>,
}

impl RowRead {
    /// A read of any rows.
    #[must_use]
    pub const fn new(keys: Range<Bytes>, order: Order, limit: usize) -> Self {
        Self {
            rest: keys,
            order,
            limit,
            uses_cache: false,
            found: Vec::new(),
            max_removals: FIRST_REMOVALS,
            page: None,
        }
    }

    /// Lets it use the cache. Its rows must change only through [`Transaction::change_row`].
    #[must_use]
    pub const fn cached(mut self) -> Self {
        self.uses_cache = true;
        self
    }

    /// Records the result of its scan.
    pub fn scanned(&mut self, rows: Rows) {
        if let Some(page) = &mut self.page {
            page.stored = Some(rows);
        }
    }

    /// The result, once it needs no further scan.
    #[must_use]
    pub fn into_rows(self) -> Rows {
        self.found
    }

    pub(super) fn advance<W, S>(
        &mut self,
        pipeline: &mut Pipeline<W, S>,
        mut turn: Option<&mut Transaction<S>>,
    ) -> Option<RowScan> {
        let mut cache = match &mut turn {
            _ if !self.uses_cache => None,
            Some(turn) => Some(pipeline.row_cache.lend(turn.row_cache.take(), &turn.rows)),
            None => pipeline.row_cache.take(),
        };

        self.take_page(cache.as_deref_mut());
        let read_ahead = cache.as_deref().map_or(0, |cache| self.take_known(cache));
        if !self.is_done() {
            let id = pipeline.row_cache.next_scan();
            let batches = pipeline.batches().map(|batch| &batch.changes.rows);
            let layers: Vec<_> = batches.chain(turn.as_deref().map(Transaction::rows)).collect();
            self.page = Some(self.next_page(id, &layers, read_ahead));
            if let Some(cache) = &mut cache {
                cache.scan = Some(id);
            }
        }

        match (cache, turn) {
            (Some(cache), Some(turn)) => turn.row_cache = Some(cache),
            (Some(cache), None) => pipeline.row_cache.keep(cache),
            (None, _) => {}
        }
        self.page.as_ref().map(|page| page.scan.clone())
    }

    fn is_done(&self) -> bool {
        self.found.len() >= self.limit || self.rest.is_empty()
    }

    fn take_page(&mut self, cache: Option<&mut RowCache>) {
        let Some(Page { id, scan, changes, stored: Some(stored) }) = self.page.take() else { return };
        let covered = match stored.last().filter(|_| stored.len() >= scan.limit) {
            Some((last, _)) if self.order == Order::Ascending => scan.keys.start..keys::after(last),
            Some((last, _)) => last.clone()..scan.keys.end,
            None => scan.keys,
        };
        let mut rows = BTreeMap::from_iter(stored);
        for (key, change) in changes.into_iter().filter(|(key, _)| covered.contains(key)) {
            match change {
                RowChange::Set(value) => rows.insert(key, value),
                _ => rows.remove(&key),
            };
        }

        self.take_rows(&covered, &rows);
        if let Some(cache) = cache.filter(|cache| cache.scan == Some(id)) {
            cache.insert(covered, &rows);
        }
    }

    /// Returns the number of rows to read ahead: a read that exhausts a cached range is likely to continue.
    fn take_known(&mut self, cache: &RowCache) -> usize {
        if self.is_done() {
            return 0;
        }
        let Some(known) = cache.known_part(&self.rest, self.order) else { return 0 };
        self.take_rows(&known, cache.rows());
        cache.read_ahead(&known)
    }

    /// Passes the leading part of the remaining keys.
    fn take_rows(&mut self, part: &Range<Bytes>, rows: &BTreeMap<Bytes, Bytes>) {
        let missing = self.limit - self.found.len();
        let rows = rows.range::<Bytes, _>(&part.start..&part.end).map(|(key, value)| (key.clone(), value.clone()));
        match self.order {
            Order::Ascending => {
                self.found.extend(rows.take(missing));
                self.rest.start = part.end.clone();
            }
            Order::Descending => {
                self.found.extend(rows.rev().take(missing));
                self.rest.end = part.start.clone();
            }
        }
    }

    /// The scan ends before the first pending change that is not copied.
    fn next_page(&mut self, id: ScanId, layers: &[&Layer], read_ahead: usize) -> Page {
        let wanted = read_ahead.max(self.limit - self.found.len());
        let max_removals = self.max_removals.max(wanted);
        self.max_removals = self.max_removals.saturating_mul(REMOVALS_GROWTH);

        let mut range = self.rest.clone();
        let mut changes: Vec<(Bytes, RowChange)> = Vec::new();
        let mut removals = 0;
        while let Some((key, change)) = self.next_change(layers, changes.last().map(|(key, _)| key)) {
            if changes.len() - removals >= wanted || removals >= max_removals {
                match self.order {
                    Order::Ascending => range.end = key.clone(),
                    Order::Descending => range.start = keys::after(key),
                }
                break;
            }
            removals += usize::from(!matches!(change, RowChange::Set(_)));
            changes.push((key.clone(), change.clone()));
        }
        Page { id, scan: RowScan { keys: range, limit: wanted.saturating_add(removals) }, changes, stored: None }
    }

    /// The latest change of the remaining key that follows `previous`. `layers` begins with the oldest.
    fn next_change<'a>(&self, layers: &[&'a Layer], previous: Option<&Bytes>) -> Option<(&'a Bytes, &'a RowChange)> {
        let Range { start, end } = &self.rest;
        match self.order {
            Order::Ascending => {
                let keys = (previous.map_or(Included(start), Excluded), Excluded(end));
                let firsts = layers.iter().rev().filter_map(|layer| layer.range::<Bytes, _>(keys).next());
                firsts.min_by_key(|(key, _)| *key)
            }
            Order::Descending => {
                let keys = (Included(start), Excluded(previous.unwrap_or(end)));
                let lasts = layers.iter().filter_map(|layer| layer.range::<Bytes, _>(keys).next_back());
                lasts.max_by_key(|(key, _)| *key)
            }
        }
    }
}
