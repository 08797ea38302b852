//! Decides whether a grain can be deactivated for the memory budget without losing anything.

use std::time::Duration;

use gristmill_core::placement::deactivation::{Cause, Start};
use gristmill_core::placement::memory::Reclaim;

use super::Cell;
use crate::call::ActivationHandle as _;
use crate::call::reserved::is_reserved_kind;

/// How long a new activation is kept for its first message, which another node sends only once it is active.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the choice of a grain that runs a tick lasts. The budget is checked at least once per sweep, and renews it.
const RECLAIM_SWEEPS: u8 = 2;

impl Cell {
    pub(super) fn drain_for_memory(&self) -> Reclaim {
        let Some(driver) = self.context.known_driver() else { return Reclaim::Refused };
        if !driver.has_state() || self.is_exempt() || self.awaits_first_message() || self.awaits_permit() {
            return Reclaim::Refused;
        }

        // Under the lock, no turn can begin and leave unsaved state.
        let mut inner = self.lock();
        if self.is_closed() {
            return Reclaim::AlreadyDeactivating;
        }
        // Ticks may keep a grain busy or unsaved at every check.
        let only_ticks = !inner.is_in_use && self.context.has_timers();
        if inner.is_busy() && !only_ticks || self.context.has_tasks() {
            return Reclaim::Refused;
        }
        if inner.is_busy() {
            inner.reclaim_sweeps = RECLAIM_SWEEPS;
            return Reclaim::Storing;
        }
        if let Some(flusher) = driver.flusher().filter(|flusher| flusher.has_unsaved_state() && !only_ticks) {
            drop(inner);
            flusher.reclaim();
            return Reclaim::Storing;
        }
        if !driver.pipeline.is_settled() && !only_ticks {
            return Reclaim::Refused;
        }
        self.apply(&mut inner, Cause::MemoryPressure, Start::Deferred);
        Reclaim::Deactivating
    }

    fn is_exempt(&self) -> bool {
        let grain = &self.context.identity;
        is_reserved_kind(&grain.kind)
            || self.settings.is_local
            || self.context.cluster.original_node().singletons.contains(grain)
    }

    fn awaits_first_message(&self) -> bool {
        self.memory_use().last_use == 0 && self.context.since.elapsed() < FIRST_MESSAGE_TIMEOUT
    }
}
