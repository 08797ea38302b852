//! Untyped topics: a published message reaches the subscribers on all nodes, each at most once.
//!
//! A topic is a grain. Its [`TopicActor`](actor::TopicActor) drives [`gristmill_core::topic`] and tracks the nodes and
//! grains that subscribe. The [`DeliveryActor`] of each node tracks the local streams. It renews the node's
//! subscriptions periodically and after each topology change, so that a topic recovers them after it was deactivated,
//! moved or lost with its member. The subscriptions of [`grains`] are stored instead.

mod actor;
mod batch;
mod delivery;
mod grains;
pub(super) mod publisher;
mod queue;

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::join_all;
use gristmill_core::topic::PublishReceipt;
use gristmill_messages::cluster::{
    ClusterTopology, SubscribeRequest, SubscribeResponse, SubscriberIdentity, TopologyRequest, UnsubscribeRequest,
    UnsubscribeResponse, subscriber_identity,
};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ClusterIdentity, MemberId, full_name, logging};
use gristmill_transport::Lane;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

#[cfg(test)]
pub(crate) use self::actor::MAX_BYTES;
pub(crate) use self::actor::kind;
pub(crate) use self::delivery::DeliveryActor;
use super::protocol::SubscriptionChange;
use crate::call::request_error::RequestError;
use crate::call::reserved::TOPIC_KIND;
use crate::call::{DecodeError, NamedMessage};
use crate::node::context::ClusterContext;
use crate::node::{DeliveryMessage, Published};
use crate::telemetry::warn_throttled;

/// How long to wait for a member where an unresponsive one must not delay the outcome.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a node renews its subscriptions: three times per lease, to tolerate lost renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// The capacity of a stream. When it is full, the topic and its publishers wait.
pub(crate) const SUBSCRIBER_BUFFER: usize = 1_024;

/// A stream of the messages that are published to a topic after subscribing. Each arrives at most once, and those of
/// one publisher arrive in order.
///
/// The stream applies backpressure: while it holds 1,024 messages, further publishers wait for their receipts. If
/// nothing is read for 2 s, it misses those messages, and the receipts report that. Dropping it unsubscribes.
#[must_use = "dropping it unsubscribes"]
pub struct Subscription<M> {
    messages: mpsc::Receiver<Published>,
    topic: String,
    cluster: ClusterContext,
    decode: Decode<M>,
}

type Decode<M> = fn(Published) -> Result<M, DecodeError>;

impl<M> Subscription<M> {
    /// Returns the next message, or an error if it is not of type `M`. Returns `None` once the node shuts down or
    /// rejoins after an eviction or an operator's command. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<M, DecodeError>> {
        self.messages.recv().await.map(self.decode)
    }
}

impl<M> Stream for Subscription<M> {
    type Item = Result<M, DecodeError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.messages.poll_recv(cx).map(|message| message.map(this.decode))
    }
}

