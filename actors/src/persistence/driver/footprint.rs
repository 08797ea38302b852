//! The size and the last use of an activation, for the memory budget.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use gristmill_core::placement::memory::{MemoryUse, estimate};
use gristmill_core::transaction::{NewState, StateChange};
use gristmill_storage::Record;

use super::Driver;

#[derive(Default)]
pub(super) struct Footprint {
    /// The estimate; 0 before the first load.
    bytes: AtomicUsize,
    last_use: AtomicU64,
}

impl Driver {
    /// `None` if the member has no budget.
    #[inline]
    pub(crate) fn memory_use(&self) -> Option<MemoryUse> {
        let Footprint { bytes, last_use } = self.footprint.as_deref()?;
        Some(MemoryUse { bytes: bytes.load(Relaxed).max(estimate(0)), last_use: last_use.load(Relaxed) })
    }

    /// Called for each turn and read, but not for the ticks of typed timers.
    #[inline]
    pub(crate) fn record_use(&self) {
        if let Some(footprint) = &self.footprint {
            footprint.last_use.store(self.cluster.instance().memory.next_use(), Relaxed);
        }
    }

    /// Called with the record that was loaded.
    pub(super) fn record_size(&self, record: Option<&Record>) {
        let Some(footprint) = &self.footprint else { return };
        let bytes = estimate(record.map_or(0, |record| record.data.len()));
        let before = footprint.bytes.swap(bytes, Relaxed);
        if bytes > before {
            self.cluster.instance().memory.grow(bytes - before);
        }
    }

    /// Called with the change that is about to be committed.
    #[inline]
    pub(super) fn record_size_after(&self, change: Option<&StateChange>) {
        match change.map(|change| &change.new) {
            Some(NewState::Record(record)) => self.record_size(Some(record)),
            Some(NewState::Nothing) => self.record_size(None),
            _ => {}
        }
    }
}
