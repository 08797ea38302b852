//! Layer 7: grains: what users write, and what runs them.
//!
//! A grain is an actor that exists by name: a message to a [`ClusterIdentity`] finds it activated on the member that
//! owns the identity. An activation handles one message at a time. It runs in a light cell:
//!
//! ```text
//!   Activating ──► Warm ◄──► Cold          Warm: a task runs turns, or waits for messages
//!        │           │         │           Cold: no task, no queue memory; the next message makes it warm
//!        │           ▼         │
//!        │        Draining ◄───┘           Draining: refuses new messages, handles what is queued,
//!        │           │                               then runs `on_deactivate`
//!        └────────► Gone                   Gone: only now may the identity be activated again
//! ```
//!
//! The rest of a node knows a cell only by its [`ActivationHandle`](crate::call::ActivationHandle). [`Kind::actor`] hosts a ractor actor behind
//! the same handle.

mod cell;
pub(crate) mod durable;
#[doc(hidden)]
pub mod generated;
mod hosted;
mod kind;
mod schedule;
pub(crate) mod service;
mod settings;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::future::Future;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::SystemTime;

use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity};
use gristmill_storage::internal::since_1970;
use gristmill_storage::{Sql, SqlRow, StorageError};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

pub use self::hosted::{Answer, HostedCall};
pub use self::kind::Kind;
pub use self::settings::OnPanic;
use crate::call::outcome::Outcome;
use crate::call::storage_error::read_error;
use crate::call::trace::{CallSpan, Relation, Side};
use crate::call::{Call, Envelope, GrainError, Reply};
use crate::node::context::ClusterContext;
use crate::persistence::Driver;
use crate::runtime::sync::lock;
pub use gristmill_core::placement::DeactivationReason;

/// A virtual actor: its state is private to one activation, and it handles one message at a time.
///
/// A grain that moves to another member starts there when its former activation has ended. After a partition or a long
/// stall two activations may overlap; "Activations" in `docs/semantics.md` says when.
///
/// The node that activates it calls, in this order: the kind's factory, [`on_activate`](Self::on_activate), then
/// [`receive`](Self::receive) for each message, and [`on_deactivate`](Self::on_deactivate) at the end of a drained
/// instance. A panic in any of them is caught; see [`OnPanic`].
pub trait Grain: Send + 'static {
    /// Runs before the first message. An error, or a panic, fails the activation and is told to every waiting caller.
    /// After [`Unavailable`](crate::ErrorCode) or `Aborted`, which includes state that could not be loaded, the callers
    /// first try again, as after an overload.
    fn on_activate(&mut self, context: &GrainContext) -> impl Future<Output = Result<(), GrainError>> + Send {
        let _ = context;
        async { Ok(()) }
    }

    /// Handles one message. The next one waits until the future is done. Do not block the thread, which other grains
    /// and the node itself need: use [`spawn_blocking`](tokio::task::spawn_blocking).
    ///
    /// An `Err` is the grain's own answer: the caller gets it as [`RequestError::Rejected`](crate::RequestError). The
    /// call is retried only if its code is [`Unavailable`](crate::ErrorCode). A caller that gives up does not cancel a
    /// turn that has begun.
    fn receive(
        &mut self,
        call: Call<'_>,
        context: &GrainContext,
    ) -> impl Future<Output = Result<Reply, GrainError>> + Send;

    /// Runs when the activation ends in an orderly way, after the last message. Nothing waits for what it starts.
    /// The next activation begins when it has returned, and finds what it has saved. Do not save state only here: it
    /// does not run after a panic or a crash, nor when the drain deadline of a shutdown has passed.
    fn on_deactivate(&mut self, reason: DeactivationReason, context: &GrainContext) -> impl Future<Output = ()> + Send {
        let _ = (reason, context);
        async {}
    }
}

/// What a grain knows about itself and its surroundings. Lives as long as the activation.
#[derive(Debug)]
pub struct GrainContext {
    pub(crate) identity: Arc<ClusterIdentity>,
    pub(crate) activation: ActivationId,
    pub(crate) epoch: ActivationEpoch,
    pub(crate) cluster: ClusterContext,
    since: Instant,
    background: Arc<Mutex<Background>>,
    /// Runs its transactions, once it has a [`State`](crate::State) or a [`Turn`](crate::Turn).
    driver: OnceLock<Arc<Driver>>,
    /// [`ACTIVATES`], [`STOPS`] or [`ACTIVE`].
    begin: AtomicU8,
}

