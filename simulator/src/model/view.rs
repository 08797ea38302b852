//! A read-only view of the whole simulated cluster.

use gristmill_core::Timestamp;
use gristmill_core::membership::Downing;
use gristmill_messages::MemberId;

use super::config::SimulationConfig;
use super::fault::{Fault, Kind};
use super::history::{History, ProcessId};
use super::host::{Host, HostState};
use super::network::Network;
use super::process::Process;

/// The true state of the cluster at one instant, against which the invariants are checked.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClusterView<'a> {
    pub(crate) config: &'a SimulationConfig,
    pub(crate) now: Timestamp,
    pub(crate) network: &'a Network,
    pub(crate) hosts: &'a [HostState],
    pub(crate) processes: &'a [Process],
    /// All scheduled faults with their start times, including future ones.
    pub(crate) faults: &'a [(Timestamp, Fault)],
    pub(crate) history: &'a History,
}

impl<'a> ClusterView<'a> {
    pub(crate) fn running_processes(self) -> impl Iterator<Item = (ProcessId, &'a Process)> {
        self.hosts.iter().filter_map(|host| host.process).map(move |id| (id, &self.processes[id.0]))
    }

    /// The display name of a process: `n3.7` is process 7, on host 3.
    pub(crate) fn name(&self, process: ProcessId) -> String {
        format!("{}.{}", self.processes[process.0].host, process.0)
    }

    pub(crate) fn process_of(&self, member: MemberId) -> Option<ProcessId> {
        let number = (member.bits() & u128::from(u32::MAX)) as usize;
        self.processes.get(number).filter(|process| process.id == member).map(|_| ProcessId(number))
    }

    /// Whether the processes use the storage backend as their witness.
    pub(crate) fn has_witness(&self) -> bool {
        self.faults.iter().any(|(at, fault)| *at <= self.now && fault.starts_witness())
    }

    /// Whether the grains have state that exists nowhere else, if there is a storage backend.
    pub(crate) const fn keeps_memory(&self) -> bool {
        self.config.seed % 3 == 2
    }

    /// Whether a fault that permits split brain has started.
    pub(crate) fn is_split_brain_permitted(&self) -> bool {
        self.faults.iter().any(|(at, fault)| *at <= self.now && fault.permits_split_brain())
    }

    /// Whether a fault has started that can keep a live member from learning that it is suspected.
    pub(crate) fn may_miss_suspicion(&self) -> bool {
        // Without downing, no side of a partition fences itself. Its members keep their leases and never hear of the
        // suspicion, so the other side declares them dead while they can still start turns.
        let sides_survive = self.config.membership.downing == Downing::Off;
        let hides = |fault: &Fault| fault.hides_suspicion() || sides_survive && fault.kind == Kind::Partition;
        self.faults.iter().any(|(at, fault)| *at <= self.now && hides(fault))
    }

    pub(crate) fn have_clocks_drifted(&self) -> bool {
        self.faults.iter().any(|(at, fault)| *at <= self.now && fault.kind == Kind::Drift)
    }

    /// The time at which the last fault that affects the host ends.
    pub(crate) fn healthy_since(&self, host: Host) -> Timestamp {
        let begun = self.faults.iter().filter(|(at, fault)| *at <= self.now && fault.disturbs(host));
        begun.map(|(at, fault)| *at + fault.lasts).max().unwrap_or_default()
    }

    /// The time at which the last outage of the storage backend that affects the host ends.
    pub(crate) fn reaches_storage_since(&self, host: Host) -> Timestamp {
        let begun = self.faults.iter().filter(|(at, fault)| *at <= self.now && fault.cuts_storage(host));
        begun.map(|(at, fault)| *at + fault.lasts).max().unwrap_or_default()
    }

    /// The members from which the last process on this host was cut off.
    pub(crate) fn cut_off(&self, host: Host) -> Option<&[MemberId]> {
        self.hosts[host.0].cut_off.as_ref().map(|(_, members)| &**members)
    }
}
