//! A request whose refusal is converted to another type.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::request::{ReadRequest, Request};
use super::untyped::UntypedRequest;
use crate::call::call_error::{CallError, Refusal, refusal_json};
use crate::call::json::{self, Value};

/// Decodes the JSON of the method's own refusal, and converts it.
type Convert<E> = Box<dyn FnOnce(&str) -> Option<E> + Send + Sync>;

/// A change or a read that returns a `T`, and whose refusal is converted to an `E`.
///
/// [`Request::map_refusal`] returns it. Pass it to [`atomically`](crate::ClusterContext::atomically), or await it.
#[must_use = "a request does nothing unless it is awaited or passed to `atomically`"]
pub struct MappedRequest<T, E> {
    pub(super) untyped: UntypedRequest,
    convert: Option<Convert<E>>,
    result: PhantomData<fn() -> T>,
}

impl<T, E: Refusal> Request<T, E> {
    /// Converts the refusal, so that it has the same type as those of the other parts of an
    /// [atomic call](crate::ClusterContext::atomically). Set any options before this.
    pub fn map_refusal<F: Refusal>(self, convert: impl FnOnce(E) -> F + Send + Sync + 'static) -> MappedRequest<T, F> {
        MappedRequest::new(self.into_untyped(), convert)
    }
}

impl<T, E: Refusal> ReadRequest<T, E> {
    /// Converts the refusal. See [`Request::map_refusal`].
    pub fn map_refusal<F: Refusal>(self, convert: impl FnOnce(E) -> F + Send + Sync + 'static) -> MappedRequest<T, F> {
        MappedRequest::new(self.into_untyped(), convert)
    }
}

impl<T, E> MappedRequest<T, E> {
    fn new<Own: Refusal>(untyped: UntypedRequest, convert: impl FnOnce(Own) -> E + Send + Sync + 'static) -> Self {
        let convert: Convert<E> = Box::new(|json| Own::decode(json).map(convert));
        Self { untyped, convert: Some(convert), result: PhantomData }
    }

    /// Returns `None` for a variant that this program does not know.
    pub(super) fn decode_refusal(&mut self, json: &str) -> Option<E> {
        self.convert.take()?(json)
    }
}

impl<T: Value, E> Future for MappedRequest<T, E> {
    type Output = Result<T, CallError<E>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        Poll::Ready(match ready!(this.untyped.poll(context)) {
            Ok(reply) => json::decode(&reply.data).map_err(|error| this.untyped.unexpected_reply(error).into()),
            Err(error) => match refusal_json(&error).and_then(|json| this.decode_refusal(json)) {
                Some(refusal) => Err(CallError::Refused(refusal)),
                None => Err(CallError::Failed(error)),
            },
        })
    }
}

impl<T, E> fmt::Debug for MappedRequest<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MappedRequest").field(&self.untyped).finish()
    }
}
