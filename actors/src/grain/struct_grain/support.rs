//! Support for the code that `#[grain]` on an `impl` block and `#[value]` generate, and for the test kit. Not for
//! direct use.

use std::any::type_name;
use std::marker::PhantomData;
use std::sync::Arc;

use gristmill_core::placement::DeactivationReason;
pub use gristmill_macros::{AfterMacros, BeforeMacros, Plain};
use gristmill_messages::Payload;
pub use serde;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client::job_call::JobCall;
pub use super::client::job_call::NoQueues;
use super::client::request::{AsCluster, ReadRequest, Request};
use super::client::stream::StreamRequest;
use super::client::untyped::UntypedRequest;
pub use super::host::reply::ReplyEncoder;
pub use super::job::last_step::JobBody;
pub use super::shared::codec::Codec;
pub use super::shared::definition::{DeclaredIndex, Format, JobLimitMethod, Method, Shape, no_method};
use super::shared::definition::{GrainState, Job, View, has_waiting_caller};
pub use super::shared::limit::HasQueues;
use super::shared::losses;
pub use super::testing::{has_sent, name_text, test_view, timer_period};
use crate::call::call_error::CallError;
pub use crate::call::call_error::Refusal;
pub use crate::call::json::Value;
pub use crate::call::json::arguments::Arguments;
use crate::call::json::arguments::{self, Names};
use crate::call::json::name::{self, NameError};
pub use crate::call::json::plain::{NoProof, Optional, Plain, Proof, deepest};
use crate::call::{Call, GrainError, json};
use crate::grain::durable::turn::{Scope, Turn};
pub use crate::grain::stream::Outlet;
use crate::request::GrainRef;
use crate::telemetry::warn_throttled;

/// The contents of a generated client. Its requests share it, and with it the cached location of the grain.
#[derive(Debug, Clone)]
pub struct Address {
    grain: Arc<GrainRef>,
    /// Why no grain can have the typed name. Each call then fails with this text.
    name_error: Option<Arc<str>>,
}

impl Address {
    /// Wraps a reference.
    #[must_use]
    pub fn new(grain: GrainRef) -> Self {
        Self { grain: Arc::new(grain), name_error: None }
    }

    /// Addresses the grain with a name as text.
    pub fn with_text(cluster: &(impl AsCluster + ?Sized), kind: &str, name: String) -> Self {
        Self::new(cluster.as_cluster().grain((kind, name)))
    }

    /// Addresses the grain with a typed name.
    pub fn with_name<G: GrainState>(cluster: &(impl AsCluster + ?Sized), kind: &str, name: &G::Name) -> Self {
        let address = Self::with_text(cluster, kind, json::name_to_text(name));
        let checked = name::check(name, &address.grain.identity().identity);
        address.checked(checked)
    }

    /// The reference.
    #[must_use]
    pub fn grain(&self) -> &GrainRef {
        &self.grain
    }

    /// Creates the request for a change.
    pub fn change<A, T, E>(&self, method: &'static str, signature: &Signature<A, T, E>, values: &A) -> Request<T, E> {
        let arguments = match &self.name_error {
            None => (signature.codec.encode)(signature.codec.names, values, signature.is_plain),
            Some(problem) => Err(String::from(&**problem)),
        };
        Request::new(self.request(method, arguments))
    }

    /// Creates the request for a read.
    pub fn read<A, T, E>(&self, method: &'static str, signature: &Signature<A, T, E>, values: &A) -> ReadRequest<T, E> {
        self.change(method, signature, values).into_read()
    }

    /// Creates the request for a stream.
    pub fn stream<A, T, E>(
        &self,
        method: &'static str,
        signature: &Signature<A, T, E>,
        values: &A,
    ) -> StreamRequest<T, E> {
        StreamRequest::new(self.read(method, signature, values))
    }

    /// Creates the call that starts a job.
    pub fn job<A, T, E, Q>(&self, method: &'static str, signature: &Signature<A, T, E>, values: &A) -> JobCall<T, Q> {
        JobCall::new(self.change(method, signature, values).without_reply())
    }

