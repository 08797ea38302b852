//! What the macro declares about a struct grain.

use std::any::Any;
use std::future::ready;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::codec::{AnyCodec, Codec};
use super::limit::JobLimit;
use super::run::Run;
use crate::call::json::{self, Value};
use crate::call::{Call, Envelope, GrainError, Reply};
use crate::grain::durable::turn::Turn;
use crate::grain::stream::Outlet;
use crate::node::index::key::Key;
use crate::node::index::{AnyIndex, Index};
use crate::request::GrainClient;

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

    /// The encoding in which the state of a memory grain moves.
    #[doc(hidden)]
    const __MOVABLE: Option<Codec<Self>> = None;

    #[doc(hidden)]
    const __METHODS: &'static [Method];

    #[doc(hidden)]
    const __ON_ACTIVATE: Option<&'static Method> = None;

    #[doc(hidden)]
    const __ON_DEACTIVATE: Option<&'static Method> = None;

    #[doc(hidden)]
    const __JOB_LIMIT: Option<JobLimitMethod<Self>> = None;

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

    /// Runs a method that returns a stream, and serves its items.
    #[doc(hidden)]
    fn __stream(
        &self,
        method: usize,
        _: Call<'_>,
        _: &View<Self>,
        _: &Self::Services,
        _: Outlet,
    ) -> impl Future<Output = Result<Reply, GrainError>> + Send
    where
        Self: Default + Clone + Send + Sync,
    {
        ready(Err(no_method(method)))
    }

    #[doc(hidden)]
    fn __job(
        method: usize,
        _: Call<'_>,
        _: &Job<Self>,
        _: &Self::Services,
    ) -> impl Future<Output = Result<Reply, GrainError>> + Send
    where
        Self: Default + Clone + Send + Sync,
    {
        ready(Err(no_method(method)))
    }

    /// Decodes the arguments of a job, and runs nothing.
    #[doc(hidden)]
    fn __check_job(_method: usize, _: &Call<'_>) -> Result<(), String> {
        Ok(())
    }
}

/// Runs the `job_limit` method for a queue, or for the grain. It fails if the name of the queue is not valid.
pub type JobLimitMethod<G> = fn(&G, Option<&str>, &View<G>, &<G as GrainState>::Services) -> Result<JobLimit, String>;

/// The error for a method id that the generated table does not have.
#[must_use]
pub fn no_method(id: usize) -> GrainError {
    GrainError::internal(format_args!("the grain has no method number {id}"))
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
    /// How it runs.
    pub shape: Shape,
    /// Only the grain itself may call it.
    pub is_self_only: bool,
    /// It may be answered before its change is stored.
    pub is_write_behind: bool,
    /// It is an `async fn`.
    pub is_async: bool,
    /// It serves the calls of a trait grain.
    pub is_prost: bool,
    /// It takes a turn or a view.
    pub has_context: bool,
    /// Callers send arguments.
    pub has_arguments: bool,
}

/// How a method runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// It takes `&mut self`.
    Change,
    /// It takes `&self`.
    Read,
    /// It takes `&self`, and returns a stream.
    Stream,
    /// It takes a [`Job`].
    Job,
}

impl Method {
    /// Denies the call of another caller if only the grain itself may call this method.
    #[inline]
    pub(crate) fn check_caller(&self, is_own: impl FnOnce() -> bool) -> Result<(), GrainError> {
        if !self.is_self_only || is_own() {
            return Ok(());
        }
        Err(GrainError::permission_denied(format!("only the grain itself may call `{}`, through `me()`", self.name))
            .into_denial())
    }
}

/// Only a call that its caller awaits has a deadline. A durable call, a job or a topic message has none.
pub(crate) fn has_waiting_caller(envelope: &Envelope) -> bool {
    envelope.origin.deadline.is_some()
}

/// An index in the block of a grain.
#[derive(Debug)]
pub struct DeclaredIndex(pub(crate) AnyIndex);

impl DeclaredIndex {
    /// Erases the types of an index.
    #[must_use]
    pub fn new<G: GrainState, K: Key + 'static>(index: Index<G::Client, G, K>) -> Self {
        Self(AnyIndex::with_decoder(
            G::Client::KIND,
            index,
            |data| decode(&G::__FORMAT?.codec, &data),
            |data| G::__FORMAT.map_or_else(Vec::new, |format| decode_versions(&format.codec, &data)),
        ))
    }
}

/// Decoding runs the user's code, whose panic would otherwise stop the index builder, and with it the node.
fn decode(codec: &dyn AnyCodec, data: &[u8]) -> Option<Box<dyn Any>> {
    let decoded = catch_unwind(AssertUnwindSafe(|| codec.decode(data))).ok()?;
    let (state, _) = decoded.ok()?;
    Some(state)
}

/// Like [`decode`], for the states that two versions of the program see in one record.
fn decode_versions(codec: &dyn AnyCodec, data: &[u8]) -> Vec<Box<dyn Any>> {
    let states = catch_unwind(AssertUnwindSafe(|| codec.decode_versions(data))).unwrap_or_default();
    states.into_iter().map(|state| state as Box<dyn Any>).collect()
}

/// The context of a read: a method with `&self` takes it as `&View<Self>`.
///
/// A read runs on a snapshot of the state that never changes, and is stored unless it was written behind. The rows and
/// tables that it reads through its view are committed, and may be newer than the snapshot.
pub struct View<G>(pub(crate) Turn<G>);

/// The context of a job: long work that runs concurrently with the calls of its grain, and survives crashes and moves.
///
/// A job is an `async fn` in the `#[grain]` block that takes a `&Job<Self>` instead of `self`. A turn starts it with
/// [`send`](Turn::send), and aborts it with [`cancel`](Turn::cancel) or [`cancel_named`](Turn::cancel_named).
///
/// ```
/// use std::time::Duration;
///
/// use gristmill::durable::Job;
/// use gristmill::Turn;
///
/// # async fn charge(key: &str, cents: u64) -> std::io::Result<String> { Ok(String::new()) }
/// #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
/// pub struct Order {
///     receipt: Option<String>,
/// }
///
/// #[gristmill::grain]
/// impl Order {
///     pub fn place(&mut self, turn: &Turn<Self>, cents: u64) {
///         turn.send(turn.me().pay(cents));
///     }
///
///     async fn pay(job: &Job<Self>, cents: u64) {
///         job.sleep("grace period", Duration::from_secs(600)).await;
///         let receipt = job.step("charge", |step| async move { Ok(charge(&step.key, cents).await?) }).await;
///         job.update("paid", move |order, _| order.receipt = Some(receipt)).await;
///     }
/// }
/// ```
///
/// After a failure, a move or a crash, the function runs from its start, and each recorded step returns its result at
/// once. So the code between steps may depend only on the arguments and on the results of steps, and must have no
/// effects: I/O, awaited calls, clocks and Tokio's timers belong inside a [`step`](Self::step). A `select!` over steps
/// and waits has the same winner in every replay.
///
/// Steps are matched by name, and a name that is used again is numbered. Steps may run concurrently, as with `join!`,
/// if each branch has its own names. A job records at most 10,000 steps and 8 MiB.
#[doc(alias("workflow", "durable execution", "saga"))]
pub struct Job<G> {
    pub(crate) view: View<G>,
    pub(crate) run: Arc<Run>,
    pub(crate) method: &'static str,
    /// The time for which its call was scheduled; 0 if it was not.
    pub(crate) due: u64,
}
