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

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use arc_swap::ArcSwapOption;
use gristmill_core::departure::Next;
use gristmill_core::ownership::DiscardScope;
use gristmill_core::placement::activations::internal::MergeStart;
use gristmill_core::placement::deactivation::Cause;
use gristmill_core::placement::demand::{Demand, Trigger};
use gristmill_core::placement::moves::{MARKER, SealedParcel};
use gristmill_core::placement::{Location, Unresolved};
use gristmill_core::request::{NotDeliveredReason, RetryBudget};
use gristmill_core::{KindName, Member, RequestId, Timestamp};
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId, logging};
use gristmill_transport::watch;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::departure::SharedDeparture;
pub(crate) use self::inbox::{Inbox, MAX_PEER_MESSAGES, PeerRequest, not_delivered};
pub use self::message::MemberInfo;
pub(crate) use self::message::{
    DeliveryMessage, GossipExport, GossipMessage, Joined, MemberListMessage, NotJoined, PidCacheMessage,
    PlacementMessage, Published, Responder, TimedOutCall, TopicStream, TopologyAnswer, TopologyRequestError, Update,
    Values,
};
use self::tables::activations::LocalActivations;
pub(crate) use self::tables::admission::{Admission, AdmissionPermit, Subqueue, Work};
pub(crate) use self::tables::backlog::{Backlog, BacklogEntry};
use self::tables::checks::Checks;
use self::tables::cpu::CpuLoad;
use self::tables::failed_starts::FailedStarts;
pub(crate) use self::tables::in_flight::Entered;
use self::tables::in_flight::InFlight;
pub(crate) use self::tables::lease::Lease;
use self::tables::links::LinkTable;
pub(crate) use self::tables::locations::{CachedPid, Pid, PidCache, RemoteEntry};
use self::tables::memory::MemoryActivity;
use self::tables::permits::Permits;
#[cfg(feature = "serde")]
pub(crate) use self::tables::permits::postponed::Recall;
pub(crate) use self::tables::permits::{Limited, Permit};
pub(crate) use self::tables::send_queue::{
    Dequeued, Dispatched, Front, Hold, Position, QueueKey, Queued, Rank, Retries, SendQueues, Unsent,
};
use self::tables::singletons::Singletons;
use self::tables::streams::Streams;
pub(crate) use self::tables::streams::{ReaderNode, SourceNode};
pub(crate) use self::tables::topics;
pub(crate) use self::tables::view::Block;
use self::tables::view::View;
use self::tables::wakes::Wakes;
pub(crate) use self::tables::wakes::{Pushed, WakeLane, WakeTarget};
pub(crate) use self::tables::wind_down::InternalCaller;
use self::tables::wind_down::WindDown;
use self::tables::witness::WitnessStatus;
use crate::call::Deadline;
use crate::call::Ended;
use crate::call::reserved::DRAINED;
use crate::node::peers::Peers;
use crate::node::settings::Settings;
use crate::node::store::{ControlStore, Store};
use crate::runtime::counts::Counts;
use crate::runtime::sync::lock;
use crate::telemetry::Telemetry;
use crate::telemetry::event::{ClusterEvent, Events};
use crate::telemetry::statistics::Statistics;

/// Whether a node owns grains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Listens, is part of the topology, and owns grains.
    Member,
    /// Only makes calls.
    Client,
}

