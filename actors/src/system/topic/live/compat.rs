//! Compatibility with *older members*: those of version 0.1.2, which have no live topics.
//!
//! An older member reaches the streams of a typed topic through an untyped topic. The live topic has the identity of
//! that one, so a topic has one order, whichever version hosts it.
//!
//! - While an older member hosts topics, new messages go through the stored topic: see [`is_supported`].
//! - If an older member hosts this topic, senders [`publish`] and feeds subscribe with the untyped protocol.
//! - If this member hosts it, it must [`serve`] that protocol, and [`deliver`] messages to the nodes that use it.

use std::sync::atomic::Ordering;
#[cfg(feature = "serde")]
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::Member;
use gristmill_core::topic::live::{Delivery, LiveTopic, Publication, Publisher};
use gristmill_core::topic::log::{MessageOutcome, Publish};
use gristmill_core::topic::{DeliveryStatus, PublishReceipt, Subscriber};
use gristmill_messages::cluster::{
    PubSubBatchTransport, PublicationsResponse, PublishResponse, SubscribeResponse, UnsubscribeResponse,
};
use tokio::time::{Instant, sleep_until};

use super::protocol::{self, decode_copy, is_valid_name};
use crate::call::request_error::RequestError;
use crate::call::reserved::{LIVE_TOPICS, TOPIC_KIND};
use crate::call::{ErrorCode, GrainError, Reply};
use crate::grain::GrainContext;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::topics::outbox::Outbox;
use crate::request::GrainRef;
use crate::runtime::environment::random;
use crate::runtime::sync::lock;
#[cfg(feature = "serde")]
use crate::runtime::timer::deadline_in;
use crate::system::topic::protocol::{enqueue, json_batch};
use crate::system::topic::untyped::{self, TopicRequest};

/// The number of messages in a batch for an older member. They must fit into the buffer of a stream.
const OLDER_BATCH: usize = 256;

/// The head start of a message that goes through the stored topic.
#[cfg(feature = "serde")]
const UPGRADE_PAUSE: Duration = Duration::from_millis(500);

/// Whether messages may bypass the stored topic. That one also reports an invalid name.
pub(crate) fn is_supported(node: &Node, topic: &str) -> bool {
    if !is_valid_name(topic) {
        return false;
    }
    let view = node.view.load();
    let hash = view.topology().hash().get();
    if node.topics.supported_in.load(Ordering::Relaxed) == hash {
        return true;
    }
    let is_older = |member: &Member| member.kinds.contains(TOPIC_KIND) && !member.kinds.contains(LIVE_TOPICS);
    if view.topology().members().iter().any(is_older) {
        return false;
    }
    node.topics.supported_in.store(hash, Ordering::Relaxed);
    true
}

/// Whether a member that does not know the methods of a live topic has answered.
pub(super) fn is_from_older_member(error: &RequestError) -> bool {
    matches!(error, RequestError::Rejected(error) if error.code == ErrorCode::Unimplemented)
}

/// Delays the direct messages, so that at the end of an upgrade they do not overtake one in the stored topic's inbox.
#[cfg(feature = "serde")]
pub(crate) fn pause_outbox(node: &Node, topic: &str) {
    if is_valid_name(topic) {
        *lock(&node.topics.outbox.paused_until) = Some(deadline_in(UPGRADE_PAUSE));
    }
}

/// Waits for the end of the outbox's pause, if it has one.
pub(crate) async fn resumed(outbox: &Outbox) {
    let paused_until = *lock(&outbox.paused_until);
    if let Some(end) = paused_until.filter(|end| *end > Instant::now()) {
        sleep_until(end).await;
    }
}

/// Publishes messages that were queued when a rollback moved their topic to an older member. They lose their metadata.
/// Returns the number of leading ones whose outcome is unknown.
pub(super) async fn publish(
    grain: &GrainRef,
    publisher: &mut Publisher,
    messages: &[Publication],
) -> Result<usize, RequestError> {
    if publisher.is_in_doubt() {
        return Ok(messages.len());
    }
    publisher.unanswered(messages.len());

    let cluster = grain.cluster();
    let identity = grain.identity();
    let runs = messages.chunk_by(|one, next| one.is_for_streams_only == next.is_for_streams_only);
    for batch in runs.flat_map(|run| run.chunks(OLDER_BATCH)) {
        let json = batch.iter().map(|message| &message.json);
        if batch.iter().all(|message| message.is_for_streams_only) {
            untyped::publisher::publish(cluster, identity.identity.clone(), json_batch(json)).await?;
        } else {
            let request = Publish { messages: json.cloned().collect(), is_durable: false };
            enqueue(cluster, protocol::name_of(identity).unwrap_or_default(), &request, random()).await?;
        }
    }
    Ok(0)
}

/// Returns the ids of the members that have subscribed as to an untyped topic.
pub(super) async fn subscribed_members(context: &GrainContext) -> Vec<String> {
    let id = |subscriber| match subscriber {
        Subscriber::Member(member) => Some(member.to_string()),
        Subscriber::Grain(_) => None,
    };
    untyped::subscribed_members(context).await.into_iter().filter_map(id).collect()
}

