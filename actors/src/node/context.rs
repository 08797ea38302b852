//! The handle to a running node: [`ClusterContext`]. Calls, gossip and topics add their methods in their own modules.

use std::sync::Arc;

use gristmill_core::departure::Next;
use gristmill_core::membership::Explanation;
use gristmill_core::placement::DeactivationReason;
use gristmill_core::placement::deactivation::{Cause, Start};
use gristmill_core::topology::Topology;
use gristmill_core::{Address, Member, Timestamp};
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::call::ActivationHandle;
use crate::call::Running;
use crate::call::request_error::NotRunning;
use crate::call::trace::{CallSpan, Relation, Side};
use crate::node::store::Store;
use crate::node::{Inbox, Lease, MemberInfo, MemberListMessage, Node, Parts, PlacementMessage};
use crate::telemetry::event::{EventStream, FenceReason};
use crate::telemetry::metrics::{MetricsError, MetricsSnapshot};

/// A handle to a running node, used to call grains, publish, subscribe and inspect the membership.
///
/// The handle is `Send + Sync` and cheap to clone.
///
/// It does not keep the node running. After a shutdown, calls fail with
/// [`RequestError::NotRunning`](crate::RequestError), and other requests to the node fail with [`NotRunning`]. The
/// handle stays valid when the node rejoins under a new id ([`OnEviction::Rejoin`](crate::OnEviction)). During the
/// rejoin, calls are retried until their deadline.
#[derive(Debug, Clone)]
pub struct ClusterContext {
    /// The node instance in which this handle was created.
    node: Arc<Node>,
}

/// The reason why a node is not ready. See [`ClusterContext::health`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unhealthy {
    /// The node has not joined yet. Only [`Health`](crate::Health) reports this.
    #[error("this node has not joined yet")]
    Starting,
    /// The node is shutting down or has stopped.
    #[error("this node is not running")]
    NotRunning,
    /// The node had to stop its grains. It shuts down or rejoins, depending on [`OnEviction`](crate::OnEviction).
    #[error("fenced: {0}")]
    Fenced(FenceReason),
    /// The node cannot reach any member, or has paused because it cannot renew its lease with the witness. On a client,
    /// all calls fail. The node may recover without intervention.
    #[error("isolated: {0}")]
    Isolated(String),
    /// The member is rejoining in order to [drain](crate::Operator::drain) or to resume hosting. Its outgoing calls
    /// continue.
    #[error("this member is rejoining because of an operator command")]
    Returning,
    /// The member has handed its grains to the others, for this reason: it cannot use the storage backend, or its link
    /// with another member is broken. Its outgoing calls continue, and it rejoins when the fault has ended.
    #[error("this member has withdrawn because {0}")]
    Withdrawn(String),
    /// The member has taken over grains that worked on other members, and cannot start them from their moved state. Its
    /// program may be unable to decode that state, or `on_activate` may fail. The member keeps the state and retries.
    /// Shut it down gracefully to move the grains back. Killing it loses their state. A grain that nobody calls counts
    /// only for its idle timeout.
    #[error("{0}")]
    MovedState(String),
    /// The member has joined and can make calls, but its [warm-up](crate::ClusterConfigBuilder::warm_up) has not
    /// passed.
    #[error("this member is warming up")]
    WarmingUp,
}

impl ClusterContext {
    pub(crate) const fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    /// The current node instance. Each rejoin adds one step to this chain, and keeps the emptied old instance in
    /// memory.
    #[inline]
    pub(crate) fn current_node(&self) -> &Arc<Node> {
        let mut node = &self.node;
        while let Some(next) = node.successor() {
            node = next;
        }
        node
    }