/// The shared state of one node instance. A visible field is immutable, or a table that does its own locking.
pub(crate) struct Node {
    /// With all its kinds, even during the warm-up.
    pub(crate) me: Member,
    pub(crate) role: Role,
    pub(crate) config: Settings,
    pub(crate) clock: Clock,
    /// Written by the member list and by the storage ownership.
    pub(crate) lease: Lease,
    pub(crate) view: View,
    pub(crate) activations: LocalActivations,
    pub(crate) pids: PidCache,
    pub(crate) singletons: Singletons,
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains are dormant"))]
    pub(crate) failed_starts: FailedStarts,
    /// Boxed, so that its counters share no cache line with the tables that each call reads.
    pub(crate) memory: Box<MemoryActivity>,
    pub(crate) backlog: Backlog,
    pub(crate) send_queues: SendQueues,
    pub(crate) peers: Peers,
    pub(crate) telemetry: Telemetry,
    in_flight: InFlight,
    pub(crate) streams: Streams,
    /// The supervisors of jobs, by the kind of their grain. They outlive their activations.
    pub(crate) job_supervisors: Counts<String>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) cpu: CpuLoad,
    pub(crate) permits: Permits,
    pub(crate) wakes: Wakes,
    /// Runs the reads that are not `async`. Each activation bounds its own.
    #[cfg(feature = "serde")]
    pub(crate) reads: crate::runtime::work_queue::WorkQueue<crate::call::queued_read::QueuedRead>,
    /// The runtime on which the node was started and its grains run.
    pub(crate) runtime: Handle,
    pub(crate) topics: Box<topics::Topics>,
    pub(crate) witness: WitnessStatus,
    pub(crate) links: LinkTable,
    pub(crate) checks: Checks,
    retry_budget: Mutex<RetryBudget>,
    parts: OnceLock<Parts>,
    next_request: AtomicU64,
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
        demand: Demand,
        early: bool,
    ) -> (RequestId, oneshot::Receiver<Result<Location, Unresolved>>);

    /// Cancels a [`locate`](Self::locate) request.
    fn withdraw(&self, node: &Arc<Node>, request: RequestId);

    /// Returns the activation of a grain in any state, and starts none.
    fn find(&self, grain: &ClusterIdentity) -> Option<ActivationId>;

    /// Returns the matching grains that have an activation or a parcel. The condition runs under the directory's lock.
    fn find_all(
        &self,
        condition: &dyn Fn(ActivationId, &ClusterIdentity) -> bool,
    ) -> Vec<(ActivationId, Arc<ClusterIdentity>)>;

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

    /// Discards grains, because another cluster may have run them. None of them starts a turn after this returns.
    fn discard(&self, node: &Arc<Node>, scope: DiscardScope);

    /// Activates no grain until the awaited members have confirmed the merged topology.
    fn restart_handover(&self, node: &Arc<Node>, start: MergeStart);

    /// Whether it still waits for those confirmations.
    fn is_merging(&self) -> bool;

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
        let connections = config.storage.as_ref().map_or(0, store::Store::connections);
        Self {
            cpu: CpuLoad::new(config.request_timeout, Arc::clone(&statistics)),
            pids: PidCache::new(config.pid_cache.get()),
            failed_starts: FailedStarts::default(),
            singletons: Singletons::new(&config.hosting.singletons),
            memory: Box::new(MemoryActivity::new(config.memory_budget)),
            backlog: Backlog::default(),
            send_queues: SendQueues::default(),
            witness: WitnessStatus::new(&config.timing.membership),
            links: LinkTable::default(),
            checks: Checks::new(config.storage.is_some()),
            departure: SharedDeparture::new(&config, !me.kinds.contains(DRAINED)),
            me,
            role,
            config,
            clock: Clock::new(),
            lease: Lease::new(),
            view: View::new(),
            activations: LocalActivations::default(),
            streams: Streams::default(),
            peers,
            runtime: Handle::current(),
            admission: Admission::new(Arc::clone(&statistics), connections),
            telemetry: Telemetry::new(metrics, events, statistics),
            in_flight: InFlight::default(),
            job_supervisors: Counts::default(),
            permits: Permits::default(),
            wakes: Wakes::default(),
            #[cfg(feature = "serde")]
            reads: Default::default(),
            topics: Box::default(),
            retry_budget: Mutex::default(),
            parts: OnceLock::new(),
            next_request: AtomicU64::new(1),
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

    /// Takes one retry after an overload from the budget, if any is left.
    pub(crate) fn may_retry(&self) -> bool {
        lock(&self.retry_budget).withdraw(self.clock.now(), self.telemetry.metrics.requests.get())
    }

    /// Returns the PID of a local activation.
    pub(crate) fn local_pid(&self, activation: ActivationId) -> Option<Pid> {
        Some(Pid::Local { activation, handle: self.activations.get(activation)? })
    }

    /// Adds an activation to the PID cache from outside the PID cache actor.
    pub(crate) fn cache_pid(&self, identity: Arc<ClusterIdentity>, pid: Pid) {
        let hash = identity.stable_hash();
        self.pids.insert(identity, pid.clone());
        // If the activation or its member is gone by now, the cache may have been cleared before the insertion.
        let exists = match &pid {
            Pid::Local { activation, .. } => self.activations.contains(*activation),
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

    /// The kinds that the topology lists for this node. During the warm-up, it lacks some.
    pub(crate) fn announced_kinds(&self) -> Arc<BTreeSet<KindName>> {
        Arc::clone(&self.view.load().topology().member(self.me.id).unwrap_or(&self.me).kinds)
    }

    pub(crate) fn is_warming_up(&self) -> bool {
        self.announced_kinds().len() < self.me.kinds.len()
    }

    /// Redirects the holders of this instance to the next one. Called once per instance.
    pub(crate) fn succeeded_by(&self, next: &Arc<Self>) {
        next.view.inherit_hosts(&self.view);
        if self.successor.set(Arc::clone(next)).is_err() {
            logging::error!("a node instance was given two successors");
        }
        // Make grain references repeat their lookup, and end the backoff of waiting calls.
        self.pids.clear();
        self.view.notify_change();
    }

    #[inline]
    pub(crate) fn successor(&self) -> Option<&Arc<Self>> {
        self.successor.get()
    }

    /// Whether another member owns a grain, and would fetch its parcel.
    pub(crate) fn has_successor_for(&self, grain: &ClusterIdentity) -> bool {
        self.view.load().owner(grain).is_some_and(|owner| owner.id != self.me.id && owner.kinds.contains(MARKER))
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

    /// Whether a message waits if its kind has no host. A node that exits does not wait, because the whole cluster may
    /// be shutting down.
    pub(crate) fn expects_host(&self, kind: &str) -> bool {
        self.departure.state().next() != Some(Next::Exit) && self.view.has_recent_host(kind)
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

    pub(crate) fn demand(self, trigger: Trigger, deadline: Option<Deadline>) -> Demand {
        let demand = Demand::new(trigger);
        deadline.map_or(demand, |Deadline { begin, end }| demand.until(self.at(end), end - begin))
    }

    pub(crate) fn deadline_of(self, demand: Demand) -> Option<Deadline> {
        let (end, timeout) = demand.deadline()?;
        let begin = Timestamp::new(end.since_origin().saturating_sub(timeout));
        Some(Deadline { begin: self.instant(begin), end: self.instant(end) })
    }
}