    fn request(&self, method: &'static str, arguments: Result<Payload, String>) -> UntypedRequest {
        UntypedRequest::new(Arc::clone(&self.grain), method, arguments)
    }

    fn checked(mut self, name: Result<(), NameError>) -> Self {
        let kind = &*self.grain.identity().kind;
        match name {
            Ok(()) => {}
            Err(NameError::Invalid(problem)) => self.name_error = Some(problem.into()),
            Err(NameError::Ambiguous(problem)) => {
                warn_throttled!(self.grain.cluster().current_node(), kind, "{problem}")
            }
        }
        self
    }
}

/// The bounds of a stored state. This trait exists only to improve the compiler's error message.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored as the state of a grain",
    label = "needs `#[derive(Serialize, Deserialize)]`",
    note = "for a grain that stores nothing, write `#[gristmill::grain(memory)]`"
)]
pub trait Persistent: Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Persistent for T {}

/// The encoding of a state.
#[must_use]
pub const fn codec<G: GrainState + Persistent>(is_plain: bool) -> Codec<G> {
    Codec::JSON.plain(is_plain)
}

/// The bounds of a state that moves. This trait exists only to improve the compiler's error message.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent to another member, as `movable` requires",
    label = "needs `#[derive(Serialize, Deserialize)]`",
    note = "put `#[serde(skip)]` on each field that need not move"
)]
pub trait Movable: Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Movable for T {}

/// The encoding of a state that moves.
#[must_use]
pub const fn movable_codec<G: GrainState + Movable>(is_plain: bool) -> Codec<G> {
    Codec::JSON.plain(is_plain)
}

/// How the calls of a method with the arguments `A` are encoded and decoded. Its functions capture the bounds.
#[derive(Debug)]
pub struct Signature<A, T, E> {
    codec: ArgumentCodec<A>,
    is_plain: bool,
    result: PhantomData<fn() -> (T, E)>,
}

/// The part of a signature whose code all methods with these argument types share.
#[derive(Debug)]
struct ArgumentCodec<A> {
    names: Names,
    encode: fn(Names, &A, bool) -> Result<Payload, String>,
    decode: fn(Names, &[u8]) -> Result<A, String>,
    unknown: fn(Names, &[u8], &A) -> Vec<String>,
}

/// A pair in [`Arguments`]. Unlike a tuple, it begins and ends with separate tokens, which can take the user's spans.
pub type Pair<T, Rest> = (T, Rest);

/// Checks the types of the arguments. The client and the host both call this, so that a wrong type causes the same
/// error twice, which the compiler prints once.
#[must_use]
pub fn signature<A: Arguments, T, E>(names: Names, is_plain: bool) -> Signature<A, T, E> {
    let codec = ArgumentCodec {
        names,
        encode: arguments::encode_typed,
        decode: arguments::decode,
        unknown: arguments::unknown,
    };
    Signature { codec, is_plain, result: PhantomData }
}

/// Checks the future of one method, so that the compiler's error points at that method. The compiler also prints the
/// line of the bound, with its comment.
pub fn method_future<F>(future: F) -> impl Future<Output = F::Output> + Send
where
    F: Send, // Put the value into a block `{ … }` that ends before the await, or use a type that is `Send`.
    F: Future,
{
    future
}

/// Decodes the arguments of a call to `grain`.
///
/// # Errors
/// An argument is unknown, missing, or has another type.
pub fn arguments<A, T, E, G>(call: &Call<'_>, of: &Signature<A, T, E>, grain: &Turn<G>) -> Result<A, GrainError> {
    decode_arguments(call, &of.codec, &grain.scope)
}

/// Checks that the arguments of a job can be decoded.
///
/// # Errors
/// Describes the argument that is unknown, missing, or has another type.
pub fn check_arguments<A, T, E>(call: &Call<'_>, of: &Signature<A, T, E>) -> Result<(), String> {
    (of.codec.decode)(of.codec.names, json_arguments(call)).map(drop)
}

/// Any other message that `Definition::find` accepts has no arguments.
fn json_arguments<'a>(call: &'a Call<'_>) -> &'a [u8] {
    let data = &call.envelope().data;
    if json::is_object(data) { data } else { b"{}" }
}

