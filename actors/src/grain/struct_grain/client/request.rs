//! The caller's side of a struct grain: the requests that its client returns.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::StoredCall;
use gristmill_messages::{ClusterIdentity, Payload};
use smol_str::SmolStr;

use crate::call::call_error::{CallError, Never, Refusal};
use crate::call::json::{self, Value, arguments};
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::call::request_error::RequestError;
use crate::call::{GrainError, Reply, Running};
use crate::grain::GrainContext;
use crate::grain::durable::outgoing::{Captured, OutgoingCall, stored_call};
use crate::grain::own_call::OwnCall;
use crate::grain::struct_grain::shared::definition::View;
use crate::grain::struct_grain::shared::unrecorded::Callee;
use crate::node::context::ClusterContext;
use crate::request::stream::EncodedStream;
use crate::request::{GrainRef, Outgoing};

/// A value from which the client of a struct grain can be created: a [`ClusterContext`], the context of a method, or
/// anything that dereferences to one of them.
#[diagnostic::on_unimplemented(
    message = "a client cannot be created from `{Self}`",
    label = "pass a `&ClusterContext`, or the method's `&Turn<Self>`, `&View<Self>` or `&Job<Self>`"
)]
pub trait AsCluster {
    /// Returns the cluster context.
    fn as_cluster(&self) -> &ClusterContext;
}

impl AsCluster for ClusterContext {
    fn as_cluster(&self) -> &ClusterContext {
        self
    }
}

impl AsCluster for GrainContext {
    fn as_cluster(&self) -> &ClusterContext {
        self.cluster()
    }
}

impl<G> AsCluster for View<G> {
    fn as_cluster(&self) -> &ClusterContext {
        self.cluster()
    }
}

#[diagnostic::do_not_recommend]
impl<T: Deref<Target: AsCluster>> AsCluster for T {
    fn as_cluster(&self) -> &ClusterContext {
        (**self).as_cluster()
    }
}

/// A call of a change (`&mut self`) that returns a `T` or refuses with an `E`. Await it to call directly, or pass it to
/// [`Turn::send`](crate::Turn::send) to send it as a durable call.
///
/// It borrows nothing, and is sent when it is first polled. Options that are set after that have no effect. Dropping it
/// cancels the call, unless the change has begun.
#[must_use = "a request does nothing unless it is awaited or passed to `turn.send`"]
pub struct Request<T, E = Never> {
    message: JsonCall,
    grain: Arc<GrainRef>,
    progress: Progress,
    types: PhantomData<fn() -> (T, E)>,
}

/// A call of a read (`&self`) that returns a `T` or refuses with an `E`. It is retried until its deadline, also after
/// an unknown outcome.
///
/// It borrows nothing, and is sent when it is first polled. Dropping it cancels the read at its next await.
#[must_use = "a request does nothing unless it is awaited"]
pub struct ReadRequest<T, E = Never>(Request<T, E>);

/// What a stream does when it is interrupted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnInterruption {
    End,
    Reopen,
}

#[derive(Clone)]
struct JsonCall {
    method: &'static str,
    arguments: Payload,
    is_read: bool,
}

enum Progress {
    Unsent,
    /// The arguments or the name would not arrive unchanged.
    Invalid(String),
    Sent(Pin<Box<dyn Future<Output = Result<Reply, RequestError>> + Send + Sync>>),
}

impl<T, E> Request<T, E> {
    pub(crate) fn new(grain: Arc<GrainRef>, method: &'static str, arguments: Result<Payload, String>) -> Self {
        let (arguments, progress) = match arguments {
            Ok(json) => (json, Progress::Unsent),
            Err(problem) => (Payload::default(), Progress::Invalid(problem)),
        };
        Self { message: JsonCall { method, arguments, is_read: false }, grain, progress, types: PhantomData }
    }

    pub(crate) fn without_refusal(self) -> Request<T> {
        Request { message: self.message, grain: self.grain, progress: self.progress, types: PhantomData }
    }

