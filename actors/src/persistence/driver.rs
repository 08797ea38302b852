//! Runs the transaction [`Machine`] of an activation: holds it behind a mutex and performs its effects.

mod actions;
mod background;
pub(super) mod deletion;
pub(super) mod flusher;
mod footprint;
mod io;
#[cfg(feature = "serde")]
pub(super) mod participant;
mod permit;
mod published;
mod read;
mod recovery;
mod refusals;
mod series;
#[cfg(feature = "serde")]
mod snapshots;
mod startup;
mod subscriptions;
mod turns;

use std::cell::Cell;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::departure::Activity;
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_core::transaction::{
    self, CommitError, Due, Environment, Event, Scan, Snapshot, StoredAnswer, StoredCall, Verdict, Write,
};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, logging};
use gristmill_storage::{Sql, StorageError};
use gristmill_transport::watch;
use tokio::sync::{Notify, OwnedSemaphorePermit, SetOnce, oneshot};
use tokio::time::{Instant, timeout};

use self::actions::Actions;
pub(crate) use self::actions::CommitStatus;
pub(crate) use self::background::Needs;
use self::background::WaitingMessages;
use self::deletion::JobHooks;
use self::flusher::FlusherState;
use self::footprint::Footprint;
use self::io::Io;
pub(crate) use self::permit::TurnPermit;
#[cfg(feature = "serde")]
pub(crate) use self::snapshots::Watched;
use self::startup::Startup;
use self::subscriptions::SubscriptionCache;
pub(crate) use self::turns::{Caller, KeyedStep, OpenTurn, TurnEnd};
use super::effects::report;
use crate::call::outcome::Outcome;
use crate::call::storage_error::after_activation;
use crate::call::{EarlierCommits, Envelope, ErrorCode, GrainError, Reply, ReplyTo};
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::runtime::clock::wall_clock;
use crate::runtime::environment::random;
use crate::runtime::sync::lock;
use crate::telemetry::Telemetry;
use crate::telemetry::unhandled::ErrorSource;

/// How long a deactivation waits for a check of the version. A load that hangs must not keep a grain from moving.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

type Machine = transaction::Machine<CommitWaiter, Sql, StorageError>;
type Input = transaction::Input<CommitWaiter, Sql, StorageError>;
type Out = transaction::Out<CommitWaiter, Sql, StorageError>;
type Effect = transaction::Effect<CommitWaiter, Sql, StorageError>;

thread_local! {
    /// An empty buffer for effects, which saves an allocation for each input.
    static SPARE_OUT: Cell<Out> = const { Cell::new(Out::new()) };
}

/// Connects the machine of an activation to the storage backend.
pub(crate) struct Driver {
    pub(super) storage: Store,
    cluster: ClusterContext,
    grain: Arc<ClusterIdentity>,
    activation: ActivationId,
    inner: Mutex<DriverState>,
    /// Mirrors the machine's state, so that the cell can read it without the lock.
    is_closed: AtomicBool,
    /// Mirrors whether there are earlier commits or a postponed hook, so that most turns begin without the lock.
    may_delay_turn: AtomicBool,
    /// Mirrors the machine too.
    serves_from_memory: AtomicBool,
    /// See [`expedite_commits`](Self::expedite_commits).
    is_expedited: AtomicBool,
    is_memory_grain: bool,
    is_movable: bool,
    /// The activation may be stale, so no read and no step of a job may begin.
    ///
    /// Only struct grains use this flag and the next two. They are stored here so that most calls avoid a cache miss on
    /// the boxed [`StructGrain`].
    is_discarded: AtomicBool,
    /// Set after [`StructGrain::ended`].
    has_ended_reads: AtomicBool,
    /// A stream or a job has waited for the end of a turn.
    is_watched: AtomicBool,
    /// `None` if the member has no memory budget.
    footprint: Option<Box<Footprint>>,
    struct_grain: Option<Box<StructGrain>>,
    flusher: OnceLock<Box<FlusherState>>,
}

/// What only the driver of a struct grain has.
struct StructGrain {
    /// Converts the message of a call with an idempotency key before it is hashed.
    canonical: fn(&[u8]) -> Vec<u8>,
    /// The kind has `on_deactivate`.
    has_last_turn: bool,
    /// The failure of the reads that are in flight when the activation ends.
    ended: SetOnce<Failure>,
    /// Notified after each turn, once the driver [is watched](Driver::is_watched).
    changed: Notify,
    /// The same, except after a turn that [keeps the state](OpenTurn::keeps_state).
    state_changed: Notify,
    job_hooks: OnceLock<Weak<dyn JobHooks>>,
}

