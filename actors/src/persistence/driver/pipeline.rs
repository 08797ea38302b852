//! The running turn and the pending commits of an activation, behind one lock.
//!
//! Nothing here performs I/O. An input of the machine goes through [`Executor`](super::Executor), which does.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

#[cfg(feature = "serde")]
use gristmill_core::transaction::recovery::moved::FinalState;
use gristmill_core::transaction::recovery::{self, Resolution};
use gristmill_core::transaction::{CommitError, Environment, Verdict};
#[cfg(feature = "serde")]
use gristmill_core::transaction::{Snapshot, StoredCall};
use gristmill_storage::StorageError;
use gristmill_transport::watch;
use smol_str::SmolStr;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::actions::CommitStatus;
#[cfg(feature = "serde")]
use super::actions::MovedActions;
use super::open_turn::OpenTurn;
use super::permit::TurnPermit;
use super::subscriptions::SubscriptionCache;
use super::waiter::{CommitWaiter, ReadVerdict, WaiterKind};
use super::{Effect, Input, Machine, Out};
use crate::call::{EarlierCommits, Envelope, Reply, ReplyTo};
use crate::node::AdmissionPermit;
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;

pub(crate) struct Pipeline {
    inner: Mutex<PipelineState>,
    /// Mirrors the machine's state, so that the cell can read it without the lock.
    is_closed: AtomicBool,
    /// Mirrors whether there are earlier commits, so that most turns begin without the lock.
    may_delay_turn: AtomicBool,
    /// Mirrors [`Machine::serves_from_memory`].
    serves_from_memory: AtomicBool,
    /// See [`expedite_commits`](Self::expedite_commits).
    is_expedited: AtomicBool,
}

/// The features of an activation share this lock, so that a turn takes no other.
pub(super) struct PipelineState {
    pub(super) machine: Machine,
    /// `Some` while commits are pending, and after turns were lost.
    earlier: Option<watch::Sender<EarlierCommits>>,
    /// The running transactional turn.
    pub(super) turn: Option<Box<OpenTurn>>,
    /// The verdict for the reads that have arrived since the last turn ended. They share one waiter, so that they
    /// cannot fill the pipeline.
    pub(super) read: Weak<ReadVerdict>,
    #[cfg(feature = "serde")]
    pub(super) clock: crate::runtime::clock::CoarseClock,
    /// The grain has loaded its [`State`](crate::State).
    pub(super) has_state: bool,
    /// The grain has opened [`Rows`](crate::Rows).
    pub(super) has_collections: bool,
    pub(super) must_reload: bool,
    /// That of the running turn. `None` if it has begun without admission.
    pub(super) permit: Option<TurnPermit>,
    /// The background work that waits for a permit.
    pub(super) waiting: Vec<WaitingMessages>,
    pub(super) subscriptions: Option<Arc<SubscriptionCache>>,
    /// The turns whose commit is in doubt.
    in_doubt: Box<[CommitWaiter]>,
    /// The bytes by which the machine's filter of idempotency keys has grown.
    pub(super) key_filter_memory: Option<OwnedSemaphorePermit>,
}

/// The messages with one name that wait for a permit. Their senders bound their number.
pub(super) struct WaitingMessages {
    pub(super) name: SmolStr,
    pub(super) messages: VecDeque<Envelope>,
    /// Dropping it withdraws the request.
    pub(super) permit: oneshot::Receiver<TurnPermit>,
}

impl Pipeline {
    pub(super) fn new(machine: Machine) -> Self {
        let inner = PipelineState {
            machine,
            earlier: None,
            turn: None,
            read: Weak::new(),
            #[cfg(feature = "serde")]
            clock: Default::default(),
            has_state: false,
            has_collections: false,
            must_reload: false,
            permit: None,
            waiting: Vec::new(),
            subscriptions: None,
            in_doubt: Box::default(),
            key_filter_memory: None,
        };
        Self {
            inner: Mutex::new(inner),
            is_closed: AtomicBool::new(false),
            may_delay_turn: AtomicBool::new(false),
            serves_from_memory: AtomicBool::new(false),
            is_expedited: AtomicBool::new(true),
        }
    }

    #[inline]
    pub(super) fn lock(&self) -> MutexGuard<'_, PipelineState> {
        lock(&self.inner)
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

