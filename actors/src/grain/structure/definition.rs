//! What the macro declares about a struct grain.

use std::panic::{AssertUnwindSafe, catch_unwind};

use gristmill_storage::Reminder;

use super::codec::Codec;
use crate::call::json::{self, Value};
use crate::call::{Call, Envelope, GrainError, Reply};
use crate::grain::durable::turn::Turn;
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
    /// It is an `async fn`.
    pub is_async: bool,
    /// It serves the calls of a trait grain.
    pub is_prost: bool,
    /// It takes a turn or a view.
    pub has_context: bool,
    /// Callers send arguments.
    pub has_arguments: bool,
}

impl Method {
    /// Returns the method that handles a message.
    pub(super) fn find<G: GrainState>(envelope: &Envelope) -> Option<&'static Self> {
        let named = || G::__METHODS.iter().filter(|method| method.name == &*envelope.message);
        let is_json = json::is_object(&envelope.data);
        // Other prost messages need a method of their own: they have arguments, or their caller would decode the JSON
        // reply as prost, possibly to a wrong value.
        let takes_no_message = |method: &&Self| {
            let is_timed = envelope.data.decode().is_ok_and(|reminder: Reminder| reminder.method == method.name);
            is_timed || envelope.data.is_empty() && !method.has_arguments && envelope.origin.deadline.is_none()
        };
        named().find(|method| method.is_prost != is_json).or_else(|| named().find(takes_no_message))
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
