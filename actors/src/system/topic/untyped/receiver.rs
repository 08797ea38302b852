//! The receiving end of a stream of an untyped topic.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use gristmill_messages::logging;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::SUBSCRIBER_BUFFER;
use crate::call::request_error::RequestError;
use crate::node::context::ClusterContext;
use crate::node::topics::misses::{Gap, Misses};
use crate::node::{DeliveryMessage, Published, TopicStream};
use crate::runtime::boxed::SyncFuture;
use crate::system::topic::protocol::stream_subscriber;

/// Dropping it unsubscribes.
pub(crate) struct Receiver {
    pub(crate) messages: mpsc::Receiver<Published>,
    misses: Arc<Misses>,
    topic: String,
    cluster: ClusterContext,
    /// The misses that were returned as gaps.
    reported: u64,
    gap: Option<PendingGap>,
}

/// Misses that are reported after the messages which were buffered when they were noticed.
struct PendingGap {
    count: u64,
    messages_before: usize,
}

impl Receiver {
    #[inline(never)]
    pub(crate) fn subscribe(cluster: &ClusterContext, topic: String) -> SyncFuture<'_, Result<Self, RequestError>> {
        Box::pin(async move {
            let (sender, messages) = mpsc::channel(SUBSCRIBER_BUFFER);
            let stream = TopicStream { topic: topic.clone(), sender, misses: Arc::default() };
            // If an error follows, dropping this unsubscribes.
            let receiver = Self {
                messages,
                misses: Arc::clone(&stream.misses),
                topic,
                cluster: cluster.clone(),
                reported: 0,
                gap: None,
            };
            let subscribe = |added| DeliveryMessage::Subscribe { stream: stream.clone(), added };
            cluster.ask_part(|parts| &parts.delivery, subscribe).await.map_err(|_| RequestError::NotRunning)?;

            let agreed = timeout(cluster.current_node().config.request_timeout, cluster.agreed_topology()).await;
            if agreed.is_err() {
                logging::warn!(topic = receiver.topic, "subscribed while members see different topologies");
            }
            let session = cluster.add_subscriber(&receiver.topic, stream_subscriber(cluster.id())).await?;
            receiver.misses.renewed(session);
            Ok(receiver)
        })
    }

    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }

    pub(crate) fn missed(&self) -> u64 {
        self.misses.count()
    }

    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Published, Gap>>> {
        if let Some(gap) = self.due_gap() {
            return Poll::Ready(Some(Err(gap)));
        }
        let message = self.messages.poll_recv(context);
        if message.is_pending() {
            self.misses.reader.register(context.waker());
            if let Some(gap) = self.due_gap() {
                return Poll::Ready(Some(Err(gap)));
            }
        }

        let message = ready!(message);
        if let Some(gap) = &mut self.gap {
            gap.messages_before -= 1;
        }
        Poll::Ready(message.map(Ok))
    }

    fn due_gap(&mut self) -> Option<Gap> {
        let count = self.missed() - self.reported;
        if count > 0 && self.gap.is_none() {
            self.gap = Some(PendingGap { count, messages_before: self.messages.len() });
        }
        let gap = self.gap.take_if(|gap| gap.messages_before == 0)?;
        self.reported += gap.count;
        Some(Gap(gap.count))
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.messages.close();
        if let Some(parts) = self.cluster.current_node().parts() {
            parts.delivery.send(DeliveryMessage::Unsubscribe(std::mem::take(&mut self.topic)));
        }
    }
}
