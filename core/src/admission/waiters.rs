//! The work that waits in a queue, and the order in which it is served.

use alloc::collections::BTreeMap;
use core::mem::{replace, take};

use super::work::{Deadline, Micros, Work};

/// Is added to the number of a waiter that has not run yet,
/// so that suspended work precedes it, except in a probe.
pub(super) const NEW_WORK: u64 = 1 << 63;

#[derive(Debug)]
pub(super) struct Waiters<T> {
    fresh: BTreeMap<u64, Waiter<T>>,
    /// The calls that had waited for long when an overload began. They get the permits that newer calls leave.
    stale: BTreeMap<u64, Waiter<T>>,
    has_probed_newest: bool,
}

#[derive(Debug)]
pub(super) struct Waiter<T> {
    pub(super) notify: T,
    pub(super) since: Micros,
    pub(super) deadline: Option<Deadline>,
    pub(super) is_read: bool,
    /// The number of messages behind it in its mailbox.
    pub(super) behind: usize,
}

/// Which waiter is served next.
#[derive(Clone, Copy)]
pub(super) enum Next {
    Oldest,
    Newest,
    /// The oldest waiters are the most likely to get stuck like the work before them. But if such work keeps arriving,
    /// so is the newest. Probes therefore alternate between the newest and the middle one.
    Probe,
}

impl<T> Waiter<T> {
    pub(super) const fn new(now: Micros, work: &Work<'_>, behind: usize, notify: T) -> Self {
        Self { notify, since: now, deadline: work.deadline, is_read: work.is_read, behind }
    }

    pub(super) const fn suspended(now: Micros, notify: T) -> Self {
        Self { notify, since: now, deadline: None, is_read: false, behind: 0 }
    }
}

impl<T> Waiters<T> {
    pub(super) const fn new() -> Self {
        Self { fresh: BTreeMap::new(), stale: BTreeMap::new(), has_probed_newest: false }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.fresh.len() + self.stale.len()
    }

    /// Those that are not stale, from the oldest.
    #[inline]
    pub(super) fn fresh(&self) -> impl DoubleEndedIterator<Item = &Waiter<T>> + ExactSizeIterator {
        self.fresh.values()
    }

    /// From the oldest.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Waiter<T>> {
        self.stale.values().chain(self.fresh.values())
    }

    pub(super) fn insert(&mut self, number: u64, waiter: Waiter<T>) {
        self.fresh.insert(number, waiter);
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Waiter<T>> {
        self.fresh.remove(&number).or_else(|| self.stale.remove(&number))
    }

    pub(super) fn pop(&mut self, next: Next) -> Option<Waiter<T>> {
        let number = match next {
            Next::Oldest => self.fresh.keys().next(),
            Next::Newest => self.newest(),
            Next::Probe if replace(&mut self.has_probed_newest, false) => self.fresh.keys().nth(self.fresh.len() / 2),
            Next::Probe => {
                self.has_probed_newest = true;
                self.newest()
            }
        };
        let number = *number.or_else(|| self.stale.keys().next())?;
        self.remove(number)
    }

    pub(super) fn mark_stale(&mut self, is_stale: impl Fn(&Waiter<T>) -> bool) {
        self.stale.extend(self.fresh.extract_if(.., |_, waiter| is_stale(waiter)));
    }

    pub(super) fn unmark_stale(&mut self) {
        self.fresh.append(&mut self.stale);
    }

    pub(super) fn take_stale(&mut self) -> impl Iterator<Item = T> + use<T> {
        take(&mut self.stale).into_values().map(|waiter| waiter.notify)
    }

    /// Suspended work still precedes new work.
    fn newest(&self) -> Option<&u64> {
        self.fresh.range(..NEW_WORK).next_back().or_else(|| self.fresh.last_key_value()).map(|(number, _)| number)
    }
}
