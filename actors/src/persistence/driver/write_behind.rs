//! Performs the flushes of changes that were [written behind](gristmill_core::transaction::write_behind).
//!
//! A flush bypasses the mailbox, so that neither a backlog nor a long turn delays it.
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains write behind"))]

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use gristmill_core::transaction::write_behind::{self, Change, Effect, Event, Flush};
use gristmill_core::transaction::{Appended, CommitError, Snapshot, Write};
use gristmill_messages::logging;
use gristmill_storage::{Sql, StorageError};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::io::Io;
use super::{Continuation, Driver, Input};
use crate::call::outcome::Outcome;
use crate::call::storage_error::{after_activation, changed_nothing};
use crate::runtime::clock::milliseconds;
use crate::runtime::sync::lock;
use crate::runtime::timer::deadline_in;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::warn_throttled;

/// How long an activation that was stopped by force waits for a backend that is up. It exceeds the longest backoff.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a read that precedes a turn may delay the changes that need no backend.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Encodes the snapshots of an activation, whose type belongs to a higher layer.
pub(crate) trait SnapshotEncoder: Send + Sync {
    /// Returns what has changed since the last flush or commit, if anything.
    fn encode(&self, snapshot: &Snapshot) -> Result<Option<Box<Flush>>, StorageError>;
}

/// What the driver of a kind with write-behind methods has.
pub(super) struct Flusher {
    /// The value that this activation has in the metric.
    unsaved_since: Option<u64>,
    shared: Arc<Shared>,
}

struct Shared {
    /// Locked until a flush is in the pipeline, because the next one is relative to it. Lock it before the driver.
    encoder: Mutex<Weak<dyn SnapshotEncoder>>,
    /// Notified after each input to the machine.
    progress: Notify,
}

impl Flusher {
    pub(super) fn update(&mut self, unsaved_since: Option<u64>, metrics: &Metrics) {
        if self.unsaved_since != unsaved_since {
            metrics.unsaved_state_age.replace(self.unsaved_since, unsaved_since);
            self.unsaved_since = unsaved_since;
        }
        self.shared.progress.notify_waiters();
    }
}

impl Driver {
    pub(crate) fn enable_write_behind(&self, encoder: &Arc<impl SnapshotEncoder + 'static>, delay: Duration) {
        let shared = Shared { encoder: Mutex::new(Arc::downgrade(encoder) as _), progress: Notify::new() };
        let mut inner = self.lock();
        inner.machine.enable_write_behind(milliseconds(delay));
        inner.flusher = Some(Box::new(Flusher { unsaved_since: None, shared: Arc::new(shared) }));
    }

    /// Whether the kind has write-behind methods.
    pub(crate) fn writes_behind(&self) -> bool {
        self.lock().flusher.is_some()
    }

    /// Records the state of a change that has succeeded, without a commit.
    ///
    /// # Errors
    /// Returns the state if the change has to commit.
    #[inline]
    pub(crate) fn write_behind<G>(self: &Arc<Self>, state: G, snapshot: impl FnOnce(G) -> Snapshot) -> Result<(), G> {
        let mut inner = self.lock();
        let turn = inner.turn.as_deref();
        let has_failed = turn.is_some_and(|turn| turn.problem.is_some());
        if has_failed || !inner.machine.may_write_behind(turn.map(|turn| &*turn.transaction)) {
            return Err(state);
        }

        let next = snapshot(state);
        if let Some(turn) = &mut inner.turn {
            turn.transaction.set_snapshot(next.clone());
            if let Some(actions) = &mut turn.actions {
                actions.publications.clear();
            }
        }
        inner.read = Weak::new();
        if inner.machine.change_in_memory(next) == Change::First {
            self.submit(inner, Input::WriteBehind(write_behind::Input::Changed));
        }
        Ok(())
    }

    /// Whether a change was written behind, and is not known to be stored.
    pub(crate) fn has_unsaved_state(&self) -> bool {
        self.lock().machine.unsaved_since().is_some()
    }

    /// Whether the last flush could not encode the state.
    pub(crate) fn has_invalid_state(&self) -> bool {
        self.lock().machine.has_invalid_state()
    }

    /// Flushes the unsaved state without further delay.
    pub(crate) fn flush_soon(self: &Arc<Self>) {
        self.submit_to_flusher(write_behind::Input::Expedite);
    }

