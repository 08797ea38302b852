//! The entry of the PID cache that a grain reference has used last.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwapOption, Guard};

use crate::node::CachedPid;

/// Many references serve a single call, and to fill and drop an `ArcSwap` costs more than four lookups in the cache.
/// It is therefore created by the second call.
#[derive(Debug, Default)]
pub(super) struct LastPid {
    was_offered: AtomicBool,
    pid: OnceLock<ArcSwapOption<CachedPid>>,
}

impl LastPid {
    /// The entry is not cloned, because the callers of a grain would contend for its reference count.
    #[inline]
    pub(super) fn load(&self) -> Option<Guard<Option<Arc<CachedPid>>>> {
        self.pid.get().map(ArcSwapOption::load)
    }

    pub(super) fn offer(&self, cached: Arc<CachedPid>) {
        if self.was_offered.swap(true, Ordering::Relaxed) {
            self.pid.get_or_init(ArcSwapOption::empty).store(Some(cached));
        }
    }

    pub(super) fn clear(&self) {
        if let Some(pid) = self.pid.get() {
            pid.store(None);
        }
    }
}

impl Clone for LastPid {
    fn clone(&self) -> Self {
        match self.pid.get().and_then(ArcSwapOption::load_full) {
            Some(cached) => Self { was_offered: true.into(), pid: ArcSwapOption::new(Some(cached)).into() },
            None => Self::default(),
        }
    }
}
