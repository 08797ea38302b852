use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use gristmill_core::{Address, Member};
use gristmill_messages::MemberId;
use gristmill_transport::{Local, LocalPeer};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorStatus, SpawnErr};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::call::reserved::DRAINED;
use crate::cluster::config::{ClusterConfig, reachable};
use crate::cluster::settings_check::{compare_settings, shared_settings};
use crate::cluster::{ClusterMessage, Internal, News, ShutdownError, StartError};
use crate::node::peers::Peers;
use crate::node::{
    self, DeliveryMessage, GossipMessage, Inbox, MemberListMessage, Node, NotJoined, PlacementMessage, Role,
};
use crate::request::flush_connections;
use crate::runtime::ractor_features::local_message;
use crate::runtime::tasks::{TaskPanic, Tasks};
use crate::runtime::timer::deadline_in;
use crate::system::gossip::GossipActor;
use crate::system::member_list::{FollowerActor, MemberListActor};
use crate::system::placement::{Directory, PidCacheActor, PlacementActor};
use crate::system::provider::{ProviderActor, ProviderArguments, ProviderError, ProviderMessage};
use crate::system::remoting::{CLOSING, RemotingActor, RemotingArguments, RemotingMessage, Router};
use crate::system::storage::{ReminderActor, ReminderMessage, StorageActor, StorageMessage, StorageRefusal};
use crate::system::topic::DeliveryActor;
use crate::telemetry::statistics::Statistics;

/// How long a part may take to stop before it is killed.
const PATIENCE: Duration = Duration::from_secs(5);

/// A fifth of the time in which a probe has to be answered.
const AWAKE_EVERY: Duration = Duration::from_millis(100);

/// How often a shutdown looks whether all messages are passed on, and all calls have ended.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// A node remembers for one to two of these intervals that it has sent one-way messages to an activation that is no
/// longer in its PID cache. Default timeouts let a member hold such a message for 15 s.
const PID_SWEEP_INTERVAL: Duration = Duration::from_secs(60);

const REMOTING: &str = "remoting";

/// One instance of a node: its parts, in the order of their start.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) node: Arc<Node>,
    /// With the address that was bound, for the next instance.
    pub(super) config: ClusterConfig,
    parts: Vec<(&'static str, ActorCell)>,
    /// Outlives the other parts, so that calls in flight can complete after a drain.
    remoting: ActorRef<RemotingMessage>,
    /// None for a client, and for a member without a storage backend.
    storage: Option<ActorRef<StorageMessage>>,
    /// The background tasks that belong to no actor. The [`TaskMonitor`] supervises them.
    tasks: Tasks,
    /// Holds the instance before this one, as long as that has calls under way.
    former: JoinSet<()>,
}

impl Instance {
    /// Opens the port and creates the node. Only remoting runs yet.
    pub(super) async fn listen(
        root: &ActorRef<ClusterMessage>,
        config: ClusterConfig,
        role: Role,
        hosts: bool,
        records: Arc<Statistics>,
    ) -> Result<Self, StartError> {
        let mut config = config;
        let id = new_id();
        let listener = match role {
            Role::Member => Some(
                config
                    .network
                    .listen(&config.listen)
                    .await
                    .map_err(|source| StartError::Listen { address: config.listen.clone(), source })?,
            ),
            Role::Client => None,
        };
        if let Some(listener) = &listener {
            config.listen = listener.local_address().as_str().into();
        }
        let address = match (&listener, &config.advertise) {
            (None, _) => None,
            (Some(_), Some(advertised)) => Some(advertised.clone()),
            (Some(listener), None) => Some(reachable(listener.local_address())?),
        };
        let mut me = Member::new(id, address.clone().unwrap_or_else(|| "".into()), config.kind_names());
        if !hosts {
            me = Member::new(id, me.address, [DRAINED.into()]);
        }
        me.weight = config.weight;
        let local = LocalPeer {
            cluster: config.settings.name.clone(),
            member: id,
            address,
            secret: config.secret.clone().unwrap_or_default(),
        };
        let local = Local::with_security(local, config.transport.clone(), config.security.clone())
            .map_err(|error| failed(REMOTING, error))?;
        let mut router = Arc::default();
        let node = Arc::new_cyclic(|node| {
            router = Arc::new(Router::new(Weak::clone(node)));
            let peers = Peers::new(Arc::clone(&config.network), local, Arc::<Router>::clone(&router));
            Node::new(me, role, config.settings.clone(), peers, config.events.clone(), records)
        });
        let arguments = RemotingArguments { node: Arc::clone(&node), router, listener };
        let remoting = spawn_part(REMOTING, RemotingActor, arguments, root).await?;
        keep_awake(&node);
        Ok(Self {
            node,
            config,
            parts: Vec::new(),
            remoting,
            storage: None,
            tasks: Tasks::default(),
            former: JoinSet::new(),
        })
    }