    /// Like [`flush_soon`](Self::flush_soon), also for all later changes.
    pub(crate) fn flush_continuously(self: &Arc<Self>) {
        self.submit_to_flusher(write_behind::Input::Drain);
    }

    /// Stores the acknowledged changes of an activation whose turn was cancelled, unless it has been given up. It waits
    /// for as long as the backend takes no writes, in which a successor could store nothing either.
    pub(crate) async fn finish_after_stop(self: &Arc<Self>) {
        let Some(struct_grain) = self.struct_grain.as_ref().filter(|_| self.writes_behind()) else { return };
        let timed_out = async {
            let mut deadline = deadline_in(FINAL_FLUSH_TIMEOUT);
            while Instant::now() < deadline {
                sleep(OUTAGE_POLL_INTERVAL).await;
                if self.storage.monitor().may_be_down() {
                    deadline = deadline_in(FINAL_FLUSH_TIMEOUT);
                }
            }
        };
        tokio::select! {
            biased;
            _ = struct_grain.ended.wait() => {}
            () = self.finish() => {}
            () = timed_out => {}
        }
    }

    /// Gives up the unsaved state, because the next activation may begin.
    pub(super) fn end_write_behind(self: &Arc<Self>) {
        self.submit_to_flusher(write_behind::Input::End);
    }

    /// Encodes the unsaved state, and queues its commit before that of the running turn.
    ///
    /// # Errors
    /// An earlier flush is failing.
    pub(crate) fn flush(self: &Arc<Self>) -> Result<(), StorageError> {
        if let Some(io) = self.encode_flush()? {
            self.spawn(io);
        }
        Ok(())
    }

    /// Like [`flush`](Self::flush), but leaves the I/O to the caller.
    fn encode_flush(self: &Arc<Self>) -> Result<Option<Io>, StorageError> {
        let Some(shared) = self.shared_flusher() else { return Ok(None) };
        let encoder = lock(&shared.encoder);
        let Some(snapshot) = self.lock().machine.begin_flush().map_err(after_activation)? else { return Ok(None) };
        let input = match encoder.upgrade() {
            Some(encoder) => write_behind::Input::Encoded(encoder.encode(&snapshot)),
            None => write_behind::Input::End,
        };
        Ok(self.handle(self.lock(), Input::WriteBehind(input)).io)
    }

    /// Like [`flush`](Self::flush), and waits for the commit.
    pub(super) async fn flush_and_wait(self: &Arc<Self>) -> Result<(), StorageError> {
        self.flush()?;
        let mut result = Ok(());
        let has_ended = || {
            result = self.check_flushes();
            result.is_err() || !self.lock().machine.has_flush()
        };
        self.await_progress(has_ended).await;
        result
    }

    /// Fails while a flush is being retried, so that a turn need not wait for a backend that is down.
    fn check_flushes(&self) -> Result<(), StorageError> {
        self.lock().machine.flush_failure().cloned().map_or(Ok(()), |error| Err(after_activation(error)))
    }

    /// Like [`check_flushes`](Self::check_flushes), and also fails if other operations of this member have shown an
    /// outage. A grain without unsaved state would otherwise wait for the backend in each call.
    pub(crate) fn check_backend(&self) -> Result<(), StorageError> {
        self.check_flushes()?;
        if self.writes_behind() && self.storage.monitor().is_down() { Err(self.outage()) } else { Ok(()) }
    }

    /// Whether the running turn has a durable effect or an idempotency key, or handles a durable call.
    pub(crate) fn turn_commits(&self) -> bool {
        let inner = self.lock();
        inner.machine.turn_commits(inner.turn.as_deref().map(|turn| &*turn.transaction))
    }

    /// Whether [`check_backend`](Self::check_backend) would fail in a grain that writes behind.
    pub(crate) fn is_in_outage(&self) -> bool {
        self.check_flushes().is_err() || self.storage.monitor().is_down()
    }

    /// Runs a read for which the whole mailbox waits. In an outage, it must not delay write-behind changes for long.
    pub(super) async fn read_promptly<T>(
        &self,
        read: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        if !self.writes_behind() {
            return read.await;
        }
        self.check_backend()?;
        timeout(READ_TIMEOUT, read).await.unwrap_or_else(|_| Err(self.outage()))
    }

    /// Also records the failure in the running turn, so that it does not count against a durable call.
    fn outage(&self) -> StorageError {
        self.turn(|turn| turn.is_interrupted = true);
        after_activation(StorageError::Unavailable("the storage backend does not respond".into()))
    }

