//! Whole turns: what they change is stored in one commit, before the caller or another grain learns of it.
//!
//! A whole turn is one method that takes a [`Turn`](crate::Turn), or any method that a stored call or a call with a key
//! begins. It collects its changes in [`Commits`], which belongs to one activation. The next turn begins at once, on
//! the changed state; its answer, and the calls that it makes, wait until everything before it is stored. If a commit
//! fails, the activation ends, and with it what has run on top of the commit.
//!
//! Only a turn with SQL holds up the next one. The database may refuse it, and no other caller is to fail for that.
//!
//! A stored call is a row in the queue of its target. The commit that handles it removes the row, so that it changes
//! the storage once, however often it is tried:
//!
//! ```text
//!  turn of alice ──commit──► state of alice, row in bob's queue ──wake──► bob reads his queue, and handles the call
//!                                                                          └─commit─► state of bob, the row is gone
//! ```
//!
//! If the wake is lost, or bob's member ends, the [watchers](crate::watcher) find the row within about a second.

#[cfg(test)]
mod golden;
mod keyed;
mod pipeline;
mod queue;
mod reading;
mod refused;
pub(crate) mod rows;
mod whole;

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::mem::take;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures_util::FutureExt as _;
use gristmill_messages::{ActivationId, ClusterIdentity, Payload};
use prost::Message;
use smol_str::SmolStr;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard as AsyncMutexGuard, oneshot, watch};
use tokio::time::Instant;

use self::keyed::Copies;
pub(crate) use self::keyed::StoredAnswer;
pub(crate) use self::pipeline::{Changes, NewData};
use self::pipeline::{Pipeline, Settled};
use self::queue::Queue;
pub(crate) use self::queue::{Due, DueCall};
pub use self::refused::RefusedCall;
pub(crate) use self::rows::StoredCall;
use self::whole::Cause;
pub(crate) use self::whole::{Outgoing, Whole};
use crate::ClusterContext;
use crate::call::{
    Deadline, Earlier, Envelope, ErrorCode, GrainError, KEYED, Origin, Reply, ReplyTo, Running, TICKET, WAKE,
};
use crate::record::Outcome;
use crate::request::GrainRef;
use crate::storage::{Commit, GrainStorage, Order, Sql, StorageError, version};
use crate::sync::lock;

/// As the documents have them, apart from that of a message.
#[cfg(test)]
pub(crate) const BOUNDS: [usize; 6] =
    [whole::CHANGES, pipeline::TURNS, pipeline::BYTES, whole::CALLS, keyed::KEY, queue::TOGETHER];

/// What one activation has not stored yet.
pub(crate) struct Commits {
    storage: Arc<dyn GrainStorage>,
    cluster: ClusterContext,
    grain: Arc<ClusterIdentity>,
    activation: ActivationId,
    inner: Mutex<Inner>,
    /// Held while the state is written, from the moment at which its version is read.
    writes: AsyncMutex<()>,
    /// No turn may begin any more: what the grain has in memory is not what will be stored.
    is_over: AtomicBool,
}

#[derive(Default)]
struct Inner {
    pipeline: Pipeline<Waiting>,
    /// Tells whether all turns that have ended are stored. None: they are.
    earlier: Option<watch::Sender<Earlier>>,
    /// The whole turn that runs.
    turn: Option<Box<Whole>>,
    /// The running turn is not whole, and has saved the state itself.
    has_saved: bool,
    /// The grain has loaded its [`State`](crate::State).
    has_state: bool,
    /// The grain has opened [`Rows`](crate::Rows).
    has_collections: bool,
    /// The database has refused the SQL of the last turn.
    is_refused: bool,
    /// Calls that have a [`TICKET`] in the mailbox, in their order.
    ready: VecDeque<(Cause, Envelope)>,
    copies: Copies,
    queue: Queue,
    /// Why a commit has failed.
    error: Option<Box<GrainError>>,
}

