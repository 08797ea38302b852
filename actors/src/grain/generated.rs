//! Support for the code that `#[grain]` generates, and for the other Gristmill crates. Not for direct use.
//!
//! A typed call is named after its method, and its reply has no name.

pub mod by_type;
pub mod simulation;

use std::fmt::Display;
use std::future::pending;
use std::num::NonZeroU64;
use std::sync::Arc;

pub use futures_util::Stream;
use gristmill_core::transaction::encode_canonical;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, Payload};
use prost::Message;
use smol_str::SmolStr;

use crate::call::request_error::RequestError;
use crate::call::trace::w3c;
use crate::call::{Call, GrainError, Reply, ReservedReply};
use crate::grain::GrainContext;
use crate::grain::durable::outgoing::{GrainCall, try_capture};
use crate::grain::durable::turn::Turn;
use crate::grain::stream::Outlet;
use crate::node::context::ClusterContext;
use crate::request::message_stream::MessageStream;
use crate::request::stream::EncodedStream;
use crate::request::{GrainRef, Typed};

/// Creates a context for a grain that a test calls directly.
pub fn grain_context(cluster: &ClusterContext, identity: ClusterIdentity) -> GrainContext {
    // No real activation has this id, so `GrainContext::stop` has no effect.
    let activation = ActivationId::new(NonZeroU64::MAX);
    GrainContext::new(Arc::new(identity), activation, ActivationEpoch::new(1), cluster.clone())
}

/// Whether a gateway must open this stream [`without_creating`] when its client reconnects.
#[must_use]
pub const fn reopens_without_creating(stream: &EncodedStream) -> bool {
    stream.reopen_without_creating
}

/// Whether a stream has failed because its grain was deleted. A gateway then reopens it [`without_creating`].
#[must_use]
pub fn is_deletion(error: &RequestError) -> bool {
    error.is_deletion()
}

/// Makes reads and streams fail instead of creating their grain.
#[must_use]
pub fn without_creating(grain: GrainRef) -> GrainRef {
    grain.without_creating()
}

/// Continues the trace of a request to a gateway. `values` lists the values of a header, with `None` for one that is
/// not ASCII.
pub fn with_trace_headers<'a, I>(grain: GrainRef, values: impl Fn(&'static str) -> I) -> GrainRef
where
    I: Iterator<Item = Option<&'a str>>,
{
    match w3c::from_headers(values) {
        Some(context) => grain.traceparent(context),
        None => grain,
    }
}

pub use gristmill_core::transaction::sort_maps;

pub use crate::call::classification::{Classification, FailedCall, GrpcCode, Ran, Visibility, classify};
pub use crate::call::trace::w3c::is_traceparent;
#[cfg(feature = "contract")]
pub use crate::grain::struct_grain::contract;
#[cfg(feature = "serde")]
pub use crate::grain::struct_grain::support as structure;
pub use gristmill_storage::internal::{Environment, jump_clock, wall_clock};

/// The argument or result of a call. This trait exists only to improve the compiler's error message.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent to a grain",
    label = "not a message",
    note = "a message is a struct with `#[derive(Clone, PartialEq, prost::Message)]`, whose fields have numbers as in \
            `#[prost(string, tag = \"1\")]`",
    note = "these are messages, too: i32, i64, u32, u64, f32, f64, bool, String, Vec<u8>, Bytes, ()"
)]
pub trait GrainMessage: Message + Default {}

#[diagnostic::do_not_recommend]
impl<M: Message + Default> GrainMessage for M {}

/// Decodes the message of a typed call.
///
/// # Errors
/// The message cannot be decoded.
#[inline]
pub fn message<M: GrainMessage>(call: &Call<'_>) -> Result<M, GrainError> {
    Ok(call.decode_unnamed()?)
}

/// Encodes the reply to a typed call.
///
/// # Errors
/// Never fails.
#[inline]
pub fn reply<M: GrainMessage>(message: &M) -> Result<Reply, GrainError> {
    Ok(Reply { message: SmolStr::default(), data: Payload::encode(message) })
}

