//! Counts what the stream of an untyped topic has missed.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::task::AtomicWaker;

use crate::runtime::sync::lock;

/// The number of messages that are missing at some point of a stream.
pub(crate) struct Gap(pub(crate) u64);

#[derive(Default)]
pub(crate) struct Misses {
    count: AtomicU64,
    /// Woken when the count grows.
    pub(crate) reader: AtomicWaker,
    /// The topic's answer to the latest renewal.
    session: Mutex<Option<u64>>,
}

impl Misses {
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    pub(crate) fn add(&self, count: u64) {
        if count > 0 {
            self.count.fetch_add(count, Ordering::Release);
            self.reader.wake();
        }
    }

    /// Another session is a loss of unknown size. Returns what it has added to the count.
    pub(crate) fn renewed(&self, session: u64) -> u64 {
        let has_changed = lock(&self.session).replace(session).is_some_and(|before| before != session);
        self.add(has_changed.into());
        has_changed.into()
    }
}