    /// Starts the actors, and joins through the reports of the provider. After a partition, also through the `known`
    /// addresses; `cut_off` has the former id and [the members that
    /// counted](gristmill_core::membership::Fence::members).
    pub(super) async fn join(
        &mut self,
        root: &ActorRef<ClusterMessage>,
        known: &[Address],
        cut_off: Option<(MemberId, Vec<MemberId>)>,
    ) -> Result<(), StartError> {
        let node = Arc::clone(&self.node);
        let monitor = self.spawn("background tasks", TaskMonitor, (), root).await?;
        self.tasks.spawn("PID cache cleanup", sweep_pids(Arc::clone(&node)), &monitor, TaskFailure);
        self.tasks.spawn("telemetry", run_telemetry(Arc::clone(&node)), &monitor, TaskFailure);
        let gossip = self.spawn("gossip", GossipActor, Arc::clone(&node), root).await?;
        let member_list = match node.role {
            Role::Member => self.spawn("member list", MemberListActor, Arc::clone(&node), root).await?,
            Role::Client => self.spawn("member list", FollowerActor, Arc::clone(&node), root).await?,
        };
        let (directory, announcements) = Directory::new(&node, self.config.kinds.clone());
        self.tasks.spawn("deactivation announcer", announcements, &monitor, TaskFailure);
        let directory = Arc::new(directory);
        let arguments = (Arc::clone(&node), Arc::clone(&directory));
        let placement = self.spawn("placement", PlacementActor, arguments, root).await?;
        let pid_cache = self.spawn("PID cache", PidCacheActor, Arc::clone(&node), root).await?;
        let delivery = self.spawn("delivery", DeliveryActor, Arc::clone(&node), root).await?;
        let (fenced, changed) = (root.clone(), root.clone());
        node.connect(node::Parts {
            fenced: Box::new(move || drop(fenced.cast(ClusterMessage::FENCED))),
            change: Box::new(move |to| drop(changed.cast(ClusterMessage::Internal(Internal(News::Change(to)))))),
            member_list: Inbox::new(member_list),
            gossip: Inbox::new(gossip),
            placement: Inbox::new(placement),
            directory,
            pid_cache: Inbox::new(pid_cache),
            delivery: Inbox::new(delivery),
        });
        let parts = node.parts().ok_or_else(|| failed("cluster", "the parts are not connected"))?;
        parts.gossip.send(GossipMessage::Start);
        let (found, addresses) = oneshot::channel();
        let provider = Arc::clone(&self.config.provider);
        let arguments = ProviderArguments { node: Arc::clone(&node), provider, returns: cut_off.is_some(), found };
        self.spawn("provider", ProviderActor, arguments, root).await?;
        let mut seeds = addresses.await.map_err(|_| failed("provider", "it ended"))?;
        seeds.extend_from_slice(known);
        let joined = parts.member_list.ask(|joined| MemberListMessage::Start { seeds, cut_off, joined }).await;
        joined.ok_or_else(|| failed("member list", "it ended"))?.map_err(|error| match error {
            NotJoined::Member(error) => StartError::Join(error),
            NotJoined::Client(reason) => StartError::NoMember(reason),
        })?;
        if node.role == Role::Member {
            let compare = compare_settings(Arc::clone(&node), shared_settings(&self.config));
            self.tasks.spawn("settings comparison", compare, &monitor, TaskFailure);
            if let Some(storage) = node.config.storage.clone() {
                self.storage = Some(self.spawn("storage", StorageActor, (Arc::clone(&node), storage), root).await?);
            }
            // Fails if the node has just stopped, which is reported in another way.
            let _ = parts.directory.serves().wait_for(|serves| *serves).await;
            if let Some(storage) = node.config.storage.clone().filter(|_| node.hosts()) {
                self.send_to_storage(StorageMessage::StartHosting);
                self.spawn("reminders", ReminderActor, (Arc::clone(&node), storage), root).await?;
            }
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

    /// The name of an actor's part.
    pub(super) fn part(&self, actor: &ActorCell) -> Option<&'static str> {
        self.cells().find(|(_, cell)| cell.get_id() == actor.get_id()).map(|(part, _)| part)
    }

    pub(super) fn ended_part(&self) -> Option<&'static str> {
        let ended = |cell: &ActorCell| cell.get_status() > ActorStatus::Running;
        self.cells().find(|(_, cell)| ended(cell)).map(|(part, _)| part)
    }

