//! The size and the last use of an activation, for the memory budget, and the memory of its key filter.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use gristmill_core::placement::memory::{MemoryUse, estimate};
use gristmill_core::transaction::{NewState, StateChange};
use gristmill_storage::Record;

use super::{Driver, DriverState};

#[derive(Default)]
pub(super) struct Footprint {
    /// The estimate without jobs; 0 before the first load.
    bytes: AtomicUsize,
    job_bytes: AtomicUsize,
    last_use: AtomicU64,
    ignores_next_use: AtomicBool,
}

impl Driver {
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
        if footprint.ignores_next_use.load(Relaxed) {
            footprint.ignores_next_use.store(false, Relaxed);
        } else {
            footprint.last_use.store(self.cluster.original_node().memory.next_use(), Relaxed);
        }
    }

    /// Called before a turn that the budget itself causes.
    #[cfg(feature = "serde")]
    pub(crate) fn ignore_next_use(&self) {
        if let Some(footprint) = &self.footprint {
            footprint.ignores_next_use.store(true, Relaxed);
        }
    }

    #[cfg(feature = "serde")]
    pub(crate) fn record_job_memory(&self, bytes: usize) {
        if let Some(footprint) = &self.footprint {
            self.replace_estimate(&footprint.job_bytes, bytes);
        }
    }

    /// Lets the filter of idempotency keys grow, as long as the member has memory left for such filters.
    pub(super) fn resize_key_filter(&self) {
        let DriverState { machine, key_filter_memory: held, .. } = &mut *self.lock();
        machine.resize_key_filter(|bytes| {
            held.take_if(|permit| permit.num_permits() > bytes);
            let missing = bytes - held.as_ref().map_or(0, |permit| permit.num_permits());
            if missing == 0 {
                return true;
            }
            let available = Arc::clone(&self.cluster.original_node().key_filter_memory);
            let Ok(permit) = available.try_acquire_many_owned(missing.try_into().unwrap_or(u32::MAX)) else {
                return false;
            };
            match held {
                Some(held) => held.merge(permit),
                None => *held = Some(permit),
            }
            true
        });
    }

    /// Called with the record that was loaded.
    pub(super) fn record_size(&self, record: Option<&Record>) {
        let Some(footprint) = &self.footprint else { return };
        self.replace_estimate(&footprint.bytes, estimate(record.map_or(0, |record| record.data.len())));
    }

    fn replace_estimate(&self, part: &AtomicUsize, bytes: usize) {
        let before = part.swap(bytes, Relaxed);
        if bytes > before {
            self.cluster.original_node().memory.grow(bytes - before);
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
