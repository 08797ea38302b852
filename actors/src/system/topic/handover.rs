//! Passes a topic's state in memory on to its next activation.
//!
//! An activation leaves the state on its own member, and the next one asks all members for it. Sending it ahead would
//! lose it if the owner changed once more.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use gristmill_core::Member;
use gristmill_core::departure::Activity;
use gristmill_core::topic::handover::{StatePart, TakeState};
use gristmill_messages::cluster::{UnsubscribeRequest, UnsubscribeResponse};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{MemberId, logging};
use gristmill_transport::Lane;
use prost::Message;

use super::protocol::{max_call_bytes, stream_subscriber, topic_grain};
use crate::call::reserved::LIVE_TOPICS;
use crate::grain::GrainContext;
use crate::node::Node;
use crate::node::topics::work::TopicWork;
use crate::runtime::tasks::spawn_boxed;
use crate::runtime::timer::deadline_in;
use crate::telemetry::losses::MessageLoss;

/// How long an activation waits for each part. A member that does not respond must not stop the topic.
pub(super) const PART_TIMEOUT: Duration = Duration::from_secs(1);

/// How long after the start and the warm-up of a member topics may still be moving to it.
const JOIN_PERIOD: Duration = Duration::from_secs(15);

/// How long a state waits for the next activation.
const STATE_TIMEOUT: Duration = Duration::from_secs(30);

struct TakenState {
    epoch: u64,
    data: Bytes,
}

/// Leaves the state of an activation that is ending, and activates the next one, because this member may be leaving.
/// If that does not take the state, grains miss `undelivered` messages.
pub(super) fn leave(context: &GrainContext, state: &impl Message, undelivered: u64) {
    let node = Arc::clone(context.cluster().original_node());
    let topic = topic_grain(context.cluster(), &context.identity().identity).idempotent().deadline(STATE_TIMEOUT);
    let epoch = context.epoch();
    node.topics.handovers.insert(topic.identity().identity.clone(), epoch, state.encode_to_vec().into());

    let work = node.topics.work.begin(TopicWork::Handover);
    spawn_boxed(async move {
        // Every version knows this request, and no node has this id.
        let no_op = UnsubscribeRequest { subscriber: Some(stream_subscriber(MemberId::new(0))) };
        let activated = topic.request::<_, UnsubscribeResponse>(no_op);
        if let Some(Err(error)) = node.departure.during(Activity::Streams, activated).await {
            logging::debug!(topic = %topic.identity(), %error, "failed to hand over a topic");
        }
        let topic = &topic.identity().identity;
        if node.topics.handovers.remove(topic, epoch) {
            let cause = "no member has taken over a topic";
            node.telemetry.report_lost_messages(MessageLoss::Handover { topic }, undelivered, &cause);
        }
        drop(work);
    });
}

/// Takes the state that the previous activation has left, if any. `holder_timeout` replaces [`PART_TIMEOUT`] for the
/// members that are likely to have it: those that are leaving, or all if this one has just joined.
pub(super) async fn take<S: Message + Default>(context: &GrainContext, holder_timeout: Duration) -> Option<S> {
    let node = context.cluster().original_node();
    let topology = context.cluster().topology();
    let has_just_joined = node.clock.now().since_origin() < JOIN_PERIOD.saturating_add(node.config.warm_up);
    let ask = |member| {
        let is_likely = has_just_joined || topology.leaving().contains(member);
        let limit = if is_likely { holder_timeout } else { PART_TIMEOUT };
        take_from(node, member, &context.identity().identity, limit)
    };
    let members = topology.members().iter().chain(topology.leaving());
    let members = members.filter(|member| member.kinds.contains(LIVE_TOPICS));
    let states = join_all(members.map(ask)).await;
    let latest = states.into_iter().flatten().max_by_key(|state| state.epoch)?;
    S::decode(latest.data).ok()
}

pub(super) fn next_part(node: &Node, request: &TakeState) -> StatePart {
    node.topics.handovers.take(request, max_call_bytes(node))
}

async fn take_from(node: &Node, member: &Member, topic: &str, limit: Duration) -> Option<TakenState> {
    let mut data = Vec::new();
    loop {
        let request = TakeState { topic: topic.into(), offset: data.len() as u64 };
        let part = if member.id == node.me.id {
            next_part(node, &request)
        } else {
            node.peers.ask(member, Lane::Data, SystemActor::Delivery, &request, deadline_in(limit)).await.ok()?
        };
        if part.data.is_empty() {
            return None;
        }
        data.extend_from_slice(&part.data);
        if part.is_last {
            return Some(TakenState { epoch: part.epoch, data: data.into() });
        }
    }
}
