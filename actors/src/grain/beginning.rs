//! What cells and hosted actors share to carry out [the beginning](gristmill_core::placement::beginning) of an
//! activation.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use gristmill_core::placement::beginning::{Beginning, Phase, Step};
use gristmill_core::placement::demand::{Creation, Trigger};

use super::GrainContext;
use crate::call::Envelope;
use crate::runtime::sync::lock;
use crate::telemetry::observer;

/// No other lock is taken under this one.
#[derive(Debug, Default)]
pub(super) struct SharedBeginning {
    state: Mutex<Beginning>,
    /// The [`rank`] of [`Beginning::serves_up_to`], which each message reads.
    serves_up_to: AtomicU8,
    /// Mirrors [`Beginning::is_stop_deferred`], which each message of a hosted actor reads.
    is_stop_deferred: AtomicBool,
}

#[inline]
const fn rank(creation: Option<Creation>) -> u8 {
    if let Some(creation) = creation { creation as u8 + 1 } else { 0 }
}

impl SharedBeginning {
    pub(super) fn read<T>(&self, inspect: impl FnOnce(&Beginning) -> T) -> T {
        inspect(&lock(&self.state))
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Beginning) -> T) -> T {
        let mut state = lock(&self.state);
        let output = change(&mut state);
        self.serves_up_to.store(rank(state.serves_up_to()), Ordering::Release);
        self.is_stop_deferred.store(state.is_stop_deferred(), Ordering::Release);
        output
    }

    pub(super) fn phase(&self) -> Phase {
        self.read(Beginning::phase)
    }

    /// Whether the phase is [`Phase::Active`].
    #[inline]
    pub(super) fn is_active(&self) -> bool {
        self.serves(Creation::Unspecified)
    }

    #[inline]
    fn serves(&self, creation: Creation) -> bool {
        self.serves_up_to.load(Ordering::Acquire) >= rank(Some(creation))
    }
}

impl GrainContext {
    #[inline]
    pub(super) fn beginning(&self) -> &SharedBeginning {
        &self.shared.beginning
    }

    /// Records the demand of a message in the mailbox, and returns what to do with it. Most need no lock for that.
    #[inline]
    pub(super) fn demand(&self, message: &Envelope) -> Step {
        if self.beginning().serves(Creation::Allowed) { Step::Serve } else { self.demand_by_name(message) }
    }

    #[inline(never)]
    fn demand_by_name(&self, message: &Envelope) -> Step {
        self.demand_as(message.trigger(), message)
    }

    /// Like [`demand`](Self::demand), if the name of the message does not show its trigger.
    #[inline]
    pub(super) fn demand_as(&self, trigger: Trigger, message: &Envelope) -> Step {
        if self.beginning().serves(trigger.rule().creation) {
            Step::Serve
        } else {
            self.record_demand(trigger, message)
        }
    }

    #[inline(never)]
    fn record_demand(&self, trigger: Trigger, message: &Envelope) -> Step {
        let demand = self.cluster.original_node().clock.demand(trigger, message.origin.deadline);
        self.beginning().update(|beginning| beginning.demand(demand))
    }

    /// See [`Beginning::prevent_creation`].
    pub(super) fn prevent_creation(&self) -> bool {
        !self.beginning().serves(Creation::Allowed) && {
            let may_have_record = self.may_have_record();
            self.beginning().update(|beginning| beginning.prevent_creation(may_have_record))
        }
    }

    /// Whether [`prevent_creation`](Self::prevent_creation) would return `true`.
    #[cfg(feature = "serde")]
    pub(super) fn must_not_create(&self) -> bool {
        self.beginning().read(Beginning::is_creation_forbidden) && !self.may_have_record()
    }

    fn may_have_record(&self) -> bool {
        self.known_driver().is_none_or(|driver| driver.may_have_record())
    }

    pub(super) fn is_activating(&self) -> bool {
        self.beginning().read(Beginning::is_activating)
    }

    /// Whether [`activated`](Self::activated) was called.
    pub(super) fn is_listed(&self) -> bool {
        self.beginning().read(Beginning::is_listed)
    }

    /// Reports that the activation is ready to handle messages.
    pub(super) fn activated(&self) {
        self.beginning().update(Beginning::finish);
        self.finish_arrival();
        observer::activated(&self.identity);
        self.cluster.activated(self.activation);
    }

    /// Applies a `stop` that was called during activation. Called after the first message, or after a while without
    /// one, because a message from another member arrives only after the activation has completed.
    pub(super) fn apply_deferred_stop(&self) {
        let beginning = self.beginning();
        if beginning.is_stop_deferred.load(Ordering::Acquire) && beginning.update(Beginning::take_deferred_stop) {
            self.cluster.deactivate(self.activation);
        }
    }
}
