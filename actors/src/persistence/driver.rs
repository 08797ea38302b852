//! Runs the transaction [`Machine`] of an activation: holds it behind a mutex and performs its effects.

mod io;
mod published;
mod read;
#[cfg(feature = "serde")]
mod snapshots;
mod turns;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_core::transaction::{
    self, Due, Environment, Event, Machine, Scan, Snapshot, StoredAnswer, StoredCall, Verdict,
};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, logging};
use gristmill_storage::internal::Priority;
use gristmill_storage::{Sql, StorageError};
use tokio::sync::{Notify, SetOnce, oneshot, watch};
use tokio::time::Instant;

use self::io::Io;
pub(crate) use self::turns::{KeyedStep, OpenTurn, TurnEnd};
use super::effects::report;
use crate::call::outcome::Outcome;
use crate::call::storage_error::after_activation;
use crate::call::{EarlierCommits, Envelope, ErrorCode, GrainError, Reply, ReplyTo};
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;

type Input = transaction::Input<CommitWaiter, Sql, StorageError>;
type Effect = transaction::Effect<CommitWaiter, Sql, StorageError>;

/// Connects the machine of an activation to the storage backend.
pub(crate) struct Driver {
    pub(super) storage: Store,
    cluster: ClusterContext,
    grain: Arc<ClusterIdentity>,
    activation: ActivationId,
    inner: Mutex<DriverState>,
    /// Mirrors the machine's state, so that the cell can read it without the lock.
    is_closed: AtomicBool,
    /// Set once the activation has done background work, for which no caller waits.
    priority: OnceLock<Arc<Priority>>,
    structure: Option<Box<StructGrain>>,
}

/// What only the driver of a struct grain has.
struct StructGrain {
    /// Converts the message of a call with an idempotency key before it is hashed.
    canonical: fn(&[u8]) -> Vec<u8>,
    /// The failure of the reads that are in flight when the activation ends.
    ended: SetOnce<Failure>,
    /// The activation may be stale, so no read and no step of a job may begin.
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have reads"))]
    is_discarded: AtomicBool,
    /// Notified after each turn, once a stream or a job has waited for it.
    changed: Notify,
    is_watched: AtomicBool,
}

struct DriverState {
    machine: Machine<CommitWaiter, Sql, StorageError>,
    /// `Some` while commits are pending, and after turns were lost.
    earlier: Option<watch::Sender<EarlierCommits>>,
    /// The running transactional turn.
    turn: Option<Box<OpenTurn>>,
    /// The verdict for the reads that have arrived since the last turn ended. They share one waiter, so that they
    /// cannot fill the pipeline.
    read: Weak<ReadVerdict>,
    /// The grain has loaded its [`State`](crate::State).
    has_state: bool,
    /// The grain has opened [`Rows`](crate::Rows).
    has_collections: bool,
    must_reload: bool,
}

/// A caller that is waiting for the machine's verdict.
struct CommitWaiter {
    deadline: Option<Instant>,
    kind: WaiterKind,
}

enum WaiterKind {
    /// A call, with the result of its turn.
    Call(ReplyTo, Result<Reply, GrainError>),
    /// `State::save`, and whether it was called in `on_activate`.
    Save(oneshot::Sender<Result<(), StorageError>>, bool),
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have reads"))]
    Read(Arc<ReadVerdict>),
}

/// The snapshot for a read, or `None` if it has to ask again.
type ReadVerdict = SetOnce<Option<Snapshot>>;

/// The effects that the task which submitted the input must perform.
#[derive(Default)]
struct Continuation {
    io: Option<Io>,
    durable: Option<Box<StoredCall>>,
    keyed: Option<CommitWaiter>,
    /// The key ranges of the stored replies to look up, and the limit for each.
    lookup: (Vec<Range<Bytes>>, usize),
    pauses: bool,
}

impl Driver {
    pub(crate) fn new(
        storage: Store,
        cluster: ClusterContext,
        grain: Arc<ClusterIdentity>,
        (activation, epoch): (ActivationId, ActivationEpoch),
    ) -> Self {
        let machine = Machine::new(Arc::clone(&grain), cluster.instance().me.id, epoch, rand::random());
        let inner = DriverState {
            machine,
            earlier: None,
            turn: None,
            read: Weak::new(),
            has_state: false,
            has_collections: false,
            must_reload: false,
        };
        let inner = Mutex::new(inner);
        let is_closed = AtomicBool::new(false);
        let priority = OnceLock::new();
        Self { storage, cluster, grain, activation, inner, is_closed, priority, structure: None }
    }

    pub(crate) fn storage(&self) -> &Store {
        &self.storage
    }

    pub(crate) fn grain(&self) -> &ClusterIdentity {
        &self.grain
    }

    /// Returns `true` if no further turn may start.
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// The priority of background work, for which no caller waits.
    pub(crate) fn priority(&self) -> &Arc<Priority> {
        self.priority.get_or_init(Arc::default)
    }