    /// Waits until the unsaved state is stored, however many attempts that takes, unless it is invalid.
    pub(crate) async fn await_flush(self: &Arc<Self>) {
        self.flush_soon();
        self.await_progress(|| !self.has_unsaved_state() || self.has_invalid_state()).await;
    }

    /// Prevents further turns, and waits until all that have finished are stored or have failed for good.
    pub(crate) async fn finish(self: &Arc<Self>) {
        self.close();
        self.settled().await;
        self.await_progress(|| !self.has_unsaved_state() && !self.lock().machine.has_flush()).await;
    }

    async fn await_progress(&self, mut is_done: impl FnMut() -> bool) {
        let Some(shared) = self.shared_flusher() else { return };
        loop {
            let progress = shared.progress.notified();
            if is_done() {
                return;
            }
            progress.await;
        }
    }

    fn shared_flusher(&self) -> Option<Arc<Shared>> {
        Some(Arc::clone(&self.lock().flusher.as_ref()?.shared))
    }

    fn submit_to_flusher(self: &Arc<Self>, input: write_behind::Input<StorageError>) {
        let inner = self.lock();
        if inner.flusher.is_some() {
            self.submit(inner, Input::WriteBehind(input));
        }
    }

    pub(super) fn perform_write_behind(self: &Arc<Self>, effect: Effect<Sql>, next: &mut Continuation) {
        match effect {
            Effect::SetTimer(delay) => self.submit_after(delay, || Input::WriteBehind(write_behind::Input::Timer)),
            Effect::Backoff(delay) => self.submit_after(delay, || Input::Prepare),
            Effect::Encode => self.spawn_flush(),
            Effect::Commit(write) => self.continue_with(Io::Flush(write), next),
        }
    }

    fn spawn_flush(self: &Arc<Self>) {
        let this = Arc::clone(self);
        self.cluster.instance().runtime.spawn(async move {
            // If an earlier flush is failing, the machine asks again afterwards.
            if let Ok(Some(io)) = this.encode_flush() {
                this.run(io).await;
            }
        });
    }

    fn submit_after(self: &Arc<Self>, delay: u64, input: fn() -> Input) {
        let this = Arc::downgrade(self);
        self.cluster.instance().runtime.spawn(async move {
            sleep(Duration::from_millis(delay)).await;
            if let Some(this) = this.upgrade() {
                this.submit(this.lock(), input());
            }
        });
    }

    /// Without the lease, a newer activation may have loaded the state. It would lose its own changes to this commit.
    pub(super) async fn commit_flush(
        &self,
        write: Box<Write<Sql>>,
    ) -> Result<Vec<Appended>, CommitError<StorageError>> {
        let stale = || Err(CommitError::NotStored(StorageError::StaleWriter));
        let Some(struct_grain) = &self.struct_grain else { return stale() };
        tokio::select! {
            biased;
            _ = struct_grain.ended.wait() => return stale(),
            () = self.cluster.lease().held() => {}
        }
        match self.commit_as_member(*write).await {
            // The turns that fail with this error have stored nothing.
            Err(CommitError::Unknown(error)) => Err(CommitError::Unknown(changed_nothing(error))),
            result => result,
        }
    }

    pub(super) fn report_write_behind(&self, event: Event<StorageError>) {
        let node = self.cluster.instance();
        let identity = &self.grain;
        match event {
            Event::Failed(error) => {
                let error = after_activation(error);
                warn_throttled!(node, %identity, %error, "write-behind changes could not be stored, and are retried");
            }
            Event::Invalid(error) => {
                let problem = "write-behind changes cannot be stored, so only a change that repairs the state succeeds";
                logging::error!(%identity, %error, "{problem}");
                node.telemetry.failure(identity, "", Outcome::Failed, &format_args!("{problem}: {error}"));
            }
            Event::Lost(error) => {
                let problem = "acknowledged write-behind changes may be lost";
                let error = error.map(after_activation);
                let error = error.map_or_else(|| "the activation was stopped".into(), |error| error.to_string());
                node.telemetry.metrics.lost_unsaved_states.add_one();
                logging::error!(%identity, error, "{problem}");
                node.telemetry.failure(identity, "", Outcome::Failed, &format_args!("{problem}: {error}"));
            }
        }
    }
}