/// A caller that waits until its turn is stored.
struct Waiting {
    caller: ReplyTo,
    answer: Result<Reply, GrainError>,
    deadline: Option<Instant>,
    /// Of a call with a key, whose copies get the answer, too.
    key: Option<Bytes>,
    /// What has begun the turn, to store another outcome if its SQL is refused.
    cause: Option<Box<Cause>>,
    /// Of changes without a method: dropped when it is known whether they are stored.
    handled: Option<oneshot::Sender<()>>,
}

impl Commits {
    pub(crate) fn new(
        storage: Arc<dyn GrainStorage>,
        cluster: ClusterContext,
        grain: Arc<ClusterIdentity>,
        activation: ActivationId,
    ) -> Self {
        let (inner, writes, is_over) = (Mutex::default(), AsyncMutex::default(), AtomicBool::new(false));
        Self { storage, cluster, grain, activation, inner, writes, is_over }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }

    pub(crate) fn storage(&self) -> &dyn GrainStorage {
        &*self.storage
    }

    pub(crate) fn grain(&self) -> &ClusterIdentity {
        &self.grain
    }

    /// Begins a whole turn, or finds the one that runs.
    pub(crate) fn begin_turn(&self) {
        self.lock().turn.get_or_insert_default();
    }

    /// Changes the whole turn that runs. None if there is none.
    pub(crate) fn turn<T>(&self, change: impl FnOnce(&mut Whole) -> T) -> Option<T> {
        self.lock().turn.as_deref_mut().map(change)
    }

