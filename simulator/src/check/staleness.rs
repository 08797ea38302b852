//! The rules for *stale* activations: those whose state another activation has written since they loaded it.
//!
//! | rule | a stale activation starts no turn | except |
//! | --- | --- | --- |
//! | S1 | if its process was stalled from before another cluster took over the storage until after the write | |
//! | S2 | while the writer is in its topology | if the writer has declared it dead, which it has yet to learn |
//! | S3 | once the writer has stopped, and [`NOTICE_POLLS`] have passed without a stall, an outage or a conflict | if one of the two was declared dead, and neither has counted a conflict since a poll before the write |
//!
//! So a stale activation may reply while two clusters run, and shortly afterwards. With the witness, the
//! [stricter rule S4](super::witnessed) applies too.

use gristmill_core::Timestamp;
use gristmill_core::ownership::{CHALLENGE_POLLS, MAX_OWNERS};

use super::witnessed::may_miss_write;
use crate::model::fault::Kind;
use crate::model::history::ProcessId;
use crate::model::host::Host;
use crate::model::process::Process;
use crate::model::storage::StateWrite;
use crate::model::view::ClusterView;

/// The poll intervals until the owners have noticed that the other cluster is gone, and have started a new generation.
/// The other members need one of their own, longer intervals on top.
const NOTICE_POLLS: u32 = 3 * CHALLENGE_POLLS;

/// The rule that a turn on this process violates, whose activation has missed `write`. It loaded its state during
/// `generation`.
pub(crate) fn violated_rule(
    cluster: &ClusterView<'_>,
    id: ProcessId,
    generation: u64,
    write: StateWrite,
) -> Option<&'static str> {
    if !may_miss_write(cluster, id, write) {
        return Some("S4");
    }

    let process = &cluster.processes[id.0];
    let writer = &cluster.processes[write.by.0];
    let life = &cluster.history.lives[id.0];
    let poll_interval = cluster.config.membership.probe_interval / 2;
    let placement = process.placement_state.as_ref()?;

    let stalls = cluster.faults.iter().filter(|(at, fault)| {
        *at <= cluster.now && fault.kind == Kind::Stall && fault.hosts.first() == Some(&process.host)
    });
    let mut stalls = stalls.map(|(at, fault)| (*at, *at + fault.lasts));
    let awake_since = stalls.clone().map(|(_, end)| end).max().unwrap_or_default();
    let entered_at = placement.entered_at.get(&writer.id);
    let missed_challenge = |(begin, end)| begin + poll_interval * CHALLENGE_POLLS <= write.at && write.at < end;
    if entered_at.is_none() && write.generation != generation && stalls.any(missed_challenge) {
        return Some("S1");
    }

    let evicted_at = life.gone_at.iter().filter(|(by, _)| *by == write.by).map(|(_, at)| *at).max();
    if let Some(entered_at) = entered_at {
        let is_excused = life.dead.is_some() && evicted_at.is_none_or(|at| at > *entered_at);
        return (!is_excused).then_some("S2");
    }

    let writer_life = &cluster.history.lives[write.by.0];
    let has_counted = |process: &Process| {
        let conflict_at = process.ownership_state.as_ref().and_then(|state| state.conflict_at);
        conflict_at.is_some_and(|at| at + poll_interval >= process.clock.at(write.at))
    };
    if life.dead.or(writer_life.dead).is_some() && !has_counted(process) && !has_counted(writer) {
        return None;
    }

    let (stopped_at, _) = writer_life.ended?;
    let reaches_storage = (0..cluster.hosts.len()).map(|host| cluster.reaches_storage_since(Host(host)));
    let undisturbed_since: Timestamp = reaches_storage.chain([stopped_at, awake_since]).max()?;
    let polls = NOTICE_POLLS + placement.entered_at.len().div_ceil(MAX_OWNERS) as u32;
    let conflict_ages = cluster.processes.iter().filter_map(|process| {
        Some(process.clock.at(cluster.now).since(process.ownership_state.as_ref()?.conflict_at?))
    });
    let quiet = conflict_ages.fold(cluster.now.since(undisturbed_since), Ord::min);
    (quiet > poll_interval * polls).then_some("S3")
}
