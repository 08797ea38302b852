//! A map keyed by call id, optimized for sequential ids and short-lived entries.
//!
//! Consecutive ids are adjacent in a ring buffer, so a batch of calls touches few cache lines. An entry that is still
//! present when the ring wraps around moves to a hash map.

use std::iter::repeat_with;
use std::mem::replace;

use rustc_hash::FxHashMap;

pub(super) struct ById<T> {
    len: usize,
    /// The length is zero or a power of two.
    ring: Box<[Option<(u64, T)>]>,
    displaced: FxHashMap<u64, T>,
}

impl<T> Default for ById<T> {
    fn default() -> Self {
        Self { len: 0, ring: Box::default(), displaced: FxHashMap::default() }
    }
}

impl<T> ById<T> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// The id must not be in the map.
    #[inline]
    pub(super) fn insert(&mut self, id: u64, value: T) {
        self.len += 1;
        if 2 * self.len > self.ring.len() {
            self.grow();
        }
        self.put((id, value));
    }

    #[inline]
    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut T> {
        match slot(&mut self.ring, id)? {
            Some((there, value)) if *there == id => Some(value),
            _ => self.displaced.get_mut(&id),
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, id: u64) -> Option<T> {
        let value = match slot(&mut self.ring, id)?.take_if(|(there, _)| *there == id) {
            Some((_, value)) => value,
            None => self.displaced.remove(&id)?,
        };
        self.len -= 1;
        Some(value)
    }

    pub(super) fn remove_if(&mut self, predicate: impl Fn(u64, &T) -> bool) -> Vec<(u64, T)> {
        let recent = self.ring.iter_mut().filter_map(|slot| slot.take_if(|(id, value)| predicate(*id, value)));
        let removed: Vec<_> = self.displaced.extract_if(|id, value| predicate(*id, value)).chain(recent).collect();
        self.len -= removed.len();
        removed
    }

    #[inline]
    fn put(&mut self, entry: (u64, T)) {
        if let Some((id, value)) = slot(&mut self.ring, entry.0).and_then(|slot| slot.replace(entry)) {
            self.displaced.insert(id, value);
        }
    }

    #[cold]
    fn grow(&mut self) {
        let ring = repeat_with(|| None).take((2 * self.len).next_power_of_two()).collect();
        let old = replace(&mut self.ring, ring);
        for entry in old.into_iter().flatten() {
            self.put(entry);
        }
    }
}

/// Returns the slot for `id`, or `None` if the ring is empty.
#[inline]
fn slot<P>(ring: &mut [P], id: u64) -> Option<&mut P> {
    ring.get_mut(id as usize & ring.len().wrapping_sub(1))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_map(steps in prop::collection::vec((0..20_u8, 0..8_u64, 0..8_u64), 0..300)) {
            let mut table = ById::default();
            let mut map = BTreeMap::new();
            for (value, (step, round, slot)) in steps.into_iter().enumerate() {
                let id = 32 * round + slot;
                prop_assert_eq!(table.get_mut(id), map.get_mut(&id));
                if step == 0 {
                    let removed = BTreeMap::from_iter(table.remove_if(|other, _| other >= id));
                    prop_assert_eq!(removed, map.split_off(&id));
                } else if step < 5 || map.contains_key(&id) {
                    prop_assert_eq!(table.remove(id), map.remove(&id));
                } else {
                    table.insert(id, value);
                    map.insert(id, value);
                }
                prop_assert_eq!(table.len(), map.len());
            }
        }
    }
}