struct DriverState {
    machine: Machine,
    /// `Some` while commits are pending, and after turns were lost.
    earlier: Option<watch::Sender<EarlierCommits>>,
    /// The running transactional turn.
    turn: Option<Box<OpenTurn>>,
    /// The verdict for the reads that have arrived since the last turn ended. They share one waiter, so that they
    /// cannot fill the pipeline.
    read: Weak<ReadVerdict>,
    #[cfg(feature = "serde")]
    clock: crate::runtime::clock::CoarseClock,
    /// The grain has loaded its [`State`](crate::State).
    has_state: bool,
    /// The grain has opened [`Rows`](crate::Rows).
    has_collections: bool,
    /// A change has run, and nothing has [released](recovery::Recovery::release_memory) its state since.
    holds_memory: bool,
    /// The directory still has the parcel with that state, and reports its loss.
    is_arriving: bool,
    must_reload: bool,
    startup: Startup,
    /// That of the running turn. `None` if it has begun without admission.
    permit: Option<TurnPermit>,
    /// The background work that waits for a permit.
    waiting: Vec<WaitingMessages>,
    subscriptions: Option<Arc<SubscriptionCache>>,
    /// The turns whose commit is in doubt.
    in_doubt: Box<[CommitWaiter]>,
    /// The bytes by which the machine's filter of idempotency keys has grown.
    key_filter_memory: Option<OwnedSemaphorePermit>,
}

/// A caller that is waiting for the machine's verdict.
struct CommitWaiter {
    deadline: Option<Instant>,
    kind: WaiterKind,
    actions: Option<Box<Actions>>,
    permit: TurnPermit,
    /// See [`Caller::hop`].
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have parts"))]
    hop: u32,
}

enum WaiterKind {
    /// A call, with the result of its turn.
    Call(ReplyTo, Result<Reply, GrainError>),
    /// The same for a one-way message whose method has succeeded.
    OneWay(Result<Reply, GrainError>),
    /// `State::save`.
    Save {
        done: oneshot::Sender<Result<(), StorageError>>,
        /// It was called in `on_activate`.
        is_activating: bool,
    },
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have reads"))]
    Read(Arc<ReadVerdict>),
    /// A part of an atomic call. The sender is taken when the part is forwarded.
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have parts"))]
    Part(Option<oneshot::Sender<PreparedPart>>),
}

/// The write with which a part is forwarded, or the error with which it has ended before that.
type PreparedPart = Result<Option<Box<Write<Sql>>>, GrainError>;

/// The snapshot for a read, or `None` if it has to ask again.
type ReadVerdict = SetOnce<Option<Snapshot>>;

/// The effects that the task which submitted the input must perform.
#[derive(Default)]
struct Continuation {
    durable: Option<Box<StoredCall>>,
    keyed: Option<ReplyTo>,
    lookup: Lookup,
    pauses: bool,
}

/// The stored replies to look up.
#[derive(Default)]
struct Lookup {
    ranges: Vec<Range<Bytes>>,
    /// The number of rows to read from each range.
    limit: usize,
}

impl Driver {
    pub(crate) fn new(
        storage: Store,
        cluster: ClusterContext,
        grain: Arc<ClusterIdentity>,
        (activation, epoch): (ActivationId, ActivationEpoch),
    ) -> Self {
        let machine = Machine::new(Arc::clone(&grain), cluster.original_node().me.id, epoch, random());
        let inner = DriverState {
            machine,
            earlier: None,
            turn: None,
            read: Weak::new(),
            #[cfg(feature = "serde")]
            clock: Default::default(),
            has_state: false,
            has_collections: false,
            holds_memory: false,
            is_arriving: false,
            must_reload: false,
            startup: Startup::Undecided,
            permit: None,
            waiting: Vec::new(),
            subscriptions: None,
            in_doubt: Box::default(),
            key_filter_memory: None,
        };
        Self {
            storage,
            footprint: cluster.original_node().config.memory_budget.map(|_| Box::default()),
            cluster,
            grain,
            activation,
            inner: Mutex::new(inner),
            is_closed: AtomicBool::new(false),
            may_delay_turn: AtomicBool::new(false),
            serves_from_memory: AtomicBool::new(false),
            is_expedited: AtomicBool::new(true),
            is_memory_grain: false,
            is_movable: false,
            is_discarded: AtomicBool::new(false),
            has_ended_reads: AtomicBool::new(false),
            is_watched: AtomicBool::new(false),
            struct_grain: None,
            flusher: OnceLock::new(),
        }
    }

