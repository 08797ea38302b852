//! The caller's side of a struct grain: the requests that its client returns.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use gristmill_messages::ClusterIdentity;

use super::untyped::{Callee, UntypedRequest};
use crate::call::GrainError;
use crate::call::call_error::{CallError, Never, Refusal};
use crate::call::json::{self, Value};
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::grain::GrainContext;
use crate::grain::durable::outgoing::{Captured, OutgoingCall};
use crate::grain::own_call::OwnCall;
use crate::grain::struct_grain::shared::definition::View;
use crate::node::context::ClusterContext;
use crate::request::GrainRef;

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
    untyped: UntypedRequest,
    types: PhantomData<fn() -> (T, E)>,
}

/// A call of a read (`&self`) that returns a `T` or refuses with an `E`. It is retried until its deadline, also after
/// an unknown outcome.
///
/// It borrows nothing, and is sent when it is first polled. Dropping it cancels the read at its next await.
#[must_use = "a request does nothing unless it is awaited"]
pub struct ReadRequest<T, E = Never>(Request<T, E>);

impl<T, E> Request<T, E> {
    pub(crate) const fn new(untyped: UntypedRequest) -> Self {
        Self { untyped, types: PhantomData }
    }

    /// Forgets the types of the result and of the refusal.
    pub(crate) fn without_reply(self) -> Request<()> {
        Request::new(self.untyped)
    }

    pub(crate) fn into_read(self) -> ReadRequest<T, E> {
        ReadRequest(Self::new(self.untyped.into_read()))
    }

    /// Sets an idempotency key, so that the change runs only once.
    ///
    /// A duplicate sent within `idempotency_retention`, by default a day, gets the stored result or refusal. The call
    /// is therefore retried until its deadline, and can safely be repeated later, even after a restart. A key belongs
    /// to one grain and one method, and fails with different arguments. All callers share the keys of a grain, unless
    /// they have a [scope](MetadataKey::idempotency_scope).
    #[doc(alias = "idempotency key")]
    pub fn once(self, key: impl AsRef<str>) -> Self {
        Self::new(self.untyped.once(key.as_ref()))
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
        self.untyped.one_way().await
    }

    pub(crate) fn with_options(self, set: impl FnOnce(GrainRef) -> GrainRef) -> Self {
        Self::new(self.untyped.with_options(set))
    }

    pub(crate) fn callee(&self) -> Callee<'_> {
        self.untyped.callee()
    }

    pub(super) const fn untyped(&self) -> &UntypedRequest {
        &self.untyped
    }

    pub(super) fn into_untyped(self) -> UntypedRequest {
        self.untyped
    }

    pub(crate) fn into_own(self, me: &ClusterIdentity, subject: &str) -> Result<OwnCall, GrainError> {
        self.untyped.into_own(me, subject)
    }
}

impl<T: Value, E: Refusal> Future for Request<T, E> {
    type Output = Result<T, CallError<E>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let untyped = &mut self.get_mut().untyped;
        Poll::Ready(match ready!(untyped.poll(context)) {
            Ok(reply) => match json::decode(&reply.data) {
                Ok(value) => Ok(value),
                Err(error) => Err(CallError::Failed(untyped.unexpected_reply(error))),
            },
            Err(error) => Err(CallError::from_wire(error)),
        })
    }
}

impl<T, E> OutgoingCall for Request<T, E> {
    fn __capture(self) -> Captured {
        self.untyped.capture()
    }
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

    pub(super) const fn untyped(&self) -> &UntypedRequest {
        &self.0.untyped
    }

    pub(super) fn into_untyped(self) -> UntypedRequest {
        self.0.untyped
    }
}

impl<T: Value, E: Refusal> Future for ReadRequest<T, E> {
    type Output = Result<T, CallError<E>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.get_mut().0).poll(context)
    }
}

impl<T, E> fmt::Debug for Request<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.untyped.fmt(f)
    }
}

impl<T, E> fmt::Debug for ReadRequest<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReadRequest").field(&self.0).finish()
    }
}
