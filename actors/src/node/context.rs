//! The handle to a running node: [`ClusterContext`]. Calls, gossip and topics add their methods in their own modules.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use gristmill_core::membership::Explanation;
use gristmill_core::placement::DeactivationReason;
use gristmill_core::topology::Topology;
use gristmill_core::{Address, Member, Timestamp};
use gristmill_messages::{ActivationId, ClusterIdentity, MemberId};
use gristmill_storage::GrainStorage;
use tokio::time::Instant;

use crate::call::Running;
use crate::call::request_error::NotRunning;
use crate::call::trace::{CallSpan, Relation, Side};
use crate::call::{ActivationHandle, Ended};
use crate::node::store::Store;
use crate::node::{Lease, MemberInfo, MemberListMessage, Node, PlacementMessage};
use crate::telemetry::event::{EventStream, FenceReason};
use crate::telemetry::metrics::{MetricsError, MetricsSnapshot};

/// A handle to a running node: call grains, publish and subscribe, see the members. Cheap to clone, `Send + Sync`.
///
/// It does not keep the node alive. After a shutdown, calls fail with [`RequestError::NotRunning`](crate::RequestError)
/// and questions to the node with [`NotRunning`]. It stays valid when the node rejoins under a new id
/// ([`OnEviction::Rejoin`](crate::OnEviction)); meanwhile calls are retried until their deadline.
#[derive(Debug, Clone)]
pub struct ClusterContext {
    /// The instance in which it was made.
    node: Arc<Node>,
}

/// Why a node does not serve as it should: see [`ClusterContext::health`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unhealthy {
    /// It has not joined yet: only [`Health`](crate::Health) can tell.
    #[error("this node has not joined yet")]
    Starting,
    /// It shuts down or has ended.
    #[error("this node is not running")]
    NotRunning,
    /// It had to stop its grains. It shuts down, or joins again: see [`OnEviction`](crate::OnEviction).
    #[error("fenced: {0}")]
    Fenced(FenceReason),
    /// It reaches no member; a client then fails every call. This can end by itself.
    #[error("isolated: {0}")]
    Isolated(String),
    /// It leaves and joins again, to be [drained](crate::Operator::drain) or to host again. Its own calls go on.
    #[error("this member leaves and joins again, as an operator has ordered")]
    Returning,
}

impl ClusterContext {
    pub(crate) const fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    /// The node in its newest instance. Each rejoin makes the way to it one step longer, and keeps the emptied old node in
    /// memory.
    #[inline]
    pub(crate) fn node(&self) -> &Arc<Node> {
        let mut node = &self.node;
        while let Some(next) = node.successor() {
            node = next;
        }
        node
    }

    /// The node in the instance in which this was made.
    pub(crate) const fn instance(&self) -> &Arc<Node> {
        &self.node
    }

    /// This node's id. A client has one too, though it is no member.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.node().me.id
    }

    /// The address at which this member is reached; empty for a client.
    #[must_use]
    pub fn address(&self) -> &Address {
        &self.node().me.address
    }

    /// This node's clock, the one of the times in events, explanations and decisions:
    /// `context.now().since(then)` is how long ago that was.
    ///
    /// It is monotonic and starts at zero with each instance of the node. Times from before a
    /// [rejoin](crate::OnEviction::Rejoin), or from another node, cannot be compared with it.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.node().clock.now()
    }

    /// The newest topology: the active members, their hash, the block list.
    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(self.node().view.load().topology())
    }

    /// The owner of an identity in the newest topology; none when no member hosts the kind.
    #[must_use]
    pub fn owner(&self, identity: impl Into<ClusterIdentity>) -> Option<Member> {
        self.node().owner(&identity.into())
    }

    /// Whether this node serves. Costs no message. To answer the health checks of a container, use
    /// [`health_checks`](crate::ClusterConfigBuilder::health_checks) or [`Health`](crate::Health), which also tell
    /// while the node starts.
    ///
    /// # Errors
    /// Why it does not. Restart the process for [`NotRunning`](Unhealthy::NotRunning) and, with
    /// [`OnEviction::Stop`](crate::OnEviction::Stop), [`Fenced`](Unhealthy::Fenced); do not for
    /// [`Isolated`](Unhealthy::Isolated) and [`Returning`](Unhealthy::Returning).
    pub fn health(&self) -> Result<(), Unhealthy> {
        let node = self.node();
        if let Some(reason) = node.fenced() {
            return Err(Unhealthy::Fenced(reason.clone()));
        }
        if node.returns.load(Ordering::SeqCst) {
            return Err(Unhealthy::Returning);
        }
        if node.is_stopping() {
            return Err(Unhealthy::NotRunning);
        }
        node.isolated().map_or(Ok(()), |reason| Err(Unhealthy::Isolated(String::clone(&reason))))
    }

    /// Every member that this node knows, also those that are joining, leaving or dead. A client knows those of the
    /// topology; they are suspect while it reaches none.
    ///
    /// # Errors
    /// The node is not running.
    pub async fn members(&self) -> Result<Vec<MemberInfo>, NotRunning> {
        let parts = self.node().parts().ok_or(NotRunning)?;
        parts.member_list.ask(MemberListMessage::Members).await.ok_or(NotRunning)
    }

    /// Why a member is or was suspected: which members accused it, when, on what evidence, and how it ended. None when
    /// it was not suspected lately, and on a client.
    ///
    /// # Errors
    /// The node is not running.
    pub async fn explain(&self, member: MemberId) -> Result<Option<Explanation>, NotRunning> {
        let parts = self.node().parts().ok_or(NotRunning)?;
        let explain = |reply| MemberListMessage::Explain(member, reply);
        parts.member_list.ask(explain).await.ok_or(NotRunning)
    }

    /// The events from now on.
    #[must_use]
    pub fn events(&self) -> EventStream {
        self.node().telemetry.events.subscribe()
    }

    /// The counters of this node since the start of its current instance.
    ///
    /// # Errors
    /// Metrics are [switched off](crate::ClusterConfigBuilder::metrics).
    pub fn metrics(&self) -> Result<MetricsSnapshot, MetricsError> {
        self.node().telemetry.metrics.snapshot()
    }

    /// None unless this node [traces](crate::ClusterConfigBuilder::traces) calls.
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

    /// Where grains keep their state.
    pub(crate) fn storage(&self) -> Option<Store> {
        self.node.config.storage.clone()
    }

    /// An activation of this node; none once it has ended.
    pub(crate) fn activation_handle(&self, activation: ActivationId) -> Option<Arc<dyn ActivationHandle>> {
        self.node.activation_handle(activation)
    }

    /// Tells the placement that a grain is active. This and those below go to the instance in which it was activated.
    pub(crate) fn activated(&self, activation: ActivationId) {
        if let Some(parts) = self.node.parts() {
            parts.directory.activated(&self.node, activation);
        }
    }

    /// Whether grains may begin something.
    pub(crate) fn lease(&self) -> &Lease {
        &self.node.lease
    }

    pub(crate) fn expire_at(&self, activation: ActivationId, deadline: Instant) {
        if let Some(parts) = self.node.parts() {
            parts.placement.send(PlacementMessage::ExpireAt(activation, deadline));
        }
    }

    pub(crate) fn ended(&self, ended: Ended) {
        if let Some(parts) = self.node.parts() {
            parts.directory.ended(&self.node, ended);
        }
    }

    pub(crate) fn deactivate(&self, activation: ActivationId) {
        if let Some(parts) = self.node.parts() {
            parts.placement.send(PlacementMessage::Deactivate(activation, DeactivationReason::Stopped));
        }
    }
}