    /// Returns the commits that must finish before a new turn sends anything.
    #[inline]
    pub(crate) fn earlier(&self) -> Option<watch::Receiver<EarlierCommits>> {
        if !self.may_delay_turn.load(Ordering::Acquire) {
            return None;
        }
        Some(self.lock().earlier.as_ref()?.subscribe())
    }

    /// Whether the next turn need not wait for pending commits or a recovery.
    #[inline]
    pub(crate) fn is_ready(&self) -> bool {
        if !self.may_delay_turn.load(Ordering::Acquire) {
            return true;
        }
        let inner = self.lock();
        let is_full = inner.earlier.is_some() && inner.machine.is_full();
        !is_full && !inner.machine.is_suspended()
    }

    pub(crate) fn has_record(&self) -> bool {
        self.lock().machine.has_record()
    }

    #[cfg(feature = "serde")]
    pub(crate) fn stored_version(&self) -> Option<u64> {
        self.lock().machine.stored_version()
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

    /// Whether the commit of a deletion is known to be stored.
    pub(crate) fn has_deleted(&self) -> bool {
        self.lock().machine.has_deleted()
    }

    /// Whether the running turn deletes the grain.
    pub(crate) fn is_deleting(&self) -> bool {
        self.turn(|turn| turn.transaction.is_deletion()).unwrap_or(false)
    }

    /// Whether the activation cannot recover from a failed commit, is stale, or has deleted its grain.
    #[cfg(feature = "serde")]
    pub(crate) fn is_broken(&self) -> bool {
        self.lock().machine.is_broken()
    }

    /// Whether the running turn has a durable effect or an idempotency key, or handles a durable call.
    #[cfg(feature = "serde")]
    pub(crate) fn turn_commits(&self) -> bool {
        let inner = self.lock();
        inner.machine.turn_commits(inner.turn.as_deref().map(|turn| &*turn.transaction))
    }

    /// Inspects the durable call of the running turn. `None` if the turn has another cause.
    #[cfg(feature = "serde")]
    pub(crate) fn running_call<T>(&self, inspect: impl FnOnce(&StoredCall) -> T) -> Option<T> {
        self.lock().machine.running_call().map(inspect)
    }

    /// The state if all pending commits are stored. `None` if one of them, or the running turn, deletes the grain.
    #[cfg(feature = "serde")]
    pub(crate) fn expected_snapshot(&self) -> Option<Snapshot> {
        let inner = self.lock();
        let is_deleting = inner.turn.as_ref().is_some_and(|turn| turn.transaction.is_deletion());
        inner.machine.expected_snapshot().filter(|_| !is_deleting).cloned()
    }

    /// The same, but only while the activation is healthy and a commit is pending, which will check its version.
    #[cfg(feature = "serde")]
    pub(crate) fn pending_snapshot(&self) -> Option<Snapshot> {
        let inner = self.lock();
        let machine = &inner.machine;
        let is_deleting = inner.turn.as_ref().is_some_and(|turn| turn.transaction.is_deletion());
        let is_committing = machine.is_open() && !machine.is_void() && !machine.is_settled();
        machine.expected_snapshot().filter(|_| is_committing && !is_deleting).cloned()
    }

    /// The state after the last successful turn, which may not be stored yet.
    #[cfg(feature = "serde")]
    pub(crate) fn latest_snapshot(&self) -> Option<Snapshot> {
        self.lock().machine.snapshot().cloned()
    }

    /// See [`Machine::end_for_move`]. Also takes the actions of the commit in doubt.
    #[cfg(feature = "serde")]
    pub(crate) fn end_for_move(&self) -> Option<(FinalState, MovedActions)> {
        let PipelineState { machine, in_doubt, .. } = &mut *self.lock();
        let state = machine.end_for_move()?;
        let turns = in_doubt.iter_mut().chain(machine.committing_for_mut());
        let actions = turns.filter_map(|turn| Some(*turn.actions.take()?)).collect();
        Some((state, MovedActions(actions)))
    }

    /// Whether a part of an atomic call waits for its outcome.
    pub(crate) fn has_part(&self) -> bool {
        self.lock().machine.has_part()
    }

    /// Begins a transactional turn, unless one is running.
    pub(crate) fn begin_turn(&self) {
        self.lock().turn.get_or_insert_default();
    }

    /// Changes the running transactional turn. Returns `None` if there is none.
    pub(crate) fn turn<T>(&self, change: impl FnOnce(&mut OpenTurn) -> T) -> Option<T> {
        self.lock().turn.as_deref_mut().map(change)
    }

    /// Records a storage failure in the running turn, so that it does not count against a durable call.
    pub(crate) fn record_failure<T>(&self, read: Result<T, StorageError>) -> Result<T, StorageError> {
        if matches!(read, Err(StorageError::Failed(_) | StorageError::Unavailable(_))) {
            self.turn(|turn| turn.is_interrupted = true);
        }
        read
    }

    /// Gives a permit to the next turn that ends.
    pub(crate) fn hold_permit(&self, permit: AdmissionPermit) {
        self.lock().permit = Some(TurnPermit { admission: Some(permit), limits: None });
    }

    /// Whether the next turn was admitted together with the activation.
    pub(crate) fn has_permit(&self) -> bool {
        self.lock().permit.is_some()
    }

    /// Called when a message has not led to a turn.
    pub(crate) fn release_permit(&self) {
        self.lock().permit = None;
    }

    /// Called when the code of a turn waits.
    pub(crate) fn suspend_permit(&self) {
        if let Some(TurnPermit { admission: Some(permit), .. }) = &mut self.lock().permit {
            permit.suspend();
        }
    }

    /// Called when a caller or a drain begins to wait for the grain. From now on, no commit waits for a permit.
    #[inline]
    pub(crate) fn expedite_commits(&self) {
        if !self.is_expedited() {
            self.is_expedited.store(true, Ordering::Relaxed);
            self.lock().earlier.iter().for_each(|earlier| earlier.send_modify(|_| {}));
        }
    }

    #[inline]
    pub(crate) fn is_expedited(&self) -> bool {
        self.is_expedited.load(Ordering::Relaxed)
    }

    /// Undoes [`expedite_commits`](Self::expedite_commits) when nobody waits any more.
    pub(crate) fn allow_commit_delay(&self) {
        self.is_expedited.store(false, Ordering::Relaxed);
    }

    /// Completes when the pending commit is [expedited](Self::expedite_commits) or discarded.
    pub(super) async fn expedited(&self) {
        if let Some(mut earlier) = self.earlier() {
            drop(earlier.wait_for(|_| self.is_expedited()).await);
        }
    }

    #[inline]
    fn update_mirrors(&self, inner: &PipelineState) {
        self.may_delay_turn.store(inner.earlier.is_some(), Ordering::Release);
        self.serves_from_memory.store(inner.machine.serves_from_memory(), Ordering::Relaxed);
    }

    /// Lets turns succeed again after some were undone. Call it between turns, once the pipeline has settled.
    pub(crate) fn resume(&self) {
        let mut inner = self.lock();
        if !inner.machine.resume() {
            return;
        }
        // What the undone turns have queued must never be sent, so later turns get another channel.
        if let Some(earlier) = inner.earlier.take() {
            earlier.send_replace(EarlierCommits::Failed);
        }
        self.notify_observers(&mut inner);
    }

    /// Sets the state that the grain has loaded.
    #[cfg(feature = "serde")]
    pub(crate) fn set_snapshot(&self, loaded: Snapshot) {
        let mut inner = self.lock();
        inner.machine.set_snapshot(loaded);
        inner.has_state = true;
        self.update_mirrors(&inner);
    }

    /// Begins the transactional turn of a change, and returns the state from which it starts.
    ///
    /// A change that cannot use its turn starts from the [latest snapshot](Self::latest_snapshot) instead. Its turn
    /// begins in [`end_change`](super::Driver::end_change), if there is something to save.
    #[cfg(feature = "serde")]
    pub(crate) fn begin_change(&self) -> Option<Snapshot> {
        let mut inner = self.lock();
        inner.turn.get_or_insert_default();
        inner.machine.snapshot().cloned()
    }

    /// Like [`begin_change`](Self::begin_change), for a turn that [keeps the state](OpenTurn::keeps_state).
    #[cfg(feature = "serde")]
    pub(crate) fn begin_job_turn(&self) -> Option<Snapshot> {
        let mut inner = self.lock();
        inner.turn.get_or_insert_default().keeps_state = true;
        inner.machine.snapshot().cloned()
    }

    /// Returns `false` if the end of the turn has to be an input of the machine.
    #[inline]
    pub(super) fn end_without_commit(
        &self,
        inner: &mut PipelineState,
        turn: Option<&mut OpenTurn>,
        has_returned: bool,
    ) -> bool {
        let is_done = match turn {
            None => inner.machine.end_plain_turn(wall_clock),
            Some(turn) if has_returned && turn.problem.is_none() => {
                inner.machine.end_turn_in_memory(&mut turn.transaction, wall_clock)
            }
            Some(_) => false,
        };
        if is_done {
            inner.permit = None;
            self.update_mirrors(inner);
        }
        is_done
    }

    /// Drops the callers and the work of an activation that has ended.
    pub(super) fn clear(&self) {
        let mut inner = self.lock();
        let replies: Vec<_> = inner.machine.callers().map(CommitWaiter::take_reply).collect();
        let turn = inner.turn.take();
        let waiting = std::mem::take(&mut inner.waiting);
        inner.permit = None;
        // Cached references may keep this pipeline alive.
        inner.machine.free_key_filter();
        inner.key_filter_memory = None;
        // Their destructors must not run under the lock.
        drop(inner);
        drop(replies);
        drop(turn);
        drop(waiting);
    }

    /// Feeds an input to the machine. The caller has to [notify the observers](Self::notify_observers) before it
    /// unlocks.
    #[inline]
    pub(super) fn step(&self, inner: &mut PipelineState, environment: Environment<'_>, input: Input, out: &mut Out) {
        let was_in_doubt = inner.machine.is_in_doubt();
        if let Input::Committed(Err(CommitError::Statement(error, _))) = &input {
            inner.undo_turn(error);
        }
        inner.machine.handle(environment, input, out);
        match (was_in_doubt, inner.machine.is_in_doubt()) {
            (false, true) => inner.in_doubt = hold_turns(out),
            (true, false) => complete_turns(std::mem::take(&mut inner.in_doubt), out),
            _ => {}
        }
        self.is_closed.store(!inner.machine.is_open(), Ordering::Release);
        for effect in out.effects() {
            inner.perform(effect);
        }
    }

    /// Wakes the tasks that wait for commits, and updates the flags that are read without the lock.
    #[inline]
    pub(super) fn notify_observers(&self, inner: &mut PipelineState) {
        inner.notify_waiters();
        self.update_mirrors(inner);
    }
}

impl PipelineState {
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
    fn notify_waiters(&mut self) {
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

/// Takes the turns of a commit that is now in doubt. Only the callers with a deadline are answered at once. The others,
/// such as presence calls, need the outcome.
#[cold]
fn hold_turns(out: &mut Out) -> Box<[CommitWaiter]> {
    let mut held = Vec::new();
    for effect in Vec::from_iter(out.drain_effects()) {
        let Effect::Reply(mut turn, verdict @ Verdict::Failed(_)) = effect else {
            out.effect(effect);
            continue;
        };
        if turn.deadline.is_some() {
            let caller = CommitWaiter::new(turn.deadline, WaiterKind::Call(turn.take_reply(), Reply::empty()));
            out.effect(Effect::Reply(caller, verdict));
        }
        held.push(CommitWaiter { permit: TurnPermit::default(), ..turn });
    }
    held.into()
}

/// Gives those turns their verdict.
#[cold]
fn complete_turns(held: Box<[CommitWaiter]>, out: &mut Out) {
    let verdict = out.effects().iter().find_map(|effect| match effect {
        Effect::Recovery(recovery::Effect::Complete(Resolution::Stored)) => Some(Verdict::Confirmed),
        Effect::Recovery(recovery::Effect::Complete(Resolution::Undone)) => Some(Verdict::Aborted),
        _ => None,
    });
    let unknown = || Verdict::Failed(StorageError::Failed("the activation has ended".into()));
    for turn in held {
        out.effect(Effect::Reply(turn, verdict.clone().unwrap_or_else(unknown)));
    }
}
