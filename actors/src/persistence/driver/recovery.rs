//! Takes a struct grain through failed commits and outages: see [`gristmill_core::transaction::recovery`].
//!
//! # Grains that serve from memory
//! A grain *serves from memory* if it writes behind, is local, or is a memory grain that has run a change without a
//! commit. Its changes share a mailbox with turns that need the backend, so those must not wait for an outage to end.
//!
//! - In a known outage, a turn that commits or reads fails with `ABORTED`, after at most 50 ms. A one-way message to a
//!   memory grain that is not local waits for up to a minute instead, because nothing would retry it.
//! - Until the outage is known, such a turn delays the others, normally by at most 4 s. The commit of a memory grain
//!   may take until its caller's deadline.
//! - The next change waits for a commit, so that it is not undone with it. Commits less than 250 ms apart form a
//!   *burst*, and are pipelined instead. A local grain has no bursts.
//!
//! Changes still wait for a commit in doubt, for the last flush or the commit of `on_deactivate`, and for a call that a
//! turn awaits. A memory grain whose commit stays in doubt for a day is reset.
//!
//! While the backend fails, a grain does not become idle if it may have something to save. That is one that writes
//! behind or has `on_deactivate` or a timer, and a trait grain that is local or has used the backend.
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains recover"))]

use std::future::pending;
use std::time::Duration;

use gristmill_core::transaction::recovery::{self, Durability, Event, Stage};
use gristmill_storage::StorageError;
use tokio::time::sleep;

use super::memory::HeldMemory;
use super::pipeline::Pipeline;
use super::{Executor, Input};
use crate::call::outcome::Outcome;
use crate::call::storage_error::{after_activation, changed_nothing, outage};
use crate::call::{GrainError, Running};
use crate::persistence::backend::GrainBackend;
use crate::telemetry::losses::Loss;
use crate::telemetry::warn_throttled;

const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Keeps the memory of a grain when the backend fails.
#[derive(Clone, Copy)]
pub(crate) struct Recovery<'a> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) executor: &'a dyn Executor,
    pub(super) backend: &'a GrainBackend,
    pub(super) memory: &'a HeldMemory,
}

impl Recovery<'_> {
    /// Fails in a known outage, if waiting for the backend would delay changes that do not need it.
    #[inline]
    pub(crate) fn check_backend(self) -> Result<(), StorageError> {
        let Some(error) = self.known_outage() else { return Ok(()) };
        // The failure does not count against a durable call.
        self.pipeline.turn(|turn| turn.is_interrupted = true);
        Err(after_activation(error))
    }

    /// Like [`check_backend`](Self::check_backend), but the turn fails only if a short read at its end does too. A
    /// commit could not be given up as quickly.
    #[inline]
    pub(crate) fn probe_backend(self) {
        if Running::fails_in_outage() && self.known_outage().is_some() {
            self.pipeline.turn(|turn| turn.probes_backend = true);
        }
    }

    fn known_outage(self) -> Option<StorageError> {
        if !self.pipeline.serves_from_memory() {
            return None;
        }
        let own = self.pipeline.lock().machine.commit_failure().cloned().map(changed_nothing);
        own.or_else(|| self.backend.storage.monitor().is_down().then(outage))
    }

    /// Completes in an outage, if the grain serves from memory. Its work should then fail instead of waiting for a
    /// permit, because changes that need no backend are queued behind it.
    pub(crate) async fn outage_blocks_memory(self) {
        if !self.pipeline.serves_from_memory() {
            return pending().await;
        }
        while !self.backend.storage.monitor().is_stalled() {
            sleep(OUTAGE_POLL_INTERVAL).await;
        }
    }

    /// Whether a commit is being retried or resolved.
    pub(crate) fn is_in_progress(self) -> bool {
        self.pipeline.lock().machine.commit_failure().is_some()
    }

    /// See [`Stage::Leaving`].
    pub(crate) fn leave(self) {
        self.advance(Stage::Leaving);
    }

    /// Makes the running code, which is `on_deactivate`, wait for the backend. Its commit is retried.
    pub(crate) fn begin_last_turn(self) {
        self.advance(Stage::Saving);
        Running::wait_in_outage();
    }

    /// Gives up all that is not stored, because the next activation may begin.
    pub(super) fn end(self) {
        self.advance(Stage::Ended);
        let inner = self.pipeline.lock();
        let is_in_memory = inner.machine.durability() != Some(Durability::Stored) && !inner.machine.has_deleted();
        if self.memory.take() && is_in_memory && !self.memory.is_arriving() {
            drop(inner);
            self.backend.telemetry().report_loss(Loss::MemoryState, &self.backend.grain, &"its activation has ended");
        }
    }

    fn advance(self, stage: Stage) {
        self.executor.submit(self.pipeline.lock(), Input::Recovery(recovery::Input::Advance(stage)));
    }
}

pub(super) fn report(backend: &GrainBackend, event: Event<StorageError>) {
    let (error, problem) = match event {
        Event::Undone(error) => (error, "a commit has failed, and its turns are undone"),
        Event::InDoubt(error) => (error, "a commit is in doubt, and its grain waits until the outcome is known"),
        Event::Retried(error) => (error, "changes could not be stored, and are retried"),
    };
    let error = GrainError::from(after_activation(error));
    let telemetry = backend.telemetry();
    warn_throttled!(in telemetry, identity = %backend.grain, %error, "{problem}");
    telemetry.failure(&backend.grain, "", Outcome::Failed, &error);
}
