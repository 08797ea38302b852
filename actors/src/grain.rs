//! Layer 7: the API for writing grains, and the runtime that executes them.
//!
//! A grain is a virtual actor: a message to a [`ClusterIdentity`] activates it on the member that owns the identity. An
//! activation handles one message at a time. It runs in a lightweight cell, which is *warm* while it has a task, and
//! *cold* otherwise. [`gristmill_core::placement::beginning`] has the phases of its start, and
//! [`gristmill_core::placement::deactivation`] those of its end. Only after that can the identity be activated again.
//!
//! The rest of a node accesses a cell only through its [`ActivationHandle`](crate::call::ActivationHandle).
//! [`Kind::actor`] hosts a ractor actor behind the same trait.
//!
//! # Where the features of an activation are
//! | feature | rules in `core/src/` | driver |
//! | --- | --- | --- |
//! | hooks | `placement/beginning.rs` | `grain/struct_grain/host/changes/hooks.rs` |
//! | typed timers | `timer.rs` | `grain/typed_timer.rs` |
//! | presence | `stream/liveness.rs` | `grain/stream/readers.rs` |
//! | singletons | `singleton.rs` | `system/placement/singletons.rs` |
//! | local kinds | `placement/activations/local.rs` | `grain/local.rs`; on other nodes, `request/redirect.rs` |
//! | memory budget | `placement/memory.rs` | `system/placement/budget.rs`, `grain/struct_grain/job/reclaim.rs` |
//! | recurring calls | `work/recurrence.rs`, `transaction/series.rs` | `runtime/calendar.rs`, for local times |

mod beginning;
mod cell;
mod deactivation;
pub(crate) mod durable;
#[doc(hidden)]
pub mod generated;
mod hosted;
pub(crate) mod intercept;
mod kind;
pub(crate) mod local;
mod message_types;
mod moving;
#[cfg(feature = "serde")]
mod own_call;
mod reminder;
pub(crate) mod service;
pub(crate) mod settings;
pub(crate) mod stream;
#[cfg(feature = "serde")]
pub(crate) mod struct_grain;
#[cfg(test)]
mod tests;
mod timer;
#[cfg(feature = "serde")]
mod typed_timer;

use std::fmt::Display;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::SystemTime;

use futures_util::FutureExt as _;
use gristmill_core::placement::beginning::Beginning;
use gristmill_core::placement::deactivation::Ending;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity};
use gristmill_storage::{Sql, SqlRow, StorageError};
use smol_str::SmolStr;
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::Instant;

use self::beginning::SharedBeginning;
pub use self::hosted::{Answer, HostedCall};
pub use self::kind::Kind;
pub use self::settings::OnPanic;
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::call::outcome::Outcome;
use crate::call::reserved::is_reserved_kind;
use crate::call::storage_error::read_error;
use crate::call::trace::{CallSpan, Relation, Side};
use crate::call::{Call, Ended, Envelope, GrainError, Reply, Running};
use crate::node::context::ClusterContext;
use crate::persistence::Driver;
use crate::runtime::boxed::BoxFuture;
use crate::runtime::clock::since_1970;
use crate::runtime::sync::lock;
use crate::runtime::tasks::panic_message;
use crate::telemetry::statistics::{Begun, KindSlot, Registration, RunningWork};
use crate::telemetry::unhandled::ErrorSource;
use crate::telemetry::warn_throttled;
pub use gristmill_core::placement::DeactivationReason;

/// A virtual actor: its state is private to one activation, and it handles one message at a time.
///
/// A grain that moves to another member is activated there after its previous activation has ended. After a partition
/// or a long stall, two activations may overlap; see `docs/semantics/activations.md`.
///
/// The hosting member calls, in this order: the kind's factory, [`on_activate`](Self::on_activate),
/// [`receive`](Self::receive) for each message, and [`on_deactivate`](Self::on_deactivate) if the grain is deactivated
/// gracefully. A panic in any of them is caught; see [`OnPanic`].
pub trait Grain: Send + 'static {
    /// Runs before the first message. An error or a panic fails the activation, and is reported to every waiting
    /// caller. If the error is [`Unavailable`](crate::ErrorCode) or `Aborted`, which includes a failure to load state,
    /// the callers retry first, as they do after an overload.
    fn on_activate(&mut self, context: &GrainContext) -> impl Future<Output = Result<(), GrainError>> + Send {
        let _ = context;
        async { Ok(()) }
    }

    /// Handles one message. The next message waits until the future completes. Do not block the thread, which is shared
    /// with other grains and the node itself: use [`spawn_blocking`](tokio::task::spawn_blocking).
    ///
    /// An `Err` is the grain's reply: the caller receives it as [`RequestError::Rejected`](crate::RequestError). The
    /// call is retried only if the error code is [`Unavailable`](crate::ErrorCode). A caller that stops waiting does
    /// not cancel a turn that has started.
    fn receive(
        &mut self,
        call: Call<'_>,
        context: &GrainContext,
    ) -> impl Future<Output = Result<Reply, GrainError>> + Send;

    /// Runs after the last message when the grain is deactivated gracefully. Tasks that it starts are not awaited. The
    /// next activation starts after it returns, and sees what it saved. Do not rely on it to save state: it does not
    /// run after a panic or a crash, or once the drain deadline of a shutdown has passed.
    fn on_deactivate(&mut self, reason: DeactivationReason, context: &GrainContext) -> impl Future<Output = ()> + Send {
        let _ = (reason, context);
        async {}
    }
}

