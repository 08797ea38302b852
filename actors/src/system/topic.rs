//! Topics: a published message reaches the subscribers on all nodes, each at most once.
//!
//! A topic is a grain. Its [`TopicActor`](actor::TopicActor) drives [`gristmill_core::topic`] and knows which nodes and
//! which grains subscribe. The [`DeliveryActor`] of each node knows the streams there. It renews the node's
//! subscriptions at intervals and after each change of the topology, so that a topic that was deactivated, has moved or
//! has died with its member learns of them again. Subscriptions of grains are not renewed: they end when the topic
//! moves.

mod actor;
mod batch;
mod delivery;
mod publisher;
mod queue;

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::join_all;
use gristmill_core::topic::{Config, PublishReceipt};
use gristmill_messages::cluster::{
    ClusterTopology, SubscribeRequest, SubscribeResponse, SubscriberIdentity, TopologyRequest, UnsubscribeRequest,
    UnsubscribeResponse, subscriber_identity,
};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ClusterIdentity, MemberId, full_name};
use gristmill_transport::Lane;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

#[cfg(test)]
pub(crate) use self::actor::MAX_BYTES;
pub(crate) use self::actor::kind;
pub(crate) use self::delivery::DeliveryActor;
use crate::call::request_error::RequestError;
use crate::call::reserved::TOPIC_KIND;
use crate::call::{DecodeError, NamedMessage};
use crate::node::context::ClusterContext;
use crate::node::{DeliveryMessage, Node, Published};

/// How long a member may take to answer a question of which another member's silence must not delay the outcome.
const ASKED_WITHIN: Duration = Duration::from_secs(1);

/// How often a node renews its subscriptions: three times within a lease, so that renewals may be lost.
const RENEWAL: Duration = Duration::from_secs(10);

pub(crate) const CONFIG: Config = Config::lan();

/// Messages that may wait for one stream. For the next one, the topic and its publishers wait.
pub(crate) const SUBSCRIBER_BUFFER: usize = 1_024;

/// The messages of a topic since the subscription: each at most once, those of one publisher in order.
///
/// It is bounded: while 1,024 messages wait here, the publishers of further ones wait for their receipts. A stream that
/// takes nothing for 2 s misses them, and the receipts say so. Dropping it unsubscribes.
#[must_use = "dropping it unsubscribes"]
pub struct Subscription<M> {
    messages: mpsc::Receiver<Published>,
    topic: String,
    node: Arc<Node>,
    message: PhantomData<fn() -> M>,
}

impl<M: NamedMessage + Default> Subscription<M> {
    /// The next message, or an error when it is no `M`. None when the node has shut down or rejoins. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<M, DecodeError>> {
        self.messages.recv().await.map(decode)
    }
}

impl<M: NamedMessage + Default> Stream for Subscription<M> {
    type Item = Result<M, DecodeError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().messages.poll_recv(cx).map(|message| message.map(decode))
    }
}

impl<M> Drop for Subscription<M> {
    fn drop(&mut self) {
        self.messages.close();
        if let Some(parts) = self.node.parts() {
            parts.delivery.send(DeliveryMessage::Unsubscribe(std::mem::take(&mut self.topic)));
        }
    }
}

impl<M> fmt::Debug for Subscription<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("topic", &self.topic).finish_non_exhaustive()
    }
}

fn decode<M: NamedMessage + Default>(message: Published) -> Result<M, DecodeError> {
    if *message.name != *full_name::<M>() {
        return Err(DecodeError::OtherMessage { name: message.name.to_string() });
    }
    let malformed = |source| DecodeError::Malformed { name: message.name.to_string(), source };
    M::decode(message.data).map_err(malformed)
}

impl ClusterContext {
    /// Subscribes to a topic. When this returns, the stream gets what is published from then on, on any node.
    ///
    /// It waits while members see different topologies, as they do for a moment after a join, at most for the
    /// [request timeout](crate::ClusterConfigBuilder::request_timeout). If this node's last subscription to the topic
    /// was dropped just before, it first waits until the topic has acknowledged that, or its timeout.
    ///
    /// # Errors
    /// The topic was not reached, see [`RequestError`].
    pub async fn subscribe<M>(&self, topic: impl Into<String>) -> Result<Subscription<M>, RequestError>
    where
        M: NamedMessage + Default,
    {
        let topic = topic.into();
        let (sender, messages) = mpsc::channel(SUBSCRIBER_BUFFER);
        let node = self.node();
        let delivery = node.parts().map(|parts| &parts.delivery).ok_or(RequestError::NotRunning)?;
        // Dropped on an error, it unsubscribes.
        let subscription = Subscription { messages, topic, node: Arc::clone(node), message: PhantomData };
        let topic = subscription.topic.clone();
        let added = delivery.ask(|added| DeliveryMessage::Subscribe { topic, sender, added });
        added.await.ok_or(RequestError::NotRunning)?;
        let agreed = timeout(node.config.request_timeout, self.agreed_topology()).await;
        if agreed.is_err() {
            tracing::warn!(topic = subscription.topic, "subscribed while members see different topologies");
        }
        self.set_subscribed(&subscription.topic, stream_subscriber(node.me.id), true).await?;
        Ok(subscription)
    }

