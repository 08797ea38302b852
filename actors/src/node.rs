//! Layer 4: the shared state of a node: tables that are read directly, and the inboxes and messages of system actors.
//!
//! This layer imports no actor, so that each actor can be understood on its own.

pub(crate) mod context;
mod departure;
mod inbox;
pub(crate) mod index;
mod message;
pub(crate) mod peers;
pub(crate) mod settings;
pub(crate) mod store;
mod tables;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use gristmill_core::membership::links::Links;
use gristmill_core::membership::witness::StorageAccess;
use gristmill_core::placement::deactivation::Cause;
use gristmill_core::placement::moves::SealedParcel;
use gristmill_core::placement::{Location, Rendezvous, Unresolved};
use gristmill_core::request::{NotDeliveredReason, RetryBudget};
use gristmill_core::topology::Topology;
use gristmill_core::{Member, RequestId, Timestamp};
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId, TopologyVersion, logging};
use gristmill_transport::watch;
use rustc_hash::FxBuildHasher;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use self::departure::SharedDeparture;
pub(crate) use self::inbox::{Inbox, MAX_PEER_MESSAGES, PeerRequest, not_delivered};
pub use self::message::MemberInfo;
pub(crate) use self::message::{
    DeliveryMessage, GossipExport, GossipMessage, MemberListMessage, NotJoined, PidCacheMessage, PlacementMessage,
    Published, TimedOutCall, TopicStream, TopologyAnswer, TopologyRequestError, Update, Values,
};
pub(crate) use self::tables::admission::{Admission, AdmissionPermit, Work};
pub(crate) use self::tables::background_targets::BackgroundTarget;
use self::tables::background_targets::BackgroundTargets;
pub(crate) use self::tables::backlog::{Backlog, BacklogEntry};
use self::tables::cpu::CpuLoad;
use self::tables::failed_starts::FailedStarts;
pub(crate) use self::tables::in_flight::Entered;
use self::tables::in_flight::InFlight;
pub(crate) use self::tables::lease::Lease;
pub(crate) use self::tables::locations::{CachedPid, Pid, PidCache, RemoteEntry};
use self::tables::memory::{MemoryActivity, key_filter_memory};
use self::tables::permits::Permits;
#[cfg(feature = "serde")]
pub(crate) use self::tables::permits::postponed::Recall;
pub(crate) use self::tables::permits::{Limited, Permit};
pub(crate) use self::tables::send_queue::{
    Dequeued, Dispatched, Front, Hold, Position, QueueKey, Queued, Retries, SendQueues, Unsent,
};
use self::tables::singletons::Singletons;
use self::tables::stream_peers::StreamPeers;
pub(crate) use self::tables::stream_peers::{ReaderNode, SourceNode};
pub(crate) use self::tables::topics;
use self::tables::wakes::Wakes;
pub(crate) use self::tables::wakes::{Pushed, WakeLane, WakeTarget};
pub(crate) use self::tables::wind_down::InternalCaller;
use self::tables::wind_down::WindDown;
use crate::call::request_error::RequestError;
use crate::call::reserved::DRAINED;
use crate::call::{ActivationHandle, Ended};
use crate::node::peers::Peers;
use crate::node::settings::Settings;
use crate::node::store::{ControlStore, Store};
use crate::runtime::clock::wall_clock;
use crate::runtime::counts::Counts;
use crate::runtime::hash::ConcurrentMap;
use crate::runtime::sync::lock;
use crate::telemetry::Telemetry;
use crate::telemetry::event::{ClusterEvent, Events};
use crate::telemetry::statistics::{BrokenLink, Statistics};

/// Whether a node owns grains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Listens, is part of the topology, and owns grains.
    Member,
    /// Only makes calls.
    Client,
}

/// The reason and expiry of a block, as reported to the blocked member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) reason: String,
    pub(crate) until: Timestamp,
}

/// A publication that waits to be sent to its topic.
pub(crate) struct Publication {
    pub(crate) batch: Vec<u8>,
    pub(crate) publisher: oneshot::Sender<Result<gristmill_core::topic::PublishReceipt, RequestError>>,
}

