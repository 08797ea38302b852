//! Lets the processes use the storage backend as their witness, so that it is in charge of their ownership.
//!
//! An operation on the roster fails only in an outage. [`crate::witness`] has the other faults of the database, and
//! the members that withdraw or lack the witness.

use gristmill_core::membership::witness::{Operation, OperationOutcome};
use gristmill_core::ownership::Reading;
use rand::RngExt;

use super::Simulation;
use super::event::SimulationEvent;
use crate::model::history::{End, ProcessId};

impl Simulation {
    /// Restarts all processes with the witness. They form their cluster through the roster.
    pub(super) fn start_witness(&mut self) {
        let hosts: Vec<_> = self.running().map(|(host, _)| host).collect();
        for host in hosts {
            self.kill(host);
            self.push(self.now, SimulationEvent::Start(host));
        }
    }

    /// Applies an operation immediately, and delivers its outcome after a delay.
    pub(super) fn operate_on_roster(&mut self, id: ProcessId, operation: Operation) {
        let reaches_storage = self.reaches_storage(id);
        let Some(backend) = &mut self.backend else { return };
        let outcome = if reaches_storage {
            backend.storage.apply_to_roster(operation)
        } else {
            OperationOutcome::Failed("no answer".into())
        };
        // In an outage, an operation fails at once, or hangs.
        let hangs = !reaches_storage && backend.rng.random();
        let delay = if hangs { self.config.membership.witness_timeout() } else { backend.latency() };
        self.push(self.now + delay, SimulationEvent::Roster { process: id, outcome });
    }

    /// Handles a membership machine that has stopped, and checks rule S6.
    pub(super) fn stopped_with_witness(&mut self, id: ProcessId, end: End) {
        if end == End::Evicted {
            self.report_replacement(id);
        } else if end == End::Fenced && self.view().keeps_memory() {
            let name = self.name(id);
            self.checker.report(self.now, "S6", format!("{name} gives up its memory without an eviction"));
        }
    }

    /// Counts a conflict if another cluster has replaced that of an evicted process, as a node does when it stops. The
    /// witness stops it before its ownership has noticed that cluster.
    fn report_replacement(&mut self, id: ProcessId) {
        let reaches_storage = self.reaches_storage(id);
        let process = &mut self.processes[id.0];
        let Some(backend) = self.backend.as_mut().filter(|_| reaches_storage) else { return };
        let Some(state) = &mut process.ownership_state else { return };
        let Some(placement) = &process.placement_state else { return };

        let standing = state.machine.standing();
        let Reading { version, mut owners, .. } = backend.storage.record.clone();
        let is_own = owners.is_joined(placement.rendezvous.topology()) || standing.is_succeeded_by(&owners);
        if !owners.members.is_empty() && !is_own {
            standing.count_eviction(&mut owners);
            backend.storage.replace_record(version, owners);
            state.conflict_at = Some(process.clock.at(self.now));
        }
    }
}
