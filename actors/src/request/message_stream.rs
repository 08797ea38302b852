//! The reader's side of a trait grain's stream.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::Stream;
use prost::Message;

use super::stream::EncodedStream;
use crate::call::request_error::RequestError;

/// The items of a streaming method of a trait grain or a `.proto` service. Dropping it ends the stream.
///
/// Items arrive in order, once and without gaps. An error is the last item, so `None` without one means that the
/// stream is complete. An error of the grain is [`RequestError::Rejected`]. After
/// [`RequestError::StreamInterrupted`], call the method again.
#[must_use = "dropping it ends the stream"]
pub struct MessageStream<M> {
    items: EncodedStream,
    method: &'static str,
    message: PhantomData<fn() -> M>,
}

impl<M: Message + Default> MessageStream<M> {
    pub(crate) const fn new(items: EncodedStream, method: &'static str) -> Self {
        Self { items, method, message: PhantomData }
    }

    /// Returns the next item. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<M, RequestError>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl<M: Message + Default> Stream for MessageStream<M> {
    type Item = Result<M, RequestError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { items, method, .. } = self.get_mut();
        items.poll_item(cx, |batch, length| {
            // Decoding from a slice copies fields of the type `Bytes`, so that an item does not keep its batch alive.
            M::decode(batch.split_at(length).0).map_err(|error| RequestError::UnexpectedReply {
                expected: format!("an item of {method}"),
                problem: error.to_string(),
            })
        })
    }
}

impl<M> fmt::Debug for MessageStream<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MessageStream").field("method", &self.method).finish_non_exhaustive()
    }
}
