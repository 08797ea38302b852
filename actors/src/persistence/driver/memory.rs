//! Tracks whether an activation has the only copy of a changed state, so that its loss is reported exactly once.
//!
//! A memory grain thus counts in `lost_memory_states` if a move or a failure resets it after it has run a change.
//! Idleness, `stop`, a deletion and a successful `on_deactivate` release the memory first.
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains track their memory"))]

use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Default)]
pub(crate) struct HeldMemory {
    is_held: AtomicBool,
    /// The directory still has the parcel with the state, and reports its loss.
    is_arriving: AtomicBool,
}

impl HeldMemory {
    /// Records that a change has run.
    #[inline]
    pub(super) fn hold(&self) {
        self.is_held.store(true, Ordering::Release);
    }

    /// Records that the end of the activation is no loss, because its memory is saved or has had its lifetime.
    pub(crate) fn release(&self) {
        self.is_held.store(false, Ordering::Release);
    }

    /// Whether the end of the activation would lose a change.
    pub(crate) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Acquire)
    }

    /// Like [`is_held`](Self::is_held). The caller then has to move that memory, or to report its loss.
    pub(crate) fn take(&self) -> bool {
        self.is_held.swap(false, Ordering::AcqRel)
    }

    /// Records that the memory comes from a parcel, which outlives a failed activation.
    pub(crate) fn begin_arrival(&self) {
        self.is_arriving.store(true, Ordering::Release);
    }

    /// Records that this activation has the only copy of its memory.
    pub(crate) fn end_arrival(&self) {
        self.is_arriving.store(false, Ordering::Release);
    }

    pub(super) fn is_arriving(&self) -> bool {
        self.is_arriving.load(Ordering::Acquire)
    }
}
