use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::{RowRead, RowScan};
use crate::transaction::batch::pipeline::{BatchKind, BatchPhase, Pipeline};
use crate::transaction::{Order, RowChange, Rows, Transaction};

type Table = BTreeMap<Bytes, Bytes>;

const KEYS: u8 = 24;

/// An activation, and its stored rows.
struct Grain {
    stored: Table,
    pipeline: Pipeline<(), ()>,
    turn: Option<Transaction<()>>,
    random: Xoshiro256PlusPlus,
}

fn key(number: u8) -> Bytes {
    vec![number].into()
}

fn apply(table: &mut Table, changes: &BTreeMap<Bytes, RowChange>) {
    for (key, change) in changes {
        match change {
            RowChange::Set(value) => table.insert(key.clone(), value.clone()),
            _ => table.remove(key),
        };
    }
}

fn first_rows(table: &Table, keys: Range<Bytes>, order: Order, limit: usize) -> Rows {
    let mut rows: Rows = table.range(keys).map(|(key, value)| (key.clone(), value.clone())).collect();
    if order == Order::Descending {
        rows.reverse();
    }
    rows.truncate(limit);
    rows
}

impl Grain {
    fn new(seed: u64) -> Self {
        let stored = (0..KEYS).map(|number| (key(number), Bytes::new())).collect();
        Self { stored, pipeline: Pipeline::new(), turn: None, random: Xoshiro256PlusPlus::seed_from_u64(seed) }
    }

    fn expected(&self) -> Table {
        let mut table = self.stored.clone();
        let batches = self.pipeline.batches().map(|batch| &batch.changes.rows);
        for changes in batches.chain(self.turn.as_ref().map(Transaction::rows)) {
            apply(&mut table, changes);
        }
        table
    }

    fn change(&mut self) {
        let key = key(self.random.random_range(0..KEYS));
        let value = self.random.random::<[u8; 4]>().to_vec().into();
        let change = if self.random.random_bool(0.4) { RowChange::Set(value) } else { RowChange::Clear };
        self.turn.get_or_insert_default().change_row(key, change).unwrap();
    }

    fn end_turn(&mut self) {
        let Some(mut turn) = self.turn.take() else { return };
        self.pipeline.row_cache.apply(&turn.rows);
        let batch = self.pipeline.open(BatchKind::Shared);
        batch.has_turn = true;
        batch.changes.rows.append(&mut turn.rows);
        self.pipeline.keep_row_cache(turn.row_cache);
    }

    /// Sends the first batch, or stores it if it has been sent.
    fn commit(&mut self) {
        if self.pipeline.phase == BatchPhase::Idle {
            self.pipeline.phase = BatchPhase::Committing;
        } else if let Some(batch) = self.pipeline.confirm_first() {
            apply(&mut self.stored, &batch.changes.rows);
        }
    }

    /// Commits finish before and after each scan. If a row changes during one, only later reads can be checked.
    fn read(&mut self) {
        let mut bounds = [(); 2].map(|()| self.random.random_range(0..=KEYS));
        bounds.sort_unstable();
        let keys = key(bounds[0])..key(bounds[1]);
        let order = if self.random.random() { Order::Ascending } else { Order::Descending };
        let limit = [0, 1, 1, 2, 5, usize::MAX][self.random.random_range(0..6)];
        let mut expected = Some(first_rows(&self.expected(), keys.clone(), order, limit));

        let mut read = RowRead::new(keys, order, limit).cached();
        while let Some(RowScan { keys, limit }) = read.advance(&mut self.pipeline, self.turn.as_mut()) {
            if self.random.random_bool(0.1) {
                self.commit();
            }
            read.scanned(first_rows(&self.stored, keys, order, limit));
            if self.random.random_bool(0.1) {
                self.commit();
            }
            if self.random.random_bool(0.1) {
                self.change();
                expected = None;
            }
        }
        if let Some(expected) = expected {
            assert_eq!(read.into_rows(), expected);
        }
    }
}

#[test]
fn reads_agree_with_a_map() {
    for seed in 0..300 {
        let mut grain = Grain::new(seed);
        for _ in 0..300 {
            match grain.random.random_range(0..40) {
                0 => grain.turn = None,
                1 => drop(grain.pipeline.take_first()),
                2..5 => grain.commit(),
                5..10 => grain.end_turn(),
                10..20 => grain.change(),
                _ => grain.read(),
            }
        }
    }
}

#[test]
fn queue_is_read_in_growing_pages() {
    let mut grain = Grain::new(0);
    let mut turn = Transaction::default();
    let mut limits = Vec::new();
    for number in 0..KEYS {
        let mut read = RowRead::new(key(0)..key(KEYS), Order::Ascending, 1).cached();
        while let Some(RowScan { keys, limit }) = read.advance(&mut grain.pipeline, Some(&mut turn)) {
            limits.push(limit);
            read.scanned(first_rows(&grain.stored, keys, Order::Ascending, limit));
        }
        assert_eq!(read.into_rows(), [(key(number), Bytes::new())]);
        turn.change_row(key(number), RowChange::Clear).unwrap();
    }
    assert_eq!(limits, [1, 2, 4, 8, 16]);
}

#[test]
fn read_ahead_applies_only_to_its_own_range() {
    let mut grain = Grain::new(0);
    let mut turn = Transaction::default();
    let mut scanned = |first, limit| {
        let mut read = RowRead::new(key(first)..key(KEYS), Order::Ascending, limit).cached();
        let RowScan { keys, limit } = read.advance(&mut grain.pipeline, Some(&mut turn)).unwrap();
        read.scanned(first_rows(&grain.stored, keys, Order::Ascending, limit));
        assert!(read.advance(&mut grain.pipeline, Some(&mut turn)).is_none());
        limit
    };
    assert_eq!([scanned(0, 1), scanned(10, 4)], [1, 4]);
    assert_eq!(scanned(10, 5), 8, "the read continues the last page");
    assert_eq!(scanned(0, 2), 1, "the rows of the first range may be larger");
}
