//! The discrete-event engine: one queue and one thread drive every process of the cluster.

mod event;
mod faults;
mod gossip;
mod lifecycle;
mod messages;
mod placement;
mod step;
mod storage;
mod witness;

use std::collections::BTreeMap;

use gristmill_core::membership::{Membership, Phase, Record};
use gristmill_core::{MemberStatus, RequestId, Timestamp};
use gristmill_messages::MemberId;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use self::event::SimulationEvent;
pub use self::placement::GrainCounts;
use self::placement::Workload;
use self::storage::Backend;
use crate::check::invariant::Checker;
use crate::check::violation::Violation;
use crate::model::config::SimulationConfig;
use crate::model::fault::{Fault, Schedule};
use crate::model::history::{History, ProcessId};
use crate::model::host::{Clock, Host, HostState};
use crate::model::network::Network;
use crate::model::process::Process;
use crate::model::view::ClusterView;

/// A simulated cluster that runs on one thread.
#[derive(Debug)]
pub struct Simulation {
    config: SimulationConfig,
    now: Timestamp,
    queue: BTreeMap<(Timestamp, u64), SimulationEvent>,
    queued: u64,
    network: Network,
    hosts: Vec<HostState>,
    pub(super) processes: Vec<Process>,
    /// Pending join requests: the joiner and the host it contacted.
    joins: BTreeMap<RequestId, (ProcessId, Host)>,
    requests: u64,
    faults: Vec<(Timestamp, Fault)>,
    // Separate generators for the network, the nodes and gossip, so that extra draws from one do not affect the others.
    network_rng: Xoshiro256PlusPlus,
    rng: Xoshiro256PlusPlus,
    gossip_rng: Xoshiro256PlusPlus,
    pub(super) placement: Workload,
    /// `None` unless the schedule has started it.
    backend: Option<Backend>,
    /// A hash of all steps, in order.
    pub(super) trace: u64,
    history: History,
    pub(super) checker: Checker,
    /// If enabled, one line for each fault, process start, process stop and view change.
    pub(super) log: Option<Vec<String>>,
}

impl Simulation {
    /// Creates a cluster whose membership has already converged.
    ///
    /// # Panics
    /// If the membership settings are invalid.
    #[must_use]
    pub fn new(config: SimulationConfig) -> Self {
        let rng = |salt: u64| Xoshiro256PlusPlus::seed_from_u64(config.seed ^ salt);
        let mut simulation = Self {
            now: Timestamp::ZERO,
            queue: BTreeMap::new(),
            queued: 0,
            network: Network::default(),
            hosts: Vec::new(),
            processes: Vec::new(),
            joins: BTreeMap::new(),
            requests: 0,
            faults: Vec::new(),
            network_rng: rng(0x6e65_7477_6f72_6b00),
            rng: rng(0x6e6f_6465_7300_0000),
            gossip_rng: rng(0x7368_6172_696e_6700),
            placement: Workload::new(config.seed),
            backend: None,
            trace: config.seed,
            history: History::default(),
            checker: Checker::new(&config.membership),
            log: None,
            config,
        };
        for number in 0..simulation.config.hosts + simulation.config.spare {
            simulation.hosts.push(HostState {
                address: format!("10.{}.{}.{}:7700", number >> 16, number >> 8 & 255, number & 255).into(),
                process: None,
                crashed: false,
                stalled_until: Timestamp::ZERO,
                clock: Clock::new(&mut simulation.rng),
                cut_off: None,
                has_failed_to_join: false,
            });
        }
        simulation.form();
        simulation
    }

    /// Adds the faults of a schedule.
    pub fn schedule(&mut self, schedule: &Schedule) {
        for (at, fault) in &schedule.0 {
            if fault.hosts.iter().any(|host| host.0 >= self.hosts.len()) {
                continue;
            }
            let number = self.faults.len();
            self.faults.push((*at, fault.clone()));
            self.push(*at, SimulationEvent::Fault { number, begins: true });
            if !fault.lasts.is_zero() {
                self.push(*at + fault.lasts, SimulationEvent::Fault { number, begins: false });
            }
        }
    }

