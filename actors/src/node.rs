//! Layer 4: what the parts of one node share: tables that are read in place, and the inboxes and messages of the actors.
//!
//! It imports no actor, so that each actor can be read without the others.

pub(crate) mod context;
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
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use dashmap::DashMap;
use gristmill_core::placement::{Location, Rendezvous, Unresolved};
use gristmill_core::request::{NotDeliveredReason, RetryBudget};
use gristmill_core::{Member, RequestId, Timestamp};
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId};
use rustc_hash::FxBuildHasher;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

pub(crate) use self::inbox::{Inbox, PLACES, PeerRequest, not_delivered};
pub use self::message::MemberInfo;
pub(crate) use self::message::{
    Answered, Applied, DeliveryMessage, GossipMessage, MemberListMessage, NotFollowed, NotJoined, PidCacheMessage,
    PlacementMessage, Published, Update, Values,
};
pub(crate) use self::tables::backlog::{Backlog, Late};
pub(crate) use self::tables::in_flight::Entered;
use self::tables::in_flight::InFlight;
pub(crate) use self::tables::lease::Lease;
pub(crate) use self::tables::locations::{Pid, PidCache, Place};
pub(crate) use self::tables::send_queue::{
    Begun, Dequeued, Front, Position, QueueKey, Queued, Retries, SendQueues, Unsent,
};
use crate::call::request_error::RequestError;
use crate::call::reserved::DRAINED;
use crate::call::{ActivationHandle, Ended};
use crate::node::peers::Peers;
use crate::node::settings::Settings;
use crate::telemetry::Telemetry;
use crate::telemetry::event::{ClusterEvent, Events, FenceReason};
use crate::telemetry::statistics::Statistics;

/// Whether a node owns grains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Listens, is in the topology, owns keys.
    Member,
    /// Only calls.
    Client,
}

/// Why a member is blocked, and for how long, as it is told.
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

/// One node of a cluster.
pub(crate) struct Node {
    pub(crate) me: Member,
    pub(crate) role: Role,
    pub(crate) config: Settings,
    pub(crate) clock: Clock,
    /// Written by the member list alone.
    pub(crate) lease: Lease,
    /// Written by the member list alone, as one piece: all parts of a node agree about owners.
    pub(crate) view: ArcSwap<Rendezvous>,
    /// Changes when the placement has applied a new view.
    pub(crate) view_applied: watch::Sender<()>,
    /// The running grains; written by the directory alone.
    pub(crate) activations: DashMap<ActivationId, Arc<dyn ActivationHandle>, FxBuildHasher>,
    pub(crate) pids: PidCache,
    pub(crate) backlog: Backlog,
    pub(crate) send_queues: SendQueues,
    pub(crate) peers: Peers,
    pub(crate) telemetry: Telemetry,
    pub(crate) in_flight: InFlight,
    /// The runtime of the node's start, where its grains run.
    pub(crate) runtime: Handle,
    /// For the blocked members of the view; written by the member list alone, before the view.
    pub(crate) blocks: ArcSwap<BTreeMap<MemberId, Block>>,
    /// The members with other settings than this one, and how they differ.
    pub(crate) other_settings: ArcSwap<BTreeMap<MemberId, String>>,
    /// The warnings of the last [`check_configuration`](crate::GrainStorage::check_configuration).
    pub(crate) storage_warnings: ArcSwap<Vec<String>>,
    /// By topic, while this node publishes there.
    pub(crate) publications: DashMap<String, mpsc::UnboundedSender<Publication>>,
    pub(crate) retry_budget: Mutex<RetryBudget>,
    parts: OnceLock<Parts>,
    next_request: AtomicU64,
    /// The hash of the last topology that all members were seen to have.
    pub(crate) agreed: AtomicU64,
    fenced: OnceLock<FenceReason>,
    /// Whether this node may activate grains: not before its storage is known to be its cluster's.
    pub(crate) may_activate: AtomicBool,
    /// Whether it has outdated the indexes that it lacks, which comes before it loads a state.
    pub(crate) has_checked_indexes: AtomicBool,
    /// The live members of another cluster that use the storage of this node, which therefore ends.
    storage_used_by: OnceLock<String>,
    /// Why no member is reached; written by the member list alone.
    isolated: ArcSwapOption<String>,
    stopping: AtomicBool,
    /// It hands over its grains before it stops, as in a graceful shutdown.
    pub(crate) drains: AtomicBool,
    /// It is being drained, or is to host again: another instance follows this one.
    pub(crate) returns: AtomicBool,
    /// The next instance of this node, with another id.
    successor: OnceLock<Arc<Node>>,
}

