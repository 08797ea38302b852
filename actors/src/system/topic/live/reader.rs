//! The receiving end of a stream of a typed topic.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::task::coop;

use super::feed::FeedTask;
use crate::call::request_error::RequestError;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::topics::feed::{Feed, Item, SharedBatch, StreamQueue};
use crate::node::topics::misses::Gap;

pub(crate) struct Reader {
    node: Arc<Node>,
    topic: String,
    feed: Arc<Feed>,
    queue: Arc<StreamQueue>,
    batch: Arc<SharedBatch>,
    /// The index of the next message in the batch.
    next: usize,
}

impl Reader {
    /// Joins the node's feed of the topic, and starts it if there is none.
    pub(crate) async fn subscribe(cluster: &ClusterContext, topic: &str) -> Result<Self, RequestError> {
        let reader = Self::new(Arc::clone(cluster.current_node()), topic);
        reader.feed.opened.wait().await.clone()?;
        Ok(reader)
    }

    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }

    pub(crate) fn missed(&self) -> u64 {
        self.queue.missed()
    }

    /// Returns the JSON of the next message.
    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<&[u8], Gap>>> {
        // A reader with a long backlog must not starve the others.
        let budget = ready!(coop::poll_proceed(context));
        if self.next == self.batch.messages.len() {
            self.batch = match ready!(self.queue.poll_item(context)) {
                Some(Item::Messages(batch)) => batch,
                Some(Item::Gap(count)) => return Poll::Ready(Some(Err(Gap(count)))),
                None => return Poll::Ready(None),
            };
            self.next = 0;
        }
        budget.made_progress();
        let message = self.batch.messages.get(self.next);
        self.next += 1;
        Poll::Ready(message.map(|json| Ok(&**json)))
    }

    fn new(node: Arc<Node>, topic: &str) -> Self {
        let entry = node.topics.feeds.entry(topic.into());
        let is_new = matches!(entry, dashmap::Entry::Vacant(_));
        let entry = entry.or_default();
        let feed = Arc::clone(&entry);
        let queue = feed.add();
        drop(entry);

        if is_new {
            node.runtime.spawn(FeedTask::new(Arc::clone(&node), topic, Arc::clone(&feed)).run());
        }
        Self { node, topic: topic.into(), feed, queue, batch: Arc::default(), next: 0 }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // Under the lock of the table, so that no stream joins a feed that is ending.
        let leave = |_: &String, feed: &Arc<Feed>| Arc::ptr_eq(feed, &self.feed) && feed.remove(&self.queue);
        if self.node.topics.feeds.remove_if(&self.topic, leave).is_some() {
            self.feed.unused.cancel();
        }
    }
}
