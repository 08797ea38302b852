use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::Stream;
use gristmill_core::gossip::GossipKey;
use gristmill_messages::MemberId;
use prost::{Message, Name};

use crate::node::{GossipMessage, Update};
use crate::system::gossip::{ClusterGossip, GossipError};
use crate::telemetry::event::Feed;

/// A change to a key. If a member writes several times in quick succession, only the last write may arrive.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum GossipUpdate<M> {
    /// A member has written a value, or had one when the subscription began.
    Set {
        /// The writer.
        member: MemberId,
        /// Its new value.
        value: M,
    },
    /// A member has removed its value, or has left or died.
    Removed {
        /// The former writer.
        member: MemberId,
    },
    /// A member has written a value that is not of type `M`.
    Unreadable {
        /// The writer.
        member: MemberId,
        /// The full name of the message that it wrote.
        type_name: String,
    },
    /// This subscriber lagged, and the given number of its oldest updates were dropped.
    /// [`ClusterGossip::get`] reads the current values.
    Missed(u64),
}

/// The updates of one key: first the current values, then each change.
///
/// The stream is bounded: a subscriber that lags by more than 256 updates loses the oldest and receives
/// [`GossipUpdate::Missed`] instead. Dropping the stream unsubscribes.
pub struct GossipUpdates<M> {
    first: VecDeque<Update>,
    next: Feed<Update>,
    message: PhantomData<fn() -> M>,
}

impl ClusterGossip {
    /// Subscribes to a key. The stream yields each member's current value, then each change.
    ///
    /// # Errors
    /// See [`GossipError`].
    pub async fn subscribe<M: Message + Name + Default>(&self, key: &str) -> Result<GossipUpdates<M>, GossipError> {
        let key = GossipKey::new(key);
        let (values, changes) = self.ask(|reply| GossipMessage::Subscribe { key: key.clone(), reply }).await?;
        let first = values.into_iter().map(|(member, value)| (member, Some(value))).collect();
        Ok(GossipUpdates { first, next: Feed::new(changes), message: PhantomData })
    }
}

impl<M> fmt::Debug for GossipUpdates<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GossipUpdates").field("first", &self.first.len()).finish_non_exhaustive()
    }
}

impl<M: Message + Name + Default> GossipUpdates<M> {
    /// Returns the next update, or `None` once the node has stopped. Cancel safe: every lost update is reported by
    /// [`GossipUpdate::Missed`].
    pub async fn next(&mut self) -> Option<GossipUpdate<M>> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl<M: Message + Name + Default> Stream for GossipUpdates<M> {
    type Item = GossipUpdate<M>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(update) = self.first.pop_front() {
            return Poll::Ready(Some(read(update)));
        }
        self.next.poll_next(cx).map(|next| next.map(|update| update.map_or_else(GossipUpdate::Missed, read)))
    }
}

fn read<M: Message + Name + Default>((member, value): Update) -> GossipUpdate<M> {
    let Some(value) = value else { return GossipUpdate::Removed { member } };
    match value.decode::<M>() {
        Some(Ok(value)) => GossipUpdate::Set { member, value },
        Some(Err(_)) | None => GossipUpdate::Unreadable { member, type_name: value.type_name },
    }
}
