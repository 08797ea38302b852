//! The reader's side of a streaming reply. A task pulls its batches, up to two ahead of the reader.

use std::fmt;
use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use bytes::{Buf as _, Bytes};
use futures_util::Stream;
use gristmill_core::stream::{Batch, End, Pull, RENEWAL_INTERVAL};
use gristmill_messages::{MemberId, Payload};
use smol_str::SmolStr;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::message::{Encoded, Outgoing, Typed};
use super::{GrainRef, RequestError};
use crate::call::reserved::{CLOSE, PULL, STREAM};
use crate::call::{ErrorCode, GrainError};
use crate::runtime::counts::Counted;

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
}

type Pulled = Result<Batch, RequestError>;

impl GrainRef {
    /// Calls a method that returns a stream, with an encoded message. The deadline covers only the opening of the
    /// stream. An idempotency key is ignored.
    ///
    /// # Errors
    /// See [`RequestError`]. The error is `Overloaded` if this node already reads too many streams from that member.
    pub async fn stream_encoded(&self, name: impl AsRef<str>, data: Bytes) -> Result<EncodedStream, RequestError> {
        self.open_stream(&Encoded(SmolStr::new(name), Payload::from(data))).await
    }

    pub(crate) async fn open_stream(&self, message: &dyn Outgoing) -> Result<EncodedStream, RequestError> {
        let node = self.cluster.node();
        let grain = self.without_key();
        // Each stream has a pull in flight, and the other calls to its member need a share of the connection.
        let limit = node.peers.local().config().window.div_ceil(4) * 3;
        let owner = node.owner(&self.identity).map(|owner| owner.id).filter(|owner| *owner != node.me.id);
        let counted =
            owner.map(|owner| node.streams.enter(owner, limit).ok_or(RequestError::Overloaded)).transpose()?;

        let reply = grain.call_method(message, message.is_read()).await?;
        let Some(Pull { stream, .. }) = reply.data.decode().ok().filter(|_| reply.message == STREAM) else {
            let problem = format!("`{}` has a single result", message.name());
            return Err(RequestError::UnexpectedReply { expected: "a stream".into(), problem });
        };

        let (sender, batches) = mpsc::channel(1);
        let grain = self.without_options().idempotent().deadline(RENEWAL_INTERVAL + node.config.request_timeout);
        node.runtime.spawn(Puller { grain, stream, _counted: counted }.run(sender));
        Ok(EncodedStream { batches, items: Bytes::new(), lengths: Vec::new().into_iter(), end: None })
    }
}

impl EncodedStream {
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

struct Puller {
    grain: GrainRef,
    stream: u64,
    _counted: Option<Counted<MemberId>>,
}

impl Puller {
    async fn run(self, reader: mpsc::Sender<Box<Pulled>>) {
        let node = self.grain.cluster.node();
        let is_open = tokio::select! {
            biased;
            is_open = self.pull_all(&reader) => is_open,
            () = reader.closed() => true,
            () = node.end_of_streams.cancelled() => false,
        };
        drop(reader);
        if is_open {
            // Otherwise the stream expires.
            drop(self.call(CLOSE, 0).await);
        }
    }

    /// Returns whether the grain may still have the stream.
    async fn pull_all(&self, reader: &mpsc::Sender<Box<Pulled>>) -> bool {
        for number in 1.. {
            // The pull does not wait for room, so that it is in flight while the reader decodes the previous batch.
            let (last, is_open) = match self.call(PULL, number).await {
                Ok(batch) if batch.end.is_some() => (Ok(batch), true),
                Ok(batch) if batch.lengths.is_empty() => continue,
                Ok(batch) => {
                    self.deliver(reader, Box::new(Ok(batch))).await;
                    continue;
                }
                Err(RequestError::Rejected(error)) if error.code == ErrorCode::ReplyTooLarge => {
                    (Err(RequestError::Rejected(error)), true)
                }
                Err(error) => (Err(interrupted(error)), false),
            };
            drop(reader.send(Box::new(last)).await);
            return is_open;
        }
        true
    }

    /// Renews the stream until the reader has room for the batch.
    async fn deliver(&self, reader: &mpsc::Sender<Box<Pulled>>, batch: Box<Pulled>) {
        loop {
            match timeout(RENEWAL_INTERVAL, reader.reserve()).await {
                Ok(Ok(place)) => {
                    place.send(batch);
                    return;
                }
                Ok(Err(_)) => return pending().await, // `run` sees that the reader is gone
                // The next pull reports a failure.
                Err(_) => drop(self.call(PULL, 0).await),
            }
        }
    }

    async fn call(&self, name: &'static str, number: u64) -> Pulled {
        let reply = self.grain.call_idempotent(&Typed(name, &Pull { stream: self.stream, number })).await?;
        let malformed = |problem| RequestError::UnexpectedReply { expected: "a batch".into(), problem };
        reply.data.decode().map_err(|error| malformed(error.to_string()))
    }
}

fn interrupted(cause: RequestError) -> RequestError {
    let detail = if let RequestError::Rejected(error) = cause { error.message } else { cause.to_string() };
    RequestError::StreamInterrupted { detail }
}

fn result_of(End { code, message, details }: End) -> Result<(), RequestError> {
    if code.is_empty() {
        Ok(())
    } else {
        Err(RequestError::Rejected(GrainError { code: code.into(), message, details }))
    }
}
