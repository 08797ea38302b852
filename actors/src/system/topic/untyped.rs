//! Untyped topics: a published message reaches the subscribers on all nodes, each at most once.
//!
//! A topic is a grain. Its [`TopicActor`](actor::TopicActor) drives [`gristmill_core::topic`] and tracks the nodes and
//! grains that subscribe. The [`DeliveryActor`] of each node tracks the local streams. It renews the node's
//! subscriptions periodically and after each topology change, so that a topic recovers them after it was deactivated,
//! moved or lost with its member. The subscriptions of [`grains`] are stored or handed over instead.

mod actor;
mod batch;
mod delivery;
mod grains;
pub(super) mod publisher;
mod queue;
mod receiver;
mod sessions;

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::topic::PublishReceipt;
use gristmill_core::topic::handover::Subscribed;
use gristmill_messages::ClusterIdentity;
use gristmill_messages::cluster::{
    ClusterTopology, SubscribeRequest, SubscriberIdentity, TopologyRequest, UnsubscribeRequest, UnsubscribeResponse,
    subscriber_identity,
};
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use tokio::time::Instant;

#[cfg(test)]
pub(crate) use self::actor::MAX_BYTES;
pub(super) use self::actor::{TopicRequest, kind, subscribed_members};
pub(crate) use self::delivery::DeliveryActor;
pub(super) use self::queue::{deliver, is_reachable};
pub(super) use self::receiver::Receiver;
use super::protocol::{SubscriptionChange, topic_grain};
use crate::call::NamedMessage;
use crate::call::request_error::RequestError;
use crate::grain::local;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::runtime::boxed::SyncFuture;
use crate::telemetry::losses::MessageLoss;
use crate::telemetry::warn_throttled;

/// How long to wait for a member where an unresponsive one must not delay the outcome.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a node renews its subscriptions: three times per lease, to tolerate lost renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// The capacity of a stream. When it is full, the topic and its publishers wait.
pub(crate) const SUBSCRIBER_BUFFER: usize = 1_024;

impl ClusterContext {
    /// Waits until every member that answers has the topology of this node, so that all publish to the same activation
    /// of a topic.
    async fn agreed_topology(&self) {
        let node = self.current_node();
        loop {
            let view = self.topology();
            let hash = view.hash().get();
            if node.topics.agreed.load(Ordering::Relaxed) == hash {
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
                node.topics.agreed.store(hash, Ordering::Relaxed);
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Subscribes a grain to a topic. The grain receives each message as a call whose reply is ignored.
    ///
    /// The subscription is stored, and lasts until the grain is [unsubscribed](Self::unsubscribe_grain). If no member
    /// has a storage backend with transactions, this method logs a warning. The subscription then survives planned
    /// moves, but ends when the topic's member crashes.
    ///
    /// # Errors
    /// Fails if the topic or the storage backend cannot be reached; see [`RequestError`].
    pub async fn subscribe_grain(
        &self,
        topic: impl Into<String>,
        grain: impl Into<ClusterIdentity>,
    ) -> Result<(), RequestError> {
        self.subscribe_grain_boxed(topic.into(), grain.into()).await
    }

    #[inline(never)]
    fn subscribe_grain_boxed(&self, topic: String, grain: ClusterIdentity) -> SyncFuture<'_, Result<(), RequestError>> {
        Box::pin(async move {
            grain.validate()?;
            if self.current_node().config.hosting.is_local(&grain.kind) {
                return Err(RequestError::Rejected(local::unsupported(&grain.kind, local::SUBSCRIBE)));
            }
            if !grains::store(self, &topic, &grain, SubscriptionChange::Subscribe).await? {
                warn_throttled!(
                    self.current_node(),
                    topic,
                    %grain,
                    "this subscription will end if the topic's member crashes: to store it, add a storage backend"
                );
            }
            self.add_subscriber(&topic, grain_subscriber(grain)).await.map(drop)
        })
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
        self.unsubscribe_grain_boxed(topic.into(), grain.into()).await
    }

    #[inline(never)]
    fn unsubscribe_grain_boxed(
        &self,
        topic: String,
        grain: ClusterIdentity,
    ) -> SyncFuture<'_, Result<(), RequestError>> {
        Box::pin(async move {
            grains::store(self, &topic, &grain, SubscriptionChange::Unsubscribe).await?;
            self.remove_subscriber(&topic, grain_subscriber(grain)).await
        })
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

    /// Returns the [session](sessions) of a node.
    async fn add_subscriber(&self, topic: &str, subscriber: SubscriberIdentity) -> Result<u64, RequestError> {
        let request = SubscribeRequest { subscriber: Some(subscriber) };
        let Subscribed { session } = topic_grain(self, topic).idempotent().request(request).await?;
        Ok(session)
    }

    async fn remove_subscriber(&self, topic: &str, subscriber: SubscriberIdentity) -> Result<(), RequestError> {
        let request = UnsubscribeRequest { subscriber: Some(subscriber) };
        topic_grain(self, topic).idempotent().request(request).await.map(|_: UnsubscribeResponse| ())
    }
}

pub(super) fn log_missed(node: &Node, topic: &str, count: u64, cause: &str) {
    node.telemetry.report_lost_messages(MessageLoss::Stream { topic }, count, &cause);
}

pub(super) fn grain_subscriber(grain: ClusterIdentity) -> SubscriberIdentity {
    SubscriberIdentity { identity: Some(subscriber_identity::Identity::ClusterIdentity(grain)) }
}

#[cfg(test)]
mod tests;
