//! Whether the hooks, ticks and presence calls of an activation may create the record of its grain.
//!
//! Nothing is stored of a deleted grain, so only its readers can tell it from a new one. They ask not to create it.
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains have readers"))]

use std::sync::atomic::{AtomicU8, Ordering};

/// A [`Stage`], which only advances.
#[derive(Default)]
pub(crate) struct Creation(AtomicU8);

#[derive(Clone, Copy)]
enum Stage {
    /// All callers so far have asked not to create the grain. Before the first one, the value is 0.
    Unwanted = 1,
    /// There was another caller. This is final.
    Allowed,
    /// It was about to create the grain. It now stores nothing, and ends before another caller's turn. This is final.
    Prevented,
}

impl Creation {
    /// Records a reader that must not create the grain.
    pub(crate) fn mark_unwanted(&self) {
        self.advance(Stage::Unwanted);
    }

    /// Records any other caller.
    #[inline]
    pub(crate) fn allow(&self) {
        self.advance(Stage::Allowed);
    }

    /// Returns `false` if the creation is allowed.
    pub(crate) fn prevent(&self) -> bool {
        self.0
            .compare_exchange(Stage::Unwanted as u8, Stage::Prevented as u8, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    pub(crate) fn is_unwanted(&self) -> bool {
        self.0.load(Ordering::Acquire) == Stage::Unwanted as u8
    }

    pub(crate) fn is_prevented(&self) -> bool {
        self.0.load(Ordering::Acquire) == Stage::Prevented as u8
    }

    #[inline]
    fn advance(&self, stage: Stage) {
        if self.0.load(Ordering::Relaxed) < stage as u8 {
            self.0.fetch_max(stage as u8, Ordering::AcqRel);
        }
    }
}
