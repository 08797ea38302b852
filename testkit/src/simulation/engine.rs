//! The clockwork: one queue, one thread, every process of the cluster.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use gristmill_core::alarm::TimerEpoch;
use gristmill_core::membership::{
    Config, ContactFailure, Downing, Effect, Event, Input, JoinAnswer, Membership, Message, Phase, Record, SendFailure,
    Stage,
};
use gristmill_core::{Address, Member, MemberStatus, Outbox, RequestId, Timestamp};
use gristmill_messages::{Incarnation, MemberId, membership as wire};
use prost::Message as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::fault::{Fault, Kind, Schedule};
use super::gossip::{GossipState, Step};
use super::history::{End, History, Life, ProcessId};
use super::invariant::{Checker, Violation};
use super::network::{Host, Network};
use super::node::{Bug, Clock, Node};
use super::placement::{self, Placement, PlacementState};

/// The drain time of a leaving process when grains are not simulated.
const DRAIN_TIME: Duration = Duration::from_millis(50);

/// The settings of a simulation.
#[derive(Debug, Clone)]
pub struct SimulationConfig {
    /// Seeds all random choices: the same seed produces the same history.
    pub seed: u64,
    /// The number of hosts that run an established member from the start.
    pub hosts: usize,
    /// The number of additional hosts, idle until a fault starts a process on them.
    pub spare: usize,
    /// The number of seed nodes, counted from the first host.
    pub seeds: usize,
    /// The membership settings of all processes.
    pub membership: Config,
    /// Checks each process's member table after every step, and treats a false positive death as a violation.
    pub strict: bool,
    /// Members write and gossip values until this time. `None` disables gossip.
    pub gossip_until: Option<Timestamp>,
    /// Members run grains and call them.
    pub grains: bool,
    /// A defect injected into every process.
    pub bug: Option<Bug>,
}