    /// Hands the grains over to other members, and leaves. The time of each step is bounded. Cancelled, it leaves the
    /// rest to [`stop`](Self::stop).
    pub(super) async fn drain(&mut self, grace: Duration) -> Result<(), ShutdownError> {
        let (node, deadline) = (Arc::clone(&self.node), deadline_in(grace));
        node.drains.store(true, Ordering::SeqCst);
        node.stops();
        let Some(parts) = node.parts() else { return Ok(()) };
        parts.member_list.send(MemberListMessage::Leave);
        let provider = self.end("provider", ProviderMessage::Shutdown).await;
        let unsubscribed = parts.delivery.ask(DeliveryMessage::Close);
        drop(timeout(PATIENCE.min(grace), unsubscribed).await);
        let gossip = self.end("gossip", GossipMessage::Stop).await;
        let drained = parts.placement.ask(|reply| PlacementMessage::ShutDown { grace, reply });
        let drained = match timeout(grace.saturating_add(PATIENCE), drained).await {
            Ok(Some(grains)) => cut_off(grains),
            Ok(None) | Err(_) => Err(ShutdownError::Stuck { part: "placement" }),
        };
        // One-way messages that came too late for these grains go to the new owners.
        let passed_on = async {
            while !node.backlog.is_empty() {
                sleep(LOOK_EVERY).await;
            }
            flush_connections(&node).await;
        };
        drop(timeout(PATIENCE.min(grace), passed_on).await);
        let reminders = self.end("reminders", ReminderMessage::Finish).await;
        self.send_to_storage(StorageMessage::StopHosting);
        // Only now: grains make calls while they end, and those of their tasks cannot be told from the application's.
        if !node.returns.load(Ordering::SeqCst) {
            node.in_flight.close();
            self.await_calls(deadline).await;
        }
        let (reply, released) = oneshot::channel();
        self.send_to_storage(StorageMessage::Release(reply));
        drop(timeout(PATIENCE, released).await);
        drop(timeout(PATIENCE, parts.member_list.ask(MemberListMessage::Depart)).await);
        provider.and(gossip).and(drained).and(reminders)
    }

    /// Keeps the connections of the instance before this one open until its calls have ended, each by its own deadline.
    pub(super) fn follow(&mut self, mut former: Box<Self>) {
        self.former.spawn(async move {
            former.await_calls(deadline_in(Duration::MAX)).await;
        });
    }

    /// Waits for the calls that were begun in this instance, or before it.
    pub(super) async fn await_calls(&mut self, deadline: Instant) {
        let ended = async {
            self.former.join_next().await;
            while !self.node.in_flight.is_empty() {
                sleep(LOOK_EVERY).await;
            }
        };
        drop(timeout_at(deadline, ended).await);
    }

    /// Stops every part, in the opposite order of their start. The time of each step is bounded.
    pub(super) async fn stop(&mut self) -> Result<(), ShutdownError> {
        let stopped = self.stop_actors().await;
        stopped.and(stop(REMOTING, &self.remoting).await)
    }

