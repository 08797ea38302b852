//! Takes a struct grain through failed commits and outages: see [`gristmill_core::transaction::recovery`].
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains recover"))]

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::departure::Activity;
use gristmill_core::transaction::recovery::{self, Durability, Effect, Event, Resolution, Stage};
use gristmill_core::transaction::{Appended, CommitError, Snapshot, Verdict, Write};
use gristmill_storage::{Sql, StorageError};
use tokio::time::{Instant, sleep};

use super::io::Io;
use super::{CommitWaiter, Driver, Input, Out, TurnPermit, WaiterKind};
use crate::call::outcome::Outcome;
use crate::call::storage_error::{after_activation, changed_nothing, outage};
use crate::call::{EarlierCommits, GrainError, Reply, Running};
use crate::runtime::timer::deadline_in;
use crate::telemetry::losses::Loss;
use crate::telemetry::warn_throttled;

/// How long an activation that was stopped by force waits for a backend that is up. It exceeds the longest backoff.
const LAST_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The part of a driver that keeps the memory of its grain when the backend fails.
#[derive(Clone, Copy)]
pub(crate) struct Recovery<'a>(&'a Arc<Driver>);

impl Driver {
    pub(crate) const fn recovery<'a>(self: &'a Arc<Self>) -> Recovery<'a> {
        Recovery(self)
    }
}

impl Recovery<'_> {
    /// Lets turns succeed again after some were undone. Call it between turns, once the driver has settled.
    pub(crate) fn resume(self) {
        let mut inner = self.0.lock();
        if !inner.machine.resume() {
            return;
        }
        // What the undone turns have queued must never be sent, so later turns get another channel.
        if let Some(earlier) = inner.earlier.take() {
            earlier.send_replace(EarlierCommits::Failed);
        }
        inner.publish();
        self.0.update_mirrors(&inner);
    }

    /// Fails in a known outage, if waiting for the backend would delay changes that do not need it.
    pub(crate) fn check_backend(self) -> Result<(), StorageError> {
        let Some(error) = self.known_outage() else { return Ok(()) };
        // The failure does not count against a durable call.
        self.0.turn(|turn| turn.is_interrupted = true);
        Err(after_activation(error))
    }

    /// Like [`check_backend`](Self::check_backend), but the turn fails only if a short read at its end does too. A
    /// commit could not be given up as quickly.
    pub(crate) fn probe_backend(self) {
        if Running::fails_in_outage() && self.known_outage().is_some() {
            self.0.turn(|turn| turn.probes_backend = true);
        }
    }

    fn known_outage(self) -> Option<StorageError> {
        if !self.0.serves_from_memory() {
            return None;
        }
        let own = self.0.lock().machine.commit_failure().cloned().map(changed_nothing);
        own.or_else(|| self.0.storage.monitor().is_down().then(outage))
    }

    /// Whether a commit is being retried or resolved.
    pub(crate) fn is_in_progress(self) -> bool {
        self.0.lock().machine.commit_failure().is_some()
    }

    /// Makes the running turn stop its grain only if it is not undone. Returns `false` if the stop need not wait.
    pub(crate) fn defer_stop(self) -> bool {
        let is_own_turn = || Running::is_turn_of(self.0.cluster.id(), &self.0.grain);
        self.0.struct_grain.is_some() && is_own_turn() && self.0.turn(|turn| turn.stops = true).is_some()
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

    /// Records that the end of the activation is no loss, because its memory is saved or has had its lifetime.
    pub(crate) fn release_memory(self) {
        self.0.lock().holds_memory = false;
    }

    /// Whether the end of the activation would lose a change.
    pub(crate) fn holds_memory(self) -> bool {
        self.0.lock().holds_memory
    }

    /// Like [`holds_memory`](Self::holds_memory). The caller then has to move that memory, or to report its loss.
    pub(crate) fn take_memory(self) -> bool {
        std::mem::take(&mut self.0.lock().holds_memory)
    }

    /// Records that the memory comes from a parcel, which outlives a failed activation.
    pub(crate) fn begin_arrival(self) {
        self.0.lock().is_arriving = true;
    }

    /// Records that this activation has the only copy of its memory.
    pub(crate) fn end_arrival(self) {
        self.0.lock().is_arriving = false;
    }

    /// See [`Machine::exact_snapshot`](super::Machine::exact_snapshot).
    pub(crate) fn exact_snapshot(self) -> Option<Snapshot> {
        self.0.lock().machine.exact_snapshot().cloned()
    }

    /// Whether a part of an atomic call waits for its outcome.
    pub(crate) fn has_part(self) -> bool {
        self.0.lock().machine.has_part()
    }

    /// Whether a forced stop must not end the activation before [`finish_after_stop`](Self::finish_after_stop).
    pub(crate) fn has_last_commit(self) -> bool {
        let may_move = self.0.is_movable && !self.0.is_discarded.load(Ordering::SeqCst);
        may_move || self.0.flusher().is_some() || self.has_part() || self.0.lock().machine.is_saving_last_turn()
    }

    /// Stores the flush, the last turn or the fence of a part after a forced stop, unless it has been given up. It
    /// waits for as long as the backend takes no writes, in which a successor could store nothing either. After
    /// that, it parks the flush, also if this member stays the owner.
    ///
    /// Returns `true` if it has stored the last turn.
    pub(crate) async fn finish_after_stop(self) -> bool {
        let Some(struct_grain) = self.0.struct_grain.as_ref().filter(|_| self.has_last_commit()) else { return false };
        let has_last_turn = self.0.lock().machine.is_saving_last_turn();
        let timed_out = async {
            let mut deadline = deadline_in(LAST_COMMIT_TIMEOUT);
            while Instant::now() < deadline {
                sleep(OUTAGE_POLL_INTERVAL).await;
                if self.0.storage.monitor().may_be_down() {
                    deadline = deadline_in(LAST_COMMIT_TIMEOUT);
                }
            }
        };
        tokio::select! {
            biased;
            _ = struct_grain.ended.wait() => return false,
            () = self.0.finish() => {}
            _ = self.0.cluster.original_node().departure.during(Activity::Commits, timed_out) => {
                if let Some(flusher) = self.0.flusher() {
                    flusher.park();
                }
                return false;
            }
        }
        let is_stored = has_last_turn && !self.0.lock().machine.is_void();
        if is_stored && !self.0.is_movable {
            self.release_memory();
        }
        is_stored
    }

    /// Gives up all that is not stored, because the next activation may begin.
    pub(super) fn end(self) {
        self.advance(Stage::Ended);
        let mut inner = self.0.lock();
        let is_in_memory = inner.machine.durability() != Some(Durability::Stored) && !inner.machine.has_deleted();
        if std::mem::take(&mut inner.holds_memory) && is_in_memory && !inner.is_arriving {
            drop(inner);
            self.0.cluster.original_node().telemetry.report_loss(
                Loss::MemoryState,
                &self.0.grain,
                &"its activation has ended",
            );
        }
    }

    pub(super) fn perform(self, effect: Effect<Sql>, next: &mut Option<Io>) {
        match effect {
            Effect::Commit(write) => self.0.continue_with(Io::CommitWithLease(write), next),
            Effect::Fence(write) => self.0.continue_with(Io::Fence(write), next),
            Effect::Backoff(delay) => self.0.submit_after(delay, || Input::Recovery(recovery::Input::Retry)),
            Effect::Complete(_) => self.0.turn_ended(false),
        }
    }

    pub(super) async fn commit(self, write: &mut Write<Sql>) -> Result<Vec<Appended>, CommitError<StorageError>> {
        let stale = || Err(CommitError::NotStored(StorageError::StaleWriter));
        let Some(struct_grain) = &self.0.struct_grain else { return stale() };
        tokio::select! {
            biased;
            _ = struct_grain.ended.wait() => return stale(),
            () = self.0.cluster.lease().held() => {}
        }
        // A commit that waits for a connection could otherwise create the record after a successor has deleted it.
        let committed = tokio::select! {
            biased;
            committed = self.0.commit_as_member(write) => committed,
            _ = struct_grain.ended.wait() => Err(CommitError::Unknown(StorageError::StaleWriter)),
        };
        match committed {
            // The turns that fail with the error of a flush have stored nothing.
            Err(CommitError::Unknown(error)) => Err(CommitError::Unknown(changed_nothing(error))),
            result => result,
        }
    }

    fn advance(self, stage: Stage) {
        self.0.submit(self.0.lock(), Input::Recovery(recovery::Input::Advance(stage)));
    }
}