/// How the actors of a node are reached.
pub(crate) struct Parts {
    /// Tells the root that this node was fenced.
    pub(crate) fenced: Box<dyn Fn() + Send + Sync>,
    /// Tells the root to begin another instance.
    pub(crate) change: Box<dyn Fn(Change) + Send + Sync>,
    pub(crate) member_list: Inbox<MemberListMessage>,
    pub(crate) gossip: Inbox<GossipMessage>,
    pub(crate) placement: Inbox<PlacementMessage>,
    pub(crate) directory: Arc<dyn Activator>,
    pub(crate) pid_cache: Inbox<PidCacheMessage>,
    pub(crate) delivery: Inbox<DeliveryMessage>,
}

/// What a member is to be in its next instance.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Change {
    pub(crate) hosts: bool,
    /// For the grains of this instance, and for its calls.
    pub(crate) grace: Duration,
}

/// Starts the grains that this node owns, in place: a new activation costs no message to an actor.
pub(crate) trait Activator: Send + Sync {
    /// Asks where the activation of an identity is, which is started if there is none. The answer never comes when this
    /// node has ended.
    ///
    /// An early answer names an activation that may not be active yet, and begins with the caller's message.
    fn locate(
        &self,
        node: &Arc<Node>,
        identity: Arc<ClusterIdentity>,
        early: bool,
    ) -> (RequestId, oneshot::Receiver<Result<Location, Unresolved>>);

    /// The caller of [`locate`](Self::locate) no longer waits.
    fn withdraw(&self, node: &Arc<Node>, request: RequestId);

    /// Whether this node starts grains, since all other members know it, or has ended.
    fn serves(&self) -> watch::Receiver<bool>;

    /// A grain has become active.
    fn activated(&self, node: &Arc<Node>, activation: ActivationId);

    /// A grain has ended, or was never active.
    fn ended(&self, node: &Arc<Node>, ended: Ended);

    /// Ends the activation of an identity, if there is one.
    fn deactivate(&self, node: &Arc<Node>, identity: &ClusterIdentity);

    /// Stops every grain, and starts none any more.
    fn halt(&self, node: &Arc<Node>);

    /// Activates nothing any more and answers no caller. Until then it and the node keep each other alive.
    fn close(&self);
}

impl Node {
    /// To be called on the runtime of the node.
    pub(crate) fn new(
        me: Member,
        role: Role,
        config: Settings,
        peers: Peers,
        events: Events,
        records: Arc<Statistics>,
    ) -> Self {
        let (metrics, without_storage) = (config.metrics, config.storage.is_none());
        Self {
            pids: PidCache::new(config.pid_cache.get()),
            backlog: Backlog::default(),
            send_queues: SendQueues::default(),
            me,
            role,
            config,
            clock: Clock::new(),
            lease: Lease::new(),
            view: ArcSwap::default(),
            view_applied: watch::Sender::default(),
            activations: DashMap::default(),
            peers,
            runtime: Handle::current(),
            telemetry: Telemetry::new(metrics, events, records),
            in_flight: InFlight::default(),
            returns: AtomicBool::new(false),
            blocks: ArcSwap::default(),
            other_settings: ArcSwap::default(),
            storage_warnings: ArcSwap::default(),
            publications: DashMap::new(),
            retry_budget: Mutex::default(),
            parts: OnceLock::new(),
            next_request: AtomicU64::new(1),
            agreed: AtomicU64::new(0),
            fenced: OnceLock::new(),
            may_activate: AtomicBool::new(without_storage),
            has_checked_indexes: AtomicBool::new(false),
            storage_used_by: OnceLock::new(),
            isolated: ArcSwapOption::empty(),
            stopping: AtomicBool::new(false),
            drains: AtomicBool::new(false),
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
            tracing::error!("a node's parts were connected twice");
        }
    }