/// The shared state of one node instance.
pub(crate) struct Node {
    pub(crate) me: Member,
    pub(crate) role: Role,
    pub(crate) config: Settings,
    pub(crate) clock: Clock,
    /// Written by the member list and by the storage ownership.
    pub(crate) lease: Lease,
    /// Replaced atomically and only by the member list, so that all components agree on the owners.
    pub(crate) view: ArcSwap<Rendezvous>,
    /// Signals that placement has applied a new view.
    pub(crate) view_applied: watch::Sender<()>,
    /// The local activations. Written only by the directory.
    pub(crate) activations: ConcurrentMap<ActivationId, Arc<dyn ActivationHandle>, FxBuildHasher>,
    pub(crate) pids: PidCache,
    pub(crate) singletons: Singletons,
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains postpone their hooks"))]
    pub(crate) failed_starts: FailedStarts,
    /// Boxed, so that its counters share no cache line with the tables that each call reads.
    pub(crate) memory: Box<MemoryActivity>,
    pub(crate) key_filter_memory: Arc<Semaphore>,
    pub(crate) backlog: Backlog,
    pub(crate) send_queues: SendQueues,
    pub(crate) peers: Peers,
    pub(crate) telemetry: Telemetry,
    pub(crate) in_flight: InFlight,
    /// The streams that this node reads from each member, and those that it serves under its own id.
    pub(crate) streams: Counts<MemberId>,
    /// The streams that this node reads from kinds that it does not host, by the hash of their grain.
    pub(crate) streamed_grains: Counts<u64>,
    pub(crate) stream_readers: StreamPeers<ReaderNode>,
    pub(crate) stream_sources: StreamPeers<SourceNode>,
    /// The supervisors of jobs, by the kind of their grain. They outlive their activations.
    pub(crate) job_supervisors: Counts<String>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) cpu: CpuLoad,
    pub(crate) permits: Permits,
    pub(crate) wakes: Wakes,
    pub(crate) background_targets: BackgroundTargets,
    last_departure: AtomicU64,
    /// Runs the reads that are not `async`. Each activation bounds its own.
    #[cfg(feature = "serde")]
    pub(crate) reads: crate::runtime::work_queue::WorkQueue<crate::call::queued_read::QueuedRead>,
    /// The runtime on which the node was started and its grains run.
    pub(crate) runtime: Handle,
    /// The blocks of the members in the view's block list. Written only by the member list, before the view.
    pub(crate) blocks: ArcSwap<BTreeMap<MemberId, Block>>,
    /// The members whose settings differ from this node's, with the differences.
    pub(crate) other_settings: ArcSwap<BTreeMap<MemberId, String>>,
    /// The warnings of the last [`check_configuration`](crate::GrainStorage::check_configuration).
    pub(crate) storage_warnings: ArcSwap<Vec<String>>,
    /// The publication queue of each topic to which this node is publishing.
    pub(crate) publications: ConcurrentMap<String, mpsc::UnboundedSender<Publication>>,
    pub(crate) topics: Box<topics::Topics>,
    retry_budget: Mutex<RetryBudget>,
    parts: OnceLock<Parts>,
    next_request: AtomicU64,
    /// The hash of the last topology on which all members were seen to agree.
    pub(crate) agreed: AtomicU64,
    /// Whether this node may activate grains. False until its cluster is known to own the storage backend.
    pub(crate) may_activate: AtomicBool,
    /// Whether all members use the witness, which then alone decides on evictions. Written only by the member list.
    pub(crate) is_witness_in_charge: AtomicBool,
    /// Why the witness is unavailable, if it is. Written only by the member list.
    pub(crate) witness_outage: ArcSwapOption<String>,
    /// Written only by the access check, which only members with the witness run.
    pub(crate) storage_access: Mutex<StorageAccess>,
    /// Why the last read of the roster failed, if it did. Written only by the member list.
    pub(crate) roster_read_error: ArcSwapOption<String>,
    /// Notified when a read of the roster begins on the reserved connection, so that another can share its statement.
    pub(crate) roster_read_begun: Notify,
    pub(crate) links: Mutex<Links>,
    /// Written only by the check of the links.
    pub(crate) broken_links: ArcSwap<BTreeMap<MemberId, BrokenLink>>,
    /// Whether this node has marked the indexes that it lacks as outdated. It must do so before loading any state.
    pub(crate) has_checked_indexes: AtomicBool,
    /// The reason why no member is reachable. Written only by the member list.
    isolated: ArcSwapOption<String>,
    pub(crate) departure: SharedDeparture,
    pub(crate) wind_down: WindDown,
    /// The next instance of this node, with another id.
    successor: OnceLock<Arc<Node>>,
}