/// Takes the turns of a commit that is now in doubt. Only the callers with a deadline are answered at once. The others,
/// such as presence calls, need the outcome.
#[cold]
pub(super) fn hold_turns(out: &mut Out) -> Box<[CommitWaiter]> {
    let mut held = Vec::new();
    for effect in Vec::from_iter(out.drain_effects()) {
        let super::Effect::Reply(mut turn, verdict @ Verdict::Failed(_)) = effect else {
            out.effect(effect);
            continue;
        };
        if turn.deadline.is_some() {
            let caller = CommitWaiter::new(turn.deadline, WaiterKind::Call(turn.take_reply(), Reply::empty()));
            out.effect(super::Effect::Reply(caller, verdict));
        }
        held.push(CommitWaiter { permit: TurnPermit::default(), ..turn });
    }
    held.into()
}

/// Gives those turns their verdict.
#[cold]
pub(super) fn complete_turns(held: Box<[CommitWaiter]>, out: &mut Out) {
    let verdict = out.effects().iter().find_map(|effect| match effect {
        super::Effect::Recovery(Effect::Complete(Resolution::Stored)) => Some(Verdict::Confirmed),
        super::Effect::Recovery(Effect::Complete(Resolution::Undone)) => Some(Verdict::Aborted),
        _ => None,
    });
    let unknown = || Verdict::Failed(StorageError::Failed("the activation has ended".into()));
    for turn in held {
        out.effect(super::Effect::Reply(turn, verdict.clone().unwrap_or_else(unknown)));
    }
}

pub(super) fn report(driver: &Driver, event: Event<StorageError>) {
    let (error, problem) = match event {
        Event::Undone(error) => (error, "a commit has failed, and its turns are undone"),
        Event::InDoubt(error) => (error, "a commit is in doubt, and its grain waits until the outcome is known"),
        Event::Retried(error) => (error, "changes could not be stored, and are retried"),
    };
    let error = GrainError::from(after_activation(error));
    let node = driver.cluster.original_node();
    warn_throttled!(node, identity = %driver.grain, %error, "{problem}");
    node.telemetry.failure(&driver.grain, "", Outcome::Failed, &error);
}