    /// Runs until the given time.
    ///
    /// # Errors
    /// Returns the first violation. The simulation stops at the step that caused it.
    pub fn run_until(&mut self, until: Timestamp) -> Result<(), Violation> {
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= until) {
            self.now = entry.key().0;
            let event = entry.remove();
            self.step(event);
            self.checker.result()?;
        }
        self.now = until;
        Ok(())
    }

    /// Runs until all members [agree](Self::agreed). Returns the time, or `None` if they do not agree before `limit`.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn run_until_agreed(&mut self, limit: Timestamp) -> Result<Option<Timestamp>, Violation> {
        while self.agreed().is_err() {
            if self.now >= limit {
                return Ok(None);
            }
            self.run_until((self.now + self.config.membership.gossip_interval).min(limit))?;
        }
        Ok(Some(self.now))
    }

    /// The true simulated time, independent of the hosts' clocks.
    #[must_use]
    pub const fn now(&self) -> Timestamp {
        self.now
    }

    /// The history so far.
    #[must_use]
    pub const fn history(&self) -> &History {
        &self.history
    }

    /// The process that runs on a host.
    #[must_use]
    pub fn process_on(&self, host: Host) -> Option<ProcessId> {
        self.hosts[host.0].process
    }

    /// The membership state machines of the running processes, by host.
    pub fn running(&self) -> impl Iterator<Item = (Host, &Membership)> {
        self.running_processes().map(|(_, process)| (process.host, process.node.machine()))
    }

    /// Checks that membership has converged: every running process is a member and sees exactly the running processes.
    ///
    /// # Errors
    /// Describes the first difference.
    pub fn agreed(&self) -> Result<(), String> {
        if self.queue.values().any(|event| matches!(event, SimulationEvent::Start(_))) {
            return Err("a process is about to start".into());
        }
        let count = self.running().count();
        for (id, process) in self.running_processes() {
            let machine = process.node.machine();
            if machine.phase() != Phase::Up {
                return Err(format!("{} is {:?}", self.name(id), machine.phase()));
            }
            // The last member of a larger cluster considers itself isolated and declares no other member dead.
            if count == 1 && machine.is_isolated() {
                return Ok(());
            }
            let known = machine.records().filter(|record| record.is_active()).count();
            let is_right = |record: &Record| match record.status() {
                MemberStatus::Up => self.process_of(record.id()).is_some_and(|id| self.processes[id.0].runs),
                status => status != MemberStatus::Suspect,
            };
            if let Some(wrong) = machine.records().find(|record| !is_right(record)) {
                return Err(format!("{} sees {} as {}", self.name(id), wrong.id(), wrong.status()));
            }
            if known != count {
                return Err(format!("{} sees {known} members instead of {count}", self.name(id)));
            }
        }
        Ok(())
    }

    fn push(&mut self, at: Timestamp, event: SimulationEvent) {
        self.queued += 1;
        self.queue.insert((at, self.queued), event);
    }

    fn mix(&mut self, value: u64) {
        let time = self.now.since_origin().as_nanos() as u64;
        self.trace = (self.trace.rotate_left(5) ^ value ^ time.wrapping_mul(0x9e37_79b9_7f4a_7c15))
            .wrapping_mul(0x2545_f491_4f6c_dd1d);
    }

    fn log(&mut self, what: impl FnOnce(&Self) -> String) {
        if let Some(mut log) = self.log.take() {
            log.push(format!("{:>9.3} {}", self.now.since_origin().as_secs_f64(), what(self)));
            self.log = Some(log);
        }
    }

    pub(super) fn view(&self) -> ClusterView<'_> {
        let Self { config, now, network, hosts, processes, faults, history, .. } = self;
        ClusterView { config, now: *now, network, hosts, processes, faults, history }
    }

    fn running_processes(&self) -> impl Iterator<Item = (ProcessId, &Process)> {
        self.view().running_processes()
    }

    fn name(&self, process: ProcessId) -> String {
        self.view().name(process)
    }

    fn process_of(&self, member: MemberId) -> Option<ProcessId> {
        self.view().process_of(member)
    }
}