    pub(crate) fn storage(&self) -> &Store {
        &self.storage
    }

    pub(crate) fn grain(&self) -> &ClusterIdentity {
        &self.grain
    }

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.cluster.original_node().telemetry
    }

    /// Returns `true` if no further turn may start.
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// See [`Machine::serves_from_memory`].
    #[inline]
    pub(crate) fn serves_from_memory(&self) -> bool {
        self.serves_from_memory.load(Ordering::Relaxed)
    }

    /// Whether it is a `memory` grain that is not local. Its one-way messages wait in an outage, or they would be lost.
    #[inline]
    pub(crate) const fn is_memory_grain(&self) -> bool {
        self.is_memory_grain
    }

    /// Whether it is a `movable` struct grain.
    #[cfg(feature = "serde")]
    pub(crate) const fn is_movable(&self) -> bool {
        self.is_movable
    }

    /// Whether the deactivation may have to store something. Any trait grain may do so in `on_deactivate`.
    pub(crate) fn saves_at_end(&self) -> bool {
        self.flusher.get().is_some() || self.struct_grain.as_ref().is_none_or(|it| it.has_last_turn)
    }

    /// Checks for pending durable calls.
    pub(crate) fn wake(self: &Arc<Self>, due: Due) {
        let is_wake_up = matches!(&*due.calls, [call] if call.id == transaction::job::wake_up_id()[..]);
        if is_wake_up && self.job_hooks().is_some_and(|jobs| jobs.try_wake_up()) {
            return;
        }
        self.submit(self.lock(), Input::Wake(due));
    }

    /// Returns the commits that must finish before a new turn sends anything.
    #[inline]
    pub(crate) fn earlier(&self) -> Option<watch::Receiver<EarlierCommits>> {
        if !self.may_delay_turn.load(Ordering::Acquire) {
            return None;
        }
        Some(self.lock().earlier.as_ref()?.subscribe())
    }

    /// Whether the next turn need not wait for pending commits, a recovery or a postponed hook.
    #[inline]
    pub(crate) fn is_ready(&self) -> bool {
        if !self.may_delay_turn.load(Ordering::Acquire) {
            return true;
        }
        let inner = self.lock();
        let is_full = inner.earlier.is_some() && inner.machine.is_full();
        !is_full && !inner.machine.is_suspended() && inner.startup != Startup::Postponed
    }

    pub(crate) fn has_record(&self) -> bool {
        self.lock().machine.has_record()
    }

    /// Whether all finished turns have committed or failed for good.
    pub(crate) fn is_settled(&self) -> bool {
        self.lock().machine.is_settled()
    }

    /// Waits until all finished turns have committed or failed for good.
    pub(crate) async fn settled(&self) {
        let earlier = self.lock().earlier.as_ref().map(watch::Sender::subscribe);
        if let Some(mut earlier) = earlier {
            // The sender is dropped after its last value.
            drop(earlier.wait_for(|earlier| *earlier != EarlierCommits::Pending).await);
        }
    }

    /// Waits briefly until the callers that await a check of the version are answered, such as those of an atomic read.
    /// The end of the activation would make their outcome unknown, under the memory budget even in each retry.
    pub(crate) async fn checked(&self) {
        let mut answered = None;
        self.lock().machine.reply_after_checks(|| {
            let (caller, answer) = oneshot::channel();
            answered = Some(answer);
            CommitWaiter::new(None, WaiterKind::Call(ReplyTo::local(caller), Reply::empty()))
        });
        if let Some(answered) = answered {
            let waiting = self.cluster.original_node().departure.during(Activity::Flushes, answered);
            drop(Box::pin(timeout(CHECK_TIMEOUT, waiting)).await);
        }
    }

    /// Prevents further turns from starting. Pending commits continue.
    pub(crate) fn close(self: &Arc<Self>) {
        self.submit(self.lock(), Input::Close);
    }

    /// Prevents further turns, and waits until all that have finished are stored, parked or have failed for good.
    pub(crate) async fn finish(self: &Arc<Self>) {
        self.close();
        match self.flusher() {
            Some(flusher) => Box::pin(flusher.flush_or_park()).await,
            None => self.settled().await,
        }
    }

    /// Called when the activation has ended. Calls that are still waiting fail with an unknown outcome.
    pub(crate) fn abort(self: &Arc<Self>, is_crash: bool) {
        if is_crash {
            self.submit(self.lock(), Input::Abort);
        }
        self.recovery().end();

        let mut inner = self.lock();
        let replies: Vec<_> = inner.machine.callers().map(CommitWaiter::take_reply).collect();
        let turn = inner.turn.take();
        let waiting = std::mem::take(&mut inner.waiting);
        inner.permit = None;
        // Cached references may keep this driver alive.
        inner.machine.free_key_filter();
        inner.key_filter_memory = None;
        // Their destructors must not run under the lock.
        drop(inner);
        drop(replies);
        drop(turn);
        drop(waiting);

        self.end_reads(Self::stopping());
    }

    /// Fails the reads of a struct grain, and drops its state, which cached references to the activation would
    /// otherwise keep alive.
    pub(crate) fn end_reads(self: &Arc<Self>, failure: Failure) {
        let Some(struct_grain) = &self.struct_grain else { return };
        self.recovery().end();
        // The first failure is the cause.
        drop(struct_grain.ended.set(failure));
        self.has_ended_reads.store(true, Ordering::Release);
        let state = self.lock().machine.take_snapshot();
        drop(state);
        struct_grain.changed.notify_waiters();
        struct_grain.state_changed.notify_waiters();
    }

    /// The failure of a read whose activation is ending. The read may have begun, but can safely be repeated.
    pub(crate) const fn stopping() -> Failure {
        Failure::NotDelivered(NotDeliveredReason::Stopping, String::new())
    }

    /// Removes the local callers whose deadline has passed, and returns the next deadline.
    pub(crate) fn expire(&self, now: Instant, expired: &mut Vec<ReplyTo>) -> Option<Instant> {
        let mut inner = self.lock();
        let mut next = None;
        for caller in inner.machine.callers() {
            let is_local = matches!(&caller.kind, WaiterKind::Call(reply, _) if reply.is_local());
            match caller.deadline.filter(|_| is_local) {
                Some(deadline) if deadline <= now => expired.push(caller.take_reply()),
                deadline => next = next.into_iter().chain(deadline).min(),
            }
        }
        next
    }

    fn lock(&self) -> MutexGuard<'_, DriverState> {
        lock(&self.inner)
    }

    fn update_mirrors(&self, inner: &DriverState) {
        self.may_delay_turn.store(inner.earlier.is_some() || inner.startup == Startup::Postponed, Ordering::Release);
        self.serves_from_memory.store(inner.machine.serves_from_memory(), Ordering::Relaxed);
    }

    /// Like [`handle`](Self::handle), but spawns all I/O in other tasks.
    fn submit(self: &Arc<Self>, inner: MutexGuard<'_, DriverState>, input: Input) -> Continuation {
        let mut io = None;
        let next = self.handle(inner, input, &mut io);
        if let Some(io) = io {
            self.spawn(io);
        }
        next
    }

    /// Feeds an input to the machine, and performs its effects after releasing the lock. The last I/O is left in `io`.
    fn handle(
        self: &Arc<Self>,
        mut inner: MutexGuard<'_, DriverState>,
        input: Input,
        io: &mut Option<Io>,
    ) -> Continuation {
        let is_alive = |id| self.cluster.is_alive(id);
        let mut out = SPARE_OUT.try_with(Cell::take).unwrap_or_default();
        let environment = Environment {
            now: wall_clock(),
            is_alive: &is_alive,
            last_departure: self.cluster.original_node().last_departure(),
            horizon: &|| self.storage.append_horizon(),
        };
        let was_broken = inner.machine.is_broken();
        let unsaved_since = inner.machine.unsaved_since();
        let was_in_doubt = inner.machine.is_in_doubt();
        if let Input::Committed(Err(CommitError::Statement(error, _))) = &input {
            inner.undo_turn(error);
        }
        inner.machine.handle(environment, input, &mut out);
        match (was_in_doubt, inner.machine.is_in_doubt()) {
            (false, true) => inner.in_doubt = recovery::hold_turns(&mut out),
            (true, false) => recovery::complete_turns(std::mem::take(&mut inner.in_doubt), &mut out),
            _ => {}
        }
        let has_broken = inner.machine.is_broken() && !was_broken;
        self.is_closed.store(!inner.machine.is_open(), Ordering::Release);
        for effect in out.effects() {
            inner.perform(effect);
        }
        let flusher = self.flusher();
        if let Some(flusher) = flusher {
            flusher.observe(unsaved_since, inner.machine.unsaved_since());
        }
        inner.publish();
        self.update_mirrors(&inner);
        drop(inner);

        // The steps of jobs must not continue until the activation has ended.
        if has_broken && let Some(struct_grain) = &self.struct_grain {
            struct_grain.changed.notify_waiters();
        }
        for event in out.drain_events() {
            self.report(event);
        }
        let mut next = Continuation::default();
        for effect in out.drain_effects() {
            match effect {
                Effect::Prepare => self.continue_with(Io::Prepare, io),
                Effect::Commit(write) => self.continue_with(Io::Commit(write), io),
                Effect::Forward(write) => self.pass_to_part(write),
                Effect::Scan(Scan::Answers, ranges, limit) => next.lookup = Lookup { ranges, limit },
                Effect::Scan(purpose, ranges, limit) => self.continue_with(Io::Scan(purpose, ranges, limit), io),
                Effect::Load(purpose) => self.continue_with(Io::Load(purpose), io),
                Effect::SetTimer(delay) => self.continue_with(Io::Sleep(Duration::from_millis(delay)), io),
                Effect::WakeGrain(grain, due) => self.continue_with(Io::Wake(grain, due), io),
                Effect::RunTurn(call) => next.durable = Some(call),
                Effect::RunKeyed(mut caller) => next.keyed = Some(caller.take_reply()),
                Effect::Pause => next.pauses = true,
                Effect::Enqueue => self.enqueue_hint(Envelope::ticket()),
                Effect::Reply(
                    CommitWaiter {
                        kind: WaiterKind::Call(reply, answer),
                        actions: Some(actions),
                        deadline,
                        permit,
                        ..
                    },
                    Verdict::Confirmed,
                ) => {
                    permit.finish(true);
                    self.answer_after_publications(*actions, reply, deadline, answer);
                }
                Effect::Reply(caller, verdict) => caller.answer(verdict, self),
                Effect::Deactivate => self.cluster.deactivate_closed(self.activation),
                Effect::WriteBehind(effect) => {
                    if let Some(flusher) = flusher {
                        flusher.perform(effect);
                    }
                }
                Effect::Recovery(effect) => self.recovery().perform(effect, io),
                // Handled above, under the lock, so that the cell sees it as soon as the machine has settled.
                Effect::Reload => {}
            }
        }
        let _ = SPARE_OUT.try_with(|spare| spare.set(out));
        next
    }

    /// Leaves the latest I/O to the current task, and spawns any earlier one.
    fn continue_with(self: &Arc<Self>, io: Io, next: &mut Option<Io>) {
        match next {
            Some(earlier) => self.spawn(std::mem::replace(earlier, io)),
            None => *next = Some(io),
        }
    }

    /// The task of the cell forwards a part, since it has the rest of the call.
    #[cold]
    fn pass_to_part(&self, write: Option<Box<Write<Sql>>>) {
        let waiting = self.lock().machine.callers().find_map(|caller| match &mut caller.kind {
            WaiterKind::Part(waiting) => waiting.take(),
            _ => None,
        });
        if let Some(waiting) = waiting {
            // If that task has ended, it fences the part.
            drop(waiting.send(Ok(write)));
        }
    }

    fn enqueue_hint(&self, hint: Envelope) {
        if let Some(handle) = self.cluster.activation_handle(self.activation) {
            // It is rejected only if the activation is ending.
            let _ = handle.deliver_late(hint);
        }
    }

    fn report(&self, event: Event<StorageError>) {
        let node = self.cluster.original_node();
        let identity = &self.grain;
        match event {
            Event::Call(event) => report(node, event),
            Event::ScanFailed(error) => logging::warn!(%identity, %error, "failed to read durable calls"),
            Event::CommitFailed(error) => self.report_deactivation(&after_activation(error).into()),
            Event::WriteBehind(event) => flusher::report(self, event),
            Event::Recovery(event) => recovery::report(self, event),
            Event::FoundStale => self.report_deactivation(&StorageError::StaleWriter.into()),
        }
    }

    fn report_deactivation(&self, error: &GrainError) {
        let identity = &self.grain;
        logging::warn!(%identity, %error, "deactivating a grain because its memory may differ from the stored state");
        self.cluster.original_node().telemetry.failure(identity, "", Outcome::Failed, error);
    }
}

