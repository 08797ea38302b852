//! The last commits of an activation, and what becomes of its callers and readers when it ends.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::departure::Activity;
use gristmill_core::request::{Failure, NotDeliveredReason};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::readers::Watched;
use super::{CommitWaiter, Driver, Executor as _, Input, WaiterKind};
use crate::call::{Reply, ReplyTo, Running};
use crate::runtime::timer::deadline_in;

/// How long a deactivation waits for a check of the version. A load that hangs must not keep a grain from moving.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an activation that was stopped by force waits for a backend that is up. It exceeds the longest backoff.
const LAST_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Driver {
    /// Makes the running turn stop its grain only if it is not undone. Returns `false` if the stop need not wait.
    pub(crate) fn defer_stop(&self) -> bool {
        let is_own_turn = || Running::is_turn_of(self.cluster.id(), &self.backend.grain);
        self.is_struct_grain() && is_own_turn() && self.pipeline.turn(|turn| turn.stops = true).is_some()
    }

    /// Whether the deactivation may have to store something.
    pub(crate) fn saves_at_end(&self) -> bool {
        self.flusher.get().is_some() || self.has_last_turn
    }

    /// Waits briefly until the callers that await a check of the version are answered, such as those of an atomic read.
    /// The end of the activation would make their outcome unknown, under the memory budget even in each retry.
    pub(crate) async fn checked(&self) {
        let mut answered = None;
        self.pipeline.lock().machine.reply_after_checks(|| {
            let (caller, answer) = oneshot::channel();
            answered = Some(answer);
            CommitWaiter::new(None, WaiterKind::Call(ReplyTo::local(caller), Reply::empty()))
        });
        if let Some(answered) = answered {
            let waiting = self.node().departure.during(Activity::Flushes, answered);
            drop(Box::pin(timeout(CHECK_TIMEOUT, waiting)).await);
        }
    }

    /// Prevents further turns from starting. Pending commits continue.
    pub(crate) fn close(self: &Arc<Self>) {
        self.submit(self.pipeline.lock(), Input::Close);
    }

    /// Prevents further turns, and waits until all that have finished are stored, parked or have failed for good.
    pub(crate) async fn finish(self: &Arc<Self>) {
        self.close();
        match self.flusher().map(|flusher| Box::pin(flusher.flush_or_park())) {
            Some(flushed) => flushed.await,
            None if self.is_movable => Box::pin(self.settle_or_move()).await,
            None => self.pipeline.settled().await,
        }
    }

    /// Waits for the last commits of a movable grain, until its member has to leave them to a successor.
    async fn settle_or_move(&self) {
        let node = self.node();
        let must_move = async {
            node.departure.end_of(Activity::Flushes).await;
            while !node.has_successor_for(&self.backend.grain) {
                sleep(OUTAGE_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = self.pipeline.settled() => {}
            () = must_move => {}
        }
    }

    /// Whether a forced stop must not end the activation before [`finish_after_stop`](Self::finish_after_stop).
    pub(crate) fn has_last_commit(&self) -> bool {
        let may_move = self.is_movable && !self.readers.is_discarded();
        may_move
            || self.flusher.get().is_some()
            || self.pipeline.has_part()
            || self.pipeline.lock().machine.is_saving_last_turn()
    }

    /// Stores the flush, the last turn or the fence of a part after a forced stop, unless it has been given up. It
    /// waits for as long as the backend takes no writes, in which a successor could store nothing either. After
    /// that, it parks the flush, also if this member stays the owner.
    ///
    /// Returns `true` if it has stored the last turn.
    pub(crate) async fn finish_after_stop(self: &Arc<Self>) -> bool {
        if !self.is_struct_grain() || !self.has_last_commit() {
            return false;
        }
        let has_last_turn = self.pipeline.lock().machine.is_saving_last_turn();
        let timed_out = async {
            let mut deadline = deadline_in(LAST_COMMIT_TIMEOUT);
            while Instant::now() < deadline {
                sleep(OUTAGE_POLL_INTERVAL).await;
                if self.backend.storage.monitor().may_be_down() {
                    deadline = deadline_in(LAST_COMMIT_TIMEOUT);
                }
            }
        };
        tokio::select! {
            biased;
            () = self.readers.ended() => return false,
            () = self.finish() => {}
            _ = self.node().departure.during(Activity::Commits, timed_out) => {
                if let Some(flusher) = self.flusher() {
                    flusher.park();
                }
                return false;
            }
        }
        let is_stored = has_last_turn && self.pipeline.is_settled() && !self.pipeline.lock().machine.is_void();
        if is_stored && !self.is_movable {
            self.memory.release();
        }
        is_stored
    }

    /// Called when the activation has ended. Calls that are still waiting fail with an unknown outcome.
    pub(crate) fn abort(self: &Arc<Self>, is_crash: bool) {
        if is_crash {
            self.submit(self.pipeline.lock(), Input::Abort);
        }
        self.recovery().end();
        self.pipeline.clear();
        self.end_reads(Self::stopping());
    }

    /// Fails the reads of a struct grain, and drops its state, which cached references to the activation would
    /// otherwise keep alive.
    pub(crate) fn end_reads(self: &Arc<Self>, failure: Failure) {
        if !self.is_struct_grain() {
            return;
        }
        self.recovery().end();
        self.readers.end(failure);
        let state = self.pipeline.lock().machine.take_snapshot();
        drop(state);
        self.readers.notify(Watched::Jobs);
        self.readers.notify(Watched::State);
    }

    /// The failure of a read whose activation is ending. The read may have begun, but can safely be repeated.
    pub(crate) const fn stopping() -> Failure {
        Failure::NotDelivered(NotDeliveredReason::Stopping, String::new())
    }
}
