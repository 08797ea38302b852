//! Effects that are shared by the driver of an activation and the sweeper.

use gristmill_core::transaction::{CallEvent, Due};
use gristmill_core::wall_time;
use gristmill_messages::{ClusterIdentity, logging};
use prost::Message as _;

use crate::call::Reserved;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::request::GrainRef;
use crate::telemetry::warn_throttled;

/// Prompts a grain to check for durable calls. If this fails, the sweeper wakes the grain again.
pub(crate) async fn wake(cluster: ClusterContext, grain: ClusterIdentity, due: &Due) {
    drop(
        GrainRef::for_one_call(cluster, grain).notify_encoded(Reserved::Wake.name(), due.encode_to_vec().into()).await,
    );
}

/// Logs and counts the outcome of a durable call.
pub(crate) fn report(node: &Node, event: CallEvent) {
    let metrics = &node.telemetry.metrics;
    match event {
        CallEvent::Retried { target, method, error, backoff } => {
            metrics.failed_stored_calls.add_one();
            warn_throttled!(
                node,
                %target,
                method,
                error,
                backoff_ms = wall_time::millis(backoff),
                "a durable call or a job failed and will be retried"
            );
        }
        CallEvent::FellBack { target, method, error } => {
            metrics.refused_stored_calls.add_one();
            logging::debug!(%target, method, error, "a durable call cannot succeed; sending its fallback");
        }
        CallEvent::DeadLettered { target, sender, method, error } => {
            let sender = sender.as_ref().map(|sender| tracing::field::display(logging::Escaped(sender)));
            metrics.refused_stored_calls.add_one();
            // Log-based alerts may match this released text.
            logging::error!(%target, sender, method, error, "a durable call was rejected and is kept as a dead letter");
        }
        CallEvent::SeriesReplaced { grain, method } => {
            logging::warn!(%grain, method, "a single call has replaced a recurring one; use two names to keep both");
        }
        CallEvent::JobReplaced { grain, method } => warn_throttled!(
            node,
            %grain,
            method,
            "a scheduled job has replaced one of another queue; to keep both, pass the queue's name as an argument, or \
             use two names"
        ),
        CallEvent::CancelMissed { grain, call } => {
            metrics.missed_cancellations.add_one();
            logging::info!(%grain, call, "nothing was cancelled: no such call is scheduled and no such job is running");
        }
    }
}
