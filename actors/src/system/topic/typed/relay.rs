//! Passes the messages of a stored topic on to its live topic, once they are committed.

use std::mem::take;
use std::sync::Arc;

use gristmill_core::topic::live::Publication;
use gristmill_messages::ActivationId;

use crate::grain::GrainContext;
use crate::node::Node;
use crate::node::topics::outbox::Source;
use crate::node::topics::work::{TopicWork, WorkGuard};
use crate::system::topic::live::outbox::Route;

/// The messages of one turn.
pub(super) struct Relay {
    node: Arc<Node>,
    topic: String,
    activation: ActivationId,
    messages: Vec<Publication>,
    _work: WorkGuard,
}

impl Relay {
    pub(super) fn new(context: &GrainContext, topic: &str, messages: Vec<Publication>) -> Self {
        let node = Arc::clone(context.cluster().instance());
        let activation = context.activation();
        let work = node.topics.work.begin(TopicWork::Publication(activation));
        Self { node, topic: topic.into(), activation, messages, _work: work }
    }

    pub(super) fn send(mut self) {
        for message in take(&mut self.messages) {
            let work = self.node.topics.work.begin(TopicWork::Publication(self.activation));
            Route::Relay.push(&self.node, &self.topic, message, Source::Turn { _work: work });
        }
    }
}

/// A commit that was not confirmed may have been applied, and then no later turn has these messages.
impl Drop for Relay {
    fn drop(&mut self) {
        if !self.messages.is_empty() {
            Route::Relay.record_loss(&self.node, &self.topic, self.messages.len() as u64);
        }
    }
}
