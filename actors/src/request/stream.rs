//! The reader's side of a streaming reply. A task pulls its batches, up to two ahead of the reader.

#[cfg(feature = "serde")]
mod follower;
mod heartbeat;
mod puller;

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use bytes::{Buf as _, Bytes};
use futures_util::Stream;
use gristmill_core::stream::Batch;
use gristmill_messages::Payload;
use smol_str::SmolStr;
use tokio::sync::mpsc;

use self::puller::{Pulled, Puller, Reader, interrupted, result_of};
use super::message::{Encoded, Outgoing};
use super::{GrainRef, RequestError};
use crate::runtime::boxed::SyncFuture;

/// From this size on, a batch takes long enough to fill and to decode that both should happen at the same time.
pub(crate) const LARGE_BATCH_BYTES: usize = gristmill_core::stream::MAX_BATCH_BYTES / 8;

/// The encoded items of a streaming reply, from [`GrainRef::stream_encoded`]. Dropping it ends the stream.
///
/// Items arrive in order, once and without gaps. An error is the last item, so `None` without one means that the
/// stream is complete. After [`RequestError::StreamInterrupted`], open it again.
#[must_use = "dropping it ends the stream"]
pub struct EncodedStream {
    batches: mpsc::Receiver<Box<Pulled>>,
    items: Bytes,
    lengths: vec::IntoIter<u32>,
    /// What follows the current items, once that is known.
    end: Option<Result<(), RequestError>>,
    /// See [`Pull::reopen_without_creating`](gristmill_core::stream::Pull::reopen_without_creating).
    pub(crate) reopen_without_creating: bool,
}

impl GrainRef {
    /// Calls a method that returns a stream, with an encoded message. The deadline covers only the opening of the
    /// stream. An idempotency key is ignored.
    ///
    /// # Errors
    /// See [`RequestError`]. The error is `Overloaded` if this node already reads too many streams from that member.
    pub async fn stream_encoded(&self, name: impl AsRef<str>, data: Bytes) -> Result<EncodedStream, RequestError> {
        self.open_stream(&Encoded(SmolStr::new(name), Payload::from(data))).await
    }

    /// Makes reads and streams fail instead of creating their grain.
    pub(crate) fn without_creating(mut self) -> Self {
        self.metadata.forbid_creation();
        self
    }

    #[inline(never)]
    pub(crate) fn open_stream<'a>(
        &'a self,
        message: &'a dyn Outgoing,
    ) -> SyncFuture<'a, Result<EncodedStream, RequestError>> {
        Box::pin(self.open_stream_unboxed(message))
    }

    /// For a caller whose own future is compiled in this crate.
    pub(crate) async fn open_stream_unboxed(&self, message: &dyn Outgoing) -> Result<EncodedStream, RequestError> {
        let puller = Puller::open(self, message).await?;
        let (reader, stream) = EncodedStream::channel(&puller);
        self.cluster.current_node().runtime.spawn(puller.run(reader));
        Ok(stream)
    }

    /// Like [`open_stream`](Self::open_stream), for a stream that is opened again after transient failures.
    #[cfg(feature = "serde")]
    pub(crate) async fn follow_stream(&self, message: Box<dyn Outgoing + Send>) -> Result<EncodedStream, RequestError> {
        let first = Puller::open(self, &*message).await?;
        let (reader, stream) = EncodedStream::channel(&first);
        self.cluster.current_node().runtime.spawn(follower::Follower::new(self, message).run(first, reader));
        Ok(stream)
    }
}

impl EncodedStream {
    fn channel(&Puller { reopen_without_creating, .. }: &Puller) -> (Reader, Self) {
        let (reader, batches) = mpsc::channel(1);
        (
            reader,
            Self { batches, items: Bytes::new(), lengths: Vec::new().into_iter(), end: None, reopen_without_creating },
        )
    }

    /// Returns the next item. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<Bytes, RequestError>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Passes the next item to `decode`. After an error of `decode`, the stream ends.
    pub(crate) fn poll_item<T>(
        &mut self,
        cx: &mut Context<'_>,
        decode: impl FnOnce(&Bytes, usize) -> Result<T, RequestError>,
    ) -> Poll<Option<Result<T, RequestError>>> {
        loop {
            if let Some(length) = self.lengths.next() {
                let length = self.items.len().min(length as usize);
                let item = decode(&self.items, length);
                self.items.advance(length);
                if item.is_err() {
                    self.lengths = Vec::new().into_iter();
                    self.end = Some(Ok(()));
                    self.batches.close();
                }
                return Poll::Ready(Some(item));
            }
            if let Some(end) = &mut self.end {
                return Poll::Ready(std::mem::replace(end, Ok(())).err().map(Err));
            }

            // An idle stream keeps no batch.
            self.items = Bytes::new();
            self.lengths = Vec::new().into_iter();
            let pulled = match ready!(self.batches.poll_recv(cx)) {
                Some(pulled) => *pulled,
                None => Err(interrupted(RequestError::NotRunning)),
            };
            match pulled {
                Ok(Batch { items, lengths, end }) => {
                    self.items = items;
                    self.lengths = lengths.into_iter();
                    self.end = end.map(result_of);
                }
                Err(error) => self.end = Some(Err(error)),
            }
        }
    }
}

impl Stream for EncodedStream {
    type Item = Result<Bytes, RequestError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_item(cx, |items, length| Ok(items.slice(..length)))
    }
}

impl fmt::Debug for EncodedStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncodedStream").finish_non_exhaustive()
    }
}
