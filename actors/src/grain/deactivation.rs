//! What cells and hosted actors share to carry out [the end](gristmill_core::placement::deactivation) of an activation.

use std::fmt::Display;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU8, Ordering};

use gristmill_core::placement::deactivation::{Cause, Ending, HookProgress, Phase};

use super::GrainContext;
use crate::runtime::sync::lock;
use crate::telemetry::losses::Loss;

/// No other lock is taken under this one, because a grain asks to stop while its pipeline or its mailbox is locked.
#[derive(Debug)]
pub(super) struct SharedEnding {
    state: Mutex<Ending>,
    /// [`Ending::phase`], which each message reads.
    phase: AtomicU8,
}

impl SharedEnding {
    pub(super) fn new(is_local: bool) -> Self {
        Self { state: Mutex::new(Ending::new(is_local)), phase: AtomicU8::new(Phase::Serving as u8) }
    }

    pub(super) fn get(&self) -> Ending {
        *lock(&self.state)
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Ending) -> T) -> T {
        let mut state = lock(&self.state);
        let output = change(&mut state);
        self.phase.store(state.phase() as u8, Ordering::Release);
        output
    }

    #[inline]
    pub(super) fn has_reached(&self, phase: Phase) -> bool {
        self.phase.load(Ordering::Acquire) >= phase as u8
    }
}

impl GrainContext {
    /// `None` once the activation is gone.
    pub(super) fn ending(&self) -> Option<Ending> {
        self.cluster.activation_handle(self.activation).map(|handle| handle.ending())
    }

    pub(crate) fn report_loss(&self, loss: Loss, cause: &dyn Display) {
        self.cluster.original_node().telemetry.report_loss(loss, &self.identity, cause);
    }

    /// Called once, when the activation ends.
    pub(super) fn report_unfinished_hook(&self, ending: Ending) {
        let Some(cause) = ending.cause() else { return };
        match ending.hook() {
            HookProgress::NotDue | HookProgress::Finished => {}
            HookProgress::Due if cause == Cause::Panicked => self.report_loss(Loss::HookAfterPanic, &cause),
            HookProgress::Due => self.report_loss(Loss::SkippedHook, &cause),
            HookProgress::Running => self.report_loss(Loss::FailedHook, &format_args!("it was cut off: {cause}")),
        }
    }
}