    pub(crate) fn into_read(mut self) -> ReadRequest<T, E> {
        self.message.is_read = true;
        ReadRequest(if self.grain.has_key() { self.with_options(|grain| grain.without_key()) } else { self })
    }

    /// Sets an idempotency key, so that the change runs only once.
    ///
    /// A duplicate sent within `idempotency_retention`, by default a day, gets the stored result or refusal. The call
    /// is therefore retried until its deadline, and can safely be repeated later, even after a restart. A key belongs
    /// to one grain and one method, and fails with different arguments. All callers share the keys of a grain, unless
    /// they have a [scope](MetadataKey::idempotency_scope).
    #[doc(alias = "idempotency key")]
    pub fn once(self, key: impl AsRef<str>) -> Self {
        self.with_options(|grain| grain.once(key))
    }

    /// Sets the timeout of the call, including its retries. By default, a call from a grain inherits the deadline of
    /// the call that it handles, and other calls use the [request
    /// timeout](crate::ClusterConfigBuilder::request_timeout). A durable call has no deadline.
    #[doc(alias = "timeout")]
    pub fn deadline(self, timeout: Duration) -> Self {
        self.with_options(|grain| grain.deadline(timeout))
    }

    /// Declares that the change is safe to run twice. After an unknown outcome, it is then retried until its deadline.
    pub fn idempotent(self) -> Self {
        self.with_options(GrainRef::idempotent)
    }

    /// Sets a value of the call's [metadata](MetadataKey), in place of an inherited one.
    pub fn with<V: MetadataValue>(self, key: MetadataKey<V>, value: V) -> Self {
        self.with_options(|grain| grain.with(key, value))
    }

    /// Sends the call as a one-way message, which may be lost. See [`ClusterContext::notify`].
    ///
    /// # Errors
    /// The message was not sent.
    pub async fn one_way(self) -> Result<(), CallError> {
        self.check_arguments()?;
        // The message would wait for the activation that awaits it.
        if self.grain.metadata().is_own() && Running::is_activating(self.grain.cluster().id(), self.grain.identity()) {
            let problem = "`on_activate` cannot send to its own grain: use `turn.send` or `turn.start_timer`";
            return Err(self.message.invalid(problem.into()).into());
        }
        let arguments = arguments::without_typed_caller(&self.message.arguments);
        Ok(self.grain.tell(JsonCall { arguments, ..self.message }).await?)
    }

    pub(crate) fn with_options(mut self, set: impl FnOnce(GrainRef) -> GrainRef) -> Self {
        self.grain = Arc::new(set(Arc::unwrap_or_clone(self.grain)));
        self
    }

    pub(crate) fn callee(&self) -> Callee {
        Callee { grain: self.grain.identity().clone(), method: self.message.method }
    }

    /// Converts it to a call that the runtime makes to the running grain `me`. An error names the `subject` that takes
    /// it.
    pub(crate) fn into_own(self, me: &ClusterIdentity, subject: &str) -> Result<OwnCall, GrainError> {
        let JsonCall { method, arguments, .. } = &self.message;
        self.check_arguments().and_then(|()| self.grain.metadata().check(method)).map_err(GrainError::internal)?;
        let target = self.grain.identity();
        if target != me {
            let problem = format!("{subject} calls its own grain, but `{method}` is for {target}: use `me()`");
            return Err(GrainError::internal(problem));
        }
        if self.grain.has_key() {
            return Err(GrainError::internal(format_args!("{subject} cannot call `{method}` with an idempotency key")));
        }
        let metadata = self.grain.metadata().inheriting(&Running::metadata());
        Ok(OwnCall::new(method, arguments::without_typed_caller(arguments), metadata))
    }

    /// Checks a call that is not sent by awaiting it.
    fn check_arguments(&self) -> Result<(), RequestError> {
        let checked = match &self.progress {
            Progress::Unsent => Ok(()),
            Progress::Invalid(problem) => Err(problem.clone()),
            Progress::Sent(_) => Err("the call was already awaited".into()),
        };
        checked.map_err(|problem| self.message.invalid(problem))
    }
}

