//! Runs the transaction [`Machine`] of an activation: holds it behind a mutex and performs its effects.

mod io;
mod read;
mod turns;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::{self, Due, Environment, Event, Machine, Scan, StoredAnswer, StoredCall, Verdict};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity};
use gristmill_storage::internal::{Priority, wall_clock};
use gristmill_storage::{GrainStorage, Sql, StorageError};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use self::io::Io;
pub(crate) use self::turns::{Keyed, OpenTurn, TurnEnd};
use super::notify::{report, wake};
use crate::call::outcome::Outcome;
use crate::call::storage_error::after_activation;
use crate::call::{Earlier, Envelope, ErrorCode, GrainError, Reply, ReplyTo};
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::runtime::sync::lock;

type Input = transaction::Input<Caller, Sql, StorageError>;
type Effect = transaction::Effect<Caller, Sql, StorageError>;

/// Connects the machine of an activation to the storage backend.
pub(crate) struct Driver {
    storage: Store,
    cluster: ClusterContext,
    grain: Arc<ClusterIdentity>,
    activation: ActivationId,
    inner: Mutex<Inner>,
    /// Mirrors the machine, so that the cell needs no lock for it.
    is_closed: AtomicBool,
    /// Exists once the activation has done work for which no caller waits.
    priority: OnceLock<Arc<Priority>>,
}

struct Inner {
    machine: Machine<Caller, Sql, StorageError>,
    /// Exists while commits are pending, and after turns were lost.
    earlier: Option<watch::Sender<Earlier>>,
    /// The transactional turn that runs.
    turn: Option<Box<OpenTurn>>,
    /// The grain has loaded its [`State`](crate::State).
    has_state: bool,
    /// The grain has opened [`Rows`](crate::Rows).
    has_collections: bool,
    must_reload: bool,
}

/// Waits for a verdict of the machine.
struct Caller {
    deadline: Option<Instant>,
    waits: Waits,
}

enum Waits {
    /// A call, with the result of its turn.
    Call(ReplyTo, Result<Reply, GrainError>),
    /// `State::save`, and whether it was called in `on_activate`.
    Save(oneshot::Sender<Result<(), StorageError>>, bool),
}