/// A grain's identity and its access to the cluster. It lives as long as the activation.
#[derive(Debug)]
pub struct GrainContext {
    pub(crate) identity: Arc<ClusterIdentity>,
    pub(crate) activation: ActivationId,
    pub(crate) epoch: ActivationEpoch,
    pub(crate) cluster: ClusterContext,
    since: Instant,
    shared: Arc<Shared>,
    /// Runs the grain's transactions. Created on first use of a [`State`](crate::State) or a [`Turn`](crate::Turn).
    driver: OnceLock<Arc<Driver>>,
    counters: KindSlot,
}

/// What all contexts of an activation share.
#[derive(Debug, Default)]
struct Shared {
    beginning: SharedBeginning,
    background: Mutex<Background>,
}

/// The [spawned](GrainContext::spawn) tasks of an activation, and its part in a move.
#[derive(Debug, Default)]
struct Background {
    tasks: Option<Box<TaskSets>>,
    /// The streams that some of the tasks serve.
    streams: Option<Arc<stream::Streams>>,
    ended: bool,
    parcels: Option<Box<moving::Parcels>>,
}

#[derive(Debug, Default)]
struct TaskSets {
    spawned: JoinSet<()>,
    /// Unlike the spawned tasks, they let the grain become idle.
    #[cfg(feature = "serde")]
    timers: Option<typed_timer::Timers>,
}

impl GrainContext {
    pub(crate) fn new(
        identity: Arc<ClusterIdentity>,
        activation: ActivationId,
        epoch: ActivationEpoch,
        cluster: ClusterContext,
    ) -> Self {
        let telemetry = &cluster.original_node().telemetry;
        let is_counted = telemetry.metrics.is_on() && !is_reserved_kind(&identity.kind);
        Self {
            counters: if is_counted { telemetry.statistics.served.slot(&identity.kind) } else { KindSlot::NONE },
            identity,
            activation,
            epoch,
            cluster,
            since: Instant::now(),
            shared: Arc::default(),
            driver: OnceLock::new(),
        }
    }

    /// The identity (kind and name) of this grain.
    #[must_use]
    pub fn identity(&self) -> &ClusterIdentity {
        &self.identity
    }

    /// The id of this activation, which is unique on its member.
    #[must_use]
    pub const fn activation(&self) -> ActivationId {
        self.activation
    }

    /// A number that increases with each activation of this identity, on any member of the cluster.
    ///
    /// Use it as a fencing token for external databases; [`State`](crate::State) does not need it. After a partition or
    /// a long stall, an older activation may still be running and writing. Store the epoch with the data so that the
    /// database rejects such writes. It fits in a `BIGINT` column:
    ///
    /// ```sql
    /// -- In `on_activate`: load the state, and fence older activations. $1 is context.epoch().get().cast_signed().
    /// UPDATE accounts SET epoch = $1 WHERE id = $2 AND epoch <= $1 RETURNING balance;
    /// -- In `receive`: save the state. If no row changes, a later activation has loaded it: call `context.stop()`, and
    /// -- return `ErrorCode::Aborted`, so that the caller can retry.
    /// UPDATE accounts SET balance = $3 WHERE id = $2 AND epoch <= $1;
    /// ```
    ///
    /// See `docs/semantics/activations.md` for the guarantees after members have crashed.
    #[must_use]
    pub const fn epoch(&self) -> ActivationEpoch {
        self.epoch
    }

    /// The wall-clock time that scheduled calls and reminders use. Prefer it to [`SystemTime::now`]: in tests it
    /// follows Tokio's paused clock, and `TestCluster::jump` advances it.
    #[doc(alias("now", "wall clock"))]
    #[must_use]
    pub fn time_of_day(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + since_1970()
    }

    /// Returns a value of the [metadata](MetadataKey) of the call that is being handled. `None` if it is missing or has
    /// another type, and in a spawned task. A hosted actor uses [`Call::metadata`].
    #[must_use]
    pub fn metadata<T: MetadataValue>(&self, key: MetadataKey<T>) -> Option<T> {
        Running::metadata().get(key)
    }