    /// Lets a turn that is not whole write the state itself, after all that ended before. Nothing else is written as
    /// long as it has the guard.
    pub(crate) async fn write(&self) -> AsyncMutexGuard<'_, ()> {
        self.settled().await;
        self.writes.lock().await
    }

    /// The version of the stored state.
    pub(crate) fn version(&self) -> Option<u64> {
        self.known_version().flatten()
    }

    /// None as long as the grain has read nothing.
    pub(crate) fn known_version(&self) -> Option<Option<u64>> {
        self.lock().pipeline.known_version()
    }

    /// The grain has loaded its state.
    pub(crate) fn loaded(&self, version: Option<u64>) {
        let mut inner = self.lock();
        inner.pipeline.set_version(version);
        inner.has_state = true;
    }

    /// The running turn has written the state itself.
    pub(crate) fn saved(&self, version: Option<u64>) {
        let mut inner = self.lock();
        inner.pipeline.set_version(version);
        inner.has_saved = true;
    }

    pub(crate) fn has_state(&self) -> bool {
        self.lock().has_state
    }

    /// Whether the running turn has statements.
    pub(crate) fn has_sql(&self) -> bool {
        self.turn(|turn| turn.has_sql()).unwrap_or(false)
    }

    /// Whether no turn may begin any more.
    #[inline]
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// Waits while too much waits for a commit. Returns what has to be stored before others hear of a turn that begins
    /// now, if anything is left.
    pub(crate) async fn earlier(&self) -> Option<watch::Receiver<Earlier>> {
        let (earlier, is_full) = {
            let inner = self.lock();
            (inner.earlier.as_ref()?.subscribe(), inner.pipeline.is_full())
        };
        if is_full {
            self.settled().await;
        }
        Some(earlier)
    }

    /// Waits until all turns that have ended are stored, or never will be.
    pub(crate) async fn settled(&self) {
        let earlier = self.lock().earlier.as_ref().map(watch::Sender::subscribe);
        if let Some(mut earlier) = earlier {
            // The sender is dropped after it has told.
            drop(earlier.wait_for(|earlier| *earlier != Earlier::Waits).await);
        }
    }

    /// Waits as [`settled`](Self::settled) does. Nothing is stored after that: the next activation may begin.
    pub(crate) async fn end(&self) {
        {
            // Under the lock, or `store` may add something that is not waited for.
            let _inner = self.lock();
            self.is_over.store(true, Ordering::Release);
        }
        self.settled().await;
    }

    /// Takes a message of the library, which has this caller. Returns the call that has its turn now, if there is one.
    pub(crate) fn take_in(self: &Arc<Self>, message: &Envelope, caller: ReplyTo) -> Option<Envelope> {
        match &*message.message {
            TICKET => return self.next_call(),
            WAKE => self.look(message.data.decode::<Due>().unwrap_or_default()),
            KEYED => self.look_up(message, caller),
            other => {
                let problem = format!("this member does not know the call `{other}`: it may be an older version");
                caller.answer(Err(GrainError::new(ErrorCode::Unimplemented, problem)));
            }
        }
        None
    }

    /// Gives a call its turn, after what is in the mailbox. False if the activation ends.
    fn line_up(&self, cause: Cause, call: Envelope) -> bool {
        let ticket = Envelope {
            message: SmolStr::new_static(TICKET),
            data: Payload::default(),
            origin: Origin::default(),
            reply: ReplyTo::default(),
        };
        self.lock().ready.push_back((cause, call));
        let door = self.cluster.door(self.activation).filter(|_| !self.is_over());
        // If it is refused, the call is dropped when the activation ends.
        door.is_some_and(|door| door.deliver_late(ticket).is_ok())
    }

    fn next_call(&self) -> Option<Envelope> {
        let mut inner = self.lock();
        let (cause, call) = inner.ready.pop_front()?;
        let is_void = match &cause {
            Cause::Stored { rows, .. } => inner.queue.is_void(rows),
            Cause::Keyed { row, .. } => inner.copies.is_given_up(row, &call),
        };
        if is_void {
            drop(inner);
            // Tells the caller that it did not run.
            drop((cause, call));
            return None;
        }
        inner.turn = Some(Box::new(Whole::new(Some(cause))));
        Some(call)
    }

    /// Ends the running turn. The answer leaves when this turn and all before it are stored. Returns whether it waits.
    pub(crate) fn end_turn(
        self: &Arc<Self>,
        caller: ReplyTo,
        deadline: Option<Deadline>,
        answer: Result<Reply, GrainError>,
    ) -> bool {
        let mut inner = self.lock();
        let deadline = deadline.map(|deadline| deadline.end);
        let mut waiting = Waiting { caller, answer, deadline, key: None, cause: None, handled: None };
        let has_saved = take(&mut inner.has_saved);
        let Some(turn) = inner.turn.take() else {
            if has_saved {
                // What was before it is stored, too.
                drop(inner);
                waiting.end(Vec::new(), None);
                return false;
            }
            return self.add(inner, Changes::default(), waiting);
        };
        if turn.is_undone(&waiting.answer) {
            // What it has changed in memory ends with the activation.
            self.is_over.store(true, Ordering::Release);
        }
        let changes = turn.end(&self.grain, &self.cluster.life().metrics, &mut inner.queue, &mut waiting);
        self.add(inner, changes, waiting)
    }

    /// Stores changes that belong to no method, after all turns that have ended. False if they are not stored.
    async fn store(self: &Arc<Self>, changes: Changes) -> bool {
        let (handled, known) = oneshot::channel();
        let (caller, answer) = (ReplyTo::default(), Reply::empty());
        let waiting = Waiting { caller, answer, deadline: None, key: None, cause: None, handled: Some(handled) };
        {
            let inner = self.lock();
            // A turn that has just ended may have cancelled the call that this is about.
            if !self.is_over() && !inner.queue.is_void(&changes.rows) {
                self.add(inner, changes, waiting);
            }
        }
        // Nothing is ever sent: it ends when the commit has ended.
        drop(known.await);
        !self.is_over()
    }

    /// Returns whether it waits.
    fn add(self: &Arc<Self>, mut inner: MutexGuard<'_, Inner>, changes: Changes, waiting: Waiting) -> bool {
        let error = inner.error.as_deref().cloned();
        let waits_not = if error.is_some() { Some(waiting) } else { inner.pipeline.end_turn(changes, waiting) };
        if let Some(waiting) = waits_not {
            let copies = inner.copies.take(&waiting.key);
            drop(inner);
            waiting.end(copies, error);
            return false;
        }
        if inner.earlier.is_none() {
            inner.earlier = Some(watch::Sender::new(Earlier::Waits));
            self.cluster.life().runtime.spawn(Arc::clone(self).commit());
        }
        true
    }

    /// Stores what has ended, one commit after the other, until nothing is left.
    async fn commit(self: Arc<Self>) {
        loop {
            let alone = self.writes.lock().await;
            let commit = {
                let mut inner = self.lock();
                let Some(commit) = inner.pipeline.next_commit(&self.grain, version()) else {
                    if let Some(earlier) = inner.earlier.take() {
                        earlier.send_replace(Earlier::Stored);
                    }
                    return;
                };
                commit
            };
            let stored = self.send(&commit).await;
            let mut inner = self.lock();
            let (Settled { waiting, wakes }, error) = match stored {
                Ok(()) => (inner.pipeline.stored(), None),
                Err(refusal @ (StorageError::Constraint { .. } | StorageError::Statement(_)))
                    if !commit.sql.is_empty() =>
                {
                    self.refused(inner, &commit, refusal.into());
                    continue;
                }
                Err(error) => (inner.pipeline.failed(), Some(GrainError::from(error.after_activation()))),
            };
            let copies: Vec<_> = waiting.iter().map(|waiting| inner.copies.take(&waiting.key)).collect();
            if let Some(error) = &error {
                self.is_over.store(true, Ordering::Release);
                inner.error = Some(Box::new(error.clone()));
                if let Some(earlier) = &inner.earlier {
                    earlier.send_replace(Earlier::Void);
                }
            }
            drop((inner, alone));
            if let Some(error) = &error {
                tracing::warn!(identity = %self.grain, %error, "a grain starts anew, since its changes were not stored");
                self.cluster.life().records.failures.add(&self.grain, "", Outcome::Failed, error);
                self.cluster.deactivate(self.activation);
            }
            waiting.into_iter().zip(copies).for_each(|(waiting, copies)| waiting.end(copies, error.clone()));
            wakes.into_iter().for_each(|grain| self.wake(grain));
            if error.is_some() {
                return;
            }
        }
    }

    /// Ends a turn whose SQL the database has refused, as if its method had returned this error.
    fn refused(self: &Arc<Self>, mut inner: MutexGuard<'_, Inner>, commit: &Commit, refusal: GrainError) {
        if !refusal.is_final() {
            let statements: Vec<_> = commit.sql.iter().take(10).map(Sql::text).collect();
            tracing::warn!(identity = %self.grain, error = %refusal, ?statements, "a turn was not stored");
        }
        self.cluster.life().records.failures.add(&self.grain, "", Outcome::of(&refusal), &refusal);
        inner.is_refused = true;
        // No turn has begun after it: the others have only waited for its end.
        let Some(mut waiting) = inner.pipeline.refused(commit).into_iter().next() else { return };
        waiting.answer = Err(refusal);
        let turn = Whole::new(waiting.cause.take().map(|cause| *cause));
        let changes = turn.end(&self.grain, &self.cluster.life().metrics, &mut inner.queue, &mut waiting);
        self.add(inner, changes, waiting);
    }

    /// Whether the SQL of the last turn was refused, so that the grain has to be made anew. It may then load again.
    pub(crate) fn take_refusal(&self) -> bool {
        let mut inner = self.lock();
        inner.has_state &= !inner.is_refused;
        take(&mut inner.is_refused)
    }

    /// Sends a commit to the storage, which has as much time as the callers that wait for it.
    async fn send(&self, commit: &Commit) -> Result<(), StorageError> {
        // Stored calls have none, and those who wait for a shorter time are told.
        let later = |one: Option<Instant>, other: Option<Instant>| one.zip(other).map(|(one, other)| one.max(other));
        let end = self.lock().pipeline.under_way().map(|waiting| waiting.deadline).reduce(later).flatten();
        let deadline = end.map(|end| Deadline { begin: end, end });
        let (grain, member, origin) = (Arc::clone(&self.grain), self.cluster.id(), Origin { deadline, context: None });
        let mut running = Some(Box::new(Running {
            grain,
            member,
            origin,
            activates: false,
            earlier: None,
            span: None,
            panic: String::new(),
        }));
        let mut stored = pin!(caught(self.storage.commit(commit)));
        poll_fn(|cx| Running::run(&mut running, || stored.as_mut().poll(cx))).await
    }

    /// Takes the callers of this node out whose deadline has passed, and returns the next deadline.
    pub(crate) fn expire(&self, now: Instant, expired: &mut Vec<ReplyTo>) -> Option<Instant> {
        let (mut inner, mut next) = (self.lock(), None);
        for waiting in inner.pipeline.waiting() {
            match waiting.deadline.filter(|_| waiting.caller.is_local()) {
                Some(deadline) if deadline <= now => expired.push(waiting.caller.take()),
                deadline => next = next.into_iter().chain(deadline).min(),
            }
        }
        next
    }

    /// Has a grain look for its stored calls.
    fn wake(self: &Arc<Self>, grain: ClusterIdentity) {
        if grain == *self.grain {
            return self.look(Due::default());
        }
        let cluster = self.cluster.clone();
        self.cluster.life().runtime.spawn(async move { wake(cluster, grain, &Due::default()).await });
    }

    /// The activation has ended: tells those whose turn has not come to its end, or waits for the storage. Their
    /// deadlines are not looked at any more. Stored calls stay where they are.
    pub(crate) fn close(&self) {
        self.is_over.store(true, Ordering::Release);
        let left = {
            let mut inner = self.lock();
            let unsaved: Vec<_> = inner.pipeline.waiting().map(|waiting| waiting.caller.take()).collect();
            (take(&mut inner.ready), take(&mut inner.copies), inner.turn.take(), unsaved)
        };
        drop(left);
    }
}