/// The effects that are left to the task that has given the input.
#[derive(Default)]
struct Next {
    io: Option<Io>,
    durable: Option<Box<StoredCall>>,
    keyed: Option<Caller>,
    /// The rows of the answers to look up.
    lookup: Vec<Range<Bytes>>,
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
        let inner =
            Inner { machine, earlier: None, turn: None, has_state: false, has_collections: false, must_reload: false };
        let (inner, is_closed, priority) = (Mutex::new(inner), AtomicBool::new(false), OnceLock::new());
        Self { storage, cluster, grain, activation, inner, is_closed, priority }
    }

    pub(crate) fn storage(&self) -> &Store {
        &self.storage
    }

    pub(crate) fn grain(&self) -> &ClusterIdentity {
        &self.grain
    }

    /// Whether no turn may begin any more.
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// The priority of work for which no caller waits.
    pub(crate) fn priority(&self) -> &Arc<Priority> {
        self.priority.get_or_init(Arc::default)
    }

    /// A call has arrived, and may have to wait for durable calls.
    #[inline]
    pub(crate) fn raise_priority(&self) {
        self.priority.get().inspect(|priority| priority.raise());
    }

    /// Looks for durable calls.
    pub(crate) fn wake(self: &Arc<Self>, due: Due) {
        self.submit(self.lock(), Input::Wake(due));
    }

    /// The commits that must finish before a turn that begins now sends anything, and whether so much is pending that
    /// the turn has to wait until they are [settled](Self::settled).
    pub(crate) fn earlier(&self) -> Option<(watch::Receiver<Earlier>, bool)> {
        let inner = self.lock();
        Some((inner.earlier.as_ref()?.subscribe(), inner.machine.is_full()))
    }

    /// Waits until all turns that have ended are stored, or never will be.
    pub(crate) async fn settled(&self) {
        let earlier = self.lock().earlier.as_ref().map(watch::Sender::subscribe);
        if let Some(mut earlier) = earlier {
            // The sender is dropped after its last value.
            drop(earlier.wait_for(|earlier| *earlier != Earlier::Waits).await);
        }
    }

    /// Lets no further turn begin. Pending commits continue.
    pub(crate) fn close(self: &Arc<Self>) {
        self.submit(self.lock(), Input::Close);
    }

    /// The activation has ended. Callers that still wait learn that the outcome is unknown.
    pub(crate) fn abort(self: &Arc<Self>) {
        let node = self.cluster.instance();
        // Only an immediate shutdown is like the death of the process.
        let dies = node.is_stopping() && !node.drains.load(Ordering::SeqCst) && node.fenced().is_none();
        let input = if dies { Input::Abort } else { Input::Close };
        self.submit(self.lock(), input);
        let left = {
            let mut inner = self.lock();
            (inner.machine.callers().map(Caller::take_reply).collect::<Vec<_>>(), inner.turn.take())
        };
        drop(left);
    }

    /// Takes out the callers of this node whose deadline has passed, and returns the next deadline.
    pub(crate) fn expire(&self, now: Instant, expired: &mut Vec<ReplyTo>) -> Option<Instant> {
        let (mut inner, mut next) = (self.lock(), None);
        for caller in inner.machine.callers() {
            match caller.deadline.filter(|_| matches!(&caller.waits, Waits::Call(reply, _) if reply.is_local())) {
                Some(deadline) if deadline <= now => expired.push(caller.take_reply()),
                deadline => next = next.into_iter().chain(deadline).min(),
            }
        }
        next
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }

    /// As [`handle`](Self::handle), with all I/O in other tasks.
    fn submit(self: &Arc<Self>, inner: MutexGuard<'_, Inner>, input: Input) -> Next {
        let mut next = self.handle(inner, input);
        if let Some(io) = next.io.take() {
            self.spawn(io);
        }
        next
    }

    /// Gives the machine an input, and performs its effects after releasing the lock.
    fn handle(self: &Arc<Self>, mut inner: MutexGuard<'_, Inner>, input: Input) -> Next {
        let is_alive = |id| {
            let topology = self.cluster.topology();
            topology.member(id).is_some() || topology.leaving().iter().any(|member| member.id == id)
        };
        let mut out = transaction::Out::new();
        inner.machine.handle(Environment { now: wall_clock(), is_alive: &is_alive }, input, &mut out);
        self.is_closed.store(!inner.machine.is_open(), Ordering::Release);
        let effects: Vec<_> = out.drain_effects().collect();
        inner.must_reload |= effects.iter().any(|effect| matches!(effect, Effect::Reload));
        inner.publish();
        drop(inner);
        out.drain_events().for_each(|event| self.report(event));
        let mut next = Next::default();
        for effect in effects {
            let io = match effect {
                Effect::Flush => Some(Io::Flush),
                Effect::Commit(write) => Some(Io::Commit(write)),
                Effect::Scan(Scan::Answers, ranges, _) => {
                    next.lookup = ranges;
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
                    // If the ticket is refused, the activation is ending.
                    self.cluster
                        .activation_handle(self.activation)
                        .map(|handle| handle.deliver_late(Envelope::ticket()));
                    None
                }
                Effect::Reply(caller, verdict) => {
                    caller.answer(verdict);
                    None
                }
                Effect::WakeGrain(grain) => {
                    let cluster = self.cluster.clone();
                    self.cluster.instance().runtime.spawn(async move { wake(cluster, grain, &Due::default()).await });
                    None
                }
                Effect::Deactivate => {
                    self.cluster.deactivate(self.activation);
                    None
                }
                // The cell has to see it together with the settled machine.
                Effect::Reload => None,
            };
            if let Some(other) = io.and_then(|io| next.io.replace(io)) {
                self.spawn(other);
            }
        }
        next
    }

    fn report(&self, event: Event<StorageError>) {
        let (node, identity) = (self.cluster.instance(), &self.grain);
        let error = match event {
            Event::Call(event) => return report(node, event),
            Event::ScanFailed(error) => return tracing::warn!(%identity, %error, "durable calls could not be read"),
            Event::CommitFailed(error) => GrainError::from(after_activation(error)),
            Event::FoundStale => StorageError::StaleWriter.into(),
        };
        tracing::warn!(%identity, %error, "a grain is deactivated, since its memory may differ from the storage");
        node.telemetry.failure(identity, "", Outcome::Failed, &error);
    }
}

impl Inner {
    /// Tells those who wait whether commits are pending.
    fn publish(&mut self) {
        let state = match (self.machine.is_settled(), self.machine.is_void()) {
            (false, _) => Earlier::Waits,
            (true, true) => Earlier::Void,
            (true, false) => {
                return self.earlier.take().into_iter().for_each(|sender| _ = sender.send(Earlier::Stored));
            }
        };
        let sender = self.earlier.get_or_insert_with(|| watch::Sender::new(state));
        sender.send_if_modified(|old| std::mem::replace(old, state) != state);
    }
}

impl Caller {
    fn take_reply(&mut self) -> ReplyTo {
        if let Waits::Call(reply, _) = &mut self.waits { reply.take() } else { ReplyTo::default() }
    }

    fn answer(self, verdict: Verdict<StorageError>) {
        match (self.waits, verdict) {
            (Waits::Call(reply, own), Verdict::Confirmed) => reply.answer(own),
            (Waits::Call(reply, _), Verdict::Duplicate(answer)) => reply.answer(stored_answer(*answer)),
            (Waits::Call(reply, _), Verdict::KeyReused) => {
                let problem = "a call with this key has already run, but with another message. This one has not run. \
                    If both are meant to be the same call, do not send it again with a new key";
                reply.answer(Err(GrainError::new(ErrorCode::InvalidArgument, problem)));
            }
            (Waits::Call(reply, _), Verdict::Failed(error)) => reply.answer(Err(after_activation(error).into())),
            (Waits::Call(reply, _), Verdict::Aborted) => {
                let problem = "nothing was saved, since this activation is stale or has lost an earlier commit";
                reply.answer(Err(GrainError::new(ErrorCode::Aborted, problem)));
            }
            // Sending fails if the save was dropped.
            (Waits::Save(done, _), Verdict::Confirmed) => drop(done.send(Ok(()))),
            (Waits::Save(done, _), Verdict::Failed(error)) => drop(done.send(Err(after_activation(error)))),
            (Waits::Save(done, _), Verdict::Aborted | Verdict::Duplicate(_) | Verdict::KeyReused) => {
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