/// The handles to the system actors of a node.
pub(crate) struct Parts {
    /// Notifies the root actor that a departure has begun.
    pub(crate) departs: Box<dyn Fn() + Send + Sync>,
    pub(crate) member_list: Inbox<MemberListMessage>,
    pub(crate) gossip: Inbox<GossipMessage>,
    pub(crate) placement: Inbox<PlacementMessage>,
    pub(crate) directory: Arc<dyn Activator>,
    pub(crate) pid_cache: Inbox<PidCacheMessage>,
    pub(crate) delivery: Inbox<DeliveryMessage>,
}

/// Activates the grains that this node owns. It is called directly, so an activation needs no message to an actor.
pub(crate) trait Activator: Send + Sync {
    /// Locates the activation of an identity, starting one if necessary. No answer arrives if this node has stopped.
    ///
    /// An `early` answer may name an activation that is not active yet, and that the caller's message will start.
    fn locate(
        &self,
        node: &Arc<Node>,
        identity: Arc<ClusterIdentity>,
        early: bool,
    ) -> (RequestId, oneshot::Receiver<Result<Location, Unresolved>>);

    /// Cancels a [`locate`](Self::locate) request.
    fn withdraw(&self, node: &Arc<Node>, request: RequestId);

    /// Returns the activation of a grain in any state, and starts none.
    fn find(&self, grain: &ClusterIdentity) -> Option<ActivationId>;

    /// Becomes true once this node can activate grains, because all other members know it, or once it has stopped.
    fn serves(&self) -> watch::Receiver<bool>;

    /// Reports that a grain has become active.
    fn activated(&self, node: &Arc<Node>, activation: ActivationId);

    /// Reports that an activation has ended or failed.
    fn ended(&self, node: &Arc<Node>, ended: Ended);

    /// Like [`ended`](Self::ended), for an activation that leaves a parcel.
    fn parked(&self, node: &Arc<Node>, ended: Ended, identity: &ClusterIdentity, parcel: SealedParcel);

    /// Deactivates a grain, if it is active.
    fn deactivate(&self, node: &Arc<Node>, identity: &ClusterIdentity);

    /// Discards all grains, because another cluster may have used the storage backend. None of them starts a turn after
    /// this returns. After a `merge`, no grain activates until all members have confirmed the topology of that version.
    fn discard(&self, node: &Arc<Node>, merge: Option<TopologyVersion>);

    /// Stops all grains and prevents new activations.
    fn halt(&self, node: &Arc<Node>, cause: Cause);

    /// Stops activating grains and answering callers. This breaks the reference cycle with the node.
    fn close(&self);
}

