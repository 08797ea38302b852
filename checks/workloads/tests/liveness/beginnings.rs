//! Injects the faults that concern the start of activations: erasures, and rooms that cannot start.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use gristmill::monitoring::Unhealthy;
use gristmill::{ClusterContext, GrainClient as _};
use gristmill_testkit::World;
use gristmill_testkit::internal::Internals as _;
use tokio::time::sleep;

use crate::grains::{ProfileClient, RoomClient};
use crate::journal::Journal;
use crate::scenario::{Defect, Fault, FaultKind, SECOND, Scenario};

/// So many that each new member gets some.
pub(crate) const ROOMS: u32 = 40;

/// Those that have a scheduled call, which becomes due during the scale-out.
const PLANNING_ROOMS: usize = 10;

/// The members that a scale-out adds.
const NEW_MEMBERS: usize = 2;

const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Creates the grains that the faults need.
pub(crate) async fn prepare(context: &ClusterContext, scenario: &Scenario) {
    for fault in &scenario.faults {
        if let FaultKind::Erasure { grains } = fault.kind {
            let store = async |number: u32| {
                let profile = ProfileClient::new(context, number.to_string());
                profile.visit().await.unwrap();
                profile.as_ref().deactivate().await.unwrap();
            };
            stream::iter(0..grains).for_each_concurrent(16, store).await;
        }
    }
    if scenario.defect().is_some() {
        join_all(rooms(context).map(async |room| room.join().await.unwrap())).await;
        join_all(rooms(context).take(PLANNING_ROOMS).map(async |room| room.plan(8 * SECOND).await.unwrap())).await;
    }
}

pub(crate) async fn erase(context: &ClusterContext, journal: &Journal) {
    let erased = context.operator("oncall").erase_all([ProfileClient::KIND]).whole_kind().run().await;
    let result = erased.map(|counts| counts.total_grains()).map_err(|error| error.to_string());
    let now = journal.now();
    journal.records().erased = Some((now, result));
}

/// Probes the members until the fault ends, and then counts the rooms that have their state.
pub(crate) async fn break_rooms(
    world: &World,
    context: &ClusterContext,
    journal: &Journal,
    scenario: &Scenario,
    fault: &Fault,
) {
    let Some(defect) = scenario.defect() else { return };
    journal.records().rooms.defect = Some((defect, scenario.members));
    let has_state = async |room: RoomClient| room.players().deadline(SECOND).await == Ok(1);
    while journal.now() < fault.period.end {
        let calls = rooms(context).filter(|_| defect != Defect::Abandoned).map(has_state);
        tokio::join!(join_all(calls), sleep(PROBE_INTERVAL));

        let probe = |member| world.spawn_on(member, async |context| context.health());
        let health = join_all((0..scenario.members + NEW_MEMBERS).map(probe)).await;
        let is_unready = health.iter().any(|health| matches!(health, Ok(Err(Unhealthy::MovedState(_)))));
        let now = journal.now();
        journal.records().rooms.probes.push((now, is_unready));
    }
    // The remaining rooms start, so that their warning ends with the fault.
    journal.records().rooms.defect = None;
    let kept = join_all(rooms(context).map(has_state)).await.into_iter().map(u32::from).sum();
    journal.records().rooms.kept = Some(kept);
}

fn rooms(context: &ClusterContext) -> impl Iterator<Item = RoomClient> {
    (0..ROOMS).map(|number| RoomClient::new(context, number.to_string()))
}
