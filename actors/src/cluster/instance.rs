//! One node instance, from its start to its end.
//!
//! A start binds the port, starts the actors, joins, and checks the storage ownership. If a step fails, everything
//! stops again. In a warm-up, the member announces its kinds later (`core/src/membership/machine/warm_up.rs`).
//!
//! A shutdown, a drain, a withdrawal and an eviction are all *departures*, whose rules are in `core/src/departure.rs`:
//!
//! 1. A cause reaches `Node::depart` (`node/departure.rs`), on any thread. If it halts the grains, that happens before
//!    the call returns.
//! 2. The root actor starts the task in `cluster/departure.rs`, and passes any later shutdown to the same machine.
//! 3. `instance/leave.rs` does the work of each stage. The last host of a kind first deactivates its grains in rounds,
//!    and may wait for a successor (`instance/wind_down.rs`). The directory then drains topics and singletons first,
//!    and local kinds last.
//! 4. `telemetry/losses/tally.rs` counts what becomes of the grains, and the result of a shutdown follows from its
//!    report. `system/gossip/losses.rs` reports any loss to the other members.
//! 5. `cluster/departure.rs` starts the next node instance, or closes the connections.

mod leave;
mod wind_down;

use std::sync::{Arc, Weak};
use std::time::Duration;

use gristmill_core::departure::Input;
use gristmill_core::grace::STOP_TIMEOUT;
use gristmill_core::membership::JoinError;
use gristmill_core::topology::Topology;
use gristmill_core::{Address, Member};
use gristmill_messages::{MemberId, logging};
use gristmill_transport::{Local, LocalPeer};
use ractor::{Actor, ActorCell, ActorRef, ActorStatus, SpawnErr};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub(super) use self::leave::{LeaveOutcome, run_stage};
use crate::call::reserved::{DRAINED, FORMAT_8, HOST_MARKERS, STORED_TOPIC_KIND, WITNESS_KIND};
use crate::cluster::config::{ClusterConfig, reachable};
use crate::cluster::settings_check::{compare_settings, shared_settings};
use crate::cluster::task_monitor::{TaskFailure, TaskMonitor};
use crate::cluster::{ClusterMessage, NodeSignal, ShutdownError, StartError};
use crate::node::context::ClusterContext;
use crate::node::peers::Peers;
use crate::node::{self, GossipMessage, Inbox, MemberListMessage, Node, NotJoined, Role};
use crate::request::redirect_to_owners;
use crate::runtime::clock::system_time;
use crate::runtime::environment::random;
use crate::runtime::tasks::Tasks;
use crate::system::cpu::watch_cpu;
use crate::system::gossip::GossipActor;
use crate::system::links::watch_links;
use crate::system::member_list::{FollowerActor, MemberListActor, join_with_proxy_offers};
use crate::system::placement::{
    Directory, PidCacheActor, PlacementActor, enforce_memory_budget, keep_singletons_active,
};
use crate::system::provider::{ProviderActor, ProviderArguments, ProviderError};
use crate::system::remoting::{CLOSING, RemotingActor, RemotingArguments, RemotingMessage, Router};
use crate::system::storage::{
    ReminderActor, StorageActor, StorageMessage, StorageRefusal, check_configuration, live_owners,
};
use crate::system::topic::DeliveryActor;
use crate::telemetry::statistics::Statistics;

/// How often a departure checks a condition that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A node remembers for one to two of these intervals that it has sent one-way messages to an activation that is no
/// longer in its PID cache. Default timeouts let a member hold such a message for 15 s.
const PID_SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The limit on attempts to start, each with a new id, while other nodes replace a failed cluster.
const MAX_START_ATTEMPTS: u32 = 5;

const REMOTING: &str = "remoting";

/// One node instance, with its parts in start order.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) node: Arc<Node>,
    /// Contains the bound address, so that the next instance reuses it.
    pub(super) config: ClusterConfig,
    parts: Vec<(&'static str, ActorCell)>,
    /// Outlives the other parts, so that calls in flight can complete after a drain.
    remoting: ActorRef<RemotingMessage>,
    /// None for a client, and for a member without a storage backend.
    storage: Option<ActorRef<StorageMessage>>,
    /// The background tasks that belong to no actor. The [`TaskMonitor`] supervises them.
    tasks: Tasks,
    /// Holds the previous instance for as long as it has calls in flight.
    previous: JoinSet<()>,
}