impl<T: Value, E: Refusal> Future for Request<T, E> {
    type Output = Result<T, CallError<E>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { message, grain, progress, .. } = self.get_mut();
        let reply = ready!(progress.poll(grain, message, context)).map_err(CallError::from_wire)?;
        Poll::Ready(json::decode(&reply.data).map_err(|error| {
            let expected = format!("the result of {}", message.method);
            let problem = json::describe(&error);
            CallError::Failed(RequestError::UnexpectedReply { expected, problem })
        }))
    }
}

impl Progress {
    fn poll(
        &mut self,
        grain: &Arc<GrainRef>,
        message: &JsonCall,
        context: &mut Context<'_>,
    ) -> Poll<Result<Reply, RequestError>> {
        loop {
            match self {
                Self::Sent(reply) => return reply.as_mut().poll(context),
                Self::Invalid(problem) => return Poll::Ready(Err(message.invalid(problem.clone()))),
                Self::Unsent => {
                    let grain = Arc::clone(grain);
                    let message = message.clone();
                    *self = Self::Sent(Box::pin(async move { grain.call_method(&message, message.is_read).await }));
                }
            }
        }
    }
}

impl<T, E> OutgoingCall for Request<T, E> {
    fn __capture(self) -> Captured {
        let JsonCall { method, arguments, .. } = &self.message;
        let call = match self.check_arguments() {
            Err(error) => Err(GrainError::internal(error)),
            Ok(()) if self.grain.has_key() => Err(GrainError::internal(format_args!(
                "the durable call `{method}` cannot have an idempotency key: it takes effect once without one"
            ))),
            Ok(()) => stored_call(&self.grain, method, Bytes::from(&arguments::without_typed_caller(arguments))),
        };
        Captured { call, hash: hash_by_value }
    }
}

/// The hash that calls with equal arguments share, however their JSON is ordered.
pub(crate) fn hash_by_value(call: &StoredCall) -> [u8; 16] {
    StoredCall { message: json::canonical(&call.message).into(), ..call.clone() }.hash()
}

impl<T, E> ReadRequest<T, E> {
    /// Sets the timeout of the read, including its retries. See [`Request::deadline`].
    #[doc(alias = "timeout")]
    pub fn deadline(self, timeout: Duration) -> Self {
        Self(self.0.deadline(timeout))
    }

    /// Sets a value of the read's [metadata](MetadataKey), in place of an inherited one.
    pub fn with<V: MetadataValue>(self, key: MetadataKey<V>, value: V) -> Self {
        Self(self.0.with(key, value))
    }

    /// Sends the read as the call that opens a stream.
    pub(super) async fn open_stream(self, on_interruption: OnInterruption) -> Result<EncodedStream, RequestError> {
        let Request { message, grain, progress, .. } = self.0;
        match progress {
            Progress::Invalid(problem) => Err(message.invalid(problem)),
            _ if on_interruption == OnInterruption::Reopen => grain.follow_stream(Box::new(message)).await,
            _ => grain.open_stream(&message).await,
        }
    }
}

impl<T: Value, E: Refusal> Future for ReadRequest<T, E> {
    type Output = Result<T, CallError<E>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.get_mut().0).poll(context)
    }
}

impl JsonCall {
    fn invalid(&self, problem: String) -> RequestError {
        RequestError::InvalidArguments { method: self.method.into(), problem }
    }
}

impl Outgoing for JsonCall {
    fn name(&self) -> &str {
        self.method
    }

    fn owned_name(&self) -> SmolStr {
        SmolStr::new_static(self.method)
    }

    fn encode(&self) -> Payload {
        self.arguments.clone()
    }

    fn is_read(&self) -> bool {
        self.is_read
    }
}

impl<T, E> fmt::Debug for Request<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("grain", self.grain.identity())
            .field("method", &self.message.method)
            .finish_non_exhaustive()
    }
}

impl<T, E> fmt::Debug for ReadRequest<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReadRequest").field(&self.0).finish()
    }
}