    /// Raises the priority of durable calls, because a direct call has arrived that may have to wait for them.
    #[inline]
    pub(crate) fn raise_priority(&self) {
        self.priority.get().inspect(|priority| priority.raise());
    }

    /// Checks for pending durable calls.
    pub(crate) fn wake(self: &Arc<Self>, due: Due) {
        self.submit(self.lock(), Input::Wake(due));
    }

    /// Returns the commits that must finish before a new turn sends anything.
    pub(crate) fn earlier(&self) -> Option<watch::Receiver<EarlierCommits>> {
        Some(self.lock().earlier.as_ref()?.subscribe())
    }

    /// Whether so many commits are pending that the next turn must wait until they are [settled](Self::settled).
    pub(crate) fn is_full(&self) -> bool {
        let inner = self.lock();
        inner.earlier.is_some() && inner.machine.is_full()
    }

    /// Waits until all finished turns have committed or failed for good.
    pub(crate) async fn settled(&self) {
        let earlier = self.lock().earlier.as_ref().map(watch::Sender::subscribe);
        if let Some(mut earlier) = earlier {
            // The sender is dropped after its last value.
            drop(earlier.wait_for(|earlier| *earlier != EarlierCommits::Pending).await);
        }
    }

    /// Prevents further turns from starting. Pending commits continue.
    pub(crate) fn close(self: &Arc<Self>) {
        self.submit(self.lock(), Input::Close);
    }

    /// Called when the activation has ended. Calls that are still waiting fail with an unknown outcome.
    pub(crate) fn abort(self: &Arc<Self>) {
        let node = self.cluster.instance();
        // Only an immediate shutdown is treated like a crash.
        let is_crash = node.is_stopping() && !node.is_draining.load(Ordering::SeqCst) && node.fenced().is_none();
        let input = if is_crash { Input::Abort } else { Input::Close };
        self.submit(self.lock(), input);
        let left = {
            let mut inner = self.lock();
            (inner.machine.callers().map(CommitWaiter::take_reply).collect::<Vec<_>>(), inner.turn.take())
        };
        drop(left);
        self.end_reads(Self::stopping());
    }

    /// Fails the reads of a struct grain, and drops its state, which cached references to the activation would
    /// otherwise keep alive.
    pub(crate) fn end_reads(&self, failure: Failure) {
        let Some(structure) = &self.structure else { return };
        // The first failure is the cause.
        drop(structure.ended.set(failure));
        let state = self.lock().machine.take_snapshot();
        drop(state);
        structure.changed.notify_waiters();
    }

    /// The failure of a read whose activation is ending. The read may have begun, but can safely be repeated.
    pub(crate) const fn stopping() -> Failure {
        Failure::NotDelivered(NotDeliveredReason::Stopping, String::new())
    }

    /// Removes the local callers whose deadline has passed, and returns the next deadline.
    pub(crate) fn expire(&self, now: Instant, expired: &mut Vec<ReplyTo>) -> Option<Instant> {
        let (mut inner, mut next) = (self.lock(), None);
        for caller in inner.machine.callers() {
            match caller.deadline.filter(|_| matches!(&caller.kind, WaiterKind::Call(reply, _) if reply.is_local())) {
                Some(deadline) if deadline <= now => expired.push(caller.take_reply()),
                deadline => next = next.into_iter().chain(deadline).min(),
            }
        }
        next
    }

