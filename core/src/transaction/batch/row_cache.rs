//! The rows of the key ranges that a grain has read, as its next read would find them.
//!
//! A cache belongs to the running turn, and is lost if that fails. It passes to the next turn only while commits are
//! pending. Those are conditional on the version of the record, so nothing is confirmed that depends on an outdated
//! row, and an idle grain has no cache.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::ops::Range;

use bytes::Bytes;

use crate::transaction::stored::commit::{Order, RowChange};

/// A cache that exceeds this size is emptied.
const MAX_BYTES: usize = if cfg!(test) { 2_048 } else { 4 * 1024 * 1024 };

/// What an entry takes in addition to its bytes.
const ENTRY_OVERHEAD: usize = 2 * size_of::<Bytes>();

/// The limits of a page that is read ahead. Its size is estimated from the previous page.
const MAX_READ_AHEAD_ROWS: usize = 128;
const MAX_READ_AHEAD_BYTES: usize = 256 * 1024;

#[derive(Debug, Default)]
pub(crate) struct RowCache {
    /// The ends of the known ranges, by their starts. No two overlap or touch.
    ranges: BTreeMap<Bytes, Bytes>,
    /// All rows in those ranges.
    rows: BTreeMap<Bytes, Bytes>,
    bytes: usize,
    /// The number of rows to read when a read has exhausted the range that was added last.
    read_ahead: usize,
    last_added: Range<Bytes>,
    /// The last scan that has begun, unless a row has changed since. Only its page is certain to be current.
    pub(crate) scan: Option<ScanId>,
    generation: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ScanId(u32);

/// Holds the cache of an activation between its turns.
#[derive(Debug)]
pub(crate) struct CacheSlot {
    cache: Option<Box<RowCache>>,
    /// A cache of an earlier generation may contain changes that were undone.
    generation: u32,
    last_scan: ScanId,
}

impl CacheSlot {
    pub(crate) const fn new() -> Self {
        Self { cache: None, generation: 0, last_scan: ScanId(0) }
    }

    /// Takes the cache of a turn that has succeeded.
    pub(crate) fn keep(&mut self, cache: Box<RowCache>) {
        self.cache = Some(cache).filter(|cache| cache.generation == self.generation);
    }

    /// Applies the changes of a turn that has not taken the cache.
    pub(crate) fn apply(&mut self, changes: &BTreeMap<Bytes, RowChange>) {
        if let Some(cache) = &mut self.cache {
            for (key, change) in changes {
                cache.apply(key, change);
            }
        }
    }

    /// Frees the cache, unless the running turn has it.
    pub(crate) fn release(&mut self) {
        self.cache = None;
    }

    /// Discards the cache wherever it is.
    pub(crate) fn invalidate(&mut self) {
        self.cache = None;
        self.generation = self.generation.wrapping_add(1);
    }

    pub(crate) const fn next_scan(&mut self) -> ScanId {
        self.last_scan = ScanId(self.last_scan.0.wrapping_add(1));
        self.last_scan
    }

    /// The cache for a turn with these changes: its own if that is valid, or else that of the activation or a new one.
    pub(crate) fn lend(&mut self, own: Option<Box<RowCache>>, changes: &BTreeMap<Bytes, RowChange>) -> Box<RowCache> {
        if let Some(own) = own.filter(|cache| cache.generation == self.generation) {
            return own;
        }
        self.apply(changes);
        self.cache.take().unwrap_or_else(|| Box::new(RowCache { generation: self.generation, ..RowCache::default() }))
    }

    /// Takes the cache for a read outside a turn, which has to give it back.
    pub(crate) const fn take(&mut self) -> Option<Box<RowCache>> {
        self.cache.take()
    }
}

impl RowCache {
    pub(crate) fn apply(&mut self, key: &Bytes, change: &RowChange) {
        self.scan = None;
        if self.range_from(key).is_none() {
            return;
        }
        if let RowChange::Set(value) = change {
            self.insert_row(key.clone(), value.clone());
            self.clear_if_full();
        } else if let Some(value) = self.rows.remove(key) {
            self.bytes -= size_of_entry(key, &value);
        }
    }

    /// The part of a non-empty range that is known, at the end from which it is read.
    pub(crate) fn known_part(&self, keys: &Range<Bytes>, order: Order) -> Option<Range<Bytes>> {
        let (start, end) = match order {
            Order::Ascending => self.range_from(&keys.start)?,
            Order::Descending => {
                self.ranges.range::<Bytes, _>(..&keys.end).next_back().filter(|it| *it.1 >= keys.end)?
            }
        };
        Some(start.max(&keys.start).clone()..end.min(&keys.end).clone())
    }

    pub(crate) const fn rows(&self) -> &BTreeMap<Bytes, Bytes> {
        &self.rows
    }

    /// The number of rows to read beyond a known range. The rows elsewhere may be much larger.
    pub(crate) fn read_ahead(&self, known: &Range<Bytes>) -> usize {
        if known.start <= self.last_added.end && self.last_added.start <= known.end { self.read_ahead } else { 0 }
    }

    /// Adds a range with all its rows.
    pub(crate) fn insert(&mut self, keys: Range<Bytes>, rows: &BTreeMap<Bytes, Bytes>) {
        let bytes: usize = rows.iter().map(|(key, value)| size_of_entry(key, value)).sum();
        let affordable = MAX_READ_AHEAD_BYTES.saturating_mul(rows.len()) / bytes.max(1);
        self.read_ahead = (2 * rows.len()).min(affordable).min(MAX_READ_AHEAD_ROWS);
        self.last_added = keys.clone();
        if bytes > MAX_BYTES {
            return;
        }

        self.insert_range(keys);
        for (key, value) in rows {
            self.insert_row(key.clone(), value.clone());
        }
        self.clear_if_full();
    }

    /// The known range that contains a key.
    fn range_from(&self, key: &Bytes) -> Option<(&Bytes, &Bytes)> {
        self.ranges.range::<Bytes, _>(..=key).next_back().filter(|(_, end)| *end > key)
    }

    fn insert_range(&mut self, mut keys: Range<Bytes>) {
        while let Some((start, end)) = self.ranges.range::<Bytes, _>(..=&keys.end).next_back()
            && *end >= keys.start
        {
            let touching = start.clone()..end.clone();
            self.ranges.remove(&touching.start);
            self.bytes -= size_of_entry(&touching.start, &touching.end);
            keys = keys.start.min(touching.start)..keys.end.max(touching.end);
        }
        self.bytes += size_of_entry(&keys.start, &keys.end);
        self.ranges.insert(keys.start, keys.end);
    }

    fn insert_row(&mut self, key: Bytes, value: Bytes) {
        self.bytes += size_of_entry(&key, &value);
        if let Some(replaced) = self.rows.insert(key.clone(), value) {
            self.bytes -= size_of_entry(&key, &replaced);
        }
    }

    fn clear_if_full(&mut self) {
        if self.bytes > MAX_BYTES {
            *self = Self { generation: self.generation, ..Self::default() };
        }
    }
}

const fn size_of_entry(key: &[u8], value: &[u8]) -> usize {
    ENTRY_OVERHEAD + key.len() + value.len()
}