impl DriverState {
    /// Replaces the result and drops the actions of the turn whose statement the database has rejected. Its caller goes
    /// on to wait for the commit of the refusal, whose success must not confirm the turn.
    #[cold]
    fn undo_turn(&mut self, error: &StorageError) {
        for caller in self.machine.committing_for_mut() {
            caller.actions = None;
            if let WaiterKind::Call(_, result) | WaiterKind::OneWay(result) = &mut caller.kind {
                *result = Err(error.clone().into());
            }
        }
    }

    /// Performs the part of an effect that a later input must not overtake.
    #[inline]
    fn perform(&mut self, effect: &Effect) {
        match effect {
            Effect::Reload => self.must_reload = true,
            Effect::Reply(CommitWaiter { actions: Some(actions), .. }, verdict) => match verdict {
                Verdict::Confirmed => actions.run(CommitStatus::Confirmed),
                Verdict::Failed(StorageError::Failed(_)) => actions.run(CommitStatus::InDoubt),
                _ => {}
            },
            _ => {}
        }
    }

    /// Notifies waiters whether commits are pending.
    fn publish(&mut self) {
        let state = if !self.machine.is_settled() {
            EarlierCommits::Pending
        } else if self.machine.is_void() {
            EarlierCommits::Failed
        } else {
            if let Some(sender) = self.earlier.take() {
                sender.send_replace(EarlierCommits::Stored);
            }
            return;
        };
        let sender = self.earlier.get_or_insert_with(|| watch::Sender::new(state));
        sender.send_if_modified(|old| std::mem::replace(old, state) != state);
    }
}

