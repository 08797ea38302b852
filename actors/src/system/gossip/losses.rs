//! Keeps the losses of a member visible after its own metrics have gone.
//!
//! A member that leaves announces its recent losses. One that dies cannot, so its heartbeat says what would be lost
//! then. Each heartbeat also repeats the losses of departed members, which therefore outlast a whole rollout.
//!
//! For a member that has crashed or was evicted, the numbers are thus estimates: its movable grains count as
//! `lost_moved_states`, and its unsaved write-behind states as `lost_unsaved_states`.
//!
//! The losses of a client, of the last member and of a member that is killed while it leaves are not passed on. Neither
//! are unhandled errors. A state that an exiting member cannot encode is counted twice, because the member that takes
//! over its grain counts it too.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use gristmill_core::KindName;
use gristmill_core::gossip::GossipValue;
use gristmill_core::grace::SURVEY_TIMEOUT;
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use prost::Message as _;

use crate::call::schema::statistics::{MemberLoss, MemberLosses};
use crate::node::{Node, PeerRequest, refuse_unknown};
use crate::runtime::clock::wall_clock;
use crate::runtime::environment::random;
use crate::runtime::timer::deadline_in;
use crate::telemetry::losses::LossMetric;

/// The number of members that get an announcement. They are the newest, which a rollout does not replace.
const MAX_RECIPIENTS: usize = 3;

/// Passes on the losses of a member that leaves, whose gossip has stopped by now.
pub(crate) async fn announce_losses(node: &Node) {
    let mut departed = node.telemetry.departed_losses();
    departed.extend(dated(own_losses(node, |_| 0)));
    if departed.is_empty() {
        return;
    }

    let losses = MemberLosses { departed, at_risk: Vec::new() };
    let view = node.view.load_full();
    let deadline = deadline_in(SURVEY_TIMEOUT);
    let mut announcements = Vec::new();
    for member in view.topology().members().iter().rev().filter(|it| it.id != node.me.id).take(MAX_RECIPIENTS) {
        announcements.push(node.peers.ask::<_, ()>(member, Lane::Control, SystemActor::Gossip, &losses, deadline));
    }
    // If all fail, the losses are only in the log.
    join_all(announcements).await;
}

pub(super) fn receive_announcement(node: &Node, request: PeerRequest) {
    let Ok(MemberLosses { departed, .. }) = request.decode() else { return refuse_unknown(node, request) };
    node.telemetry.merge_departed_losses(departed);
    request.answer(&());
}

/// What a member with this number of grains of each kind appends to its heartbeat.
pub(super) fn for_heartbeat(node: &Node, grains: &BTreeMap<KindName, usize>) -> MemberLosses {
    let metrics = &node.telemetry.metrics;
    let movable: usize = node.config.hosting.movable_kinds.iter().filter_map(|kind| grains.get(kind)).sum();
    let held = |metric| match metric {
        LossMetric::UnsavedStates => metrics.unsaved_state_age.count() as u64,
        LossMetric::MovedStates => movable as u64 + metrics.parked_states.get(),
        LossMetric::MemoryStates | LossMetric::Deactivations | LossMetric::Messages | LossMetric::TopicMessages => 0,
    };
    MemberLosses { departed: node.telemetry.departed_losses(), at_risk: own_losses(node, held) }
}

pub(super) fn receive_heartbeat(node: &Node, heartbeat: &GossipValue) {
    node.telemetry.merge_departed_losses(decode(heartbeat).departed);
}

pub(super) fn member_died(node: &Node, last_heartbeat: &GossipValue) {
    node.telemetry.merge_departed_losses(dated(decode(last_heartbeat).at_risk));
}

fn decode(heartbeat: &GossipValue) -> MemberLosses {
    MemberLosses::decode(&*heartbeat.data).unwrap_or_default()
}

/// The recent losses of this process, plus what it has `held` only in memory.
fn own_losses(node: &Node, held: impl Fn(LossMetric) -> u64) -> Vec<MemberLoss> {
    let loss = |metric: LossMetric| {
        let count = node.telemetry.recent_losses(metric).saturating_add(held(metric));
        (count > 0).then(|| MemberLoss {
            run: *node.telemetry.statistics.run.get_or_init(random),
            address: node.me.address.to_string(),
            metric: metric.name().into(),
            count,
            at: 0,
        })
    };
    LossMetric::ALL.into_iter().filter_map(loss).collect()
}

fn dated(losses: Vec<MemberLoss>) -> Vec<MemberLoss> {
    let at = wall_clock();
    losses.into_iter().map(|loss| MemberLoss { at, ..loss }).collect()
}