    fn lock(&self) -> MutexGuard<'_, DriverState> {
        lock(&self.inner)
    }

    /// Like [`handle`](Self::handle), but spawns all I/O in other tasks.
    fn submit(self: &Arc<Self>, inner: MutexGuard<'_, DriverState>, input: Input) -> Continuation {
        let mut next = self.handle(inner, input);
        if let Some(io) = next.io.take() {
            self.spawn(io);
        }
        next
    }

    /// Feeds an input to the machine, and performs its effects after releasing the lock.
    fn handle(self: &Arc<Self>, mut inner: MutexGuard<'_, DriverState>, input: Input) -> Continuation {
        let is_alive = |id| self.cluster.is_alive(id);
        let mut out = transaction::Out::new();
        let environment =
            Environment { now: wall_clock(), is_alive: &is_alive, horizon: &|| self.storage.append_horizon() };
        inner.machine.handle(environment, input, &mut out);
        self.is_closed.store(!inner.machine.is_open(), Ordering::Release);
        inner.must_reload |= out.effects().iter().any(|effect| matches!(effect, Effect::Reload));
        inner.publish();
        drop(inner);
        out.drain_events().for_each(|event| self.report(event));
        let mut next = Continuation::default();
        for effect in out.drain_effects() {
            let io = match effect {
                Effect::Flush => Some(Io::Flush),
                Effect::Commit(write) => Some(Io::Commit(write)),
                Effect::Scan(Scan::Answers, ranges, limit) => {
                    next.lookup = (ranges, limit);
                    None
                }
                Effect::Scan(purpose, ranges, limit) => Some(Io::Scan(purpose, ranges, limit)),
                Effect::Load(purpose) => Some(Io::Load(purpose)),
                Effect::SetTimer(delay) => Some(Io::Sleep(Duration::from_millis(delay))),
                Effect::RunTurn(call) => {
                    next.durable = Some(call);
                    None
                }
                Effect::RunKeyed(caller) => {
                    next.keyed = Some(caller);
                    None
                }
                Effect::Pause => {
                    next.pauses = true;
                    None
                }
                Effect::Enqueue => {
                    // The ticket is rejected only if the activation is ending.
                    self.cluster
                        .activation_handle(self.activation)
                        .map(|handle| handle.deliver_late(Envelope::ticket()));
                    None
                }
                Effect::Reply(caller, verdict) => {
                    caller.answer(verdict);
                    None
                }
                Effect::WakeGrain(grain, due) => Some(Io::Wake(grain, due)),
                Effect::Deactivate => {
                    self.cluster.deactivate(self.activation);
                    None
                }
                // Handled above, under the lock, so that the cell sees it as soon as the machine has settled.
                Effect::Reload => None,
            };
            if let Some(other) = io.and_then(|io| next.io.replace(io)) {
                self.spawn(other);
            }
        }
        next
    }

    fn report(&self, event: Event<StorageError>) {
        let node = self.cluster.instance();
        let identity = &self.grain;
        let error = match event {
            Event::Call(event) => return report(node, event),
            Event::ScanFailed(error) => return logging::warn!(%identity, %error, "failed to read durable calls"),
            Event::CommitFailed(error) => GrainError::from(after_activation(error)),
            Event::FoundStale => StorageError::StaleWriter.into(),
        };
        logging::warn!(%identity, %error, "deactivating a grain because its memory may differ from the stored state");
        node.telemetry.failure(identity, "", Outcome::Failed, &error);
    }
}

impl DriverState {
    /// Notifies waiters whether commits are pending.
    fn publish(&mut self) {
        let state = match (self.machine.is_settled(), self.machine.is_void()) {
            (false, _) => EarlierCommits::Pending,
            (true, true) => EarlierCommits::Failed,
            (true, false) => {
                return self.earlier.take().into_iter().for_each(|sender| _ = sender.send(EarlierCommits::Stored));
            }
        };
        let sender = self.earlier.get_or_insert_with(|| watch::Sender::new(state));
        sender.send_if_modified(|old| std::mem::replace(old, state) != state);
    }
}

impl CommitWaiter {
    fn take_reply(&mut self) -> ReplyTo {
        if let WaiterKind::Call(reply, _) = &mut self.kind { reply.take() } else { ReplyTo::default() }
    }

    fn answer(self, verdict: Verdict<StorageError>) {
        match (self.kind, verdict) {
            (WaiterKind::Call(reply, own), Verdict::Confirmed) => reply.answer(own),
            (WaiterKind::Call(reply, _), Verdict::Duplicate(answer)) => reply.answer(stored_answer(*answer)),
            (WaiterKind::Call(reply, _), Verdict::KeyReused) => {
                let problem = "a call with this key has already run with a different message, so this one has not run. \
                               If both are meant to be the same call, do not resend it with a new key";
                reply.answer(Err(GrainError::new(ErrorCode::InvalidArgument, problem)));
            }
            (WaiterKind::Call(reply, _), Verdict::Failed(error)) => reply.answer(Err(after_activation(error).into())),
            (WaiterKind::Call(reply, _), Verdict::Aborted) => {
                let problem = "nothing was saved, because this activation is stale or an earlier commit failed";
                reply.answer(Err(GrainError::new(ErrorCode::Aborted, problem)));
            }
            // Each waiter is answered once, so setting cannot fail.
            (WaiterKind::Read(verdict), Verdict::Read(snapshot)) => drop(verdict.set(Some(snapshot))),
            (WaiterKind::Read(verdict), _) => drop(verdict.set(None)),
            // Only a read gets this verdict.
            (WaiterKind::Call(..) | WaiterKind::Save(..), Verdict::Read(_)) => {}
            // Sending fails if the save was dropped.
            (WaiterKind::Save(done, _), Verdict::Confirmed) => drop(done.send(Ok(()))),
            (WaiterKind::Save(done, _), Verdict::Failed(error)) => drop(done.send(Err(after_activation(error)))),
            (WaiterKind::Save(done, _), Verdict::Aborted | Verdict::Duplicate(_) | Verdict::KeyReused) => {
                drop(done.send(Err(StorageError::StaleWriter)));
            }
        }
    }
}

fn stored_answer(answer: StoredAnswer) -> Result<Reply, GrainError> {
    let StoredAnswer { reply, data, error, problem, details, .. } = answer;
    if error.is_empty() {
        return Ok(Reply::encoded(reply, data));
    }
    Err(GrainError { code: error.into(), message: problem, details })
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver").field("grain", &self.grain).finish_non_exhaustive()
    }
}
