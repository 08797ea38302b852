//! Assigns records and rows to parts and to advisory locks. Members must agree on both, so neither ever changes.
//!
//! There is one part for each slot, and one shard for each part. All data of a grain is in the part of its slot, so the
//! polls of a slot read one shard too. An index is placed like a grain, so that a query sees one snapshot of it.
//!
//! Grains share 512 advisory locks, whose first key is 1735551347. A commit that awaits recovery therefore also delays
//! the reads of one in 512 other grains for each grain that it changes. A large batch can hold all locks of a worker.
//!
//! Apart from the application's SQL, only listing or counting grains, listing calls and `copy_storage` read all shards.

use std::ops::Range;

use gristmill_core::transaction::keys::{self, SLOTS};
use gristmill_messages::ClusterIdentity;
use tokio_postgres::types::{ToSql, Type};

/// The value of the distribution column for each slot. Citus hashes the n-th of them to the n-th of 16 shards.
pub(super) const VALUES: [i32; SLOTS as usize] = [1, 24, 10, 5, 4, 16, 0, 3, 52, 28, 6, 13, 2, 41, 9, 11];

/// Grains share this many locks, which is far fewer than the lock table of a server holds by default.
const LOCKS: u64 = 512;

/// A condition that is always true, and routes a statement without tables to the worker of the part in a parameter.
macro_rules! on_worker_of {
    ($part:literal) => {
        concat!("NOT EXISTS (SELECT FROM gristmill_rows WHERE part = ", $part, " LIMIT 0)")
    };
}
pub(super) use on_worker_of;

/// A query that takes the locks `$1` on the server that runs it. Their first key is "gris" in ASCII.
macro_rules! lock_with {
    ($function:literal) => {
        concat!("SELECT ", $function, "(1735551347, id) FROM unnest($1) AS id")
    };
}
pub(super) use lock_with;

/// The start of a query that runs on the worker of the part `$2`. The `DELETE` finds no row. But as a change, it waits
/// for a move of the shard, and delays the next one until the transaction ends.
macro_rules! with_pinned_shard {
    () => {
        "WITH pinned AS (DELETE FROM gristmill_rows WHERE part = $2 AND key IS NULL) "
    };
}
pub(super) use with_pinned_shard;

/// The data of one slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TablePart(u8);

/// A value for each part.
pub(super) struct PerPart<T>([T; SLOTS as usize]);

/// Where something is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) part: TablePart,
    /// `None` if it does not belong to one grain or index.
    pub(super) lock: Option<i32>,
}

impl TablePart {
    pub(super) const fn of_slot(slot: u8) -> Self {
        Self(slot % SLOTS)
    }

    pub(super) fn value(self) -> i32 {
        *PerPart(VALUES).get(self)
    }

    pub(super) fn parameter(self) -> (Box<dyn ToSql + Sync + Send>, Type) {
        (Box::new(self.value()), Type::INT4)
    }
}

impl<T> PerPart<T> {
    pub(super) fn new(value: impl Fn(TablePart) -> T) -> Self {
        Self(std::array::from_fn(|slot| value(TablePart(slot as u8))))
    }

    #[expect(clippy::indexing_slicing, reason = "a part is below the number of slots")]
    pub(super) fn get(&self, part: TablePart) -> &T {
        &self.0[usize::from(part.0)]
    }
}

impl Place {
    pub(super) fn of_grain(grain: &ClusterIdentity) -> Self {
        Self { part: TablePart(keys::slot(grain)), lock: Some((grain.stable_hash() % LOCKS) as i32) }
    }

    /// A key that is not one of Gristmill's is in the first part.
    pub(super) fn of_key(key: &[u8]) -> Self {
        Self::with_prefix(key).map(|(place, _)| place).unwrap_or_default()
    }

    /// Returns `None` unless all keys of the range are in one part.
    pub(super) fn of_range(Range { start, end }: Range<&[u8]>) -> Option<Self> {
        let is_within = |length| start.get(..length).is_some_and(|prefix| *end <= *keys::behind(prefix));
        let (place, length) = Self::with_prefix(start)?;
        if is_within(length) {
            return Some(place);
        }
        let part = slot_of(start)?;
        is_within(2).then_some(Self { part, lock: None })
    }