impl SimulationConfig {
    /// A healthy cluster of this size in one data centre, with [`Downing::Off`].
    #[must_use]
    pub fn new(hosts: usize, seed: u64) -> Self {
        Self {
            seed,
            hosts,
            spare: 0,
            seeds: 3,
            membership: Config { max_members: 20_000, downing: Downing::Off, ..Config::lan() },
            strict: false,
            gossip_until: None,
            grains: false,
            bug: None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Process {
    pub(super) host: Host,
    pub(super) id: MemberId,
    /// Keeps its final state after the process has stopped.
    pub(super) node: Node,
    pub(super) runs: bool,
    pub(super) gossip_state: Option<GossipState>,
    pub(super) placement_state: Option<PlacementState>,
    pub(super) clock: Clock,
}

#[derive(Debug)]
struct HostState {
    address: Address,
    process: Option<ProcessId>,
    crashed: bool,
    stalled_until: Timestamp,
    clock: Clock,
    /// The previous process on this host and the members it was cut off from. The next process rejoins them instead of
    /// forming a new cluster.
    cut_off: Option<(MemberId, Vec<MemberId>)>,
    /// The most recent process on this host failed to join.
    has_failed_to_join: bool,
}

#[derive(Debug)]
pub(super) enum SimulationEvent {
    Message {
        from: ProcessId,
        to: ProcessId,
        message: Message,
    },
    Timer {
        process: ProcessId,
        epoch: TimerEpoch,
    },
    Gossip {
        process: ProcessId,
        step: GossipStep,
    },
    Placement {
        process: ProcessId,
        step: PlacementStep,
    },
    SendFailed {
        process: ProcessId,
        member: MemberId,
        failure: SendFailure,
    },
    Join {
        to: ProcessId,
        request: RequestId,
        joiner: Record,
    },
    Answer {
        request: RequestId,
        answer: Result<JoinAnswer, ContactFailure>,
    },
    /// A process has lost its connection to a peer and reconnects.
    Reconnect {
        from: ProcessId,
        to: ProcessId,
    },
    Fault {
        number: usize,
        begins: bool,
    },
    Start(Host),
    Drained(ProcessId),
}

/// A simulated cluster that runs on one thread.
#[derive(Debug)]
pub struct Simulation {
    pub(super) config: SimulationConfig,
    pub(super) now: Timestamp,
    queue: BTreeMap<(Timestamp, u64), SimulationEvent>,
    queued: u64,
    pub(super) network: Network,
    hosts: Vec<HostState>,
    pub(super) processes: Vec<Process>,
    /// Pending join requests: the joiner and the host it contacted.
    joins: BTreeMap<RequestId, (ProcessId, Host)>,
    requests: u64,
    faults: Vec<(Timestamp, Fault)>,
    // Separate generators for the network, the nodes and gossip, so that extra draws from one do not affect the others.
    network_rng: Xoshiro256PlusPlus,
    rng: Xoshiro256PlusPlus,
    pub(super) gossip_rng: Xoshiro256PlusPlus,
    pub(super) placement: Workload,
    /// A hash of all steps, in order.
    pub(super) trace: u64,
    pub(super) history: History,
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

    pub(super) fn running_processes(&self) -> impl Iterator<Item = (ProcessId, &Process)> {
        self.hosts.iter().filter_map(|host| host.process).map(|id| (id, &self.processes[id.0]))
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

    /// The display name of a process: `n3.7` is process 7, on host 3.
    pub(super) fn name(&self, process: ProcessId) -> String {
        format!("{}.{}", self.processes[process.0].host, process.0)
    }

    pub(super) fn process_of(&self, member: MemberId) -> Option<ProcessId> {
        let number = (member.bits() & u128::from(u32::MAX)) as usize;
        self.processes.get(number).filter(|process| process.id == member).map(|_| ProcessId(number))
    }

    /// Whether a fault that permits split brain has started.
    pub(super) fn is_split_brain_permitted(&self) -> bool {
        self.faults.iter().any(|(at, fault)| *at <= self.now && fault.permits_split_brain())
    }

    /// Whether a fault has started that can keep a live member from learning that it is suspected.
    pub(super) fn may_miss_suspicion(&self) -> bool {
        self.faults.iter().any(|(at, fault)| *at <= self.now && fault.hides_suspicion())
    }

    pub(super) fn have_clocks_drifted(&self) -> bool {
        self.faults.iter().any(|(at, fault)| *at <= self.now && fault.kind == Kind::Drift)
    }

    /// The time at which the last fault that affects the host ends.
    pub(super) fn healthy_since(&self, host: Host) -> Timestamp {
        let begun = self.faults.iter().filter(|(at, fault)| *at <= self.now && fault.disturbs(host));
        begun.map(|(at, fault)| *at + fault.lasts).max().unwrap_or_default()
    }

    /// The members from which the last process on this host was cut off.
    pub(super) fn cut_off(&self, host: Host) -> Option<&[MemberId]> {
        self.hosts[host.0].cut_off.as_ref().map(|(_, members)| &**members)
    }

    pub(super) fn push(&mut self, at: Timestamp, event: SimulationEvent) {
        self.queued += 1;
        self.queue.insert((at, self.queued), event);
    }

    pub(super) fn mix(&mut self, value: u64) {
        let time = self.now.since_origin().as_nanos() as u64;
        self.trace = (self.trace.rotate_left(5) ^ value ^ time.wrapping_mul(0x9e37_79b9_7f4a_7c15))
            .wrapping_mul(0x2545_f491_4f6c_dd1d);
    }

    pub(super) fn log(&mut self, what: impl FnOnce(&Self) -> String) {
        if let Some(mut log) = self.log.take() {
            log.push(format!("{:>9.3} {}", self.now.since_origin().as_secs_f64(), what(self)));
            self.log = Some(log);
        }
    }

    // ---- one step ----

    fn step(&mut self, event: SimulationEvent) {
        if let Some(process) = event.process() {
            let Process { host, runs, .. } = self.processes[process.0];
            if !runs {
                return self.missed(event);
            }
            let stalled_until = self.hosts[host.0].stalled_until;
            if stalled_until > self.now {
                return self.push(stalled_until, event);
            }
        }
        match event {
            SimulationEvent::Message { from, to, message } => {
                let from = self.processes[from.0].id;
                self.feed(to, Input::Received { from, message });
            }
            SimulationEvent::Timer { process, epoch } => self.feed(process, Input::Timer(epoch)),
            SimulationEvent::Gossip { process, step } => self.gossip_step(process, step),
            SimulationEvent::Placement { process, step } => self.placement_step(process, step),
            SimulationEvent::SendFailed { process, member, failure } => {
                self.feed(process, Input::SendFailed { member, failure });
            }
            SimulationEvent::Join { request, joiner, .. } => {
                let host = self.joins.get(&request).map(|(_, host)| *host);
                if let Some(process) = host.and_then(|host| self.process_on(host)) {
                    self.feed(process, Input::JoinRequested { request, joiner });
                }
            }
            SimulationEvent::Answer { request, answer } => {
                if let Some((asker, host)) = self.joins.remove(&request)
                    && self.processes[asker.0].runs
                {
                    let address = self.hosts[host.0].address.clone();
                    self.feed(asker, Input::JoinAnswered { address, answer });
                }
            }
            SimulationEvent::Fault { number, begins } => self.fault(number, begins),
            SimulationEvent::Reconnect { from, to } => self.not_delivered(from, to),
            SimulationEvent::Start(host) => self.start(host),
            SimulationEvent::Drained(process) => self.feed(process, Input::Drained),
        }
    }

    /// Handles an event whose process has already stopped.
    fn missed(&mut self, event: SimulationEvent) {
        match event {
            SimulationEvent::Message { from, to, .. } => self.not_delivered(from, to),
            SimulationEvent::Join { request, .. } => {
                if let Some((asker, host)) = self.joins.get(&request).copied()
                    && !self.hosts[host.0].crashed
                {
                    self.refuse_join(self.now, request, host, self.processes[asker.0].host);
                }
            }
            SimulationEvent::Gossip { process, step } => self.gossip_lost(process, step),
            _ => {}
        }
    }

    fn feed(&mut self, id: ProcessId, input: Input) {
        let mut out = Outbox::new();
        let process = &mut self.processes[id.0];
        process.node.handle(process.clock.at(self.now), input, &mut out);
        let stopped = process.node.machine().phase() == Phase::Stopped;
        let digest = process.node.machine().digest().get();
        self.mix(id.0 as u64 ^ digest);
        let mut end = None;
        let mut changed = false;
        for event in out.drain_events() {
            changed |= event == Event::TopologyChanged;
            self.observe(id, &event, &mut end);
            let mut checker = mem::take(&mut self.checker);
            checker.observe(self, id, &event);
            self.checker = checker;
        }
        for effect in out.drain_effects() {
            self.perform(id, effect);
        }
        if self.config.strict {
            let mut checker = mem::take(&mut self.checker);
            checker.check_view(self, id);
            self.checker = checker;
        }
        if stopped {
            // A machine that stops without an event either never joined, or was fenced earlier and kept running.
            let joined = self.history.lives[id.0].joined;
            let end = end.unwrap_or(if joined { End::Fenced } else { End::NotJoined });
            if end != End::Fenced || self.config.bug != Some(Bug::NeverFences) {
                self.stopped(id, end);
            }
        } else if changed {
            self.refresh_gossip(id);
            self.refresh_placement(id);
        }
    }

    fn observe(&mut self, id: ProcessId, event: &Event, end: &mut Option<End>) {
        match event {
            Event::StatusChanged { member, from, to, .. } => {
                let Some(subject) = self.process_of(member.id).filter(|subject| *subject != id) else { return };
                let known = (id, self.now);
                let life = &mut self.history.lives[subject.0];
                match to {
                    MemberStatus::Dead | MemberStatus::Removed if *from != Some(MemberStatus::Dead) => {
                        life.gone_at.push(known);
                    }
                    MemberStatus::Up if *from != Some(MemberStatus::Suspect) => life.up_at.push(known),
                    _ => {}
                }
                if *to == MemberStatus::Dead {
                    life.dead.get_or_insert(self.now);
                }
                self.log(|all| format!("{} sees {} as {to}", all.name(id), all.name(subject)));
            }
            Event::SuspicionRefuted { member } if *member == self.processes[id.0].id => {
                self.history.refutations += 1;
            }
            Event::EvictionsHalted { .. } => self.history.halted += 1,
            Event::Joined => {
                self.history.lives[id.0].joined = true;
                self.log(|all| format!("{} has joined", all.name(id)));
            }
            Event::Fenced(fence) => {
                let process = &self.processes[id.0];
                self.hosts[process.host.0].cut_off = Some((process.id, fence.members.clone()));
                *end = Some(End::Fenced);
            }
            Event::Evicted { .. } => *end = Some(End::Evicted),
            Event::Left => *end = Some(End::Left),
            _ => {}
        }
    }

    // ---- messages ----

    fn perform(&mut self, id: ProcessId, effect: Effect) {
        let Process { host: here, clock, .. } = self.processes[id.0];
        match effect {
            Effect::Send { to, message, .. } => self.send(id, to, message),
            Effect::SetTimer(timer) => {
                let at = self.now + clock.real(timer.after);
                self.push(at, SimulationEvent::Timer { process: id, epoch: timer.epoch });
            }
            Effect::Join { address, joiner } => self.join(id, &address, joiner),
            Effect::AnswerJoin { request, answer } => {
                let Some((asker, _)) = self.joins.get(&request) else { return };
                let asker = self.processes[asker.0].host;
                if let [Some(after), _] = self.network.transmit(&mut self.network_rng, here, asker) {
                    self.push(self.now + after, SimulationEvent::Answer { request, answer: Ok(answer) });
                }
            }
        }
    }

    fn send(&mut self, from: ProcessId, to: MemberId, message: Message) {
        let Some(target) = self.process_of(to) else { return };
        self.history.messages += 1;
        if !self.config.strict {
            self.history.bytes += wire::MembershipMessage::from(&message).encoded_len() as u64;
        }
        let (here, there) = (self.processes[from.0].host, self.processes[target.0].host);
        if self.network.is_cut(here, there) {
            return self.send_failed(from, to, SendFailure::Unreachable);
        }
        for after in self.network.transmit(&mut self.network_rng, here, there).into_iter().flatten() {
            let message = message.clone();
            self.push(self.now + after, SimulationEvent::Message { from, to: target, message });
        }
    }

    /// Reports to the sender that the target process has stopped.
    fn not_delivered(&mut self, from: ProcessId, to: ProcessId) {
        let (here, there) = (self.processes[from.0].host, self.processes[to.0].host);
        let state = &self.hosts[there.0];
        let failure = match state.process {
            _ if state.crashed || self.network.is_cut(there, here) => SendFailure::Unreachable,
            Some(process) => SendFailure::Superseded { by: self.processes[process.0].id },
            None => SendFailure::Refused,
        };
        self.send_failed(from, self.processes[to.0].id, failure);
    }

    fn send_failed(&mut self, process: ProcessId, member: MemberId, failure: SendFailure) {
        let after = match failure {
            // The connection attempt times out.
            SendFailure::Unreachable => self.config.membership.probe_interval * 3,
            _ => self.latency(),
        };
        self.push(self.now + after, SimulationEvent::SendFailed { process, member, failure });
    }

    fn latency(&mut self) -> Duration {
        self.network.latency(&mut self.network_rng)
    }

    fn join(&mut self, asker: ProcessId, address: &Address, joiner: Record) {
        let Some(host) = self.hosts.iter().position(|state| state.address == *address).map(Host) else { return };
        self.requests += 1;
        let request = RequestId::new(self.requests);
        self.joins.insert(request, (asker, host));
        let here = self.processes[asker.0].host;
        let silent = Err(ContactFailure::Unreachable("no answer".into()));
        let limit = self.now + self.config.membership.probe_interval * 2;
        self.push(limit, SimulationEvent::Answer { request, answer: silent });
        if let [Some(after), _] = self.network.transmit(&mut self.network_rng, here, host) {
            let at = self.now + after;
            match &self.hosts[host.0] {
                HostState { process: Some(process), .. } => {
                    self.push(at, SimulationEvent::Join { to: *process, request, joiner });
                }
                HostState { crashed: true, .. } => {}
                _ => self.refuse_join(at, request, host, here),
            }
        }
    }

    fn refuse_join(&mut self, at: Timestamp, request: RequestId, from: Host, to: Host) {
        if !self.network.is_cut(from, to) {
            let refused = Err(ContactFailure::Absent("connection refused".into()));
            let at = at + self.latency();
            self.push(at, SimulationEvent::Answer { request, answer: refused });
        }
    }

    // ---- faults ----

    fn fault(&mut self, number: usize, begins: bool) {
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
            Kind::Stall => {}
            Kind::Drift => {
                state.clock.set_rate(self.now, fault.amount);
                if let Some(process) = state.process {
                    self.processes[process.0].clock = state.clock;
                }
            }
            _ if begins => _ = self.network.faults.insert(number, fault),
            _ => _ = self.network.faults.remove(&number),
        }
    }

    /// Kills the process on a host. Its peers see the connection reset, reconnect and are refused.
    fn kill(&mut self, host: Host) {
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

    fn ended(&mut self, id: ProcessId, end: End) {
        self.grains_lost(id);
        let process = &mut self.processes[id.0];
        process.runs = false;
        self.hosts[process.host.0].process = None;
        self.history.lives[id.0].ended = Some((self.now, end));
        self.log(|all| format!("{} stops: {end:?}", all.name(id)));
    }

    /// Handles a stopped membership machine. The process restarts unless it left gracefully.
    fn stopped(&mut self, id: ProcessId, end: End) {
        self.halt_placement(id, end);
        self.ended(id, end);
        let Process { host, id, .. } = self.processes[id.0];
        if end != End::Left {
            let state = &mut self.hosts[host.0];
            state.has_failed_to_join = end == End::NotJoined;
            if end == End::Evicted {
                state.cut_off = Some((id, Vec::new()));
            }
            self.push(self.now + self.config.membership.probe_interval * 5, SimulationEvent::Start(host));
        }
    }

    // ---- starts ----

    /// Starts the initial processes as members of a converged cluster.
    fn form(&mut self) {
        let ids: Vec<_> = (0..self.config.hosts).map(|host| self.new_process(Host(host))).collect();
        let up = |process: &Process| {
            let member = process.node.machine().me().member().clone();
            Record::new(member, Incarnation::default().next(), Stage::Up).into()
        };
        let records: Vec<_> = self.processes.iter().map(up).collect();
        for id in ids {
            // Staggered over the first interval, so that probes are not synchronized.
            let begin = Timestamp::new(self.rng.random_range(Duration::ZERO..self.config.membership.probe_interval));
            let seeds = self.seeds();
            let process = &mut self.processes[id.0];
            let start = process.clock.at(begin);
            let mut out = Outbox::new();
            let mut others = records.clone();
            others.remove(id.0);
            let machine = process.node.machine_mut();
            machine.handle(start, Input::Start { seeds: Vec::new() }, &mut out);
            let answer = Ok(JoinAnswer::Accepted { records: others });
            machine.handle(start, Input::JoinAnswered { address: "".into(), answer }, &mut out);
            machine.handle(start, Input::Discovered { addresses: seeds }, &mut out);
            machine.assume_settled();
            let timers = out.drain_effects().filter(|effect| matches!(effect, Effect::SetTimer(_)));
            if let Some(Effect::SetTimer(timer)) = timers.last() {
                let at = begin + process.clock.real(timer.after);
                self.push(at, SimulationEvent::Timer { process: id, epoch: timer.epoch });
            }
            self.history.lives[id.0].joined = true;
            self.start_gossip(id);
            self.refresh_gossip(id);
            self.refresh_placement(id);
            self.start_placement(id);
            self.assume_confirmed(id);
        }
    }

    fn new_process(&mut self, host: Host) -> ProcessId {
        let process = ProcessId(self.processes.len());
        let id = MemberId::new(u128::from(self.rng.random::<u64>()) << 64 | process.0 as u128);
        let state = &mut self.hosts[host.0];
        let member = Member::new(id, state.address.clone(), ["grain".into()]);
        let node = Node::new(&self.config.membership, member, self.rng.random(), self.config.bug);
        (state.process, state.crashed) = (Some(process), false);
        let clock = state.clock;
        let (gossip_state, placement_state) = (self.new_gossip_state(id), self.new_placement_state(id, clock));
        self.processes.push(Process { host, id, node, runs: true, gossip_state, placement_state, clock });
        self.history.lives.push(Life::default());
        self.log(|all| format!("{} starts", all.name(process)));
        process
    }

    fn start(&mut self, host: Host) {
        if self.process_on(host).is_some() {
            return;
        }
        let is_any_up = self.running().any(|(_, machine)| machine.phase() == Phase::Up);
        let state = &self.hosts[host.0];
        let input = match &state.cut_off {
            // If no member is left and a rejoin has already failed, an operator bootstraps the cluster.
            Some((was, members)) if is_any_up || !state.has_failed_to_join => {
                let through = self.hosts.iter().map(|state| state.address.clone()).collect();
                Input::Return { through, was: *was, members: members.clone() }
            }
            _ => Input::Start { seeds: self.seeds() },
        };
        let process = self.new_process(host);
        self.start_gossip(process);
        self.start_placement(process);
        self.feed(process, input);
    }

    fn seeds(&self) -> Vec<Address> {
        self.hosts.iter().take(self.config.seeds).map(|host| host.address.clone()).collect()
    }
}

impl SimulationEvent {
    /// The process that must be running to handle this event.
    const fn process(&self) -> Option<ProcessId> {
        match self {
            Self::Message { to: process, .. }
            | Self::Timer { process, .. }
            | Self::Gossip { process, .. }
            | Self::Placement { process, .. }
            | Self::SendFailed { process, .. }
            | Self::Reconnect { from: process, .. }
            | Self::Join { to: process, .. }
            | Self::Drained(process) => Some(*process),
            Self::Answer { .. } | Self::Fault { .. } | Self::Start(_) => None,
        }
    }
}
