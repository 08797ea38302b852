//! Carries out a delivery of a live topic. It outlives the activation, so that a move neither waits for a subscriber
//! nor loses its answers.

use gristmill_core::departure::Activity;
use gristmill_core::topic::live::{Delivery, Loss};
use gristmill_core::topic::log::MessageOutcome;
use gristmill_messages::logging;
use prost::Message as _;
use tokio::time::{Instant, sleep};

use super::compat;
use super::protocol::{self, REPORT};
use crate::node::context::ClusterContext;
use crate::node::topics::work::TopicWork;
use crate::node::{InternalCaller, Node};
use crate::system::topic::handlers::{DELIVERY_TIMEOUT, call_handlers};
use crate::system::topic::protocol::typed;
use crate::telemetry::losses::MessageLoss;

pub(super) fn spawn(cluster: ClusterContext, topic: String, delivery: Delivery) {
    let work = cluster.original_node().topics.work.begin(TopicWork::Delivery);
    tokio::spawn(async move {
        cluster.original_node().departure.during(Activity::Streams, deliver(&cluster, &topic, &delivery)).await;
        drop(work);
    });
}

pub(super) fn log_losses(node: &Node, topic: &str, losses: Vec<Loss>) {
    for Loss { subscriber, count, error } in losses {
        node.telemetry.report_lost_messages(MessageLoss::Subscriber { topic, subscriber: &subscriber }, count, &error);
    }
}

async fn deliver(cluster: &ClusterContext, topic: &str, delivery: &Delivery) {
    let began = Instant::now();
    let sent = InternalCaller::Topic.scope(send(cluster, topic, delivery));
    let outcomes = cluster.original_node().departure.during(Activity::Deliveries, sent).await;
    let aborted =
        || vec![MessageOutcome::Unanswered("the member of the topic has shut down".into()); delivery.messages.len()];
    let outcomes = outcomes.unwrap_or_else(aborted);

    let mut losses = Vec::new();
    let report = delivery.report(&outcomes, began.elapsed(), &mut losses);
    log_losses(cluster.original_node(), topic, losses);
    if let Some(backoff) = delivery.backoff(&report) {
        sleep(backoff).await;
    }

    let grain = protocol::reference(cluster, topic).idempotent().deadline(DELIVERY_TIMEOUT);
    if let Err(error) = grain.request_encoded(REPORT, report.encode_to_vec().into()).await {
        logging::debug!(topic, %error, "failed to report a delivery to its topic");
    }
}

async fn send(cluster: &ClusterContext, topic: &str, delivery: &Delivery) -> Vec<MessageOutcome> {
    match &delivery.subscription {
        Some(subscription) => {
            call_handlers(cluster, &subscription.grain, &delivery.calls(&typed(topic), subscription)).await
        }
        None => vec![compat::deliver(cluster, topic, delivery).await; delivery.messages.len()],
    }
}