impl CommitWaiter {
    fn new(deadline: Option<Instant>, kind: WaiterKind) -> Self {
        Self { deadline, kind, actions: None, permit: TurnPermit::default(), hop: 0 }
    }

    fn take_reply(&mut self) -> ReplyTo {
        if let WaiterKind::Call(reply, _) = &mut self.kind { reply.take() } else { ReplyTo::default() }
    }

    fn answer(self, verdict: Verdict<StorageError>, driver: &Driver) {
        self.permit.finish(matches!(verdict, Verdict::Confirmed));
        match self.kind {
            WaiterKind::Call(reply, own) => reply.answer(result_of_call(own, verdict)),
            WaiterKind::OneWay(own) => {
                if let Err(error) = result_of_call(own, verdict) {
                    driver.telemetry().failure(&driver.grain, "", Outcome::of(&error), &error);
                    driver.telemetry().unhandled(ErrorSource::OneWay, &driver.grain, "", &error);
                }
            }
            WaiterKind::Save { done, .. } => answer_save(done, verdict),
            WaiterKind::Read(shared) => {
                let snapshot = if let Verdict::Read(snapshot) = verdict { Some(snapshot) } else { None };
                // Each waiter is answered once, so setting cannot fail.
                let _ = shared.set(snapshot);
            }
            WaiterKind::Part(None) => {}
            WaiterKind::Part(Some(waiting)) => {
                // Its write has not left, so the error of an earlier commit is definite for it.
                let problem = result_of_call(Reply::empty(), verdict).err().map(|error| error.message);
                drop(waiting.send(Err(GrainError::new(ErrorCode::Aborted, problem.unwrap_or_default()))));
            }
        }
    }
}

