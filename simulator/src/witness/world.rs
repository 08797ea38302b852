//! The event loop, the processes and their supervisor.

mod access;
mod database;
mod network;

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill_core::membership::internal::{InternalEvent, MembershipOut};
use gristmill_core::membership::witness::{KIND, Operation, OperationOutcome, StorageAccess, uses_witness};
use gristmill_core::membership::{Config, Event, Input, JoinError, Membership, Phase, SendFailure};
use gristmill_core::{Address, Member, MemberStatus, Outbox, RequestId, Timestamp};
use gristmill_messages::MemberId;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use self::database::Database;
use super::defect::{Defect, Injector};
use super::plan::{Action, Family, Plan};
use crate::model::fault::{Fault, Kind};
use crate::model::host::{Clock, Host};
use crate::model::network::Network;

/// How long the supervisor waits before it restarts a process.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// How long a leaving member drains its grains.
const DRAIN_TIME: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct World {
    pub(super) family: Family,
    pub(super) now: Timestamp,
    /// A hash of all steps.
    pub(super) trace: u64,
    pub(super) network: Network,
    pub(super) hosts: Vec<HostState>,
    pub(super) processes: Vec<Process>,
    /// The original, and its copy if there is one.
    pub(super) databases: Vec<Database>,
    queue: BTreeMap<(Timestamp, u64), Step>,
    /// The last number given to a step, a fault, a request or a version.
    serial: u64,
    rng: Xoshiro256PlusPlus,
    defect: Option<Defect>,
    keeps_memory: bool,
    firewalls: Vec<Firewall>,
    /// The pending join requests: the joiner and the address that it contacted.
    joins: BTreeMap<RequestId, (usize, Address)>,
    log: Option<Vec<String>>,
}

#[derive(Debug)]
pub(super) struct HostState {
    pub(super) process: Option<usize>,
    pub(super) clock: Clock,
    address: Address,
    has_crashed: bool,
    stalled_until: Timestamp,
    slow_database: SlowDatabase,
    uses_witness: bool,
    database: usize,
    /// A process without the witness rejoins with this input after an eviction, once.
    rejoin: Option<Input>,
}

/// Refuses connections between the hosts on one side and the others.
#[derive(Debug)]
struct Firewall {
    side: Vec<Host>,
    until: Timestamp,
}

#[derive(Debug, Clone, Copy, Default)]
struct SlowDatabase {
    /// The longest delay of a storage operation in each direction.
    delay: Duration,
    until: Timestamp,
}

#[derive(Debug)]
pub(super) struct Process {
    pub(super) host: Host,
    pub(super) database: usize,
    pub(super) machine: Membership,
    /// A challenger has replaced it unnoticed, so rule W1 does not apply.
    pub(super) is_excused: bool,
    /// It is leaving because it cannot reach the database.
    pub(super) has_withdrawn: bool,
    access: StorageAccess,
    /// When it first received a join request from each node.
    heard_of: BTreeMap<MemberId, Timestamp>,
    /// When it first read each motion, by mover and number.
    read_of: BTreeMap<(MemberId, u64), Timestamp>,
    /// The number of its storage operation in flight.
    operation: Option<u64>,
    injector: Injector,
}

#[derive(Debug)]
enum Step {
    Act(Action),
    EndFault(usize),
    Start(Host),
    StartWithAccess(Host),
    BeginAccessCheck(usize),
    EndAccessCheck {
        process: usize,
        began: Timestamp,
        has_succeeded: bool,
    },
    Feed(usize, Input),
    /// A message or join request reaches a host, where another process may run by now.
    Arrive(network::Packet),
    /// A join request is answered or times out.
    AnswerJoin(usize, RequestId, network::JoinResult),
    /// An operation reaches the database, with the version that a write creates.
    Apply(usize, u64, Operation),
    Complete(usize, u64, OperationOutcome),
}

