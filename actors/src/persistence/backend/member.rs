//! The services of a member that the features of a driver use.

use std::sync::Arc;

use futures_util::future::join_all;
use gristmill_messages::ActivationId;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::GrainBackend;
use crate::call::{GrainError, Reply, ReplyTo};
use crate::node::topics::outbox::STALL_TIMEOUT;
use crate::node::topics::work::TopicWork;
use crate::node::{Node, SharedDeparture};
use crate::telemetry::Telemetry;

/// Sends a reply that may have to wait for publications. It can outlive its activation.
pub(in crate::persistence) struct Replier {
    node: Arc<Node>,
    activation: ActivationId,
}

impl GrainBackend {
    pub(in crate::persistence) fn telemetry(&self) -> &Telemetry {
        &self.node().telemetry
    }

    pub(in crate::persistence) fn departure(&self) -> &SharedDeparture {
        &self.node().departure
    }

    pub(in crate::persistence) fn replier(&self) -> Replier {
        Replier { node: Arc::clone(self.node()), activation: self.activation }
    }

    /// Returns a function that stops the grain at its own request.
    pub(in crate::persistence) fn stopper(&self) -> impl FnOnce() + Send + use<> {
        let cluster = self.cluster.clone();
        let activation = self.activation;
        move || cluster.deactivate(activation)
    }

    /// Ends an activation whose machine is closed.
    pub(in crate::persistence) fn deactivate(&self) {
        self.cluster.deactivate_closed(self.activation);
    }
}

impl Replier {
    /// Replies once the topics have a turn's messages, so that what the caller does next cannot overtake them. The turn
    /// has succeeded, so an unreachable topic must not make its call fail.
    pub(in crate::persistence) fn answer_after(
        self,
        publications: Vec<oneshot::Receiver<()>>,
        reply: ReplyTo,
        deadline: Option<Instant>,
        answer: Result<Reply, GrainError>,
    ) {
        if publications.is_empty() || reply.is_none() {
            reply.answer(answer);
            return;
        }
        let remaining = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let limit = remaining.map_or(STALL_TIMEOUT, |remaining| STALL_TIMEOUT.min(remaining / 2));
        let work = self.node.topics.work.begin(TopicWork::Publication(self.activation));
        self.node.runtime.spawn(async move {
            drop(timeout(limit, join_all(publications)).await);
            reply.answer(answer);
            drop(work);
        });
    }
}
