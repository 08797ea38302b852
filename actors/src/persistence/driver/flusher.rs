//! Performs the flushes of changes that were [written behind](gristmill_core::transaction::write_behind).
//!
//! A flush bypasses the mailbox, so that neither a backlog nor a long turn delays it.
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains write behind"))]

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::departure::Activity;
use gristmill_core::transaction::Snapshot;
use gristmill_core::transaction::recovery::{self, Stage};
use gristmill_core::transaction::write_behind::{self, Change, Event, Flush};
use gristmill_storage::StorageError;
use prost::Message as _;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::pipeline::Pipeline;
use super::{CommitWaiter, Executor, Input, Io, Machine};
use crate::call::storage_error::after_activation;
use crate::node::{AdmissionPermit, Work};
use crate::persistence::backend::GrainBackend;
use crate::runtime::sync::lock;
use crate::telemetry::losses::Loss;
use crate::telemetry::unhandled::ErrorSource;

/// How often the last flush checks whether it should be parked.
const PARK_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// An activation that writes behind, whose type belongs to a higher layer.
pub(crate) trait FlushHost: Send + Sync {
    /// Returns what has changed since the last flush or commit, if anything.
    fn encode(&self, snapshot: &Snapshot) -> Result<Option<Box<Flush>>, StorageError>;

    /// Whether another member owns the grain, and can fetch its parcel.
    fn has_successor(&self) -> bool;

    /// The size of the largest flush that its parcel can hold.
    fn max_flush_len(&self) -> usize;

    /// Puts an encoded flush into its parcel.
    fn pack_flush(&self, flush: Bytes);
}

/// Stores the unsaved changes of an activation whose kind has write-behind methods.
#[derive(Clone, Copy)]
pub(crate) struct Flusher<'a> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) executor: &'a dyn Executor,
    pub(super) backend: &'a GrainBackend,
    pub(super) state: &'a FlusherState,
}

pub(super) struct FlusherState {
    /// Locked until a flush is in the pipeline, because the next one is relative to it. Lock it before the pipeline.
    host: Mutex<Weak<dyn FlushHost>>,
    /// Notified after each input to the machine.
    progress: Notify,
}

impl FlusherState {
    pub(super) fn new(host: Weak<dyn FlushHost>) -> Self {
        Self { host: Mutex::new(host), progress: Notify::new() }
    }
}