/// It has not activated yet.
const ACTIVATES: u8 = 0;
/// It was told to stop before it had activated, and handles one message before it does.
const STOPS: u8 = 1;
/// It stops as soon as it is told to.
const ACTIVE: u8 = 2;

/// What a grain has [spawned](GrainContext::spawn).
#[derive(Debug, Default)]
struct Background {
    tasks: Option<Box<JoinSet<()>>>,
    ended: bool,
}

impl GrainContext {
    pub(crate) fn new(
        identity: Arc<ClusterIdentity>,
        activation: ActivationId,
        epoch: ActivationEpoch,
        cluster: ClusterContext,
    ) -> Self {
        Self {
            identity,
            activation,
            epoch,
            cluster,
            since: Instant::now(),
            background: Arc::default(),
            driver: OnceLock::new(),
            begin: AtomicU8::new(ACTIVATES),
        }
    }

    /// The name by which this grain is called.
    #[must_use]
    pub fn identity(&self) -> &ClusterIdentity {
        &self.identity
    }

    /// The activation on this member; another one has another id.
    #[must_use]
    pub const fn activation(&self) -> ActivationId {
        self.activation
    }

    /// A number that grows with each activation of this identity, whichever member of the cluster runs it.
    ///
    /// It is a fencing token for databases of your own; [`State`](crate::State) does not need it. After a partition or
    /// a long stall, an older activation may still run and write. Keep the epoch beside the data, so that the database
    /// refuses that. It fits a `BIGINT` column:
    ///
    /// ```sql
    /// -- In `on_activate`: load the state, and shut out older activations. $1 is context.epoch().get().cast_signed().
    /// UPDATE accounts SET epoch = $1 WHERE id = $2 AND epoch <= $1 RETURNING balance;
    /// -- In `receive`: save the state. If no row changes, a later activation has loaded it: call `context.stop()`, and
    /// -- return `ErrorCode::Aborted`, so that the caller can try again.
    /// UPDATE accounts SET balance = $3 WHERE id = $2 AND epoch <= $1;
    /// ```
    ///
    /// "Activations" in `docs/semantics.md` says how exact this is when members have crashed.
    #[must_use]
    pub const fn epoch(&self) -> ActivationEpoch {
        self.epoch
    }

    /// The time of day, by which reminders and calls for later come. Use it instead of [`SystemTime::now`]: in a test
    /// it follows tokio's paused time, and `TestCluster::jump` moves it ahead.
    #[must_use]
    pub fn time_of_day(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + since_1970()
    }

    /// The cluster, to call other grains with.
    ///
    /// A grain handles one message at a time. So a call that leads back to a grain that waits for it fails at once,
    /// with [`RequestError::CallCycle`](crate::RequestError). Not noticed are two grains that call each other for
    /// different callers, and a way back through `on_activate`: they block each other until the deadline.
    #[must_use]
    pub const fn cluster(&self) -> &ClusterContext {
        &self.cluster
    }

