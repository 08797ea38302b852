//! Sends messages of a typed topic to a subscribed grain, and classifies its answers.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::topic::log::{MessageOutcome, Published};
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use crate::call::request_error::RequestError;
use crate::call::{Reply, Reserved, ReservedReply};
use crate::node::context::ClusterContext;

/// How long a delivery waits for its answer. A handler that takes longer still runs to its end.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn call_handlers(
    cluster: &ClusterContext,
    grain: &ClusterIdentity,
    calls: &[Published],
) -> Vec<MessageOutcome> {
    // Not idempotent: whether a message may be delivered again is the topic's decision.
    let grain = cluster.grain(grain).deadline(DELIVERY_TIMEOUT);
    let call =
        |published: &Published| grain.request_encoded(Reserved::Published.name(), published.encode_to_vec().into());
    let answers = join_all(calls.iter().map(call)).await;
    let is_reached = answers.first().is_some_and(Result::is_ok);
    let is_live = calls.first().is_some_and(|call| call.live.is_some());
    let classify = |answer| match answer {
        // Other topics may have filled the mailbox, and nothing else would send these messages again.
        Err(RequestError::Overloaded) if is_live => MessageOutcome::Early,
        answer => outcome(answer, is_reached),
    };
    answers.into_iter().map(classify).collect()
}

/// `is_reached` is set if the first call of the delivery has succeeded.
fn outcome(answer: Result<Reply, RequestError>, is_reached: bool) -> MessageOutcome {
    match answer {
        Ok(reply) => match ReservedReply::of(reply.name()) {
            Some(ReservedReply::Early) => MessageOutcome::Early,
            Some(ReservedReply::Defer) => MessageOutcome::Defer,
            Some(ReservedReply::Unsubscribed) => MessageOutcome::Unsubscribed,
            Some(ReservedReply::Passed) => reply
                .data
                .decode()
                .map_or_else(|error| MessageOutcome::Failed(error.to_string()), MessageOutcome::Passed),
            _ => MessageOutcome::Handled,
        },
        Err(RequestError::Rejected(error)) if error.is_final() => MessageOutcome::Refused(error.to_string()),
        Err(RequestError::Rejected(error)) => MessageOutcome::Failed(error.to_string()),
        // The window was longer than the mailbox. The message is sent again, even if it is not durable.
        Err(error) if is_reached && !error.may_have_run() => MessageOutcome::Early,
        Err(error) if error.may_have_run() => MessageOutcome::Unanswered(error.to_string()),
        Err(error) => MessageOutcome::Unreached(error.to_string()),
    }
}