impl World {
    pub(super) fn new(plan: &Plan, defect: Option<Defect>) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(plan.seed);
        let host = |number| HostState {
            process: None,
            clock: Clock::new(&mut rng),
            address: format!("10.0.0.{number}:7700").into(),
            has_crashed: false,
            stalled_until: Timestamp::ZERO,
            slow_database: SlowDatabase::default(),
            uses_witness: plan.family != Family::Switch,
            database: 0,
            rejoin: None,
        };
        let mut world = Self {
            family: plan.family,
            now: Timestamp::ZERO,
            trace: plan.seed,
            network: Network::default(),
            hosts: (0..=Plan::DATABASE.0).map(host).collect(),
            processes: Vec::new(),
            databases: vec![Database::default()],
            queue: BTreeMap::new(),
            serial: 0,
            rng,
            defect,
            keeps_memory: !plan.seed.is_multiple_of(2),
            firewalls: Vec::new(),
            joins: BTreeMap::new(),
            log: None,
        };
        for host in 0..plan.members {
            world.after(Duration::ZERO, Step::Start(Host(host)));
        }
        for (at, action) in &plan.actions {
            world.after(at.since_origin(), Step::Act(action.clone()));
        }
        world
    }

    /// Advances the time to the next step, but not beyond `until`. Returns whether a step is due.
    pub(super) fn advance(&mut self, until: Timestamp) -> bool {
        let next = self.queue.first_key_value().map(|((at, _), _)| *at).filter(|at| *at <= until);
        self.now = next.unwrap_or(until);
        next.is_some()
    }

    /// Takes the step that is due.
    pub(super) fn take_step(&mut self) {
        if let Some((_, step)) = self.queue.pop_first() {
            self.step(step);
        }
    }

    /// Separates these hosts from the others. Both sides reach the database, or only the others do.
    pub(super) fn begin_partition(&mut self, side: &[Host]) -> Vec<usize> {
        let reaches_database = self.rng.random();
        let others = (0..=Plan::DATABASE.0).map(Host).filter(|host| !side.contains(host));
        let others: Vec<_> = others.filter(|host| !(reaches_database && *host == Plan::DATABASE)).collect();
        self.log(|_| format!("lasting partition of {side:?} from {others:?}"));
        let links = side.iter().flat_map(|here| others.iter().flat_map(|there| [[*here, *there], [*there, *here]]));
        links.map(|link| self.add_fault(Fault::new(Kind::Cut, link, Duration::ZERO))).collect()
    }

    pub(super) fn end_partition(&mut self, faults: Vec<usize>) {
        self.network.faults.retain(|number, _| !faults.contains(number));
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Process> + Clone {
        self.hosts.iter().filter_map(|host| host.process).map(|number| &self.processes[number])
    }

    pub(super) fn is_starting(&self) -> bool {
        self.queue.values().any(|step| matches!(step, Step::Start(_) | Step::StartWithAccess(_)))
    }

    pub(super) fn enable_log(&mut self) {
        self.log = Some(Vec::new());
    }

    pub(super) fn into_log(self) -> Vec<String> {
        self.log.unwrap_or_default()
    }

    fn step(&mut self, step: Step) {
        let host = match &step {
            Step::Feed(process, _)
            | Step::AnswerJoin(process, ..)
            | Step::Complete(process, ..)
            | Step::BeginAccessCheck(process)
            | Step::EndAccessCheck { process, .. } => Some(self.processes[*process].host),
            Step::Arrive(packet) => Some(packet.to),
            Step::Apply(..) => Some(Plan::DATABASE),
            Step::Act(_) | Step::EndFault(_) | Step::Start(_) | Step::StartWithAccess(_) => None,
        };
        if let Some(until) = host.map(|host| self.hosts[host.0].stalled_until).filter(|until| *until > self.now) {
            self.after(until.since(self.now), step);
            return;
        }

        match step {
            Step::Act(action) => self.act(action),
            Step::EndFault(number) => {
                self.network.faults.remove(&number);
            }
            Step::Start(host) => self.start(host),
            Step::StartWithAccess(host) => self.start_with_access(host),
            Step::BeginAccessCheck(process) => self.begin_access_check(process),
            Step::EndAccessCheck { process, began, has_succeeded } => {
                self.end_access_check(process, began, has_succeeded)
            }
            Step::Feed(process, input) => self.feed(process, input),
            Step::Arrive(packet) => self.arrive(packet),
            Step::AnswerJoin(process, request, answer) => {
                if let Some((_, address)) = self.joins.remove(&request) {
                    self.feed(process, Input::JoinAnswered { address, answer });
                }
            }
            Step::Apply(process, number, operation) => self.apply(process, number, operation),
            Step::Complete(process, number, outcome) => self.complete(process, number, outcome),
        }
    }

    fn act(&mut self, action: Action) {
        self.log(|_| format!("{action:?}"));
        match action {
            Action::Fault(fault) => self.begin_fault(fault),
            Action::Reject(side, lasts) => self.firewalls.push(Firewall { side, until: self.now + lasts }),
            Action::SlowDatabase(host, delay, lasts) => {
                self.hosts[host.0].slow_database = SlowDatabase { delay, until: self.now + lasts }
            }
            Action::Failover(writes) => self.databases[0].lose(writes),
            Action::StartOnCopy(host) => {
                if self.databases.len() == 1 {
                    self.databases.push(self.databases[0].clone());
                }
                self.hosts[host.0].database = 1;
                self.start(host);
            }
            Action::Configure(host, uses_witness) => self.hosts[host.0].uses_witness = uses_witness,
        }
    }

    fn begin_fault(&mut self, fault: Fault) {
        let host = fault.hosts.first().copied().unwrap_or(Host(0));
        let state = &mut self.hosts[host.0];
        match (fault.kind, state.process) {
            (Kind::Crash, _) => {
                state.process = None;
                state.has_crashed = true;
            }
            (Kind::Kill, _) => self.kill(host),
            (Kind::Restart, _) => {
                self.kill(host);
                self.start(host);
            }
            (Kind::Leave, None) => {}
            (Kind::Leave, Some(process)) => {
                self.after(Duration::ZERO, Step::Feed(process, Input::Leave));
                self.after(DRAIN_TIME, Step::Feed(process, Input::Drained));
            }
            (Kind::Stall, _) => state.stalled_until = state.stalled_until.max(self.now + fault.lasts),
            (Kind::Drift, _) => state.clock.set_rate(self.now, fault.amount),
            _ => {
                let lasts = fault.lasts;
                let number = self.add_fault(fault);
                self.after(lasts, Step::EndFault(number));
            }
        }
    }

    fn add_fault(&mut self, fault: Fault) -> usize {
        let number = self.next_serial() as usize;
        self.network.faults.insert(number, fault);
        number
    }

    /// Ends a process. Its peers see their connections close, reconnect and are refused.
    fn kill(&mut self, host: Host) {
        let Some(killed) = self.hosts[host.0].process.take() else { return };
        let member = self.processes[killed].machine.me().id();
        for peer in (0..self.hosts.len()).map(Host) {
            if let Some(process) = self.hosts[peer.0].process
                && self.connects(peer, host)
            {
                let after = self.network.latency(&mut self.rng);
                self.after(after, Step::Feed(process, Input::SendFailed { member, failure: SendFailure::Refused }));
            }
        }
    }

    fn start(&mut self, host: Host) {
        if self.hosts[host.0].process.is_some() {
            return;
        }
        let number = self.processes.len();
        let state = &mut self.hosts[host.0];
        let kinds = state.uses_witness.then(|| KIND.into());
        let me = Member::new(MemberId::new(number as u128), state.address.clone(), kinds);
        state.process = Some(number);
        state.has_crashed = false;
        let database = state.database;
        let uses_witness = state.uses_witness;
        let rejoin = state.rejoin.take();
        let mut machine = Membership::new(Config::lan(), me, self.rng.random());
        if self.keeps_memory {
            machine.keep_memory();
        }
        self.processes.push(Process {
            host,
            database,
            machine,
            is_excused: false,
            has_withdrawn: false,
            access: StorageAccess::new(&Config::lan()),
            heard_of: BTreeMap::new(),
            read_of: BTreeMap::new(),
            operation: None,
            injector: Injector::new(self.defect),
        });
        self.log(|_| format!("{host}.{number} starts, witness: {uses_witness}"));
        let input = if uses_witness {
            Input::Start { seeds: self.live_owners(database) }
        } else {
            rejoin.unwrap_or_else(|| Input::Start { seeds: self.addresses() })
        };
        self.feed(number, input);
    }

    fn addresses(&self) -> Vec<Address> {
        self.hosts[..Plan::DATABASE.0].iter().map(|host| host.address.clone()).collect()
    }

    /// The result of challenging the owners of the storage backend, which is not simulated here.
    fn live_owners(&self, database: usize) -> Vec<Address> {
        let members = self.running().filter(|it| it.database == database && it.machine.lease().is_some());
        let has_witness = members.clone().all(|it| it.machine.is_witness_in_charge());
        let owners = members.filter(|_| !has_witness && self.defect != Some(Defect::IgnoresOwners));
        owners.map(|it| it.machine.me().member().address.clone()).collect()
    }

    fn feed(&mut self, number: usize, input: Input) {
        self.run(number, |process, now, out| process.injector.handle(&mut process.machine, now, input, out));
    }

    /// Lets a running process take a step, and performs its effects.
    fn run(&mut self, number: usize, step: impl FnOnce(&mut Process, Timestamp, &mut MembershipOut)) {
        let host = self.processes[number].host;
        if self.hosts[host.0].process != Some(number) {
            return;
        }
        let clock = self.hosts[host.0].clock;
        let process = &mut self.processes[number];
        let mut out = Outbox::new();
        step(process, clock.at(self.now), &mut out);
        let time = self.now.since_origin().as_nanos() as u64;
        self.trace = (self.trace.rotate_left(5) ^ time ^ process.machine.digest().get()).wrapping_mul(0x100_0000_01b3);

        for effect in out.drain_effects() {
            self.perform(number, effect);
        }
        for event in out.drain_events() {
            match event {
                InternalEvent::Public(event) => self.observe(number, &event),
                // Grains are not simulated here.
                InternalEvent::ClustersMerged => {}
            }
        }
    }

    fn observe(&mut self, number: usize, event: &Event) {
        let Process { host, machine, .. } = &self.processes[number];
        let host = *host;
        let was = machine.me().id();
        let rejoin = |members| Some(Input::Return { through: self.addresses(), was, members });

        let (rejoin, delay) = match event {
            Event::Fenced(fence) => (rejoin(fence.members.clone()), Some(RESTART_DELAY)),
            Event::Evicted { .. } => (rejoin(Vec::new()), Some(RESTART_DELAY)),
            Event::JoinFailed(JoinError::Displaced) => (None, Some(Duration::ZERO)),
            Event::JoinFailed(_) => (None, Some(RESTART_DELAY)),
            Event::Joined if self.is_second_cluster(number) => (None, Some(RESTART_DELAY)),
            Event::Left => (None, None),
            Event::Joined => {
                if uses_witness(machine.me().member()) {
                    self.after(Duration::ZERO, Step::BeginAccessCheck(number));
                }
                self.log(|_| format!("{host}.{number} has joined"));
                return;
            }
            Event::StatusChanged { member, to: to @ (MemberStatus::Dead | MemberStatus::Suspect), .. } => {
                self.log(|_| format!("{host}.{number} sees {} as {to}", member.id.bits()));
                return;
            }
            _ => return,
        };

        self.log(|_| format!("{host}.{number} stops: {event:?}"));
        self.kill(host);
        self.hosts[host.0].rejoin = rejoin;
        if self.processes[number].has_withdrawn {
            self.after(Duration::ZERO, Step::StartWithAccess(host));
        } else if let Some(delay) = delay {
            self.after(delay, Step::Start(host));
        }
    }

    /// Storage ownership stops a member that forms a second cluster, unless the witness is in charge of both.
    fn is_second_cluster(&self, number: usize) -> bool {
        let Process { host, database, ref machine, .. } = self.processes[number];
        let is_member = |it: &&Process| it.database == database && it.host != host && it.machine.lease().is_some();
        let is_checked = |other: &Process| {
            !machine.is_witness_in_charge()
                || !other.machine.is_witness_in_charge() && self.defect != Some(Defect::IgnoresOwners)
        };
        let is_live = |status: Option<MemberStatus>| status.is_some_and(|it| it < MemberStatus::Dead);
        let is_joined = |other: &Process| {
            let is_known = is_live(other.machine.status(machine.me().id())) && self.connects(host, other.host);
            is_known && is_live(machine.status(other.machine.me().id()))
        };
        let mut members = self.running().filter(is_member);
        !members.clone().any(is_joined) && members.any(is_checked)
    }

    fn after(&mut self, delay: Duration, step: Step) {
        let serial = self.next_serial();
        self.queue.insert((self.now + delay, serial), step);
    }

    const fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn log(&mut self, what: impl FnOnce(&Self) -> String) {
        if let Some(mut log) = self.log.take() {
            log.push(format!("{:>8.3} {}", self.now.since_origin().as_secs_f64(), what(self)));
            self.log = Some(log);
        }
    }
}

impl Process {
    /// Whether it may start a turn now.
    pub(super) fn holds_lease(&self, world: &World) -> bool {
        let now = world.hosts[self.host.0].clock.at(world.now);
        self.runs_grains() && self.machine.lease().is_some_and(|until| now < until)
    }

    pub(super) fn runs_grains(&self) -> bool {
        let is_drained = self.machine.me().status() == MemberStatus::Removed;
        matches!(self.machine.phase(), Phase::Up | Phase::Leaving) && !is_drained
    }

    pub(super) fn name(&self) -> String {
        format!("{}.{}", self.host, self.machine.me().id().bits())
    }
}
