//! A second cluster on the same network. It has no grains, and the history omits it.

use std::future::pending;
use std::sync::Arc;

use gristmill::{ClusterActor, ClusterConfig};

use crate::world::host::{Host, ProcessId};
use crate::world::process::{LocalTime, Process};
use crate::world::socket::SimulatedNetwork;
use crate::world::state::Shared;

pub(super) struct Neighbors {
    processes: Vec<Process>,
    /// It counts down, so that a process differs from those that the first cluster has run on the same host.
    restarts: u32,
    shared: Shared,
    seed: u64,
}

impl Neighbors {
    pub(super) const fn new(shared: Shared, seed: u64) -> Self {
        Self { processes: Vec::new(), restarts: u32::MAX, shared, seed }
    }

    /// The member on the cluster's own host forms it, and is the seed of any other.
    pub(super) fn start(&mut self, name: &'static str, host: Option<Host>) {
        let own_host = self.shared.lock().foreign_host();
        let id = ProcessId { host: host.unwrap_or(own_host), restarts: self.restarts };
        self.restarts -= 1;

        let builder = ClusterConfig::builder(name)
            .network(Arc::new(SimulatedNetwork { shared: self.shared.clone(), process: id }))
            .listen(id.host.address())
            .advertise(id.host.address())
            .seeds([own_host.address()])
            .health_checks("");
        let shared = self.shared.clone();
        let process = Process::new(id, self.seed, self.shared.clone());
        process.spawn(async move {
            let started = match builder.build() {
                Ok(config) => ClusterActor::start_member(config).await.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            match started {
                Ok(_member) => pending().await,
                Err(error) => shared.lock().fail("the second cluster does not start", error),
            }
        });
        self.processes.push(process);
    }

    pub(super) fn stop(&mut self) {
        for process in self.processes.drain(..) {
            process.end(());
        }
    }

    pub(super) fn process(&mut self, id: ProcessId) -> Option<&mut Process> {
        self.processes.iter_mut().find(|process| process.id == id)
    }

    pub(super) fn run(&mut self, time: LocalTime, timers_are_due: bool) {
        for process in self.processes.iter_mut().filter(|process| timers_are_due || !process.input.is_empty()) {
            process.run(time, &mut |_| {});
        }
    }
}
