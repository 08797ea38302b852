//! A value with one copy per group of threads, so that concurrent updates of a counter do not contend.

use std::sync::atomic::{AtomicUsize, Ordering};

pub(crate) const SHARDS: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Sharded<T>([Shard<T>; SHARDS]);

/// Aligned to a cache line, to avoid false sharing.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard<T>(T);

impl<T> Sharded<T> {
    /// The shard of the current thread. Other threads may share it.
    #[inline]
    #[expect(clippy::indexing_slicing, reason = "the remainder is below the length")]
    pub(crate) fn local(&self) -> &T {
        &self.0[thread_number() % SHARDS].0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|Shard(value)| value)
    }
}

#[inline]
fn thread_number() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static NUMBER: usize = THREADS.fetch_add(1, Ordering::Relaxed);
    }
    NUMBER.with(|number| *number)
}
