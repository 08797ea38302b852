//! The contexts of a struct grain's methods: [`View`], and the additional methods of its [`Turn`].

use std::any::Any;
use std::fmt;
use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::stream::unfold;
use futures_util::{Stream, StreamExt as _};
use gristmill_core::transaction::job::QueueId;
use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Sql, SqlRow};
use tokio::time::{Instant, sleep_until};

use super::codec::AnyState;
use super::definition::{GrainState, View};
use super::limit::{HasQueues, JobCount};
use super::state::Current;
use crate::call::call_error::CallError;
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::call::storage_error::changed_nothing;
use crate::call::{Running, json};
use crate::grain::durable::turn::{Named, Turn};
use crate::grain::intercept::IncomingCall;
use crate::grain::struct_grain::queue_name::QueueName;
use crate::node::context::ClusterContext;
use crate::persistence::Driver;
use crate::request::GrainClient;
use crate::runtime::erased::{downcast, wrong_type};

/// How often a waiting method checks whether its caller has gone. A remote cancellation wakes no task.
const CANCELLATION_INTERVAL: Duration = Duration::from_millis(50);

impl<G: GrainState> View<G> {
    /// The name of this grain within its kind.
    #[must_use]
    pub fn name(&self) -> &G::Name {
        self.0.name()
    }

    /// Returns a client for this grain.
    #[must_use]
    pub fn me(&self) -> G::Client {
        self.0.me()
    }

    /// The current time. See [`Turn::now`].
    #[must_use]
    pub fn now(&self) -> SystemTime {
        self.0.now()
    }

    /// Like [`Turn::job_count`]. The numbers may be newer than the state, and may not be stored yet.
    #[must_use]
    pub fn job_count(&self) -> JobCount {
        self.0.job_count()
    }

    /// The same for one queue.
    #[must_use]
    pub fn job_count_in<Q>(&self, queue: impl QueueName<Q>) -> JobCount
    where
        G: HasQueues<Q>,
    {
        self.0.job_count_in(queue)
    }

    /// Returns a stream of the grain's state: first the current one, and then each later one once it is committed or
    /// written behind. A reader that is slow skips to the newest. A change that leaves the state equal yields it too.
    ///
    /// The stream never ends, but a method's stream is interrupted when the activation ends. Fields with
    /// `#[serde(skip)]` need no commit of their own, and are lost with the activation.
    #[doc(alias("watch", "subscribe"))]
    pub fn changes(&self) -> impl Stream<Item = Arc<G>> + Send + Unpin + use<G> {
        states(&self.0.scope.driver).map(|state| {
            let Ok(state) = state.downcast() else { wrong_type() };
            state
        })
    }

    /// Runs a read-only SQL query on your own tables.
    ///
    /// # Errors
    /// The statement is invalid or would modify data, or the storage backend has failed.
    pub async fn query(&self, sql: Sql) -> Result<Vec<SqlRow>, CallError> {
        Ok(self.0.scope.driver.backend.query(&sql, true).await.map_err(changed_nothing)?)
    }
}

impl<G> View<G> {
    /// The identity (kind and name) of this grain.
    #[must_use]
    pub fn identity(&self) -> &ClusterIdentity {
        self.0.identity()
    }

    /// The cluster context, for queries and untyped calls.
    #[must_use]
    pub fn cluster(&self) -> &ClusterContext {
        self.0.cluster()
    }

    /// Returns a value of the [metadata](MetadataKey) of the call. `None` if it is missing or has another type.
    #[must_use]
    pub fn metadata<T: MetadataValue>(&self, key: MetadataKey<T>) -> Option<T> {
        self.0.metadata(key)
    }
}

impl IncomingCall<'_> {
    /// The typed name of the called grain. `None` if that is not a `G`, or the name is not valid for it.
    #[must_use]
    pub fn name<G: GrainState>(&self) -> Option<G::Name> {
        json::name_from_text(&self.identity().identity).filter(|_| self.identity().kind == G::Client::KIND)
    }
}

