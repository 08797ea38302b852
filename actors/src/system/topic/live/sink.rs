//! Passes the messages and losses of a live topic to the streams of this node, and logs the losses.

use std::sync::Arc;

use bytes::Bytes;

use crate::node::context::ClusterContext;
use crate::node::topics::feed::Feed;
use crate::system::topic::untyped::log_missed;

pub(crate) struct Sink {
    pub(super) cluster: ClusterContext,
    pub(super) topic: String,
    pub(super) feed: Arc<Feed>,
}

impl Sink {
    pub(super) fn push(&self, messages: Vec<Bytes>) {
        let dropped = self.feed.push(messages);
        log_missed(self.cluster.current_node(), &self.topic, dropped, "its reader is too slow");
    }

    pub(super) fn miss(&self, count: u64, cause: &str) {
        if count > 0 {
            self.feed.record_missed(count);
            log_missed(self.cluster.current_node(), &self.topic, count, cause);
        }
    }
}