/// Answers a request of the untyped protocol.
pub(super) fn serve(topic: &mut LiveTopic, request: TopicRequest) -> Result<Reply, GrainError> {
    let receipt = PublishResponse::from(&PublishReceipt::default());
    match request {
        TopicRequest::Subscribe(Subscriber::Member(node)) => {
            topic.subscribe_node(node.to_string());
            Reply::message(&SubscribeResponse {})
        }
        TopicRequest::Unsubscribe(Subscriber::Member(node)) => {
            topic.unsubscribe_node(&node.to_string());
            Reply::message(&UnsubscribeResponse {})
        }
        TopicRequest::Subscribe(Subscriber::Grain(_)) | TopicRequest::Unsubscribe(Subscriber::Grain(_)) => {
            Err(GrainError::new(ErrorCode::InvalidArgument, "this name is reserved for a typed topic"))
        }
        TopicRequest::Publish(batch) => {
            append(topic, &batch)?;
            Reply::message(&receipt)
        }
        TopicRequest::PublishMany(batches) => {
            for batch in batches {
                append(topic, &batch)?;
            }
            Reply::message(&PublicationsResponse { last: Some(receipt), taken: Vec::new() })
        }
    }
}

/// Delivers messages to a node that has subscribed as to an untyped topic.
pub(super) async fn deliver(cluster: &ClusterContext, topic: &str, delivery: &Delivery) -> MessageOutcome {
    let Ok(node) = delivery.node().parse() else { return MessageOutcome::Unreached("an invalid node id".into()) };
    // A client connects only once it has noticed the move.
    if !untyped::is_reachable(cluster, node) {
        return MessageOutcome::Early;
    }

    let batch = vec![json_batch(delivery.messages.iter().map(|message| &message.json)).into()];
    let accepted = untyped::deliver(cluster, &Subscriber::Member(node), &protocol::grain(topic).identity, batch).await;
    match accepted.status {
        DeliveryStatus::Delivered => MessageOutcome::Handled,
        DeliveryStatus::NoLongerReachable => MessageOutcome::Early,
        status => MessageOutcome::Unanswered(format!("{status:?}")),
    }
}

fn append(topic: &mut LiveTopic, batch: &[u8]) -> Result<(), GrainError> {
    let PubSubBatchTransport { envelopes, .. } = decode_copy(batch)?;
    let publication = |json| Publication { json, context: Bytes::new(), is_for_streams_only: true };
    topic.append(envelopes.into_iter().map(|envelope| publication(envelope.message_data)).collect());
    Ok(())
}

#[cfg(feature = "serde")]
pub(super) mod fallback {
    use std::time::Duration;

    use bytes::Bytes;
    use gristmill_core::topic::live::Read;
    use tokio::time::timeout;

    use super::is_from_older_member;
    use crate::call::request_error::RequestError;
    use crate::call::reserved::LIVE_TOPICS;
    use crate::request::GrainRef;
    use crate::system::topic::live::protocol;
    use crate::system::topic::live::sink::Sink;
    use crate::system::topic::untyped::Receiver;

    /// How often a quiet feed checks whether an older member still hosts its topic.
    const UPGRADE_INTERVAL: Duration = Duration::from_secs(1);

    /// The untyped subscription of a feed, while an older member hosts its topic.
    #[derive(Default)]
    pub(crate) struct Fallback {
        receiver: Option<Receiver>,
        /// The misses of that subscription that were passed on.
        missed: u64,
    }

    impl Fallback {
        pub(crate) const fn is_subscribed(&self) -> bool {
            self.receiver.is_some()
        }

        /// Whether the feed must keep reading from the subscription.
        pub(crate) fn is_needed(&self, topic: &GrainRef) -> bool {
            let owner = || topic.cluster().current_node().owner(topic.identity());
            self.is_subscribed() && !owner().is_some_and(|owner| owner.kinds.contains(LIVE_TOPICS))
        }

        /// Subscribes if the error of a read reveals an older member. Otherwise it returns that error.
        pub(crate) async fn recover(
            &mut self,
            error: RequestError,
            read: &mut Read,
            sink: &Sink,
        ) -> Result<(), RequestError> {
            if self.is_subscribed() || !is_from_older_member(&error) {
                return Err(error);
            }
            self.receiver = Some(Receiver::subscribe(&sink.cluster, protocol::grain(&sink.topic).identity).await?);
            self.missed = 0;
            if !read.positions.is_empty() {
                read.positions.clear();
                sink.miss(1, "the topic has moved to an older member");
            }
            Ok(())
        }

        pub(crate) async fn read(&mut self, sink: &Sink) -> Result<(), RequestError> {
            if let Some(receiver) = &mut self.receiver
                && let Ok(first) = timeout(UPGRADE_INTERVAL, receiver.messages.recv()).await
            {
                self.forward(vec![first.ok_or(RequestError::NotRunning)?.data], sink);
            }
            Ok(())
        }

        /// Passes on these messages, and all that the subscription has buffered.
        pub(crate) fn forward(&mut self, mut messages: Vec<Bytes>, sink: &Sink) {
            let Some(receiver) = &mut self.receiver else { return };
            while let Ok(message) = receiver.messages.try_recv() {
                messages.push(message.data);
            }
            let missed = receiver.missed() - self.missed;
            self.missed += missed;
            sink.feed.record_missed(missed);
            sink.push(messages);
        }

        /// Unsubscribes once a live topic has answered, and reports a possible loss.
        pub(crate) fn end(&mut self, sink: &Sink) {
            if self.receiver.take().is_some() {
                sink.miss(1, "an older member, which reports no losses, has hosted the topic");
            }
        }

        pub(crate) fn unsubscribe(&mut self) {
            self.receiver = None;
        }
    }
}