impl<M> Drop for Subscription<M> {
    fn drop(&mut self) {
        self.messages.close();
        if let Some(parts) = self.cluster.node().parts() {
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
        self.subscribe_with(topic.into(), decode).await
    }

    pub(super) async fn subscribe_with<M>(
        &self,
        topic: String,
        decode: Decode<M>,
    ) -> Result<Subscription<M>, RequestError> {
        let (sender, messages) = mpsc::channel(SUBSCRIBER_BUFFER);
        // If an error follows, dropping this unsubscribes.
        let subscription = Subscription { messages, topic, cluster: self.clone(), decode };
        let subscribe =
            |added| DeliveryMessage::Subscribe { topic: subscription.topic.clone(), sender: sender.clone(), added };
        self.ask_part(|parts| &parts.delivery, subscribe).await.map_err(|_| RequestError::NotRunning)?;

        let agreed = timeout(self.node().config.request_timeout, self.agreed_topology()).await;
        if agreed.is_err() {
            logging::warn!(topic = subscription.topic, "subscribed while members see different topologies");
        }
        self.change_subscription(&subscription.topic, stream_subscriber(self.id()), SubscriptionChange::Subscribe)
            .await?;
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

            let request = TopologyRequest { known_hash: view.content_hash().get() };
            let deadline = Instant::now() + RESPONSE_TIMEOUT;
            let others = view.members().iter().filter(|member| member.id != node.me.id);
            let ask = |member| node.peers.ask(member, Lane::Data, SystemActor::MemberList, &request, deadline);
            let answers: Vec<Result<ClusterTopology, _>> = join_all(others.map(ask)).await;

            // A member with a different block list may still have the same members.
            let same = [hash, request.known_hash];
            if answers.iter().flatten().all(|topology| same.contains(&topology.topology_hash)) {
                node.agreed.store(hash, Ordering::Relaxed);
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Subscribes a grain to a topic. The grain receives each message as a call whose reply is ignored.
    ///
    /// The subscription is stored, and lasts until the grain is [unsubscribed](Self::unsubscribe_grain). If no member
    /// has a storage backend with transactions, it ends when the topic moves, and this method logs a warning.
    ///
    /// # Errors
    /// Fails if the topic or the storage backend cannot be reached; see [`RequestError`].
    pub async fn subscribe_grain(
        &self,
        topic: impl Into<String>,
        grain: impl Into<ClusterIdentity>,
    ) -> Result<(), RequestError> {
        let topic = topic.into();
        let grain = grain.into();
        grain.validate()?;
        if !grains::store(self, &topic, &grain, SubscriptionChange::Subscribe).await? {
            warn_throttled!(
                self.node(),
                topic,
                %grain,
                "this subscription will end when the topic moves: to store it, give the members a storage backend"
            );
        }
        self.change_subscription(&topic, grain_subscriber(grain), SubscriptionChange::Subscribe).await
    }

    /// Unsubscribes a grain from a topic.
    ///
    /// # Errors
    /// Fails if the topic or the storage backend cannot be reached; see [`RequestError`].
    pub async fn unsubscribe_grain(
        &self,
        topic: impl Into<String>,
        grain: impl Into<ClusterIdentity>,
    ) -> Result<(), RequestError> {
        let topic = topic.into();
        let grain = grain.into();
        grains::store(self, &topic, &grain, SubscriptionChange::Unsubscribe).await?;
        self.change_subscription(&topic, grain_subscriber(grain), SubscriptionChange::Unsubscribe).await
    }

    /// Publishes a message to every subscriber of a topic on any node, with at-most-once delivery.
    ///
    /// # Errors
    /// Fails if the topic cannot be reached, or its reply is lost; see [`RequestError`]. A failed delivery is not an
    /// error, but is listed in the receipt. A topic without subscribers is not an error either.
    pub async fn publish<M: NamedMessage>(
        &self,
        topic: impl Into<String>,
        message: M,
    ) -> Result<PublishReceipt, RequestError> {
        self.publish_batch(topic, [message]).await
    }

    /// Publishes a batch of up to 1,024 messages. Each subscriber receives them in order; a stream receives all or
    /// none.
    ///
    /// # Errors
    /// The same as for [`publish`](Self::publish), and [`RequestError::BatchTooLong`] for a larger batch.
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

    async fn change_subscription(
        &self,
        topic: &str,
        subscriber: SubscriberIdentity,
        change: SubscriptionChange,
    ) -> Result<(), RequestError> {
        let topic = self.grain((TOPIC_KIND, topic)).idempotent();
        let subscriber = Some(subscriber);
        match change {
            SubscriptionChange::Subscribe => {
                topic.request(SubscribeRequest { subscriber }).await.map(|_: SubscribeResponse| ())
            }
            SubscriptionChange::Unsubscribe => {
                topic.request(UnsubscribeRequest { subscriber }).await.map(|_: UnsubscribeResponse| ())
            }
        }
    }
}

fn stream_subscriber(node: MemberId) -> SubscriberIdentity {
    SubscriberIdentity { identity: Some(subscriber_identity::Identity::MemberId(node.to_string())) }
}

pub(super) fn grain_subscriber(grain: ClusterIdentity) -> SubscriberIdentity {
    SubscriberIdentity { identity: Some(subscriber_identity::Identity::ClusterIdentity(grain)) }
}

#[cfg(test)]
mod tests;
