//! The rules that apply in addition if the storage backend is the witness. Only injected faults excuse a violation.
//!
//! | rule | invariant | except |
//! | --- | --- | --- |
//! | S4 | a [stale](super::staleness) activation starts no turn | if its host is blind, or the writer's was; or if the write ended a running turn while a fault affected the writer |
//! | S5 | the ownership discards no memory that moves | at the end of a stall of that process, or once a host has been blind |
//! | S6 | a process that keeps memory never fences itself | |
//!
//! A host is *blind* while it reaches neither the backend nor, perhaps, a process that replaces it. It cannot tell that
//! from an outage, in which it must serve. S1 to S3 still apply to the exceptions of S4.

use std::ops::Range;
use std::time::Duration;

use gristmill_core::Timestamp;

use crate::model::fault::{Fault, Kind};
use crate::model::history::ProcessId;
use crate::model::host::Host;
use crate::model::storage::{StateWrite, Turn};
use crate::model::view::ClusterView;

/// S4: whether an activation on this process may reply without `write`.
pub(crate) fn may_miss_write(cluster: &ClusterView<'_>, id: ProcessId, write: StateWrite) -> bool {
    let reader = cluster.processes[id.0].host;
    let writer = cluster.processes[write.by.0].host;
    let may_be_evicted = |fault: &Fault| fault.disturbs(writer) || fault.cuts_storage(writer);
    let is_late = write.turn == Turn::Last && periods(cluster, may_be_evicted).any(|it| it.contains(&write.at));
    !cluster.has_witness()
        || is_late
        || blind_periods(cluster, reader).any(|period| period.contains(&cluster.now))
        || blind_periods(cluster, writer).any(|period| period.contains(&write.at))
}

/// S5: whether the ownership of this process may discard the memory that moves.
pub(crate) fn may_discard_memory(cluster: &ClusterView<'_>, id: ProcessId) -> bool {
    let host = cluster.processes[id.0].host;
    let stalls = |fault: &Fault| fault.kind == Kind::Stall && fault.disturbs(host);
    let has_been_blind = |host| blind_periods(cluster, host).next().is_some();
    !cluster.has_witness()
        || periods(cluster, stalls).any(|period| period.contains(&cluster.now))
        || (0..cluster.hosts.len()).map(Host).any(has_been_blind)
}

/// The times at which the host may have reached neither the backend nor a process that replaces it.
fn blind_periods(cluster: &ClusterView<'_>, host: Host) -> impl Iterator<Item = Range<Timestamp>> {
    periods(cluster, move |fault| fault.cuts_storage(host)).filter_map(move |outage| {
        let disturbances = periods(cluster, |fault| fault.disturbs(host));
        let overlaps = disturbances.filter(|other| other.start < outage.end && outage.start < other.end);
        let start = overlaps.map(|other| other.start.max(outage.start)).min()?;
        Some(start..outage.end)
    })
}

/// The periods of the selected faults that have begun. Each lasts until a process has had time to read the roster.
fn periods(cluster: &ClusterView<'_>, selects: impl Fn(&Fault) -> bool) -> impl Iterator<Item = Range<Timestamp>> {
    let timing = &cluster.config.membership;
    let begun = cluster.faults.iter().filter(move |(at, fault)| *at <= cluster.now && selects(fault));
    begun.map(|(at, fault)| {
        let hang = if fault.kind == Kind::Outage { timing.witness_timeout() } else { Duration::ZERO };
        *at..*at + fault.lasts + hang + timing.probe_interval
    })
}
