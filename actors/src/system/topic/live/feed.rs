//! Reads a live topic for all streams of this node, by long polling. It never waits for a stream.
//!
//! A long poll occupies a place in the window of a connection, so their number is limited. The other feeds sleep
//! between reads, until their topic wakes them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::departure::Activity;
use gristmill_core::topic::live::{Messages, Read, TICK};
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::compat::fallback::Fallback;
use super::protocol::{self, CLOSE, READ};
use super::sink::Sink;
use crate::call::request_error::RequestError;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::topics::feed::Feed;
use crate::request::GrainRef;
use crate::runtime::environment::random;

/// The topic answers a read at its next tick at the latest.
const READ_TIMEOUT: Duration = TICK.saturating_mul(2);

const BACKOFF: Duration = Duration::from_millis(50);

/// The streams of grains may take three quarters of a window, and long polls half of the rest.
const WINDOW_PER_LONG_POLL: usize = 8;

/// The streams end when this is dropped.
pub(super) struct FeedTask {
    /// The instance whose table has the feed.
    node: Arc<Node>,
    grain: GrainRef,
    sink: Sink,
    read: Read,
    fallback: Fallback,
}

/// An entry in the table of sleeping feeds.
struct WakeListener {
    node: Arc<Node>,
    reader: u64,
    woken: oneshot::Receiver<()>,
}

impl FeedTask {
    pub(super) fn new(node: Arc<Node>, topic: &str, feed: Arc<Feed>) -> Self {
        let grain = protocol::reference(&ClusterContext::new(Arc::clone(&node)), topic).idempotent();
        let read = Read { reader: random(), ..Read::default() };
        let sink = Sink { cluster: grain.cluster().clone(), topic: topic.into(), feed };
        Self { node, grain, sink, read, fallback: Fallback::default() }
    }

    pub(super) async fn run(mut self) {
        let unused = self.sink.feed.unused.clone();
        if unused.run_until_cancelled(self.read_in_each_instance()).await.is_none() {
            self.fallback.unsubscribe();
            // Otherwise the lease expires.
            let close = self.grain.request_encoded(CLOSE, self.read.reader.encode_to_vec().into());
            self.grain.cluster().current_node().departure.during(Activity::Streams, close).await;
        }
    }

    /// Only a withdrawal passes the streams on to the next node instance.
    async fn read_in_each_instance(&mut self) {
        let mut node = Arc::clone(&self.node);
        while node.departure.during(Activity::Streams, self.read_all()).await.is_none() && node.departure.is_withdrawn()
        {
            match node.successor() {
                Some(next) => node = Arc::clone(next),
                None if node.departure.will_rejoin() => sleep(BACKOFF).await,
                None => return,
            }
        }
    }

    /// Returns if the feed cannot be opened.
    async fn read_all(&mut self) {
        loop {
            let result = self.read_next().await;
            let has_failed = result.is_err();
            let is_first = self.sink.feed.opened.set(result).is_ok();
            if has_failed && is_first {
                return;
            }
            if has_failed {
                sleep(BACKOFF).await;
            }
        }
    }

    async fn read_next(&mut self) -> Result<(), RequestError> {
        if self.fallback.is_needed(&self.grain) {
            return self.fallback.read(&self.sink).await;
        }

        let node = Arc::clone(self.grain.cluster().current_node());
        let limit = node.peers.local().config().window / WINDOW_PER_LONG_POLL;
        let long_poll = node.topics.long_polls.enter((), limit);
        self.read.wakes = long_poll.is_none().then(|| node.me.id.to_string());
        if long_poll.is_some() { self.read_once().await } else { self.read_or_sleep(node).await }
    }

    async fn read_or_sleep(&mut self, node: Arc<Node>) -> Result<(), RequestError> {
        let mut listener = WakeListener::new(node, self.read.reader);
        let before = self.read.positions.first().copied();
        self.read_once().await?;
        if before.is_some() && before.as_ref() == self.read.positions.first() {
            // The next read renews the lease, and makes up for a lost wake.
            drop(timeout(TICK, &mut listener.woken).await);
        }
        Ok(())
    }

    async fn read_once(&mut self) -> Result<(), RequestError> {
        self.read.replaces = self.fallback.is_subscribed().then(|| self.grain.cluster().id().to_string());
        let limit = if self.sink.feed.opened.initialized() { READ_TIMEOUT } else { self.node.config.request_timeout };
        let reply = self.grain.clone().deadline(limit).request_encoded(READ, self.read.encode_to_vec().into()).await;
        self.fallback.forward(Vec::new(), &self.sink);
        match reply {
            Ok(reply) => self.forward(&reply.data),
            Err(error) => self.fallback.recover(error, &mut self.read, &self.sink).await,
        }
    }

    fn forward(&mut self, reply: &[u8]) -> Result<(), RequestError> {
        // A copy, so that a message in memory does not keep the buffer of a connection alive.
        let Messages { position, messages, missed } = Messages::decode(Bytes::copy_from_slice(reply))
            .map_err(|error| RequestError::UnexpectedReply { expected: READ.into(), problem: error.to_string() })?;
        self.fallback.end(&self.sink);
        self.sink.miss(missed, "a member has failed, all have stopped, or this node or a publisher could not keep up");
        self.read.advance(position);
        self.sink.push(messages);
        Ok(())
    }
}

impl Drop for FeedTask {
    fn drop(&mut self) {
        self.node.topics.feeds.remove_if(&self.sink.topic, |_, feed| Arc::ptr_eq(feed, &self.sink.feed));
        // Fails if it has been opened.
        drop(self.sink.feed.opened.set(Err(RequestError::NotRunning)));
        self.sink.feed.close();
    }
}

impl WakeListener {
    fn new(node: Arc<Node>, reader: u64) -> Self {
        let (sender, woken) = oneshot::channel();
        node.topics.sleeping_feeds.insert(reader, sender);
        Self { node, reader, woken }
    }
}

impl Drop for WakeListener {
    fn drop(&mut self) {
        self.node.topics.sleeping_feeds.remove(&self.reader);
    }
}