impl Flusher<'_> {
    /// Records the state of a change that has succeeded, without a commit.
    ///
    /// # Errors
    /// Returns the state if the change has to commit.
    #[inline]
    pub(crate) fn write_behind<G>(self, state: G, snapshot: impl FnOnce(G) -> Snapshot) -> Result<(), G> {
        let mut inner = self.pipeline.lock();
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
            self.executor.submit(inner, Input::WriteBehind(write_behind::Input::Changed));
        }
        Ok(())
    }

    /// Whether a change was written behind, and is not known to be stored.
    pub(crate) fn has_unsaved_state(self) -> bool {
        self.pipeline.lock().machine.unsaved_since().is_some()
    }

    /// Whether the last flush could not encode the state.
    pub(crate) fn has_invalid_state(self) -> bool {
        self.pipeline.lock().machine.has_invalid_state()
    }

    /// Skips the rest of the delay of the unsaved changes, because the memory budget waits for them.
    pub(crate) fn reclaim(self) {
        self.submit(write_behind::Input::Reclaim);
    }

    /// Skips the delay of all later changes too.
    pub(crate) fn drain(self) {
        self.submit(write_behind::Input::Drain);
    }

    /// Encodes the unsaved state, and queues its commit before that of the running turn.
    ///
    /// # Errors
    /// An earlier commit is failing.
    pub(crate) fn enqueue(self) -> Result<(), StorageError> {
        if let Some(io) = self.encode()? {
            self.executor.spawn(io);
        }
        Ok(())
    }

    /// Makes one attempt to store the unsaved state.
    pub(super) async fn try_flush(self) -> Result<(), StorageError> {
        self.enqueue()?;
        self.wait_until(|machine| machine.commit_failure().is_some() || !machine.has_flush()).await;
        self.pipeline.lock().machine.commit_failure().cloned().map_or(Ok(()), |error| Err(after_activation(error)))
    }

    /// Stores the unsaved state, however many attempts that takes. An invalid one stays while a turn may repair it.
    pub(crate) async fn flush(self) {
        self.submit(write_behind::Input::Expedite);
        self.wait_until(|machine| {
            machine.unsaved_since().is_none() || machine.has_invalid_state() && machine.is_open()
        })
        .await;
    }

    /// Waits for the last commits of a closed activation, unless it can leave them to a successor.
    pub(super) async fn flush_or_park(self) {
        let stored = async {
            self.pipeline.settled().await;
            self.flush().await;
        };
        tokio::select! {
            biased;
            () = stored => {}
            () = self.park_if_stuck() => {}
        }
    }

    /// Returns only if it has parked the flush.
    async fn park_if_stuck(self) {
        let departure = self.backend.departure();
        loop {
            let is_overdue = departure.has_ended(Activity::Flushes);
            let is_stuck = self.pipeline.lock().machine.should_park(self.backend.storage.monitor().had_outage());
            if (is_stuck || is_overdue) && self.host().is_some_and(|host| host.has_successor()) && self.park() {
                return;
            }
            tokio::select! {
                biased;
                () = departure.end_of(Activity::Flushes), if !is_overdue => {}
                () = sleep(PARK_POLL_INTERVAL) => {}
            }
        }
    }

    /// Leaves what a closed activation has not stored to the next one. Returns `false` if that is nothing, or too large
    /// for a parcel.
    pub(super) fn park(self) -> bool {
        let Some(host) = self.enqueue().ok().and_then(|()| self.host()) else { return false };
        let limit = host.max_flush_len();
        let mut inner = self.pipeline.lock();
        let Some(flush) = inner.machine.flush_to_park().filter(|it| it.encoded_len() <= limit) else { return false };
        let unanswered: Vec<_> = inner.machine.callers().map(CommitWaiter::take_reply).collect();
        self.executor.submit(inner, Input::WriteBehind(write_behind::Input::Parked));
        // Their outcome is unknown.
        drop(unanswered);
        host.pack_flush(flush.encode_to_vec().into());
        true
    }

    fn host(self) -> Option<Arc<dyn FlushHost>> {
        lock(&self.state.host).upgrade()
    }

    /// Called under the pipeline's lock after each input, with the times of the oldest unsaved change.
    pub(super) fn observe(self, before: Option<u64>, after: Option<u64>) {
        if before != after {
            self.backend.telemetry().metrics.unsaved_state_age.replace(before, after);
        }
        self.state.progress.notify_waiters();
    }

    /// The snapshot is taken after the wait, so the flush includes the changes that were made meanwhile.
    pub(super) async fn encode_when_admitted(self) -> Option<(Io, Option<AdmissionPermit>)> {
        let admission = self.backend.admission();
        let kind = &self.backend.grain.kind;
        let work = Work::background(kind, Work::FLUSH);
        let admitted = async {
            tokio::select! {
                biased;
                permit = admission.acquire(work, 0) => permit,
                // As background work, it could not keep up with the activations that fill the memory.
                () = self.wait_until(Machine::is_reclaiming) => {
                    admission.acquire(Work::deactivation(kind), 0).await
                }
            }
        };
        let permit = tokio::select! {
            biased;
            permit = admitted => permit,
            () = self.wait_until(|machine| !machine.may_delay_flush()) => Some(admission.force_acquire(work)),
        };
        // If an earlier commit is failing, the machine asks again afterwards.
        Some((self.encode().ok()??, permit))
    }

    /// Like [`enqueue`](Self::enqueue), but leaves the I/O to the caller.
    fn encode(self) -> Result<Option<Io>, StorageError> {
        let host = lock(&self.state.host);
        let Some(snapshot) = self.pipeline.lock().machine.begin_flush().map_err(after_activation)? else {
            return Ok(None);
        };
        let Some(activation) = host.upgrade() else {
            self.executor.submit(self.pipeline.lock(), Input::Recovery(recovery::Input::Advance(Stage::Ended)));
            return Ok(None);
        };
        let encoded = write_behind::Input::Encoded(activation.encode(&snapshot));
        let mut io = None;
        self.executor.handle(self.pipeline.lock(), Input::WriteBehind(encoded), &mut io);
        Ok(io)
    }

    async fn wait_until(self, is_done: fn(&Machine) -> bool) {
        loop {
            let progress = self.state.progress.notified();
            if is_done(&self.pipeline.lock().machine) {
                return;
            }
            progress.await;
        }
    }

    fn submit(self, input: write_behind::Input<StorageError>) {
        self.executor.submit(self.pipeline.lock(), Input::WriteBehind(input));
    }
}

pub(super) fn report(backend: &GrainBackend, event: Event<StorageError>) {
    let telemetry = backend.telemetry();
    let identity = &backend.grain;
    match event {
        Event::Invalid(error) => telemetry.unhandled(ErrorSource::Flush, identity, "", &error),
        Event::Lost(Some(error)) => telemetry.report_loss(Loss::UnsavedState, identity, &after_activation(error)),
        Event::Lost(None) => telemetry.report_loss(Loss::UnsavedState, identity, &"the activation was stopped"),
    }
}