    /// Stops everything except remoting.
    pub(super) async fn stop_actors(&mut self) -> Result<(), ShutdownError> {
        self.node.stops();
        if let Some(parts) = self.node.parts() {
            parts.directory.halt(&self.node);
        }
        let mut result = Ok(());
        while let Some((part, cell)) = self.parts.pop() {
            result = result.and(stop(part, &cell).await);
        }
        self.tasks.shutdown().await;
        result
    }

    /// Closes the connections that others have opened, too.
    pub(super) async fn free_port(&mut self) -> Result<(), ShutdownError> {
        let (reply, closed) = oneshot::channel();
        // If the actor has failed, its listener is gone too.
        drop(self.remoting.cast(RemotingMessage::CloseListener(reply)));
        timeout(PATIENCE, closed).await.map(drop).map_err(|_| ShutdownError::Stuck { part: REMOTING })
    }

    async fn end<M: ractor::Message>(&self, part: &str, how: M) -> Result<(), ShutdownError> {
        let Some((part, cell)) = self.parts.iter().find(|(name, _)| *name == part) else { return Ok(()) };
        drop(cell.send_message(how));
        stop(part, cell).await
    }
}

/// Stops the parts without waiting for them, if [`Instance::stop`] has not done so: the start was cancelled.
impl Drop for Instance {
    fn drop(&mut self) {
        self.node.stops();
        if let Some(parts) = self.node.parts() {
            parts.directory.halt(&self.node);
        }
        for (_, cell) in self.parts.drain(..).rev() {
            cell.stop(None);
        }
        self.remoting.stop(None);
        self.node.peers.forget_all(CLOSING);
        self.node.pids.clear();
        if let Some(parts) = self.node.parts() {
            parts.directory.close();
        }
        // Node and grains keep each other alive.
        self.node.activations.clear();
    }
}

/// Represents the node's tasks in the supervision tree: it fails with the first panic that one of them reports.
struct TaskMonitor;

struct TaskFailure(TaskPanic);

local_message!(TaskFailure);

#[async_trait]
impl Actor for TaskMonitor {
    type Msg = TaskFailure;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<TaskFailure>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<TaskFailure>,
        panic: TaskFailure,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        Err(panic.0.into())
    }
}

/// Wakes a worker of the runtime at regular intervals. If a grain blocks the worker that waited for the sockets, no
/// other one may take over, and the node would fall silent until others declare it dead (tokio-rs/tokio#4730).
fn keep_awake(node: &Arc<Node>) {
    let (runtime, node) = (Handle::current(), Arc::downgrade(node));
    if runtime.runtime_flavor() == RuntimeFlavor::MultiThread {
        let wake = move || {
            while node.strong_count() > 0 {
                std::thread::sleep(AWAKE_EVERY);
                drop(runtime.spawn(async {}));
            }
        };
        if let Err(error) = std::thread::Builder::new().name("keep awake".into()).spawn(wake) {
            tracing::warn!(%error, "a grain that blocks its thread may make this node silent");
        }
    }
}

async fn run_telemetry(node: Arc<Node>) {
    node.telemetry.run().await;
}

async fn sweep_pids(node: Arc<Node>) {
    loop {
        sleep(PID_SWEEP_INTERVAL).await;
        node.pids.sweep();
    }
}

/// The first 48 bits are the time, so that the oldest member has the lowest id, give or take the difference of clocks.
/// The rest is random.
fn new_id() -> MemberId {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let random = rand::random::<u128>() & ((1 << 80) - 1);
    MemberId::new((since_epoch.as_millis() << 80) | random)
}