impl<G> fmt::Debug for View<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("identity", self.identity()).finish_non_exhaustive()
    }
}

impl<G: GrainState> Turn<G> {
    /// The numbers of this grain's queued and open jobs, without what this turn sends or cancels.
    #[doc(alias("backlog", "queue length"))]
    #[must_use]
    pub fn job_count(&self) -> JobCount {
        count_jobs(&self.scope.driver, QueueId::GRAIN)
    }

    /// The same for one [queue](crate::durable::JobCall::queue).
    #[must_use]
    pub fn job_count_in<Q>(&self, queue: impl QueueName<Q>) -> JobCount
    where
        G: HasQueues<Q>,
    {
        count_jobs(&self.scope.driver, QueueId::of(Some(&queue.__text().text)))
    }

    /// Returns a client for this grain, to send it a durable call.
    /// Awaiting one of its changes would deadlock, and fails with a [call cycle](crate::RequestError::CallCycle).
    #[must_use]
    pub fn me(&self) -> G::Client {
        G::Client::from_grain(self.cluster().grain(self.identity().clone()).own())
    }

    /// The current time, by the clock of scheduled calls. Prefer it to [`SystemTime::now`]: in tests it follows Tokio's
    /// paused clock, and `TestCluster::jump` advances it.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        self.time_of_day()
    }

    /// Runs a read-only SQL query on your own tables. It sees the statements that earlier changes have
    /// [executed](Self::execute), but not those of this one.
    ///
    /// # Errors
    /// The statement is invalid or would modify data, or the storage backend has failed.
    pub async fn query(&self, sql: Sql) -> Result<Vec<SqlRow>, CallError> {
        Ok(self.scope.context.query(sql).await?)
    }

    /// Completes when the caller's deadline has passed, or within 50 ms after it has stopped waiting. It never
    /// completes for a durable call or a one-way message.
    ///
    /// A change always runs to its end. It can select on this future to give up early, and should then return a
    /// [failure](CallError::failed): if it returns `Ok`, it is committed.
    pub async fn cancelled(&self) {
        let Some(deadline) = Running::deadline() else { return pending().await };
        let is_gone = || self.cluster().activation_handle(self.activation()).is_none_or(|it| it.is_caller_gone());
        abandoned(deadline, is_gone).await;
    }
}

#[inline(never)]
fn states(driver: &Arc<Driver>) -> Pin<Box<dyn Stream<Item = Arc<AnyState>> + Send + Sync>> {
    let next = |(driver, last): (Arc<Driver>, Option<u64>)| async move {
        let snapshot = match last {
            None => Box::pin(driver.readable_snapshot()).await,
            Some(revision) => Current::after(&driver, revision).await,
        };
        // Ending would tell the reader that the stream is complete.
        let Ok(current) = Current::of(snapshot.as_ref()) else { return pending().await };
        Some((Arc::clone(&current.state), (driver, Some(current.revision))))
    };
    Box::pin(unfold((Arc::clone(driver), None), next))
}

/// Completes when the deadline has passed or the caller has gone.
pub(crate) async fn abandoned(deadline: Instant, is_gone: impl Fn() -> bool) {
    while !is_gone() && Instant::now() < deadline {
        sleep_until(deadline.min(Instant::now() + CANCELLATION_INTERVAL)).await;
    }
}

#[diagnostic::do_not_recommend]
impl<G: GrainState> Named for G {
    type Name = G::Name;

    fn select<'a>(_: &'a str, parsed: &'a dyn Any) -> &'a G::Name {
        downcast(parsed)
    }
}

fn count_jobs(driver: &Driver, queue: QueueId) -> JobCount {
    let snapshot = driver.pipeline.latest_snapshot();
    let Ok(Current { jobs: Some(jobs), .. }) = Current::of(snapshot.as_ref()) else { return JobCount::default() };
    JobCount { queued: jobs.backlog().length(queue), open: jobs.open_count(queue) }
}