fn decode_arguments<A>(call: &Call<'_>, of: &ArgumentCodec<A>, scope: &Scope) -> Result<A, GrainError> {
    let data = &call.envelope().data;
    let values = match (of.decode)(of.names, json_arguments(call)) {
        Ok(values) => values,
        Err(problem) => return Err(invalid_arguments(call, scope, problem)),
    };
    // Such a call may have been stored by another version of the program.
    if !has_waiting_caller(call.envelope()) {
        report_unknown(call, scope, (of.unknown)(of.names, data, &values));
    }
    Ok(values)
}

#[cold]
fn invalid_arguments(call: &Call<'_>, Scope { context, .. }: &Scope, problem: String) -> GrainError {
    GrainError::unknown_arguments(context.identity(), context.cluster().address().as_str(), call.name(), &problem)
}

fn report_unknown(call: &Call<'_>, scope: &Scope, unknown: Vec<String>) {
    losses::report_unknown(scope, format_args!("a call of `{}`", call.name()), unknown);
}

/// Decodes the argument of the `job_limit` method.
///
/// # Errors
/// Another version has queued jobs under a name of another type.
pub fn queue_name<Q: Value>(text: Option<&str>) -> Result<Option<Q>, String> {
    let invalid = |text| format!("the name {text:?} of a queue is not a valid `{}`", type_name::<Q>());
    text.map(|text| json::name_from_text(text).ok_or_else(|| invalid(text))).transpose()
}

/// Decodes the argument of `on_deactivate`.
#[must_use]
pub fn deactivation_reason(call: &Call<'_>) -> DeactivationReason {
    DeactivationReason::from_name(&call.envelope().data)
}

/// The turn inside a view, for `arguments`.
#[must_use]
pub const fn turn_of<G>(view: &View<G>) -> &Turn<G> {
    &view.0
}

/// The turn inside a job, for `arguments`.
#[must_use]
pub const fn turn_of_job<G>(job: &Job<G>) -> &Turn<G> {
    &job.view.0
}

/// A grain with a `#[call(subscriber)]` method for messages of type `M`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no method for the messages of this topic",
    note = "add `#[call(subscriber)] fn handle(&mut self, message: {M})` to its `#[grain]` block"
)]
pub trait Handles<M> {
    /// The name of the method on the wire.
    const METHOD: &'static str;
    /// The key of its argument.
    const ARGUMENT: &'static str;
}

/// Returns the result of a method that serves the calls of a trait grain.
///
/// # Errors
/// The method has refused or failed.
pub fn prost_result<T, E: ProstRefusal>(result: Result<T, CallError<E>>) -> Result<T, GrainError> {
    result.map_err(E::into_wire)
}

/// The error of a method that serves the calls of a trait grain: a refusal, or the `GrainError` that they expect.
#[diagnostic::on_unimplemented(message = "a `#[call(prost)]` method returns a `GrainError` or a refusal, not `{Self}`")]
pub trait ProstRefusal: Sized {
    /// The error that the method replies with.
    fn into_wire(error: CallError<Self>) -> GrainError;
}

#[diagnostic::do_not_recommend]
impl<E: Refusal> ProstRefusal for E {
    fn into_wire(error: CallError<Self>) -> GrainError {
        error.into_wire()
    }
}

impl ProstRefusal for GrainError {
    fn into_wire(error: CallError<Self>) -> Self {
        match error {
            CallError::Refused(error) => error,
            CallError::Failed(error) => error.into(),
        }
    }
}

/// Detects an alias of `Result`, whose `Err` would otherwise be committed as a value. `Returns::<T>::RESULT` resolves
/// to the inherent constant if `T` is a `Result`, and otherwise to [`NoResult::RESULT`].
#[derive(Debug)]
pub struct Returns<T>(PhantomData<T>);

impl<T, E> Returns<Result<T, E>> {
    /// The type is a `Result`.
    pub const RESULT: bool = true;
}

/// See [`Returns`].
pub trait NoResult {
    /// The type is not a `Result`.
    const RESULT: bool = false;
}

impl<T> NoResult for Returns<T> {}