pub(super) fn cut_off(grains: usize) -> Result<(), ShutdownError> {
    if grains == 0 { Ok(()) } else { Err(ShutdownError::CutOff { grains }) }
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
    // Fails if the actor has just ended.
    drop(cell.drain());
    if cell.wait(Some(PATIENCE)).await.is_ok() {
        return Ok(());
    }
    cell.kill();
    Err(ShutdownError::Stuck { part })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::cluster::{ClusterActor, Shutdown};
    use crate::node::settings::{OnEviction, Timing};
    use crate::system::provider::{ClusterProvider, Discovery, ProviderFuture};
    use crate::telemetry::event::{ClusterEvent, FenceReason};

    /// Never ends the handling of a message.
    struct Part;

    impl Actor for Part {
        type Msg = ();
        type State = ();
        type Arguments = ();

        async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
            Ok(())
        }

        async fn handle(&self, _: ActorRef<()>, (): (), (): &mut ()) -> Result<(), ActorProcessingErr> {
            std::future::pending().await
        }
    }

    #[tokio::test]
    async fn stopping_an_ended_part_is_no_error() {
        let (actor, ended) = Actor::spawn(None, Part, ()).await.unwrap();
        assert_eq!(stop("idle", &actor.get_cell()).await, Ok(()));
        ended.await.unwrap();
        assert_eq!(stop("idle", &actor.get_cell()).await, Ok(()));
    }

    // proves TG-2
    #[tokio::test(start_paused = true)]
    async fn a_stuck_part_is_killed_and_named() {
        let (actor, ended) = Actor::spawn(None, Part, ()).await.unwrap();
        actor.cast(()).unwrap();
        let begun = Instant::now();
        assert_eq!(stop("stuck", &actor.get_cell()).await, Err(ShutdownError::Stuck { part: "stuck" }));
        assert_eq!(begun.elapsed().as_secs(), PATIENCE.as_secs());
        ended.await.unwrap();
    }

    async fn is_free(address: &str) -> bool {
        tokio::net::TcpListener::bind(address).await.is_ok()
    }

    // proves CX-4.3
    #[tokio::test]
    async fn a_failed_start_names_the_part_and_frees_the_port() {
        let mut config = ClusterConfig::builder("parts").build().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        config.listen = listener.local_addr().unwrap().to_string();
        drop(listener);
        let address = config.listen.clone();
        // The builder would refuse it.
        config.settings.timing.gossip.interval = Duration::ZERO;
        let mut events = config.events();
        let error = ClusterActor::start_member(config).await.unwrap_err();
        assert!(matches!(error, StartError::Part { part: "gossip", .. }), "{error}");
        assert!(matches!(events.next().await, Some(ClusterEvent::StartupFailed { .. })));
        assert!(is_free(&address).await);
    }

    /// Finds no member, is slow to stop, and does not start a second time.
    #[derive(Debug, Default, Clone)]
    struct Once(Arc<[AtomicUsize; 3]>);

    impl Once {
        /// How often it was started, was told to stop, and has stopped.
        fn seen(&self) -> [usize; 3] {
            std::array::from_fn(|at| self.0[at].load(Ordering::SeqCst))
        }
    }

    impl ClusterProvider for Once {
        fn start_client(&self, discovery: Discovery) -> ProviderFuture<'_> {
            Box::pin(async move {
                if self.0[0].fetch_add(1, Ordering::SeqCst) > 0 {
                    discovery.closed().await;
                }
                discovery.report(vec![]);
                Ok(())
            })
        }

        fn shutdown(&self, _: bool) -> ProviderFuture<'_> {
            Box::pin(async {
                self.0[1].fetch_add(1, Ordering::SeqCst);
                sleep(Duration::from_millis(50)).await;
                self.0[2].fetch_add(1, Ordering::SeqCst);
                Ok(())
            })
        }
    }

    #[tokio::test]
    async fn a_shutdown_while_rejoining_ends_both_lives() {
        for lives in [1, 2] {
            let provider = Once::default();
            let config = ClusterConfig::builder("parts")
                .timing(Timing::test())
                .on_eviction(OnEviction::Rejoin)
                .provider(provider.clone());
            let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
            let address = context.address().clone();
            context.node().fence(FenceReason::DeclaredDead { by: MemberId::new(1) });
            cluster.actor().cast(ClusterMessage::FENCED).unwrap();
            let deadline = Instant::now() + Duration::from_secs(30);
            while provider.seen()[0] < lives || provider.seen()[1] < 1 {
                assert!(Instant::now() < deadline, "never rejoins: {:?}", provider.seen());
                sleep(Duration::from_millis(1)).await;
            }
            assert!(!is_free(address.as_str()).await, "it does not listen");
            cluster.shutdown(Shutdown::immediate()).await.unwrap();
            assert!(is_free(address.as_str()).await);
            assert!(provider.seen()[2] > 0, "its first instance has not ended");
        }
    }
}
