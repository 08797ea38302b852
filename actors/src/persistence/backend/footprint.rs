//! The size and the last use of an activation, for the memory budget.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use gristmill_core::placement::memory::{MemoryUse, estimate};
use gristmill_core::transaction::{NewState, StateChange};
use gristmill_storage::Record;

use super::GrainBackend;

#[derive(Default)]
pub(super) struct Footprint {
    /// The estimate without jobs; 0 before the first load.
    bytes: AtomicUsize,
    job_bytes: AtomicUsize,
    last_use: AtomicU64,
    /// The memory budget has caused the next turn. That turn does not count as a use of the grain.
    is_reclaiming: AtomicBool,
}

impl GrainBackend {
    /// `None` if the member has no budget.
    #[inline]
    pub(crate) fn memory_use(&self) -> Option<MemoryUse> {
        let Footprint { bytes, job_bytes, last_use, .. } = self.footprint.as_deref()?;
        Some(MemoryUse {
            bytes: bytes.load(Relaxed).max(estimate(0)) + job_bytes.load(Relaxed),
            last_use: last_use.load(Relaxed),
        })
    }

    /// Called for each turn and read, but not for the ticks of typed timers.
    #[inline]
    pub(crate) fn record_use(&self) {
        let Some(footprint) = &self.footprint else { return };
        if footprint.is_reclaiming.load(Relaxed) {
            footprint.is_reclaiming.store(false, Relaxed);
        } else {
            footprint.last_use.store(self.node().memory.next_use(), Relaxed);
        }
    }

    /// Called before a turn that the budget itself causes.
    #[cfg(feature = "serde")]
    pub(crate) fn begin_reclaim(&self) {
        if let Some(footprint) = &self.footprint {
            footprint.is_reclaiming.store(true, Relaxed);
        }
    }

    /// Whether that turn has yet to begin.
    pub(super) fn is_reclaiming(&self) -> bool {
        self.footprint.as_ref().is_some_and(|footprint| footprint.is_reclaiming.load(Relaxed))
    }

    #[cfg(feature = "serde")]
    pub(crate) fn record_job_memory(&self, bytes: usize) {
        if let Some(footprint) = &self.footprint {
            self.replace_estimate(&footprint.job_bytes, bytes);
        }
    }

    /// Called with the record that was loaded.
    pub(in crate::persistence) fn record_size(&self, record: Option<&Record>) {
        let Some(footprint) = &self.footprint else { return };
        self.replace_estimate(&footprint.bytes, estimate(record.map_or(0, |record| record.data.len())));
    }

    fn replace_estimate(&self, part: &AtomicUsize, bytes: usize) {
        let before = part.swap(bytes, Relaxed);
        if bytes > before {
            self.node().memory.grow(bytes - before);
        }
    }

    /// Called with the change that is about to be committed.
    #[inline]
    pub(in crate::persistence) fn record_size_after(&self, change: Option<&StateChange>) {
        match change.map(|change| &change.new) {
            Some(NewState::Record(record)) => self.record_size(Some(record)),
            Some(NewState::Nothing) => self.record_size(None),
            _ => {}
        }
    }
}
