//! The caller's side of a struct grain's stream.

use std::any::type_name;
use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;

use super::request::ReadRequest;
use super::untyped::{OnInterruption, Opening};
use crate::call::call_error::{CallError, Never, Refusal};
use crate::call::json::{self, Value};
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::call::request_error::RequestError;
use crate::request::stream::EncodedStream;

/// A call of a method that returns a stream of `T`, and may refuse with an `E`. Await it to open the stream.
///
/// Opening is a read: it is retried until its deadline, also after an unknown outcome. The request borrows nothing, and
/// is sent when it is first polled.
#[must_use = "a request does nothing unless it is awaited"]
pub struct StreamRequest<T, E = Never> {
    unsent: Option<ReadRequest<T, E>>,
    opening: Option<Opening>,
    on_interruption: OnInterruption,
}

/// The items of a grain's stream. Dropping it ends the stream on the grain's member.
///
/// Items arrive in order, once and without gaps. An error is the last item, so `None` without one means that the
/// stream is complete. If the grain moves or its member fails, that error is [`RequestError::StreamInterrupted`]: call
/// the method again, with arguments that say where to resume, or use [`StreamRequest::follow`].
///
/// The grain's side is polled only as fast as this one is read, apart from a buffer of four batches, each with up to
/// 4,096 items or 64 KiB.
#[must_use = "dropping it ends the stream"]
pub struct ReplyStream<T, E = Never> {
    items: EncodedStream,
    types: PhantomData<fn() -> (T, E)>,
}

impl<T, E> StreamRequest<T, E> {
    pub(crate) const fn new(request: ReadRequest<T, E>) -> Self {
        Self { unsent: Some(request), opening: None, on_interruption: OnInterruption::End }
    }

    /// Makes the stream call its method again whenever it is interrupted, for as long as it takes. Use it for a stream
    /// that begins with the current state, such as [`View::changes`](crate::View::changes): items may be skipped or
    /// repeated at each reopening.
    ///
    /// The first opening has its deadline and reports its error as usual. After that, the stream ends only when it is
    /// complete, when this node shuts down, or with an error of the grain other than `Unavailable` and `Aborted`, such
    /// as a refusal or a denial. It keeps trying, and logs warnings, while no member has the kind or the method, as in
    /// a rolling upgrade.
    ///
    /// It continues after a deletion, but does not create the grain again: what its hooks change stays in memory.
    #[doc(alias("reconnect", "reopen", "resubscribe"))]
    pub fn follow(self) -> Self {
        Self { on_interruption: OnInterruption::Reopen, ..self }
    }

    /// Sets the timeout for opening the stream, including retries. The stream itself has none.
    #[doc(alias = "timeout")]
    pub fn deadline(self, timeout: Duration) -> Self {
        Self { unsent: self.unsent.map(|request| request.deadline(timeout)), ..self }
    }

    /// Sets a value of the call's [metadata](MetadataKey), in place of an inherited one.
    pub fn with<V: MetadataValue>(self, key: MetadataKey<V>, value: V) -> Self {
        Self { unsent: self.unsent.map(|request| request.with(key, value)), ..self }
    }
}

impl<T: Value, E: Refusal> Future for StreamRequest<T, E> {
    type Output = Result<ReplyStream<T, E>, CallError<E>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { unsent, opening, on_interruption } = self.get_mut();
        if let Some(request) = unsent.take() {
            *opening = Some(request.into_untyped().open_stream(*on_interruption));
        }
        let Some(opening) = opening else { return Poll::Pending };
        let items = ready!(opening.as_mut().poll(context)).map_err(CallError::from_wire)?;
        Poll::Ready(Ok(ReplyStream { items, types: PhantomData }))
    }
}

impl<T: Value, E: Refusal> ReplyStream<T, E> {
    /// Returns the next item. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<T, CallError<E>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl<T: Value, E: Refusal> Stream for ReplyStream<T, E> {
    type Item = Result<T, CallError<E>>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = self.get_mut().items.poll_item(cx, |items, length| {
            json::decode(items.get(..length).unwrap_or_default()).map_err(|error| RequestError::UnexpectedReply {
                expected: format!("an item of type `{}`", type_name::<T>()),
                problem: json::describe(&error),
            })
        });
        item.map_err(CallError::from_wire)
    }
}

impl<T, E> fmt::Debug for StreamRequest<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamRequest").field(&self.unsent).finish()
    }
}

impl<T, E> fmt::Debug for ReplyStream<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplyStream").finish_non_exhaustive()
    }
}