    /// Waits until every member that answers has the topology of this node, so that all publish to the same activation
    /// of a topic.
    async fn agreed_topology(&self) {
        let node = self.node();
        loop {
            let view = self.topology();
            let hash = view.hash().get();
            if node.agreed.load(Ordering::Relaxed) == hash {
                return;
            }
            let question = TopologyRequest { known_hash: view.content_hash().get() };
            let deadline = Instant::now() + ASKED_WITHIN;
            let others = view.members().iter().filter(|member| member.id != node.me.id);
            let ask = |member| node.peers.ask(member, Lane::Data, SystemActor::MemberList, &question, deadline);
            let answers: Vec<Result<ClusterTopology, _>> = join_all(others.map(ask)).await;
            // A member that blocks others than this node does may still have the same members.
            let same = [hash, question.known_hash];
            if answers.iter().flatten().all(|topology| same.contains(&topology.topology_hash)) {
                node.agreed.store(hash, Ordering::Relaxed);
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Subscribes a grain to a topic: it gets each message as a request, whose reply is ignored.
    ///
    /// # Errors
    /// The topic was not reached, see [`RequestError`].
    pub async fn subscribe_grain(
        &self,
        topic: impl Into<String>,
        grain: impl Into<ClusterIdentity>,
    ) -> Result<(), RequestError> {
        let grain = grain.into();
        grain.validate()?;
        self.set_subscribed(&topic.into(), grain_subscriber(grain), true).await
    }

    /// Ends the subscription of a grain.
    ///
    /// # Errors
    /// The topic was not reached, see [`RequestError`].
    pub async fn unsubscribe_grain(
        &self,
        topic: impl Into<String>,
        grain: impl Into<ClusterIdentity>,
    ) -> Result<(), RequestError> {
        self.set_subscribed(&topic.into(), grain_subscriber(grain.into()), false).await
    }

    /// Publishes a message to every subscriber of a topic, on all nodes, each at most once.
    ///
    /// # Errors
    /// The topic was not reached, or its answer was lost; see [`RequestError`]. Failed deliveries are no error: the
    /// receipt lists them. Nor is a topic without subscribers.
    pub async fn publish<M: NamedMessage>(
        &self,
        topic: impl Into<String>,
        message: M,
    ) -> Result<PublishReceipt, RequestError> {
        self.publish_batch(topic, [message]).await
    }

    /// Publishes up to 1,024 messages together. Each subscriber gets them in this order; a stream gets all or none.
    ///
    /// # Errors
    /// As [`publish`](Self::publish), and [`RequestError::BatchTooLong`] for more messages.
    pub async fn publish_batch<M: NamedMessage>(
        &self,
        topic: impl Into<String>,
        messages: impl IntoIterator<Item = M>,
    ) -> Result<PublishReceipt, RequestError> {
        let (batch, messages) = batch::encode(messages);
        // A longer batch would not fit into any stream.
        let limit = SUBSCRIBER_BUFFER;
        if messages > limit {
            return Err(RequestError::BatchTooLong { messages, limit });
        }
        publisher::publish(self, topic.into(), batch).await
    }

    async fn set_subscribed(
        &self,
        topic: &str,
        subscriber: SubscriberIdentity,
        subscribed: bool,
    ) -> Result<(), RequestError> {
        let (topic, subscriber) = (self.grain((TOPIC_KIND, topic)).idempotent(), Some(subscriber));
        if subscribed {
            topic.request(SubscribeRequest { subscriber }).await.map(|_: SubscribeResponse| ())
        } else {
            topic.request(UnsubscribeRequest { subscriber }).await.map(|_: UnsubscribeResponse| ())
        }
    }
}

fn stream_subscriber(node: MemberId) -> SubscriberIdentity {
    SubscriberIdentity { identity: Some(subscriber_identity::Identity::MemberId(node.to_string())) }
}

fn grain_subscriber(grain: ClusterIdentity) -> SubscriberIdentity {
    SubscriberIdentity { identity: Some(subscriber_identity::Identity::ClusterIdentity(grain)) }
}

#[cfg(test)]
mod tests;
