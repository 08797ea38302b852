//! What a transactional turn has done so far.

use gristmill_core::transaction::{IdempotencyKey, Transaction};
use gristmill_storage::Sql;
use tokio::sync::oneshot;

use super::actions::{Actions, CommitStatus};
use crate::call::GrainError;
#[cfg(feature = "serde")]
use crate::call::atomic::Visit;
use crate::persistence::backend::GrainBackend;
use crate::runtime::environment::random;

/// A running transactional turn.
#[derive(Default)]
pub(crate) struct OpenTurn {
    pub(crate) transaction: Box<Transaction<Sql>>,
    /// The time for which its call was scheduled; 0 if it was not.
    pub(crate) due: u64,
    /// The trace context of the sender, if its durable call starts a trace.
    pub(crate) trace_link: Option<Box<str>>,
    /// The number of consecutive durable calls in the trace, including this one.
    pub(crate) trace_depth: u32,
    /// It changes only the jobs of a struct grain, so those who wait for a new state are not woken.
    pub(crate) keeps_state: bool,
    pub(super) id: Option<u128>,
    pub(super) key: Option<IdempotencyKey>,
    /// An error that prevents the turn from committing.
    pub(super) problem: Option<GrainError>,
    /// A read has failed.
    pub(super) is_interrupted: bool,
    /// It has asked for the deactivation of its grain.
    pub(super) stops: bool,
    /// See [`Recovery::probe_backend`](super::recovery::Recovery::probe_backend).
    pub(super) probes_backend: bool,
    pub(super) actions: Option<Box<Actions>>,
    /// Set for a part of an atomic call.
    #[cfg(feature = "serde")]
    pub(super) visit: Option<Box<Visit>>,
}

impl OpenTurn {
    /// Makes the turn fail, whatever its method returns.
    pub(crate) fn fail(&mut self, problem: GrainError) {
        self.problem.get_or_insert(problem);
    }

    /// Runs `action` when the turn is confirmed, and never if it is undone. It runs under the pipeline's lock, so it
    /// must be brief, and must use neither the driver nor the cell.
    pub(crate) fn after_commit(&mut self, action: impl FnOnce() + Send + 'static) {
        self.after_verdict(move |status| {
            if status == CommitStatus::Confirmed {
                action();
            }
        });
    }

    /// Like [`after_commit`](Self::after_commit), but it also runs if the outcome of the commit is unknown.
    pub(crate) fn after_verdict(&mut self, action: impl FnOnce(CommitStatus) + Send + 'static) {
        self.actions.get_or_insert_default().push(action);
    }

    /// Delays the commit until this task has told an at-most-once topic of a subscription.
    #[cfg(feature = "serde")]
    pub(crate) fn add_announcement(&mut self, task: tokio::task::JoinHandle<()>) {
        self.actions.get_or_insert_default().announcements.push(task);
    }

    /// Delays the reply until the result is dropped, unless the change is written behind.
    pub(crate) fn delay_reply(&mut self) -> oneshot::Sender<()> {
        let (sender, receiver) = oneshot::channel();
        self.actions.get_or_insert_default().publications.push(receiver);
        sender
    }

    /// Whether it is a part of an atomic call.
    #[cfg(feature = "serde")]
    pub(crate) const fn is_part(&self) -> bool {
        self.visit.is_some()
    }

    /// The turn's id, which is the same in each attempt of a durable call or a call with an idempotency key.
    pub(crate) fn id(&mut self) -> u128 {
        *self.id.get_or_insert_with(|| match &self.key {
            Some(key) => u128::from_be_bytes(key.turn_id()),
            None => random(),
        })
    }

    /// Whether the turn has done anything but change the state.
    #[cfg(feature = "serde")]
    pub(crate) fn has_effects(&self) -> bool {
        !self.transaction.is_empty() || self.actions.is_some()
    }

    /// Deactivates the grain, unless the storage backend makes this turn fail.
    #[cold]
    pub(super) fn stop_grain(&mut self, backend: &GrainBackend, has_returned: bool) {
        let stop = backend.stopper();
        if has_returned && self.problem.is_none() {
            self.after_commit(stop);
            self.actions.get_or_insert_default().stops = true;
        } else if !self.is_interrupted {
            stop();
        }
    }
}