impl Instance {
    /// Starts the first instance of a node. After an error, nothing is left running.
    pub(super) async fn start(
        root: &ActorRef<ClusterMessage>,
        config: &ClusterConfig,
        role: Role,
    ) -> Result<Self, StartError> {
        let mut attempts = 1;
        loop {
            let mut instance = Self::listen(root, config.clone(), role, true, Arc::default()).await?;
            let Err(error) = instance.join(root, &[], None).await else { return Ok(instance) };
            drop(instance.stop().await);
            if !matches!(error, StartError::Join(JoinError::Displaced)) || attempts == MAX_START_ATTEMPTS {
                return Err(error);
            }
            attempts += 1;
        }
    }

    /// Opens the port and creates the node. Only remoting is started.
    pub(super) async fn listen(
        root: &ActorRef<ClusterMessage>,
        mut config: ClusterConfig,
        role: Role,
        hosts: bool,
        statistics: Arc<Statistics>,
    ) -> Result<Self, StartError> {
        let control = config.settings.control.clone();
        let id = new_id();

        let mut listener = None;
        let mut address = None;
        if role == Role::Member {
            let bound = control.scope(config.network.listen(&config.listen)).await;
            let bound = bound.map_err(|source| StartError::Listen { address: config.listen.clone(), source })?;
            config.listen = bound.local_address().as_str().into();
            address = Some(match &config.advertise {
                Some(advertised) => advertised.clone(),
                None => reachable(bound.local_address())?,
            });
            listener = Some(config.resources.hold_for_listener(bound));
        }

        let mut kinds: Vec<_> = if hosts { config.kind_names().collect() } else { vec![DRAINED.into()] };
        if config.settings.witness {
            kinds.push(WITNESS_KIND.into());
        }
        if kinds.iter().any(|kind| kind.as_str() == STORED_TOPIC_KIND) && kinds.len() < Topology::MAX_KINDS {
            kinds.push(FORMAT_8.into());
        }
        for marker in HOST_MARKERS {
            if hosts && kinds.len() < Topology::MAX_KINDS {
                kinds.push(marker.into());
            }
        }
        let mut me = Member::new(id, address.clone().unwrap_or_else(|| "".into()), kinds);
        me.weight = config.weight;

        let local = local_side(&config, id, address)?;
        let mut router = Arc::default();
        let node = Arc::new_cyclic(|node| {
            router = Arc::new(Router::new(Weak::clone(node)));
            let peers = Peers::new(Arc::clone(&config.network), local, Arc::<Router>::clone(&router), control.clone());
            Node::new(me, role, config.settings.clone(), peers, config.events.clone(), statistics)
        });
        // The warm-up tests the process, so the next instance needs none.
        config.settings.warm_up = Duration::ZERO;

        let arguments = RemotingArguments { node: Arc::clone(&node), router, listener };
        let remoting = control.scope(spawn_part(REMOTING, RemotingActor, arguments, root)).await?;
        Ok(Self {
            node,
            config,
            parts: Vec::new(),
            remoting,
            storage: None,
            tasks: Tasks::default(),
            previous: JoinSet::new(),
        })
    }