    /// The node instance in which this handle was created.
    pub(crate) const fn original_node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns this node's id. A client has one too, although it is not a member.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.current_node().me.id
    }

    /// Returns the advertised address of this member. It is empty for a client.
    #[must_use]
    pub fn address(&self) -> &Address {
        &self.current_node().me.address
    }

    /// Returns the current time on this node's clock, which timestamps events, explanations and decisions.
    /// `context.now().since(then)` is the age of such a timestamp.
    ///
    /// The clock is monotonic and starts at zero with each node instance. It is not comparable with timestamps from
    /// another node, or from before a [rejoin](crate::OnEviction::Rejoin).
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.current_node().clock.now()
    }

    /// Returns the current topology: the active members, their hash and the block list.
    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(self.current_node().view.load().topology())
    }

    /// Returns the owner of an identity in the current topology, or `None` if no member hosts the kind. A host of a
    /// [local kind](crate::Kind::local) returns itself.
    #[must_use]
    pub fn owner(&self, identity: impl Into<ClusterIdentity>) -> Option<Member> {
        self.current_node().owner(&identity.into())
    }

    /// Checks whether this node is ready, without sending any message.
    ///
    /// For container health checks, use [`health_checks`](crate::ClusterConfigBuilder::health_checks) or
    /// [`Health`](crate::Health), which also work while the node is starting.
    ///
    /// # Errors
    /// Returns the reason why the node is not ready. Restart the process for [`NotRunning`](Unhealthy::NotRunning), and
    /// for [`Fenced`](Unhealthy::Fenced) with [`OnEviction::Stop`](crate::OnEviction::Stop). Do not restart it for
    /// any other reason.
    pub fn health(&self) -> Result<(), Unhealthy> {
        let node = self.current_node();
        if let Some(reason) = node.departure.fenced() {
            return Err(Unhealthy::Fenced(reason.clone()));
        }
        if node.departure.will_rejoin() {
            let withdrawal = node.departure.withdrawal();
            return Err(withdrawal.map_or(Unhealthy::Returning, |it| Unhealthy::Withdrawn(it.explanation())));
        }
        if node.departure.has_stopped_serving() {
            return Err(Unhealthy::NotRunning);
        }
        if let Some(reason) = node.lease.storage_pause() {
            return Err(Unhealthy::Isolated(reason.into()));
        }
        if let Some(reason) = node.isolated() {
            return Err(Unhealthy::Isolated(String::clone(&reason)));
        }
        if node.is_warming_up() {
            return Err(Unhealthy::WarmingUp);
        }
        let failed = node.checks.failed_arrivals().filter(|failed| failed.is_regression);
        failed.map_or(Ok(()), |failed| Err(Unhealthy::MovedState(failed.to_string())))
    }

    /// Returns all members known to this node, including those that are joining, leaving or dead. A client returns the
    /// members of its topology, and reports them as suspect while it cannot reach any.
    ///
    /// # Errors
    /// The node is not running.
    pub async fn members(&self) -> Result<Vec<MemberInfo>, NotRunning> {
        self.ask_part(|parts| &parts.member_list, MemberListMessage::Members).await
    }

    /// Explains why a member is or was suspected: which members accused it, when, on what evidence, and with what
    /// result. Returns `None` if the member was not suspected recently, and always on a client.
    ///
    /// # Errors
    /// The node is not running.
    pub async fn explain(&self, member: MemberId) -> Result<Option<Explanation>, NotRunning> {
        self.ask_part(|parts| &parts.member_list, |reply| MemberListMessage::Explain(member, reply)).await
    }

    /// Subscribes to this node's future events.
    #[must_use]
    pub fn events(&self) -> EventStream {
        self.current_node().telemetry.events.subscribe()
    }

    /// Returns the metrics of this node since it started or last rejoined.
    ///
    /// # Errors
    /// Metrics are [disabled](crate::ClusterConfigBuilder::metrics).
    pub fn metrics(&self) -> Result<MetricsSnapshot, MetricsError> {
        self.current_node().telemetry.metrics.snapshot()
    }

    /// Whether a grain of this member has yet to store a flush or its `on_deactivate`, or to start from its moved
    /// state. This is for the simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn __has_unsaved_state(&self) -> bool {
        let node = self.current_node();
        let has_begun_hook = || !node.activations.matching(|handle| handle.ending().has_begun_hook()).is_empty();
        let metrics = &node.telemetry.metrics;
        metrics.unsaved_state_age.oldest().is_some() || metrics.parked_states.get() > 0 || has_begun_hook()
    }

    /// Sends a request to a system actor. If a withdrawal has stopped it, that of the next instance is asked.
    pub(crate) async fn ask_part<M: ractor::Message, T>(
        &self,
        part: fn(&Parts) -> &Inbox<M>,
        message: impl Fn(oneshot::Sender<T>) -> M,
    ) -> Result<T, NotRunning> {
        loop {
            let node = self.current_node();
            if let Some(reply) = part(node.parts().ok_or(NotRunning)?).ask(&message).await {
                return Ok(reply);
            }
            if node.departure.state().next() != Some(Next::Client) {
                return Err(NotRunning);
            }
            let mut changes = node.view.changes();
            let succeeded = changes.wait_for(|()| node.successor().is_some());
            if timeout(node.config.request_timeout, succeeded).await.is_err() {
                return Err(NotRunning);
            }
        }
    }

    /// Creates a span if [tracing](crate::ClusterConfigBuilder::traces) is enabled.
    #[inline]
    pub(crate) fn span(
        &self,
        side: Side,
        grain: &ClusterIdentity,
        method: &str,
        relation: Relation<'_>,
    ) -> Option<Box<CallSpan>> {
        CallSpan::new(self.node.config.propagator.as_deref()?, side, grain, method, relation, Running::trace)
    }

    /// Whether a member is in the topology, if only while it leaves.
    pub(crate) fn is_alive(&self, member: MemberId) -> bool {
        let topology = self.topology();
        topology.member(member).is_some() || topology.leaving().iter().any(|leaving| leaving.id == member)
    }

    /// The configured storage backend.
    pub(crate) fn storage(&self) -> Option<Store> {
        let storage = self.node.config.storage.as_ref()?;
        let node = self.current_node();
        let is_elsewhere = Handle::try_current().is_ok_and(|current| current.id() != node.runtime.id());
        // A current-thread runtime runs its tasks only inside `block_on`.
        let may_enter =
            node.runtime.runtime_flavor() == RuntimeFlavor::MultiThread && !node.departure.has_stopped_serving();
        Some(if is_elsewhere && may_enter { storage.on_runtime(&node.runtime) } else { storage.clone() })
    }

    /// Whether this node answers its own queries. Otherwise it asks a member.
    pub(crate) fn reads_storage(&self) -> bool {
        self.node.config.storage.is_some() && !self.current_node().departure.has_lost_storage()
    }

    /// Returns a local activation, or `None` if it has ended.
    pub(crate) fn activation_handle(&self, activation: ActivationId) -> Option<Arc<dyn ActivationHandle>> {
        self.node.activations.get(activation)
    }

    /// Notifies placement that a grain is active. This method and the following ones use the node instance that
    /// activated the grain.
    pub(crate) fn activated(&self, activation: ActivationId) {
        if let Some(parts) = self.node.parts() {
            parts.directory.activated(&self.node, activation);
        }
    }

    /// The lease that must be valid for grains to start work.
    pub(crate) fn lease(&self) -> &Lease {
        &self.node.lease
    }

    pub(crate) fn expire_at(&self, activation: ActivationId, deadline: Instant) {
        if let Some(parts) = self.node.parts() {
            parts.placement.send(PlacementMessage::ExpireAt(activation, deadline));
        }
    }

    pub(crate) fn deactivate(&self, activation: ActivationId) {
        // A grain that is already draining may end before the message arrives.
        if let Some(handle) = self.node.activations.get(activation) {
            handle.end(Cause::StopRequested, Start::Deferred);
        }
        self.deactivate_closed(activation);
    }

    /// Deactivates a grain whose driver has closed. If its start has failed, the next one gets the same parcel.
    pub(crate) fn deactivate_closed(&self, activation: ActivationId) {
        if let Some(parts) = self.node.parts() {
            parts.placement.send(PlacementMessage::Deactivate(activation, DeactivationReason::Stopped));
        }
    }
}