    /// The cluster context, for calling other grains.
    ///
    /// Grains are not reentrant. A call that leads back to a grain that is waiting for it fails immediately with
    /// [`RequestError::CallCycle`](crate::RequestError). Two grains that call each other on behalf of different
    /// callers deadlock until shortly before the deadline. The error then names both. A cycle through `on_activate`
    /// only times out.
    #[must_use]
    pub const fn cluster(&self) -> &ClusterContext {
        &self.cluster
    }

    /// Spawns a background task that runs concurrently with the grain's turns. The task is cancelled on deactivation,
    /// before `on_deactivate`, and the grain is not idle while it runs. It cannot access the grain's state, but can
    /// send it messages:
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
    /// Calls from the task inherit no deadline, metadata or trace context. The returned handle can
    /// [abort](AbortHandle::abort) the task. A panic ends only the task. It is logged, and shown on the dashboard.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.spawn_boxed(Box::pin(work))
    }

    #[inline(never)]
    fn spawn_boxed(&self, work: BoxFuture<'static, ()>) -> AbortHandle {
        let cluster = self.cluster.clone();
        let identity = Arc::clone(&self.identity);
        let singleton = cluster.original_node().singletons.contains(&identity).then(|| Box::new(self.for_turn()));
        self.spawn_unboxed(async move {
            if let Err(panic) = AssertUnwindSafe(work).catch_unwind().await {
                cluster.original_node().telemetry.unhandled_panic(ErrorSource::Task, &identity, &*panic);
                if let Some(singleton) = singleton {
                    cluster.original_node().runtime.spawn(singleton.report_while_without_task());
                }
            }
        })
    }

    /// Nothing restarts the task of a singleton, so its panic stays a problem.
    async fn report_while_without_task(self) {
        let node = self.cluster.original_node();
        loop {
            tokio::time::sleep(node.config.timing.sweep).await;
            if lock(&self.shared.background).ended || node.departure.has_stopped_serving() || self.has_tasks() {
                return;
            }
            node.telemetry.statistics.unhandled.prolong(&self.identity.kind, "");
        }
    }

    fn spawn_unboxed(&self, work: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let mut background = lock(&self.shared.background);
        let runtime = &self.cluster.current_node().runtime;
        if background.ended {
            return runtime.spawn(async {}).abort_handle();
        }
        let tasks = &mut background.tasks.get_or_insert_default().spawned;
        while let Some(ended) = tasks.try_join_next() {
            self.report_task_end(ended);
        }
        tasks.spawn_on(Running::on_behalf_of(Some(Arc::clone(&self.identity)), work), runtime)
    }

    /// Runs a read-only SQL query on your own tables, in `on_activate` or in a method. It waits for the grain's pending
    /// commits, so it sees the statements that earlier turns have [executed](crate::Turn::execute), but not those of
    /// the current turn.
    ///
    /// # Errors
    /// [`StorageError::Statement`] if the statement is invalid or would modify data; otherwise see [`StorageError`].
    pub async fn query(&self, sql: Sql) -> Result<Vec<SqlRow>, StorageError> {
        self.driver().ok_or(StorageError::NoStorage)?.select(&sql).await.map_err(read_error)
    }

    /// Creates the context that a [`Turn`](crate::Turn) dereferences to.
    pub(crate) fn for_turn(&self) -> Self {
        Self {
            identity: Arc::clone(&self.identity),
            activation: self.activation,
            epoch: self.epoch,
            cluster: self.cluster.clone(),
            since: self.since,
            shared: Arc::clone(&self.shared),
            driver: self.driver.clone(),
            counters: self.counters,
        }
    }

    /// The span in which a message is handled.
    #[inline]
    fn span(&self, message: &Envelope) -> Option<Box<CallSpan>> {
        self.cluster.original_node().config.propagator.as_ref()?;
        let side = if message.origin.deadline.is_some() { Side::Server } else { Side::Consumer };
        let link = self.known_driver().and_then(|driver| driver.pipeline.turn(|turn| turn.trace_link.take())?);
        let relation = link.as_deref().map_or(Relation::ChildOf(message.origin.trace()), Relation::LinkedTo);
        self.cluster.span(side, &self.identity, &message.message, relation)
    }

    /// Marks the start of a call, for [`count_call`](Self::count_call).
    #[inline]
    fn begin_call(&self, now: Instant) -> Begun {
        self.cluster.original_node().telemetry.statistics.served.begin(now)
    }

    /// Counts a call that this grain has run.
    #[inline]
    fn count_call(&self, method: &SmolStr, begun: Begun, error: Option<&GrainError>) {
        self.cluster.original_node().telemetry.statistics.served.add(
            self.counters,
            &self.identity,
            method,
            begun,
            error,
        );
    }

    /// Lists a call, or a step of a job, as still running until the result is dropped.
    fn register_running(&self, method: &str, work: RunningWork<'_>, since: Instant) -> Option<Registration> {
        let running = &self.cluster.original_node().telemetry.statistics.running;
        self.counters.is_counted().then(|| running.register(&self.identity, method, work, since))
    }

    fn is_committing(&self) -> bool {
        self.known_driver().is_some_and(|driver| !driver.pipeline.is_settled())
    }

    /// Records an error of this grain in the telemetry and in the span.
    fn record_error(&self, method: &str, span: Option<&CallSpan>, outcome: Outcome, error: &dyn Display) {
        self.cluster.original_node().telemetry.failure(&self.identity, method, outcome, error);
        if let Some(span) = span {
            span.failed(outcome, error);
        }
    }

    /// Logs the message of a panic, which the caller does not receive.
    fn log_panic(&self, method: &str, panic: &str) {
        let identity = &self.identity;
        warn_throttled!(self.cluster.original_node(), %identity, message = method, panic, "a grain panicked");
    }

    /// Reports an error of this grain that no caller receives.
    fn report_unhandled(&self, source: ErrorSource, method: &str, error: &dyn Display) {
        self.cluster.original_node().telemetry.unhandled(source, &self.identity, method, error);
    }

    /// Reports the panic of a task that catches all panics except those of its destructors.
    fn report_task_end(&self, ended: Result<(), JoinError>) {
        if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
            self.report_unhandled(ErrorSource::Destructor, "", &panic_message(&*panic));
        }
    }

    /// Returns the driver, creating it on first use. `None` if the member has no storage backend.
    pub(crate) fn driver(&self) -> Option<&Arc<Driver>> {
        if let Some(driver) = self.driver.get() {
            return Some(driver);
        }
        let storage = self.cluster.storage()?;
        let cluster = self.cluster.clone();
        let grain = Arc::clone(&self.identity);
        Some(self.driver.get_or_init(|| Arc::new(Driver::new(storage, cluster, grain, (self.activation, self.epoch)))))
    }

    /// Returns the driver if the grain has used the storage backend.
    #[inline]
    pub(crate) fn known_driver(&self) -> Option<&Arc<Driver>> {
        self.driver.get()
    }

    /// Returns `true` if a spawned task is still running.
    pub(crate) fn has_tasks(&self) -> bool {
        lock(&self.shared.background).tasks.as_mut().is_some_and(|tasks| {
            while let Some(ended) = tasks.spawned.try_join_next() {
                self.report_task_end(ended);
            }
            !tasks.spawned.is_empty()
        })
    }

    /// Only struct grains have typed timers.
    #[cfg(not(feature = "serde"))]
    const fn has_timers(&self) -> bool {
        false
    }

    /// Like [`cancel_tasks`](Self::cancel_tasks), and prevents further spawns.
    pub(crate) async fn shut_down_tasks(&self) {
        lock(&self.shared.background).ended = true;
        self.cancel_tasks().await;
    }

    /// Cancels the spawned tasks and waits for them to finish.
    pub(crate) async fn cancel_tasks(&self) {
        self.interrupt_streams();
        let tasks = lock(&self.shared.background).tasks.take();
        if let Some(mut tasks) = tasks {
            #[cfg(feature = "serde")]
            if let Some(timers) = tasks.timers.take() {
                self.end_timers(timers);
            }
            tasks.spawned.abort_all();
            while let Some(ended) = tasks.spawned.join_next().await {
                self.report_task_end(ended);
            }
        }
    }

    /// Deactivates this grain after it has handled its queued messages. The next message activates it again.
    ///
    /// If this is called in `on_activate`, or in the `pre_start` of a hosted actor, the grain first handles the message
    /// that activated it. If that message has expired, the grain is deactivated within 10 s.
    ///
    /// In a change of a struct grain, it has no effect if the storage backend makes that change fail.
    pub fn stop(&self) {
        let is_due = self.beginning().update(Beginning::request_stop);
        if is_due && !self.known_driver().is_some_and(|driver| driver.defer_stop()) {
            self.cluster.deactivate(self.activation);
        }
    }

    /// Reports the end of the activation, with the parcel that it leaves.
    fn ended(&self, ended: Ended, ending: Ending) {
        let node = self.cluster.original_node();
        let Some(parts) = node.parts() else { return };
        match self.take_parcel(ending) {
            Some(parcel) => parts.directory.parked(node, ended, &self.identity, parcel),
            None => {
                if matches!(ended, Ended::Deactivated(..))
                    && !is_reserved_kind(&self.identity.kind)
                    && self.known_driver().is_some_and(|it| it.pipeline.has_record())
                {
                    node.telemetry.tally.count_stored(&self.identity);
                }
                parts.directory.ended(node, ended);
            }
        }
    }
}