/// Opens a stream, which runs concurrently with the grain's turns, and returns the reply to its call.
///
/// # Errors
/// The member has too many streams.
pub fn reply_stream<M: GrainMessage>(
    context: &GrainContext,
    stream: impl Stream<Item = Result<M, GrainError>> + Send + 'static,
) -> Result<Reply, GrainError> {
    let outlet = Outlet::new(context)?;
    let opening = outlet.opening();
    let encode = |item: Result<M, GrainError>, to: &mut Vec<u8>| item?.encode(to).map_err(GrainError::internal);
    Ok(opening.start(context, Box::pin(outlet.serve(stream, encode))))
}

/// The error for a call to a method that the grain does not have.
#[must_use]
pub fn unknown(call: &Call<'_>, context: &GrainContext) -> GrainError {
    GrainError::unknown_call(context.identity(), context.cluster().address().as_str(), call.name())
}

/// Begins a transactional turn, for a method that takes a [`Turn`].
///
/// # Errors
/// The member has no storage backend.
pub fn turn(context: &GrainContext) -> Result<Turn, GrainError> {
    Ok(Turn::begin(context)?)
}

/// Wraps the future that a method of a generated client returns.
pub const fn grain_call<F>(call: F) -> GrainCall<F> {
    GrainCall::new(call)
}

/// The `Deref` target of a client `C`, which provides `client.once(key)`.
///
/// Programs for 0.1.0 may define their own `once` on a client. That conflicts with a generated inherent method, but
/// only shadows one that is reached through `Deref`. The target is a trait object so that the client can dereference to
/// itself, and callers need no import.
pub trait Keyed<C>: Send + Sync {
    /// Visible on every client, so its name must not collide with a method of the program.
    fn __with_key(&self, key: &str) -> C;
}

impl<C> dyn Keyed<C> {
    /// Returns a client whose calls run once for this idempotency key, however often they are sent while its reply is
    /// kept, by default for a day.
    pub fn once(&self, key: impl AsRef<str>) -> C {
        self.__with_key(key.as_ref())
    }
}

/// Provides `Client::once(&client, key)`, because paths do not follow `Deref`. The macro imports it with the client.
pub trait OnceByPath: Keyed<Self> + Sized {
    /// Takes no `self`, so that it does not make `client.once(…)` ambiguous with an extension trait of the program.
    fn once(client: &Self, key: impl AsRef<str>) -> Self {
        client.__with_key(key.as_ref())
    }
}

impl<C: Keyed<C>> OnceByPath for C {}

/// Calls a method of a grain.
///
/// # Errors
/// See [`RequestError`].
pub async fn call<M: GrainMessage, R: GrainMessage>(
    grain: &GrainRef,
    method: &'static str,
    message: &M,
    idempotent: bool,
) -> Result<R, RequestError> {
    if try_capture(grain, method, message) {
        return pending().await;
    }
    let typed = Typed(method, message);
    let keyed = grain.canonical(method, || encode_canonical(message));
    let reply = grain.call_method(keyed.as_deref().unwrap_or(&typed), idempotent).await?;

    if reply.message == ReservedReply::Stream.name() {
        return Err(unexpected_result(method, &"it returns a stream"));
    }
    reply.data.decode().map_err(|error| unexpected_result(method, &error))
}

/// Calls a streaming method of a grain.
///
/// # Errors
/// See [`RequestError`].
pub async fn open_stream<M: GrainMessage, R: GrainMessage>(
    grain: &GrainRef,
    method: &'static str,
    message: &M,
    idempotent: bool,
) -> Result<MessageStream<R>, RequestError> {
    let grain = if idempotent { &grain.clone().idempotent() } else { grain };
    Ok(MessageStream::new(grain.open_stream(&Typed(method, message)).await?, method))
}

/// Calls a one-way method of a grain.
///
/// # Errors
/// The message was not sent; see [`RequestError`].
pub async fn notify<M: GrainMessage>(grain: &GrainRef, method: &'static str, message: &M) -> Result<(), RequestError> {
    if try_capture(grain, method, message) {
        return pending().await;
    }
    match grain.canonical(method, || encode_canonical(message)) {
        Some(keyed) => grain.tell_keyed(keyed).await,
        None => grain.tell(Typed(method, message)).await,
    }
}

#[cold]
fn unexpected_result(method: &str, problem: &dyn Display) -> RequestError {
    RequestError::UnexpectedReply { expected: format!("the result of {method}"), problem: problem.to_string() }
}
