//! What the macro declares about a struct grain, and the contexts of its methods.

use std::any::{Any, type_name};
use std::fmt;
use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Sql, SqlRow};
use tokio::time::{Instant, sleep_until};

use super::codec::Codec;
use crate::call::call_error::CallError;
use crate::call::json::{self, Value};
use crate::call::storage_error::changed_nothing;
use crate::call::{Call, Envelope, ErrorCode, GrainError, Reply, Running};
use crate::grain::GrainContext;
use crate::grain::durable::turn::{Named, Scope, Turn};
use crate::node::context::ClusterContext;
use crate::node::index::key::Key;
use crate::node::index::{AnyIndex, Index};
use crate::persistence::Driver;
use crate::request::GrainClient;

/// How often a waiting method checks whether its caller has gone. A remote cancellation wakes no task.
const CANCELLATION_INTERVAL: Duration = Duration::from_millis(50);

/// A struct grain: a type with [`#[grain]`](macro@crate::grain) on its `impl` block, which implements this trait.
///
/// Do not implement it yourself: its hidden items are internal and may change.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a grain",
    label = "needs `#[gristmill::grain]` on its `impl` block",
    note = "if this is a client, name its struct instead"
)]
// The compiler ignores `on_unimplemented` for a supertrait, but prints the line of the bound with its comment.
pub trait GrainState
where
    Self: Default + Clone, // A new grain has the default state, and each change runs on a clone.
    Self: Send + Sync,     // Take a connection or a client as a parameter by reference, and not as a field.
    Self: 'static,
{
    /// The generated client.
    type Client: GrainClient;
    /// The type of the grain's name.
    type Name: Value + Sync;
    /// The value that the host provides with [`Kind::with`](crate::Kind::with), or `()`.
    type Services: Send + Sync + 'static; // For a `&dyn Trait`, declare `trait Trait: Send + Sync`.

    /// Returns the typed name of the grain that a client calls, for example in the result of a query. `None` if the
    /// client was created from an untyped name that is not valid for this kind.
    #[must_use]
    fn name_of(client: &Self::Client) -> Option<Self::Name> {
        json::name_from_text(client.grain_name())
    }

    /// `None` for a memory grain.
    #[doc(hidden)]
    const __FORMAT: Option<Format<Self>>;

    #[doc(hidden)]
    const __METHODS: &'static [Method];

    #[doc(hidden)]
    fn __indexes() -> Vec<DeclaredIndex>;

    /// Runs the change whose [`Method::id`] is `method`.
    #[doc(hidden)]
    fn __change(
        &mut self,
        method: usize,
        call: Call<'_>,
        turn: &Turn<Self>,
        services: &Self::Services,
    ) -> impl Future<Output = Result<Reply, GrainError>> + Send
    where
        // An implementation may then assume these bounds, so a state that lacks one causes no further error.
        Self: Default + Clone + Send + Sync;

    #[doc(hidden)]
    fn __read(
        &self,
        method: usize,
        call: Call<'_>,
        view: &View<Self>,
        services: &Self::Services,
    ) -> impl Future<Output = Result<Reply, GrainError>> + Send
    where
        Self: Default + Clone + Send + Sync;
}

/// How a state is stored.
#[derive(Debug)]
pub struct Format<G> {
    /// Its encoding.
    pub codec: Codec<G>,
    /// The schema version to write.
    pub schema: u32,
    /// The highest schema version that can be loaded.
    pub reads_schema: u32,
}

/// A method of a grain.
#[derive(Debug)]
pub struct Method {
    /// Identifies it in the generated code.
    pub id: usize,
    /// Its name on the wire.
    pub name: &'static str,
    /// It takes `&self`.
    pub is_read: bool,
    /// It serves the calls of a trait grain.
    pub is_prost: bool,
    /// Callers send arguments.
    pub has_arguments: bool,
}

impl Method {
    /// Returns the method that handles a message.
    pub(super) fn find<G: GrainState>(envelope: &Envelope) -> Option<&'static Self> {
        let named = || G::__METHODS.iter().filter(|method| method.name == &*envelope.message);
        let is_json = json::is_object(&envelope.data);
        // A timer sends prost. A caller that waits would decode the JSON reply as prost, possibly to a wrong value.
        let ignores_message = |method: &&Self| !is_json && !method.has_arguments && envelope.origin.deadline.is_none();
        named().find(|method| method.is_prost != is_json).or_else(|| named().find(ignores_message))
    }
}

/// An index in the block of a grain.
#[derive(Debug)]
pub struct DeclaredIndex(pub(super) AnyIndex);

impl DeclaredIndex {
    /// Erases the types of an index.
    #[must_use]
    pub fn new<G: GrainState, K: Key + 'static>(index: Index<G::Client, G, K>) -> Self {
        // Decoding runs the user's code, whose panic would otherwise stop the index builder, and with it the node.
        Self(AnyIndex::with_decoder(G::Client::KIND, index, |data| {
            Some(Box::new(catch_unwind(AssertUnwindSafe(|| G::__FORMAT?.codec.decode(&data).ok())).ok()??))
        }))
    }
}

/// The context of a read: a method with `&self` takes it as `&View<Self>`.
///
/// A read runs on a snapshot of the state that is stored and never changes. The rows and tables that it reads through
/// its view are committed, and may be newer than the snapshot.
pub struct View<G>(pub(super) Turn<G>);

impl<G: GrainState> View<G> {
    /// Creates the view of an activation, and with it the turn that all its changes share.
    pub(super) fn new(context: &GrainContext, driver: &Arc<Driver>) -> Result<Self, GrainError> {
        let text = &context.identity.identity;
        let name = json::name_from_text::<G::Name>(text).ok_or_else(|| {
            let problem = format!("the name {text:?} is not a {}: call through the client", type_name::<G::Name>());
            GrainError::new(ErrorCode::InvalidArgument, problem)
        })?;
        Ok(Self(Turn::new(Scope { context: context.for_turn(), driver: Arc::clone(driver) }, name)))
    }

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

    /// Runs a read-only SQL query on your own tables.
    ///
    /// # Errors
    /// The statement is invalid or would modify data, or the storage backend has failed.
    pub async fn query(&self, sql: Sql) -> Result<Vec<SqlRow>, CallError> {
        Ok(self.0.scope.driver.storage().select(&sql).await.map_err(changed_nothing)?)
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
}

impl<G> fmt::Debug for View<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("identity", self.identity()).finish_non_exhaustive()
    }
}

impl<G: GrainState> Turn<G> {
    /// Returns a client for this grain, to send it a durable call.
    /// Awaiting one of its changes would deadlock, and fails with a [call cycle](crate::RequestError::CallCycle).
    #[must_use]
    pub fn me(&self) -> G::Client {
        G::Client::from_grain(self.cluster().grain(self.identity().clone()))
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

/// Completes when the deadline has passed or the caller has gone.
pub(super) async fn abandoned(deadline: Instant, is_gone: impl Fn() -> bool) {
    while !is_gone() && Instant::now() < deadline {
        sleep_until(deadline.min(Instant::now() + CANCELLATION_INTERVAL)).await;
    }
}

#[diagnostic::do_not_recommend]
impl<G: GrainState> Named for G {
    type Name = G::Name;

    #[expect(clippy::expect_used, reason = "only `View::new` creates the turn of a struct grain")]
    fn select<'a>(_: &'a str, parsed: &'a dyn Any) -> &'a G::Name {
        parsed.downcast_ref().expect("the turn has the name type of its grain")
    }
}
