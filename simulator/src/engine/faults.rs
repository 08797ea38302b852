//! Starts and ends the faults of a schedule.

use std::time::Duration;

use gristmill_core::membership::Input;

use super::Simulation;
use super::event::SimulationEvent;
use crate::model::fault::Kind;
use crate::model::history::End;
use crate::model::host::Host;

/// The drain time of a leaving process when grains are not simulated.
const DRAIN_TIME: Duration = Duration::from_millis(50);

impl Simulation {
    pub(super) fn fault(&mut self, number: usize, begins: bool) {
        let fault = self.faults[number].1.clone();
        if begins {
            self.log(|_| format!("fault: {fault}"));
        }
        let host = fault.hosts.first().copied().unwrap_or(Host(0));
        let state = &mut self.hosts[host.0];
        match fault.kind {
            Kind::Crash => {
                state.crashed = true;
                self.end_process(host);
            }
            Kind::Kill => self.kill(host),
            Kind::Restart => {
                self.kill(host);
                self.push(self.now, SimulationEvent::Start(host));
            }
            Kind::Leave => {
                if let Some(process) = state.process {
                    self.feed(process, Input::Leave);
                    self.stop_gossip(process);
                    if !self.shut_down_placement(process) {
                        self.push(self.now + DRAIN_TIME, SimulationEvent::Drained(process));
                    }
                }
            }
            Kind::Stall if begins => state.stalled_until = state.stalled_until.max(self.now + fault.lasts),
            Kind::Stall | Kind::Outage => {}
            Kind::Storage => {
                if fault.starts_witness() {
                    self.start_witness();
                }
                self.start_storage();
            }
            Kind::Drift => {
                state.clock.set_rate(self.now, fault.amount);
                if let Some(process) = state.process {
                    self.processes[process.0].clock = state.clock;
                }
            }
            _ if begins => {
                self.network.faults.insert(number, fault);
            }
            _ => {
                self.network.faults.remove(&number);
            }
        }
    }

    /// Kills the process on a host. Its peers see the connection reset, reconnect and are refused.
    pub(super) fn kill(&mut self, host: Host) {
        let Some(id) = self.process_on(host) else { return };
        self.end_process(host);
        let peers: Vec<_> = self.running_processes().map(|(id, process)| (id, process.host)).collect();
        for (process, peer) in peers {
            if !self.network.is_cut(host, peer) && !self.network.is_cut(peer, host) {
                let after = self.latency() + self.latency();
                self.push(self.now + after, SimulationEvent::Reconnect { from: process, to: id });
            }
        }
    }

    fn end_process(&mut self, host: Host) {
        self.hosts[host.0].cut_off = None;
        if let Some(id) = self.process_on(host) {
            self.ended(id, End::Killed);
        }
    }
}