    /// Starts the actors and joins through the addresses that the provider reports, and through the `known` members.
    /// After an eviction, `cut_off` has the previous id and [the members from before the
    /// partition](gristmill_core::membership::Fence::members).
    pub(super) async fn join(
        &mut self,
        root: &ActorRef<ClusterMessage>,
        known: &[Member],
        cut_off: Option<(MemberId, Vec<MemberId>)>,
    ) -> Result<(), StartError> {
        let node = Arc::clone(&self.node);
        let monitor = self.spawn("background tasks", TaskMonitor, (), root).await?;
        let directory = self.start_parts(root, &monitor).await?;
        let parts = node.parts().ok_or_else(|| failed("cluster", "the parts are not connected"))?;
        parts.gossip.send(GossipMessage::Start);

        let (found, addresses) = oneshot::channel();
        let provider = Arc::clone(&self.config.provider);
        let arguments = ProviderArguments { node: Arc::clone(&node), provider, is_rejoining: cut_off.is_some(), found };
        self.spawn("provider", ProviderActor, arguments, root).await?;
        let discovered = addresses.await.map_err(|_| failed("provider", "it stopped unexpectedly"))?;

        let seeds = choose_seeds(&node, discovered, known).await?;
        let start = |joined| MemberListMessage::Start { seeds: seeds.clone(), known: known.to_vec(), cut_off, joined };
        let join = async { parts.member_list.ask(start).await };
        let joined = Box::pin(join_with_proxy_offers(&node, join)).await?;
        let joined = match joined.ok_or_else(|| failed("member list", "it stopped unexpectedly"))? {
            Ok(joined) => joined,
            Err(error) => return Err(join_failed(&node, error).await),
        };

        if joined.has_other_seeds && node.view.load().topology().members().len() == 1 {
            let seeds = Vec::from_iter(seeds.iter().map(Address::as_str));
            logging::info!(?seeds, "no member has answered at these seeds; check the addresses if a cluster runs");
        }
        if node.role == Role::Member {
            let compare = compare_settings(Arc::clone(&node), shared_settings(&self.config));
            self.tasks.spawn("settings comparison", compare, &monitor, TaskFailure);
            self.build_services(&directory)?;
            self.start_hosting(root, parts).await?;
            directory.start_fetching(&node);
            if node.hosts() && !node.config.hosting.singletons.is_empty() {
                let singletons = keep_singletons_active(Arc::clone(&node), joined.has_other_seeds);
                self.tasks.spawn("activation of singletons", singletons, &monitor, TaskFailure);
            }
        }
        Ok(())
    }

    /// Builds the services that need a context. Later instances inherit them with the configuration.
    fn build_services(&mut self, directory: &Directory) -> Result<(), StartError> {
        for kind in self.config.kinds.iter_mut().filter(|kind| kind.needs_context()) {
            let context = ClusterContext::new(Arc::clone(&self.node));
            kind.build_services(context).map_err(|panic| failed("services", panic))?;
            directory.replace_kind(kind.clone());
        }
        Ok(())
    }

    /// Starts the actors and tasks that every node has, and connects them to the node.
    async fn start_parts(
        &mut self,
        root: &ActorRef<ClusterMessage>,
        monitor: &ActorRef<TaskFailure>,
    ) -> Result<Arc<Directory>, StartError> {
        let node = Arc::clone(&self.node);
        self.tasks.spawn("PID cache cleanup", sweep_pids(Arc::clone(&node)), monitor, TaskFailure);
        self.tasks.spawn("PID cache redirection", redirect_to_owners(Arc::clone(&node)), monitor, TaskFailure);
        self.tasks.spawn("link check", watch_links(Arc::clone(&node)), monitor, TaskFailure);
        self.tasks.spawn("telemetry", run_telemetry(Arc::clone(&node)), monitor, TaskFailure);
        if let Some(_control_thread) = node.config.control.enter() {
            self.tasks.spawn("CPU monitor", watch_cpu(Arc::clone(&node)), monitor, TaskFailure);
        }

        let gossip = self.spawn("gossip", GossipActor, Arc::clone(&node), root).await?;
        let member_list = match node.role {
            Role::Member => {
                node.config.control.scope(self.spawn("member list", MemberListActor, Arc::clone(&node), root)).await?
            }
            Role::Client => self.spawn("member list", FollowerActor, Arc::clone(&node), root).await?,
        };

        let (directory, announcements) = Directory::new(&node, self.config.kinds.clone());
        self.tasks.spawn("deactivation announcer", announcements, monitor, TaskFailure);
        let directory = Arc::new(directory);
        if let Some(limit) = node.config.memory_budget
            && node.role == Role::Member
        {
            let budget = enforce_memory_budget(Arc::clone(&node), Arc::clone(&directory), limit);
            self.tasks.spawn("memory budget", budget, monitor, TaskFailure);
        }
        let arguments = (Arc::clone(&node), Arc::clone(&directory));
        let placement = self.spawn("placement", PlacementActor, arguments, root).await?;
        let pid_cache = self.spawn("PID cache", PidCacheActor, Arc::clone(&node), root).await?;
        let delivery = self.spawn("delivery", DeliveryActor, Arc::clone(&node), root).await?;

        let root = root.clone();
        node.connect(node::Parts {
            departs: Box::new(move || drop(root.cast(ClusterMessage::signal(NodeSignal::Departing)))),
            member_list: Inbox::new(member_list),
            gossip: Inbox::new(gossip),
            placement: Inbox::new(placement),
            directory: Arc::<Directory>::clone(&directory),
            pid_cache: Inbox::new(pid_cache),
            delivery: Inbox::new(delivery),
        });
        Ok(directory)
    }