/// Has a grain look for its stored calls, wherever it is. If that fails, a watcher finds them.
pub(crate) async fn wake(cluster: ClusterContext, grain: ClusterIdentity, due: &Due) {
    drop(GrainRef::for_one_call(cluster, grain).notify_encoded(WAKE, due.encode_to_vec().into()).await);
}

/// [`GrainStorage::scan`], also of a storage that panics.
pub(crate) async fn scan(
    storage: &dyn GrainStorage,
    keys: Range<Bytes>,
    limit: usize,
) -> Result<Vec<(Bytes, Bytes)>, StorageError> {
    caught(storage.scan(&keys.start..&keys.end, Order::Ascending, limit)).await
}

async fn caught<T>(asked: impl Future<Output = Result<T, StorageError>>) -> Result<T, StorageError> {
    let answer = AssertUnwindSafe(asked).catch_unwind().await;
    answer.unwrap_or_else(|_| Err(StorageError::Failed("the storage panicked".into())))
}

impl Waiting {
    /// Answers the caller, and the copies of its call.
    fn end(self, copies: Vec<ReplyTo>, error: Option<GrainError>) {
        let answer = error.map_or(self.answer, Err);
        copies.into_iter().for_each(|caller| caller.answer(answer.clone()));
        self.caller.answer(answer);
        drop((self.cause, self.handled));
    }
}

impl std::fmt::Debug for Commits {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Commits").field("grain", &self.grain).finish_non_exhaustive()
    }
}
