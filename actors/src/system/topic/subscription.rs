//! The stream of a topic: [`Subscription`].

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use gristmill_messages::full_name;

#[cfg(feature = "serde")]
use super::live::reader::Reader;
use super::untyped::Receiver;
use crate::call::request_error::RequestError;
use crate::call::{DecodeError, NamedMessage};
use crate::node::Published;
use crate::node::context::ClusterContext;
use crate::node::topics::misses::Gap;

/// A stream of the messages that are published to a topic after subscribing. Each arrives at most once, and those of
/// one publisher arrive in order. [`missed`](Self::missed) counts those that do not arrive. Dropping it unsubscribes.
///
/// The stream of a typed topic delays neither publishers nor other streams. When it is 100,000 messages or 16 MiB
/// behind, it misses the oldest.
///
/// The stream of an untyped topic applies backpressure: while it holds 1,024 messages, further publishers wait for
/// their receipts. If nothing is read for 2 s, it misses those messages, and the receipts report that.
#[must_use = "dropping it unsubscribes"]
pub struct Subscription<M> {
    pub(super) source: Source<M>,
}

/// What [`Subscription::receive`] returns in place of a message. The stream continues after it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReceiveError {
    /// This many messages were [missed](Subscription::missed), or may have been. They are not sent again.
    #[error("{0} or more messages may have been missed")]
    Missed(u64),
    /// The publisher has sent a message of another type.
    #[error(transparent)]
    Decode(DecodeError),
}

pub(super) enum Source<M> {
    Untyped {
        receiver: Receiver,
        decode: fn(Published) -> Result<M, DecodeError>,
    },
    #[cfg(feature = "serde")]
    Typed {
        reader: Reader,
        decode: fn(&[u8]) -> Result<M, DecodeError>,
    },
}

impl<M> Subscription<M> {
    /// Returns the next message, or an error if it is not of type `M`. Returns `None` once the node shuts down or
    /// rejoins after an eviction or an operator's command. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<M, DecodeError>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Like [`next`](Self::next), but also returns [`ReceiveError::Missed`] after a gap, even if no message follows.
    /// That is the time to reload whatever the messages keep up to date. Cancel safe.
    pub async fn receive(&mut self) -> Option<Result<M, ReceiveError>> {
        poll_fn(|context| self.poll_receive(context)).await
    }

    /// Returns the number of messages that this stream has missed so far, or may have. A loss of unknown size, as in
    /// the crash of a member, counts as one.
    ///
    /// It grows as soon as this node learns of a loss, even while earlier messages are unread. To wait for a gap, use
    /// [`receive`](Self::receive).
    #[doc(alias("lagged", "gap", "dropped"))]
    #[must_use]
    pub fn missed(&self) -> u64 {
        match &self.source {
            Source::Untyped { receiver, .. } => receiver.missed(),
            #[cfg(feature = "serde")]
            Source::Typed { reader, .. } => reader.missed(),
        }
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<M, ReceiveError>>> {
        let item = match &mut self.source {
            Source::Untyped { receiver, decode } => receiver.poll_next(cx).map_ok(*decode),
            #[cfg(feature = "serde")]
            Source::Typed { reader, decode } => reader.poll_next(cx).map_ok(*decode),
        };
        Poll::Ready(ready!(item).map(|item| match item {
            Ok(message) => message.map_err(ReceiveError::Decode),
            Err(Gap(count)) => Err(ReceiveError::Missed(count)),
        }))
    }
}

impl<M> Stream for Subscription<M> {
    type Item = Result<M, DecodeError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            return Poll::Ready(match ready!(self.poll_receive(cx)) {
                Some(Ok(message)) => Some(Ok(message)),
                Some(Err(ReceiveError::Decode(error))) => Some(Err(error)),
                Some(Err(ReceiveError::Missed(_))) => continue,
                None => None,
            });
        }
    }
}

impl<M> fmt::Debug for Subscription<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = match &self.source {
            Source::Untyped { receiver, .. } => receiver.topic(),
            #[cfg(feature = "serde")]
            Source::Typed { reader, .. } => reader.topic(),
        };
        f.debug_struct("Subscription").field("topic", &topic).finish_non_exhaustive()
    }
}

impl ClusterContext {
    /// Subscribes to a topic. The stream receives the messages that any node publishes after this method returns.
    ///
    /// It waits while members have different topologies, as they briefly do after a join, for at most the [request
    /// timeout](crate::ClusterConfigBuilder::request_timeout). If this node's last subscription to the topic has just
    /// been dropped, it first waits until the topic has acknowledged that, or the request has timed out.
    ///
    /// # Errors
    /// Fails if the topic cannot be reached; see [`RequestError`].
    pub async fn subscribe<M>(&self, topic: impl Into<String>) -> Result<Subscription<M>, RequestError>
    where
        M: NamedMessage + Default,
    {
        let receiver = Receiver::subscribe(self, topic.into()).await?;
        Ok(Subscription { source: Source::Untyped { receiver, decode } })
    }
}

fn decode<M: NamedMessage + Default>(message: Published) -> Result<M, DecodeError> {
    if *message.name != *full_name::<M>() {
        return Err(DecodeError::OtherMessage { name: message.name.to_string() });
    }
    let malformed = |source| DecodeError::Malformed { name: message.name.to_string(), source };
    M::decode(message.data).map_err(malformed)
}