    /// Runs work beside the messages of this grain, and cancels it when the activation ends, before `on_deactivate`.
    /// The activation is not idle meanwhile. The work cannot touch the state of the grain, but can send it messages:
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use gristmill::{GrainContext, GrainError};
    ///
    /// #[gristmill::grain]
    /// trait Auction {
    ///     async fn open(&mut self, context: &GrainContext) -> Result<(), GrainError>;
    ///     #[call(one_way)]
    ///     async fn close(&mut self);
    /// }
    ///
    /// struct Lot {
    ///     is_open: bool,
    /// }
    ///
    /// impl Auction for Lot {
    ///     async fn open(&mut self, context: &GrainContext) -> Result<(), GrainError> {
    ///         self.is_open = true;
    ///         let this = AuctionClient::new(context.cluster(), &context.identity().identity);
    ///         context.spawn(async move {
    ///             tokio::time::sleep(Duration::from_secs(30)).await;
    ///             drop(this.close().await); // fails if the mailbox stays full, or this node shuts down
    ///         });
    ///         Ok(())
    ///     }
    ///
    ///     async fn close(&mut self) {
    ///         self.is_open = false;
    ///     }
    /// }
    /// ```
    ///
    /// Calls from the work inherit nothing. The handle can [abort](AbortHandle::abort) it.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let (mut background, runtime) = (lock(&self.background), &self.cluster.node().runtime);
        if background.ended {
            return runtime.spawn(async {}).abort_handle();
        }
        let tasks = background.tasks.get_or_insert_default();
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(work, runtime)
    }

    /// Reads your own tables, in `on_activate` or in a method. It waits for the commits of this grain that are under
    /// way, so it sees what earlier turns have [executed](crate::Turn::execute), but nothing of the running one.
    ///
    /// # Errors
    /// [`StorageError::Statement`] if it is wrong or would change something; else see [`StorageError`].
    pub async fn query(&self, sql: Sql) -> Result<Vec<SqlRow>, StorageError> {
        self.driver().ok_or(StorageError::NoStorage)?.select(&sql).await.map_err(read_error)
    }

    /// The context of one turn, which has begun.
    pub(crate) fn for_turn(&self) -> Self {
        Self {
            identity: Arc::clone(&self.identity),
            activation: self.activation,
            epoch: self.epoch,
            cluster: self.cluster.clone(),
            since: self.since,
            background: Arc::clone(&self.background),
            driver: self.driver.clone(),
            begin: AtomicU8::new(ACTIVE),
        }
    }

    /// The span in which a message is handled.
    #[inline]
    fn span(&self, message: &Envelope) -> Option<Box<CallSpan>> {
        self.cluster.instance().config.propagator.as_ref()?;
        let side = if message.origin.deadline.is_some() { Side::Server } else { Side::Consumer };
        let link = self.known_driver().and_then(|driver| driver.turn(|turn| turn.trace_link.take())?);
        let relation = link.as_deref().map_or(Relation::ChildOf(message.origin.trace()), Relation::LinkedTo);
        self.cluster.span(side, &self.identity, &message.message, relation)
    }

    /// Writes down an error of this grain, for operators.
    fn failed(&self, method: &str, span: Option<&CallSpan>, outcome: Outcome, error: &dyn Display) {
        self.cluster.instance().telemetry.failure(&self.identity, method, outcome, error);
        span.inspect(|span| span.failed(outcome, error));
    }

    /// None if the member has no storage.
    pub(crate) fn driver(&self) -> Option<&Arc<Driver>> {
        if let Some(driver) = self.driver.get() {
            return Some(driver);
        }
        let storage = self.cluster.storage()?;
        let (cluster, grain) = (self.cluster.clone(), Arc::clone(&self.identity));
        Some(self.driver.get_or_init(|| Arc::new(Driver::new(storage, cluster, grain, (self.activation, self.epoch)))))
    }

    /// None as long as it has not used the storage.
    #[inline]
    pub(crate) fn known_driver(&self) -> Option<&Arc<Driver>> {
        self.driver.get()
    }

    /// Whether something that was spawned has not ended.
    pub(crate) fn works(&self) -> bool {
        lock(&self.background).tasks.as_mut().is_some_and(|tasks| {
            while tasks.try_join_next().is_some() {}
            !tasks.is_empty()
        })
    }

    /// As [`cancel_work`](Self::cancel_work), and from now on nothing is spawned.
    pub(crate) async fn end_work(&self) {
        lock(&self.background).ended = true;
        self.cancel_work().await;
    }

    /// Cancels what was spawned, and waits until it has ended.
    pub(crate) async fn cancel_work(&self) {
        let tasks = lock(&self.background).tasks.take();
        if let Some(mut tasks) = tasks {
            tasks.shutdown().await;
        }
    }

    /// Ends this activation once it has handled what is queued. The next message to the identity activates it anew.
    ///
    /// In `on_activate`, or in the `pre_start` of an actor, it first handles the message that has activated it. If that
    /// has expired, it ends within 10 s.
    pub fn stop(&self) {
        // Otherwise that message would go to the next activation, which stops, too, and so on.
        if self.change(ACTIVATES, STOPS) == ACTIVE {
            self.cluster.deactivate(self.activation);
        }
    }

    /// It can handle messages.
    pub(crate) fn activated(&self) {
        self.change(ACTIVATES, ACTIVE);
        self.cluster.activated(self.activation);
    }

    /// It has handled its first message, or none has come for a while. That of another member comes only after the
    /// activation.
    pub(crate) fn has_begun(&self) {
        if self.begin.load(Ordering::Relaxed) == STOPS && self.change(STOPS, ACTIVE) == STOPS {
            self.cluster.deactivate(self.activation);
        }
    }

    /// Returns what it was.
    fn change(&self, from: u8, to: u8) -> u8 {
        self.begin.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).unwrap_or_else(|other| other)
    }
}