impl Node {
    /// Must be called on the node's runtime.
    pub(crate) fn new(
        me: Member,
        role: Role,
        config: Settings,
        peers: Peers,
        events: Events,
        statistics: Arc<Statistics>,
    ) -> Self {
        let metrics = config.metrics;
        let without_storage = config.storage.is_none();
        Self {
            cpu: CpuLoad::new(config.request_timeout, Arc::clone(&statistics)),
            pids: PidCache::new(config.pid_cache.get()),
            failed_starts: FailedStarts::default(),
            singletons: Singletons::new(&config.hosting.singletons),
            memory: Box::default(),
            key_filter_memory: Arc::new(key_filter_memory(config.memory_budget)),
            backlog: Backlog::default(),
            send_queues: SendQueues::default(),
            storage_access: Mutex::new(StorageAccess::new(&config.timing.membership)),
            roster_read_error: ArcSwapOption::empty(),
            roster_read_begun: Notify::new(),
            links: Mutex::default(),
            broken_links: ArcSwap::default(),
            departure: SharedDeparture::new(&config, !me.kinds.contains(DRAINED)),
            me,
            role,
            config,
            clock: Clock::new(),
            lease: Lease::new(),
            view: ArcSwap::default(),
            view_applied: watch::Sender::default(),
            activations: ConcurrentMap::default(),
            peers,
            runtime: Handle::current(),
            admission: Admission::new(Arc::clone(&statistics)),
            telemetry: Telemetry::new(metrics, events, statistics),
            in_flight: InFlight::default(),
            streams: Counts::default(),
            streamed_grains: Counts::default(),
            stream_readers: StreamPeers::default(),
            stream_sources: StreamPeers::default(),
            job_supervisors: Counts::default(),
            permits: Permits::default(),
            wakes: Wakes::default(),
            background_targets: BackgroundTargets::default(),
            last_departure: AtomicU64::new(wall_clock()),
            #[cfg(feature = "serde")]
            reads: Default::default(),
            blocks: ArcSwap::default(),
            other_settings: ArcSwap::default(),
            storage_warnings: ArcSwap::default(),
            publications: ConcurrentMap::default(),
            topics: Box::default(),
            retry_budget: Mutex::default(),
            parts: OnceLock::new(),
            next_request: AtomicU64::new(1),
            agreed: AtomicU64::new(0),
            may_activate: AtomicBool::new(without_storage),
            is_witness_in_charge: AtomicBool::new(false),
            witness_outage: ArcSwapOption::empty(),
            has_checked_indexes: AtomicBool::new(false),
            isolated: ArcSwapOption::empty(),
            wind_down: WindDown::default(),
            successor: OnceLock::new(),
        }
    }

    /// None until all actors are spawned.
    pub(crate) fn parts(&self) -> Option<&Parts> {
        self.parts.get()
    }

    /// Called once, when all actors are spawned.
    pub(crate) fn connect(&self, parts: Parts) {
        if self.parts.set(parts).is_err() {
            logging::error!("the system actors of a node were registered twice");
        }
    }

    /// See [`Environment::last_departure`](gristmill_core::transaction::Environment::last_departure).
    pub(crate) fn last_departure(&self) -> u64 {
        self.last_departure.load(Ordering::Relaxed)
    }

    /// Called before a topology is applied. A member may also have crashed while this one was joining.
    pub(crate) fn note_departures(&self, next: &Topology) {
        let view = self.view.load();
        let current = view.topology();
        let has_gone = |member: &Member| next.member(member.id).is_none();
        if current.members().is_empty() || current.members().iter().chain(current.leaving()).any(has_gone) {
            self.last_departure.store(wall_clock(), Ordering::Relaxed);
        }
    }

    /// Takes one retry after an overload from the budget, if any is left.
    pub(crate) fn may_retry(&self) -> bool {
        lock(&self.retry_budget).withdraw(self.clock.now(), self.telemetry.metrics.requests.get())
    }

    /// Returns the handle of a local activation.
    pub(crate) fn activation_handle(&self, activation: ActivationId) -> Option<Arc<dyn ActivationHandle>> {
        Some(Arc::clone(&*self.activations.get(&activation)?))
    }

    /// The local activations that meet a condition, in an order that a simulation can repeat.
    pub(crate) fn activations_where(&self, condition: impl Fn(&dyn ActivationHandle) -> bool) -> Vec<ActivationId> {
        let mut activations: Vec<_> = self.activations.iter().map(|handle| *handle.key()).collect();
        activations.retain(|id| self.activation_handle(*id).is_some_and(|handle| condition(&*handle)));
        activations.sort_unstable();
        activations
    }

    /// Returns the PID of a local activation.
    pub(crate) fn local_pid(&self, activation: ActivationId) -> Option<Pid> {
        Some(Pid::Local { activation, handle: self.activation_handle(activation)? })
    }