    /// Starts the actors that use the storage backend, and waits until this member may activate grains.
    async fn start_hosting(&mut self, root: &ActorRef<ClusterMessage>, parts: &node::Parts) -> Result<(), StartError> {
        let node = Arc::clone(&self.node);
        if let Some(storage) = node.config.storage.clone() {
            self.storage = Some(self.spawn("storage", StorageActor, (Arc::clone(&node), storage), root).await?);
        }
        // Fails if the node has just stopped, which is reported in another way.
        drop(parts.directory.serves().wait_for(|serves| *serves).await);
        if node.hosts()
            && let Some(storage) = node.config.storage.clone()
        {
            self.send_to_storage(StorageMessage::StartHosting);
            self.spawn("reminders", ReminderActor, (Arc::clone(&node), storage), root).await?;
        }
        Ok(())
    }

    async fn spawn<A: Actor>(
        &mut self,
        part: &'static str,
        actor: A,
        arguments: A::Arguments,
        root: &ActorRef<ClusterMessage>,
    ) -> Result<ActorRef<A::Msg>, StartError> {
        let actor = spawn_part(part, actor, arguments, root).await?;
        self.parts.push((part, actor.get_cell()));
        Ok(actor)
    }

    fn send_to_storage(&self, message: StorageMessage) {
        if let Some(storage) = &self.storage {
            // If the actor has failed, the root learns of it through supervision.
            drop(storage.cast(message));
        }
    }

    fn cells(&self) -> impl Iterator<Item = (&'static str, &ActorCell)> {
        self.parts.iter().map(|(part, cell)| (*part, cell)).chain([(REMOTING, &*self.remoting)])
    }

    /// Returns the part name of an actor.
    pub(super) fn part(&self, actor: &ActorCell) -> Option<&'static str> {
        self.cells().find(|(_, cell)| cell.get_id() == actor.get_id()).map(|(part, _)| part)
    }

    pub(super) fn stopped_part(&self) -> Option<&'static str> {
        let ended = |cell: &ActorCell| cell.get_status() > ActorStatus::Running;
        self.cells().find(|(_, cell)| ended(cell)).map(|(part, _)| part)
    }

    /// Keeps the previous instance's connections open until each of its calls has completed or timed out.
    pub(super) fn retain_previous(&mut self, mut previous: Box<Self>) {
        self.previous.spawn(async move {
            previous.await_calls().await;
        });
    }

    /// Waits for the calls that were started in this instance or an earlier one.
    pub(super) async fn await_calls(&mut self) {
        self.previous.join_next().await;
        wait_until(|| !self.node.has_calls_in_flight()).await;
    }

    /// Stops all parts in reverse start order. Each step has a timeout.
    pub(super) async fn stop(&mut self) -> Result<(), ShutdownError> {
        let stopped = self.stop_actors().await;
        stopped.and(stop(REMOTING, &self.remoting).await)
    }

    /// Stops everything except remoting.
    pub(super) async fn stop_actors(&mut self) -> Result<(), ShutdownError> {
        self.node.step_departure(Input::Stop);
        let mut result = Ok(());
        while let Some((part, cell)) = self.parts.pop() {
            result = result.and(stop(part, &cell).await);
        }
        self.tasks.shutdown().await;
        self.node.telemetry.warnings.log_suppressed();
        result
    }

    /// Closes the listener and the inbound connections.
    pub(super) async fn free_port(&mut self) -> Result<(), ShutdownError> {
        let (reply, closed) = oneshot::channel();
        // If the actor has failed, its listener is gone too.
        drop(self.remoting.cast(RemotingMessage::CloseListener(reply)));
        timeout(STOP_TIMEOUT, closed).await.map(drop).map_err(|_| ShutdownError::Stuck { part: REMOTING })
    }

    async fn stop_part<M: ractor::Message>(&self, part: &str, how: M) -> Result<(), ShutdownError> {
        let Some((part, cell)) = self.parts.iter().find(|(name, _)| *name == part) else { return Ok(()) };
        drop(cell.send_message(how));
        stop(part, cell).await
    }
}

