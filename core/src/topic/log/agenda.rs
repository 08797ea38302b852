//! Which subscribers a step has to look at. A step may follow each report, so it must not look at all of them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem::take;

use bytes::Bytes;

use super::cursor::Cursor;

/// Subscribers are named by the keys of their rows.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// The subscribers whose cursor has changed since the last step.
    changed: BTreeSet<Bytes>,
    /// The latest message at the last step. `None` before the first one.
    last: Option<u64>,
    /// No subscriber that waits for a retry is due earlier.
    pub(super) first_retry: Option<u64>,
    /// The lowest position when it was last computed, and the subscribers that had it.
    passed: u64,
    slowest: Vec<Bytes>,
}

pub(super) enum Candidates {
    All,
    Only(BTreeSet<Bytes>),
}

impl Agenda {
    pub(super) fn changed(&mut self, subscriber: Bytes) {
        self.changed.insert(subscriber);
    }

    /// The subscribers for which a delivery may begin. Report those that wait to [`retries_at`](Self::retries_at).
    pub(super) fn take_candidates(&mut self, last: u64, now: u64) -> Candidates {
        let changed = take(&mut self.changed);
        let has_new_messages = self.last.replace(last) != Some(last);
        if has_new_messages || self.first_retry.is_some_and(|retry| retry <= now) {
            self.first_retry = None;
            return Candidates::All;
        }
        Candidates::Only(changed)
    }

    pub(super) fn retries_at(&mut self, time: u64) {
        self.first_retry = Some(self.first_retry.map_or(time, |first| first.min(time)));
    }

    /// The last message that all subscribers have passed. It relies on positions that never move back.
    pub(super) fn passed(&mut self, subscribers: &BTreeMap<Bytes, Cursor>, last: u64) -> u64 {
        let has_moved = |key: &mut Bytes| subscribers.get(key).is_none_or(|cursor| cursor.position != self.passed);
        while self.slowest.pop_if(has_moved).is_some() {}
        if self.slowest.is_empty() {
            self.passed = subscribers.values().map(|cursor| cursor.position).fold(last, u64::min);
            let slowest = subscribers.iter().filter(|(_, cursor)| cursor.position == self.passed);
            self.slowest = slowest.map(|(key, _)| key.clone()).collect();
        }
        self.passed
    }
}