    /// Also returns the length of the prefix that determines the place.
    fn with_prefix(key: &[u8]) -> Option<(Self, usize)> {
        let owner = |at: usize| {
            let mut names = key.get(at..)?.splitn(3, |byte| *byte == 0);
            let kind = str::from_utf8(names.next()?).ok()?;
            let name = str::from_utf8(names.next()?).ok()?;
            let rest = names.next()?;
            Some((Self::of_grain(&ClusterIdentity::new(kind, name)), key.len() - rest.len()))
        };
        match (key.first()?, slot_of(key)) {
            (b'C' | b'J' | b'I', _) => owner(1),
            (table, Some(part)) => Some(match owner(2).filter(|_| *table != b'D') {
                Some((Self { lock, .. }, length)) => (Self { part, lock }, length),
                None => (Self { part, lock: None }, 2),
            }),
            (_, None) => None,
        }
    }
}

/// Whether a range within one slot is that of a sweep: its due calls, or the rest of a table.
pub(super) fn is_poll(Range { start, end }: Range<&[u8]>) -> bool {
    start.first() == Some(&b'D') || start.get(..2).is_some_and(|slot| *end == *keys::behind(slot))
}

/// The part of a key that has a slot.
fn slot_of(key: &[u8]) -> Option<TablePart> {
    match key {
        [b'A' | b'D' | b'Q' | b'R' | b'S', slot @ ..SLOTS, ..] => Some(TablePart(*slot)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use gristmill_core::transaction::keys::Table;

    use super::*;

    fn of_range(range: &Range<Bytes>) -> Option<Place> {
        Place::of_range(&range.start..&range.end)
    }

    #[test]
    fn places_never_change() {
        let places = [Place::of_grain(&("account", "alice").into()), Place::of_key(b"Iaccount\0email\0alice")];
        assert_eq!(places.map(|place| (place.part.value(), place.lock)), [(52, Some(392)), (52, Some(136))]);
        assert_eq!([&b""[..], b"Q", b"Q\x10", b"Cno name", b"other"].map(Place::of_key), [Place::default(); 5]);
    }

    #[test]
    fn everything_of_a_grain_is_in_one_part() {
        for grain in (0..100).map(|number| ClusterIdentity::new("account", number.to_string())) {
            let place = Place::of_grain(&grain);
            let tables = [Table::Answers, Table::Inbox, Table::DeadLetters, Table::Schedule];
            let own = [keys::collections(&grain), keys::prefixed(keys::jobs(&grain, &[b"C"]))];
            for range in tables.map(|table| table.of_grain(&grain)).into_iter().chain(own) {
                assert_eq!((of_range(&range), Place::of_key(&keys::after(&range.start))), (Some(place), place));
            }
            let slot = keys::slot(&grain);
            let unlocked = Place { lock: None, ..place };
            assert_eq!(Place::of_key(&keys::due(&Table::Schedule.key(&grain, &[&[1; 16]]), 7)), unlocked);
            let rest = Table::Inbox.of_grain(&grain).start..Table::Inbox.of_slot(slot).end;
            for range in [rest, Table::Inbox.of_slot(slot), keys::due_until(slot, 7)] {
                assert_eq!((of_range(&range), is_poll(&range.start..&range.end)), (Some(unlocked), true));
            }
            let kind = Table::Inbox.of_kind(slot, "account");
            assert_eq!((of_range(&kind), is_poll(&kind.start..&kind.end)), (Some(unlocked), false));
        }
    }

    #[test]
    fn range_has_a_place_only_if_all_its_keys_are_there() {
        let bytes = [0, 1, 15, 16, b'C', b'Q', b'D', 0xff];
        let longer =
            |keys: Vec<Vec<u8>>| keys.iter().flat_map(|key| bytes.map(|byte| [key, &[byte][..]].concat())).collect();
        let mut keys = Vec::from_iter(
            std::iter::successors(Some(vec![vec![]]), |keys| Some(longer(keys.clone()))).take(5).flatten(),
        );
        keys.sort();
        for (first, start) in keys.iter().enumerate() {
            let rest = keys.get(first..).unwrap();
            let placed = rest.windows(2).map_while(|pair| Some((&pair[0], Place::of_range(start..&pair[1])?)));
            for (last, Place { part, lock }) in placed {
                let place = Place::of_key(last);
                assert!(place.part == part && (lock.is_none() || place.lock == lock), "{start:?} to {last:?}");
            }
        }
    }
}