/// Stops the parts without waiting for them, in case [`Instance::stop`] did not run because the start was cancelled.
impl Drop for Instance {
    fn drop(&mut self) {
        self.node.step_departure(Input::Stop);
        for (_, cell) in self.parts.drain(..).rev() {
            cell.stop(None);
        }
        // Unlike `stop`, this lets the actor publish the connection events in its mailbox.
        drop(self.remoting.drain());
        self.node.peers.forget_all(CLOSING);
        self.node.pids.clear();
        if let Some(parts) = self.node.parts() {
            parts.directory.close();
        }
        self.config.resources.hold_for_grains(&self.node);
    }
}

/// The addresses to join through.
async fn choose_seeds(
    node: &Arc<Node>,
    mut discovered: Vec<Address>,
    known: &[Member],
) -> Result<Vec<Address>, JoinError> {
    if node.config.witness
        && node.role == Role::Member
        && let Some(storage) = &node.config.storage
    {
        // The roster lists the members that use the witness. Any others are found through the ownership record.
        let owners = live_owners(node, &node.control_store(storage)).await;
        return owners.map_err(|reason| JoinError::WitnessUnavailable { reason });
    }
    discovered.extend(known.iter().map(|member| member.address.clone()));
    Ok(discovered)
}

async fn join_failed(node: &Arc<Node>, error: NotJoined) -> StartError {
    if matches!(error, NotJoined::Member(JoinError::WitnessUnavailable { .. }))
        && let Some(storage) = &node.config.storage
    {
        // Logs the remedy if privileges are missing.
        drop(check_configuration(node, storage).await);
    }
    match error {
        NotJoined::Member(error) => StartError::Join(error),
        NotJoined::Client(reason) => StartError::NoMember(reason),
    }
}

async fn run_telemetry(node: Arc<Node>) {
    node.telemetry.run(node.config.storage.as_ref().map(|storage| storage.monitor())).await;
}

async fn sweep_pids(node: Arc<Node>) {
    loop {
        sleep(PID_SWEEP_INTERVAL).await;
        node.pids.sweep();
    }
}

/// What this node presents in its handshakes.
fn local_side(config: &ClusterConfig, id: MemberId, address: Option<Address>) -> Result<Local, StartError> {
    let local = LocalPeer {
        cluster: config.settings.name.clone(),
        member: id,
        address,
        secret: config.secret.clone().unwrap_or_default(),
    };
    Local::with_security(local, config.transport.clone(), config.security.clone())
        .map_err(|error| failed(REMOTING, error))
}

/// Generates a member id. The first 48 bits are the time, so that the oldest member has the lowest id, apart from clock
/// skew. The rest is random.
fn new_id() -> MemberId {
    let random = random::<u128>() & ((1 << 80) - 1);
    MemberId::new((system_time().as_millis() << 80) | random)
}

/// Polls, so that the paths of calls need not notify a departure.
async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}

async fn spawn_part<A: Actor>(
    part: &'static str,
    actor: A,
    arguments: A::Arguments,
    root: &ActorRef<ClusterMessage>,
) -> Result<ActorRef<A::Msg>, StartError> {
    let cause = match Actor::spawn_linked(None, actor, arguments, root.get_cell()).await {
        Ok((actor, _)) => return Ok(actor),
        Err(SpawnErr::StartupFailed(cause)) => cause,
        Err(other) => return Err(failed(part, other)),
    };
    let cause = match cause.downcast::<ProviderError>() {
        Ok(error) => return Err(StartError::Provider(*error)),
        Err(other) => other,
    };
    Err(match cause.downcast::<StorageRefusal>().map(|refusal| *refusal) {
        Ok(StorageRefusal::Misconfigured(reason)) => failed(part, reason),
        Ok(StorageRefusal::InUse(by)) => StartError::StorageInUse { by },
        Ok(StorageRefusal::OtherStorage(member)) => StartError::OtherStorage { member },
        Err(other) => failed(part, other),
    })
}

fn failed(part: &'static str, reason: impl ToString) -> StartError {
    StartError::Part { part, reason: reason.to_string() }
}

async fn stop(part: &'static str, cell: &ActorCell) -> Result<(), ShutdownError> {
    // Fails if the actor has just stopped.
    drop(cell.drain());
    if cell.wait(Some(STOP_TIMEOUT)).await.is_ok() {
        return Ok(());
    }
    cell.kill();
    Err(ShutdownError::Stuck { part })
}

#[cfg(test)]
mod tests;