    /// Adds an activation to the PID cache from outside the PID cache actor.
    pub(crate) fn cache_pid(&self, identity: Arc<ClusterIdentity>, pid: Pid) {
        let hash = identity.stable_hash();
        self.pids.insert(identity, pid.clone());
        // If the activation or its member is gone by now, the cache may have been cleared before the insertion.
        let exists = match &pid {
            Pid::Local { activation, .. } => self.activations.contains_key(activation),
            Pid::Remote { endpoint, .. } => self.view.load().topology().member(endpoint.peer()).is_some(),
        };
        if !exists {
            self.pids.remove(hash, pid.activation());
        }
    }

    /// The backend as the control plane of this node uses it.
    pub(crate) fn control_store(&self, store: &Store) -> ControlStore {
        match self.role {
            Role::Member => ControlStore::of_member(store, &self.config.control, &self.runtime),
            Role::Client => ControlStore::of_client(store),
        }
    }

    /// Records and publishes that this node is isolated for this reason or, with `None`, that the isolation has ended.
    pub(crate) fn set_isolated(&self, reason: Option<String>) {
        let event = if reason.is_some() { ClusterEvent::Isolated } else { ClusterEvent::IsolationEnded };
        if let Some(reason) = &reason {
            logging::warn!(reason, "this node is isolated");
        }
        self.isolated.store(reason.map(Arc::new));
        self.telemetry.event(event);
    }

    /// The reason why this node is isolated, if it is.
    pub(crate) fn isolated(&self) -> Option<Arc<String>> {
        self.isolated.load_full()
    }

    /// Whether this member hosts grains. False if it is drained.
    pub(crate) fn hosts(&self) -> bool {
        !self.me.kinds.contains(DRAINED)
    }

    /// Redirects the holders of this instance to the next one. Called once per instance.
    pub(crate) fn succeeded_by(&self, next: &Arc<Self>) {
        if self.successor.set(Arc::clone(next)).is_err() {
            logging::error!("a node instance was given two successors");
        }
        // Make grain references repeat their lookup, and end the backoff of waiting calls.
        self.pids.clear();
        self.view_applied.send_replace(());
    }

    #[inline]
    pub(crate) fn successor(&self) -> Option<&Arc<Self>> {
        self.successor.get()
    }

    /// Whether this node has its own activations of a [local kind](crate::Kind::local).
    pub(crate) fn hosts_locally(&self, kind: &str) -> bool {
        self.config.hosting.is_local(kind) && self.role == Role::Member && self.hosts()
    }

    /// The member to which this node sends the next call to a grain. A local grain stays where it is when its owner
    /// changes.
    pub(crate) fn destination(&self, identity: &ClusterIdentity) -> Option<MemberId> {
        match self.pids.get(identity.stable_hash(), identity).as_deref().map(|cached| &cached.pid) {
            Some(Pid::Local { .. }) => Some(self.me.id),
            Some(Pid::Remote { endpoint, .. }) => Some(endpoint.peer()),
            None => self.owner(identity).map(|owner| owner.id),
        }
    }

    pub(crate) fn owner(&self, identity: &ClusterIdentity) -> Option<Member> {
        if self.hosts_locally(&identity.kind) {
            return Some(self.me.clone());
        }
        self.view.load().owner(identity).cloned()
    }

    /// Returns a new id for a request to a state machine. It is unique on this node.
    pub(crate) fn request_id(&self) -> RequestId {
        RequestId::new(self.next_request.fetch_add(1, Ordering::Relaxed))
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("me", &self.me.id).field("role", &self.role).finish_non_exhaustive()
    }
}

/// Rejects a message that the receiving system actor does not know.
pub(crate) fn refuse_unknown(node: &Node, request: PeerRequest) {
    node.telemetry.metrics.malformed.add_one();
    let detail = format!("unexpected {}", request.name());
    request.refuse(NotDeliveredReason::Malformed, detail);
}

/// Converts between Tokio instants and the timestamps of the core state machines.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock(Instant);

impl Clock {
    fn new() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn now(self) -> Timestamp {
        Timestamp::new(self.0.elapsed())
    }

    pub(crate) fn instant(self, time: Timestamp) -> Instant {
        self.0 + time.since_origin()
    }

    pub(crate) fn at(self, instant: Instant) -> Timestamp {
        Timestamp::new(instant.saturating_duration_since(self.0))
    }
}
