//! An erasure ends, and grains that cannot start stop only the deploy that has broken them.

use std::time::Duration;

use super::Observed;
use crate::beginnings::ROOMS;
use crate::grains::ROOM_IDLE_TIMEOUT;
use crate::scenario::{Defect, FaultKind, RECOVERY};

/// The time in which the states move to both new members, and fail there.
const MOVE: Duration = Duration::from_secs(3);

/// It deletes every grain by the end of its period, and runs no hook.
pub(super) fn erasure_completes(observed: &Observed<'_>) -> Result<(), String> {
    let records = &observed.records;
    for fault in &observed.scenario.faults {
        let FaultKind::Erasure { grains } = fault.kind else { continue };
        let is_done =
            matches!(records.erased, Some((at, Ok(count))) if at <= fault.period.end && count == u64::from(grains));
        if !is_done || records.profile_hooks > 0 {
            return Err(format!("{fault:?} ends as {:?}, after {} hooks", records.erased, records.profile_hooks));
        }
    }
    Ok(())
}

/// Rooms that nobody calls keep a member unready for no longer than they would have lived.
pub(super) fn abandoned_rooms_stop_no_deploy(observed: &Observed<'_>) -> Result<(), String> {
    let rooms = &observed.records.rooms;
    let Some(failed) = rooms.first_failure.filter(|_| observed.scenario.defect() == Some(Defect::Abandoned)) else {
        return Ok(());
    };
    match rooms.probes.iter().find(|(at, is_unready)| *is_unready && *at > failed + ROOM_IDLE_TIMEOUT + RECOVERY) {
        Some((at, _)) => Err(format!("a member is still unready at {at:?}, for rooms that have failed at {failed:?}")),
        None => Ok(()),
    }
}

/// A new member is unready for as long as it stays, and every room that is called survives the rollback.
pub(super) fn bad_version_stops_its_rollout(observed: &Observed<'_>) -> Result<(), String> {
    let rooms = &observed.records.rooms;
    let is_bad = matches!(observed.scenario.defect(), Some(Defect::BadVersion { .. }));
    let Some(failed) = rooms.first_failure.filter(|_| is_bad) else { return Ok(()) };
    let stay = failed + MOVE..failed + ROOM_IDLE_TIMEOUT + RECOVERY;
    if let Some((at, _)) = rooms.probes.iter().find(|(at, is_unready)| stay.contains(at) && !is_unready) {
        return Err(format!("all members are ready at {at:?}, although rooms have failed since {failed:?}"));
    }
    if rooms.kept == Some(ROOMS) { Ok(()) } else { Err(format!("{:?} of {ROOMS} rooms keep their state", rooms.kept)) }
}
