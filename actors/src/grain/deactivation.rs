//! What cells and hosted actors share to carry out [the end](gristmill_core::placement::deactivation) of an activation.

use std::fmt::Display;
use std::sync::atomic::{AtomicU8, Ordering};

use gristmill_core::placement::deactivation::{Ending, HookProgress, Phase};

use super::GrainContext;
use crate::telemetry::losses::Loss;

/// A copy of [`Ending::phase`] that can be read without a lock. It is written under the lock of the original.
#[derive(Debug)]
pub(super) struct AtomicPhase(AtomicU8);

impl AtomicPhase {
    pub(super) const fn new() -> Self {
        Self(AtomicU8::new(Phase::Serving as u8))
    }

    pub(super) fn advance(&self, to: Phase) {
        self.0.fetch_max(to as u8, Ordering::Release);
    }

    #[inline]
    pub(super) fn has_reached(&self, phase: Phase) -> bool {
        self.0.load(Ordering::Acquire) >= phase as u8
    }
}

impl GrainContext {
    /// `None` once the activation is gone. It takes the lock of the cell.
    pub(super) fn ending(&self) -> Option<Ending> {
        self.cluster.activation_handle(self.activation).map(|handle| handle.ending())
    }

    pub(crate) fn report_loss(&self, loss: Loss, cause: &dyn Display) {
        self.cluster.instance().telemetry.report_loss(loss, &self.identity, cause);
    }

    /// Called once, when the activation ends.
    pub(super) fn report_unfinished_hook(&self, ending: Ending) {
        let Some(cause) = ending.cause() else { return };
        match ending.hook() {
            HookProgress::NotDue | HookProgress::Finished => {}
            HookProgress::Due => self.report_loss(Loss::SkippedHook, &cause),
            HookProgress::Running => self.report_loss(Loss::FailedHook, &format_args!("it was cut off: {cause}")),
        }
    }
}
