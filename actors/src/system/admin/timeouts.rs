//! Logs why a call got no answer. The grain's member is asked after the call has returned, so no caller waits for it.
//!
//! The errors `DeadlineExceeded` and `Overloaded` hold no cause, and neither does a `NotDelivered` whose deadline has
//! passed. A node logs at most ten of them per second, and none for a call that it has shed itself for lack of CPU.

use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::{ClusterIdentity, MemberId, logging};
use tokio::time::timeout;

use super::request::{AdminRequest, AdminRequestBody, ask};
use crate::node::{Node, TimedOutCall};
use crate::runtime::tasks::spawn_boxed;

/// With the throttle of the callers, this bounds the number of tasks.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn log_timeout(node: &Arc<Node>, TimedOutCall { target, caller, error, retried }: TimedOutCall) {
    let node = Arc::clone(node);
    spawn_boxed(async move {
        let owner = node.owner(&target.grain);
        let status = match &owner {
            Some(owner) => ask_status(&node, owner.id, &target.grain).await,
            None => "no member hosts its kind".into(),
        };
        logging::warn!(
            grain = %target.grain,
            method = %target.method,
            member = owner.map(|owner| owner.address.to_string()),
            caller = caller.map(|caller| caller.to_string()),
            %error,
            earlier_error = retried.map(|error| error.to_string()),
            status,
            "a call got no answer"
        );
    });
}

async fn ask_status(node: &Arc<Node>, member: MemberId, grain: &ClusterIdentity) -> String {
    let request = AdminRequest::new(AdminRequestBody::Status(grain.clone()));
    match timeout(RESPONSE_TIMEOUT, ask(node, member, request)).await {
        Ok(Ok(response)) => response.status.unwrap_or_default(),
        Ok(Err(error)) => format!("its member does not report it: {error}"),
        Err(_) => "its member does not respond".into(),
    }
}