    /// A running grain of this node.
    pub(crate) fn activation_handle(&self, activation: ActivationId) -> Option<Arc<dyn ActivationHandle>> {
        Some(Arc::clone(&*self.activations.get(&activation)?))
    }

    /// The address of a running grain of this node.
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

    /// Stops every grain at its next await and starts none any more, since other members may be about to run them.
    /// Queued messages are returned, `on_deactivate` does not run, and callers are told to retry.
    pub(crate) fn fence(self: &Arc<Self>, reason: FenceReason) {
        self.fenced.get_or_init(|| reason);
        self.halt();
    }

    fn halt(self: &Arc<Self>) {
        if let Some(parts) = self.parts() {
            parts.directory.halt(self);
        }
        self.pids.clear();
    }

    /// Why this node was fenced, if it was.
    pub(crate) fn fenced(&self) -> Option<&FenceReason> {
        self.fenced.get()
    }

    /// Stops every grain like [`fence`](Self::fence), since live members of another cluster use the storage.
    pub(crate) fn leave_storage_to(self: &Arc<Self>, others: String) {
        self.storage_used_by.get_or_init(|| others);
        self.halt();
    }

    /// The other cluster for which this node had to stop, if any.
    pub(crate) fn storage_used_by(&self) -> Option<&String> {
        self.storage_used_by.get()
    }

    /// Records and tells that no member is reached, with the reason, or that one is again.
    pub(crate) fn set_isolated(&self, reason: Option<String>) {
        let event = if reason.is_some() { ClusterEvent::Isolated } else { ClusterEvent::IsolationEnded };
        self.isolated.store(reason.map(Arc::new));
        self.telemetry.event(event);
    }

    /// Why no member is reached, if none is.
    pub(crate) fn isolated(&self) -> Option<Arc<String>> {
        self.isolated.load_full()
    }

    /// The parts are about to end.
    pub(crate) fn stops(&self) {
        self.stopping.store(true, Ordering::SeqCst);
    }

    /// False if it is drained.
    pub(crate) fn hosts(&self) -> bool {
        !self.me.kinds.contains(DRAINED)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Leads holders of this instance to the next one. Called once in each instance.
    pub(crate) fn succeeded_by(&self, next: &Arc<Self>) {
        if self.successor.set(Arc::clone(next)).is_err() {
            tracing::error!("a node was succeeded twice");
        }
        // References to grains look them up again, and calls that wait for their next attempt make it now.
        self.pids.clear();
        self.view_applied.send_replace(());
    }

    #[inline]
    pub(crate) fn successor(&self) -> Option<&Arc<Self>> {
        self.successor.get()
    }

    pub(crate) fn owner(&self, identity: &ClusterIdentity) -> Option<Member> {
        self.view.load().owner(identity).cloned()
    }

    /// A new id for a request to a machine, unique on this node.
    pub(crate) fn request_id(&self) -> RequestId {
        RequestId::new(self.next_request.fetch_add(1, Ordering::Relaxed))
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("me", &self.me.id).field("role", &self.role).finish_non_exhaustive()
    }
}

/// Answers a message that its actor does not know.
pub(crate) fn refuse_unknown(node: &Node, request: PeerRequest) {
    node.telemetry.metrics.malformed.add_one();
    let detail = format!("unexpected {}", request.name());
    request.refuse(NotDeliveredReason::Malformed, detail);
}

/// Converts the runtime's time to that of the machines.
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
