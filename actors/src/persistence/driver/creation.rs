//! Whether the hooks, ticks and presence calls of an activation may create the record of its grain.
//!
//! Nothing is stored of a deleted grain, so only its readers can tell it from a new one. They ask not to create it.
//!
//! A follower or an `EventSource` asks that if the grain was stored at an earlier opening, or if it was waiting for an
//! item at the deletion. While a deleted grain has only such readers, it starts like a new one, and runs its hooks,
//! ticks and presence calls. If one of those would store anything:
//!
//! - It changes only the state in memory. Its rows, SQL statements, durable calls, subscriptions and reminders are
//!   dropped, but the calls that it has awaited keep their effects.
//! - No further tick runs, and `on_deactivate` may be skipped as in a deletion.
//! - Only those readers see that state, and the reads to which the grain's own changes lead. Any other call ends the
//!   activation, and creates the grain in the next one. The readers then reopen their streams.
//!
//! This applies to struct grains with a stored state. A memory grain or a trait grain runs `on_activate` for any
//! reader, and an operator's inspection of stored data runs no hook at all.
//!
//! With `Kind::create_on_read(false)`, a read of a missing grain runs no hook. The exception is an `on_activate` that
//! has failed for a change of a new grain, which a read repeats.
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