/// `own` is the result of the call's turn.
fn result_of_call(own: Result<Reply, GrainError>, verdict: Verdict<StorageError>) -> Result<Reply, GrainError> {
    match verdict {
        Verdict::Confirmed | Verdict::Read(_) => own,
        Verdict::Duplicate(answer) => stored_answer(*answer),
        Verdict::KeyReused => {
            let problem = "a call with this key has already run with a different message, so this one has not run. \
                           If both are meant to be the same call, do not resend it with a new key";
            Err(GrainError::new(ErrorCode::InvalidArgument, problem))
        }
        Verdict::Failed(error) => Err(after_activation(error).into()),
        Verdict::Aborted => {
            let problem = "nothing was saved, because this activation is stale or an earlier commit failed";
            Err(GrainError::new(ErrorCode::Aborted, problem))
        }
    }
}

fn answer_save(done: oneshot::Sender<Result<(), StorageError>>, verdict: Verdict<StorageError>) {
    let saved = match verdict {
        Verdict::Confirmed => Ok(()),
        Verdict::Failed(error) => Err(after_activation(error)),
        Verdict::Aborted | Verdict::Duplicate(_) | Verdict::KeyReused => Err(StorageError::StaleWriter),
        // Only a read gets this verdict.
        Verdict::Read(_) => return,
    };
    // Sending fails if the save was dropped.
    let _ = done.send(saved);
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
