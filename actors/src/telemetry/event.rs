//! The events of a node, as a stream for any number of subscribers.

pub(crate) mod descriptions;

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use gristmill_core::gossip::SetRefusal;
use gristmill_core::membership::{Evidence, Fence, QuarantineReason, RefusedBecause};
use gristmill_core::placement::DeactivationReason;
use gristmill_core::topology::{InvalidTopology, TopologyUpdated};
use gristmill_core::{Member, MemberStatus, Timestamp};
use gristmill_messages::logging::{debug, error, info, warn};
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::ReusableBoxFuture;

use crate::runtime::sync::lock;
use crate::telemetry::statistics::EventLog;

/// The reason why a node was fenced and had to stop its grains.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FenceReason {
    /// The node could not reach a majority of the members, or the witness.
    #[error("{}", describe_fence(.0))]
    Partition(Fence),
    /// Other members declared the node dead.
    #[error("{by} declared it dead")]
    DeclaredDead {
        /// One of those members.
        by: MemberId,
    },
}

/// The two lists of a fence cannot be compared: `members` omits new and dead members, and `unreachable` may be empty
/// if the node was leaving.
fn describe_fence(fence: &Fence) -> String {
    match fence.unreachable.len() {
        _ if fence.is_of_witness() => "it could not renew its lease with the witness".into(),
        0 => "it could not confirm that it is still a member of its cluster".into(),
        1 => "it could not reach 1 member, and cannot continue without it".into(),
        count => format!("it could not reach {count} members, and cannot continue without them"),
    }
}

/// An operator command to a member.
#[doc(alias = "command")]
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Hand over all grains and stop hosting.
    Drain,
    /// Resume hosting grains.
    Host,
    /// Deactivate this grain.
    End(ClusterIdentity),
    /// Retry the durable calls and jobs that this text describes.
    RetryCalls(String),
    /// Discard the durable calls and jobs that this text describes.
    DiscardCalls(String),
    /// Delete the stored data of this grain.
    Erase(ClusterIdentity),
    /// End the wait of a job that this text describes.
    WakeJob(String),
    /// Delete the grains that this text describes.
    EraseAll(String),
    /// Pause the jobs that this text describes.
    PauseJobs(String),
    /// Resume them.
    ResumeJobs(String),
}

/// An event observed by this node.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum ClusterEvent {
    /// This node has joined and is ready. Published once, after the first [`TopologyUpdated`](Self::TopologyUpdated).
    Started {
        /// This node.
        member: MemberId,
    },
    /// This node failed to start, and the startup was rolled back. This is the last event.
    StartupFailed {
        /// The error message.
        reason: String,
    },
    /// The active members or the block list have changed. Not published once this node has begun to leave.
    TopologyUpdated(Arc<TopologyUpdated>),
    /// A component of this node failed to apply a topology. It keeps the previous one, while the other components use
    /// the new one. No action is needed: each update carries the complete topology, so the next one repairs this.
    TopologyApplyFailed {
        /// The hash of the topology. For an invalid topology, the hash that it claims to have.
        hash: TopologyHash,
        /// The component that failed to apply it.
        part: TopologyPart,
        /// The cause.
        reason: TopologyApplyError,
    },
    /// A member's status has changed.
    MemberStatusChanged {
        /// The member.
        member: Member,
        /// The previous status, or `None` if the member was unknown.
        from: Option<MemberStatus>,
        /// The new status.
        to: MemberStatus,
        /// The time of the change on [this node's clock](crate::ClusterContext::now).
        observed_at: Timestamp,
    },
    /// A member was declared dead. Its grains move, and its id cannot join during the quarantine.
    MemberQuarantined {
        /// The dead member.
        member: Member,
        /// The reason why it was declared dead.
        reason: QuarantineReason,
        /// The time of the change on [this node's clock](crate::ClusterContext::now).
        observed_at: Timestamp,
    },
    /// A member is suspected of being dead. [`ClusterContext::explain`](crate::ClusterContext::explain) has details.
    MemberSuspected {
        /// The suspect.
        member: MemberId,
        /// The accuser.
        by: MemberId,
        /// The evidence for the suspicion.
        evidence: Evidence,
    },
    /// Evictions are paused because too many members are suspected at once.
    EvictionsHalted {
        /// The number of suspects.
        suspects: usize,
    },
    /// Evictions have resumed because fewer members are suspected.
    EvictionsResumed {
        /// The number of suspects.
        suspects: usize,
    },
    /// This node hears from no other member. It assumes that it is isolated, and evicts no member. On a client, this
    /// means that no member responds, and with a witness that the member has paused because it cannot renew its lease.
    /// [`ClusterContext::health`](crate::ClusterContext::health) returns the reason.
    Isolated,
    /// This node can reach a member again.
    IsolationEnded,
    /// A suspect has refuted the suspicion.
    SuspicionRefuted {
        /// The former suspect.
        member: MemberId,
    },
    /// An illegal change of a member's status was ignored.
    TransitionRefused {
        /// The member.
        member: MemberId,
        /// Its current status, or `None` if it is unknown.
        from: Option<MemberStatus>,
        /// The status that was refused.
        to: MemberStatus,
        /// The rule that the change violates.
        reason: RefusedBecause,
    },
    /// All active members have applied the same topology.
    TopologyConsensusReached {
        /// The hash of the topology.
        hash: TopologyHash,
        /// The time since the topology began to change on this node.
        after: Duration,
    },
    /// The members no longer have the same topology, because a change is propagating.
    TopologyConsensusLost,
    /// This node has stopped its grains, because other members have activated them or may be about to. Its
    /// [`OnEviction`](crate::OnEviction) setting determines what happens next.
    Fenced {
        /// Its id, which is not used again.
        member: MemberId,
        /// The cause.
        reason: FenceReason,
    },
    /// This node has rejoined under a new id.
    Rejoined {
        /// Its former id.
        old: MemberId,
        /// Its new id.
        new: MemberId,
    },
    /// Members were blocked: they own no grains, and their activations were removed from the PID cache.
    BlockListApplied {
        /// The number of newly blocked members.
        entries: usize,
        /// All blocked members, in ascending order.
        blocked: Vec<MemberId>,
    },
    /// The cached activations of a former member were removed.
    PidCacheCleared {
        /// The former member.
        member: MemberId,
        /// The number of removed entries.
        entries: usize,
    },
    /// A grain was activated on this member.
    ActivationStarted {
        /// The grain.
        identity: Arc<ClusterIdentity>,
        /// This member.
        member: MemberId,
        /// The id of the activation.
        activation: ActivationId,
        /// The epoch, which orders the activations of the identity.
        epoch: ActivationEpoch,
    },
    /// An activation has ended, on this member or another.
    ActivationTerminated {
        /// The grain.
        identity: Arc<ClusterIdentity>,
        /// The member where it ran.
        member: MemberId,
        /// The id of the activation.
        activation: ActivationId,
        /// The epoch, which orders the activations of the identity.
        epoch: ActivationEpoch,
        /// The reason for the deactivation.
        reason: DeactivationReason,
    },
    /// This member has discarded its activations, because another cluster may have used its storage backend and changed
    /// their state. Their calls are retried on new activations, and `on_deactivate` does not run.
    #[non_exhaustive]
    ActivationsDiscarded {
        /// The number of activations.
        activations: usize,
    },
    /// A member uses a different [storage backend](crate::ClusterConfigBuilder::storage) from this one. Grains that
    /// move between the two lose their state. Configure the same backend on all members.
    OtherStorage {
        /// The other member.
        member: MemberId,
    },
    /// A member has different values for settings that must match across the cluster. The guarantees for partitions and
    /// large messages may not hold until they do.
    OtherSettings {
        /// The other member.
        member: MemberId,
        /// A description of each differing setting, with both values.
        differences: String,
    },
    /// Calls to grains owned by this member are waiting for a handover: other members still run the grains, or have not
    /// confirmed that they do not. Published twice a second while calls wait. See also the metric `held_identities`.
    HandoverPending {
        /// The number of grains with waiting calls.
        identities: usize,
        /// The members whose handover is pending.
        members: Vec<MemberId>,
        /// The time since the last topology change on this node.
        after: Duration,
    },
    /// A reminder is due, but its grain lacks the method. Each member retries it after a membership change, and
    /// otherwise once an hour. Add the method, or [cancel](crate::GrainContext::cancel_reminder) the reminder.
    #[non_exhaustive]
    UnknownReminder {
        /// The grain.
        grain: ClusterIdentity,
        /// The missing method.
        method: String,
    },
    /// A connection was established.
    PeerConnected {
        /// The peer.
        peer: MemberId,
        /// The address on which the peer listens. Empty for a client.
        address: String,
    },
    /// A connection was closed or lost. The next message reconnects.
    PeerDisconnected {
        /// The peer.
        peer: MemberId,
        /// A description of the cause.
        reason: String,
    },
    /// A connection was refused during its handshake: malformed, wrong cluster name, wrong secret, or blocked.
    ConnectionRefused {
        /// The remote address, as the network reports it.
        from: String,
        /// A description of the cause.
        reason: String,
    },
    /// A system actor of this node has failed, so the node is shutting down.
    PartFailed {
        /// The name of the system actor.
        part: String,
        /// A description of the cause.
        reason: String,
    },
    /// This node is executing a command of an [`Operator`](crate::Operator), or of its admin server.
    #[non_exhaustive]
    Ordered {
        /// The command.
        operation: Operation,
        /// The name of the operator.
        user: String,
        /// The reason given by the operator. May be empty.
        reason: String,
    },
    /// This node has shut down as requested. This is the last event.
    Shutdown,
    /// This node has stopped unexpectedly, or did not shut down gracefully. This is the last event.
    ShutdownFailed {
        /// The error message.
        reason: String,
    },
    /// This subscriber lagged behind, and this many of the oldest events were dropped.
    Missed(u64),
    /// This member had [withdrawn](crate::monitoring::Unhealthy::Withdrawn), and has joined again under a new id.
    /// Unlike after [`Rejoined`](Self::Rejoined), it still has its subscriptions and shared values.
    WithdrawalEnded {
        /// Its former id.
        old: MemberId,
        /// Its new id.
        new: MemberId,
    },
}

impl ClusterEvent {
    const fn is_last(&self) -> bool {
        matches!(self, Self::StartupFailed { .. } | Self::Shutdown | Self::ShutdownFailed { .. })
    }

    /// Logs the events of this node. The member list logs those of other members, and the rest go to the debug level.
    fn log(&self) {
        match self {
            Self::Started { member } => info!(%member, "this node has joined"),
            Self::Rejoined { old, new } => info!(%old, %new, "this node has rejoined"),
            Self::WithdrawalEnded { old, new } => {
                info!(%old, %new, "this member has rejoined after its withdrawal")
            }
            Self::Ordered { operation, user, reason } => {
                info!(?operation, user, reason, "received an operator command")
            }
            Self::UnknownReminder { grain, method } => {
                warn!(%grain, method, "cannot deliver a reminder: the grain lacks the method")
            }
            Self::Shutdown => info!("this node has shut down"),
            Self::ShutdownFailed { reason } => warn!(reason, "this node has stopped with an error"),
            Self::PartFailed { part, reason } => error!(part, reason, "a system actor of this node has failed"),
            Self::Fenced { member, reason } => warn!(%member, %reason, "this node was fenced; stopping its grains"),
            Self::IsolationEnded => info!("this node is no longer isolated"),
            Self::ActivationsDiscarded { activations } => {
                warn!(activations, "discarding all activations: another cluster may have used the storage backend")
            }
            Self::OtherStorage { member } => {
                error!(%member, "a member uses a different storage backend: grains that move there lose their state")
            }
            Self::OtherSettings { member, differences } => {
                warn!(%member, differences, "a member has different settings")
            }
            Self::EvictionsHalted { suspects } => warn!(suspects, "evictions paused: too many members are suspected"),
            Self::EvictionsResumed { suspects } => info!(suspects, "evictions resumed"),
            event => debug!(?event, "cluster event"),
        }
    }
}

/// The component of a node that failed to apply a topology. See [`ClusterEvent::TopologyApplyFailed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TopologyPart {
    /// The view that all components read. It can fail only on a client, which receives it from a member.
    View,
    /// Placement, which moves activations to their new owners.
    Placement,
    /// The PID cache, which drops the activations of former members.
    PidCache,
    /// Gossip, which needs the members and publishes the topology's hash.
    Gossip,
    /// Topic delivery, which renews subscriptions because topics may have new owners.
    Delivery,
}

/// The reason why a component failed to apply a topology.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TopologyApplyError {
    /// A member sent an invalid topology. The client requests it again.
    #[error(transparent)]
    Invalid(#[from] InvalidTopology),
    /// Gossip refused to publish the topology's hash. It tries again with the next topology.
    #[error(transparent)]
    Refused(#[from] SetRefusal),
    /// The component is busy. The topology is still in its mailbox.
    #[error("not applied within {after:?}")]
    Late {
        /// The timeout.
        after: Duration,
    },
    /// The component has stopped. If it failed, the node shuts down with [`ClusterEvent::PartFailed`].
    #[error("the component has stopped")]
    Ended,
}

/// The sender of a node's events.
#[derive(Debug, Clone)]
pub(crate) struct Events {
    subscribers: broadcast::Sender<ClusterEvent>,
    closed: Arc<Mutex<bool>>,
    pub(crate) log: Arc<EventLog>,
}

impl Events {
    pub(crate) fn new(buffer: usize) -> Self {
        Self { subscribers: broadcast::Sender::new(buffer), closed: Arc::default(), log: Arc::default() }
    }

    /// Creates the sender for a new node. It shares the subscribers, but has its own event log and last event.
    pub(crate) fn for_new_node(&self) -> Self {
        Self { subscribers: self.subscribers.clone(), closed: Arc::default(), log: Arc::default() }
    }

    pub(crate) fn publish(&self, event: ClusterEvent) {
        event.log();
        self.record(&event);
        if self.subscribers.receiver_count() == 0 {
            return;
        }

        let closed = lock(&self.closed);
        if !*closed {
            // Fails only without subscribers.
            drop(self.subscribers.send(event));
        }
    }

    /// Publishes the last event. Later events, such as those of closing connections, are dropped.
    pub(crate) fn publish_last(&self, event: ClusterEvent) {
        let mut closed = lock(&self.closed);
        if !*closed {
            *closed = true;
            event.log();
            // Fails only without subscribers.
            drop(self.subscribers.send(event));
        }
    }

    /// Whether the node has stopped for good.
    #[cfg(feature = "serde")]
    pub(crate) fn has_ended(&self) -> bool {
        *lock(&self.closed)
    }

    /// Returns a stream, which is empty if the last event has already been published.
    pub(crate) fn subscribe(&self) -> EventStream {
        let closed = lock(&self.closed);
        EventStream { feed: Feed::new(self.subscribers.subscribe()), closed: *closed }
    }
}

/// A stream of a node's events, starting at the time of subscription.
///
/// The stream ends after the node's last event. To follow another node with the same configuration, subscribe again.
///
/// The buffer is bounded: a subscriber that lags by more than
/// [`event_buffer`](crate::ClusterConfigBuilder::event_buffer) events loses the oldest ones, and receives
/// [`ClusterEvent::Missed`] instead.
#[derive(Debug)]
pub struct EventStream {
    feed: Feed<ClusterEvent>,
    closed: bool,
}

impl EventStream {
    /// Returns the next event, or `None` after the last one. This method is cancel safe.
    pub async fn next(&mut self) -> Option<ClusterEvent> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for EventStream {
    type Item = ClusterEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ClusterEvent>> {
        if self.closed {
            return Poll::Ready(None);
        }
        let next = std::task::ready!(self.feed.poll_next(cx)).map(|event| event.unwrap_or_else(ClusterEvent::Missed));
        self.closed = next.as_ref().is_none_or(ClusterEvent::is_last);
        Poll::Ready(next)
    }
}

/// A broadcast receiver that can be polled. An error holds the number of missed items.
#[derive(Debug)]
pub(crate) struct Feed<T>(ReusableBoxFuture<'static, (Result<T, RecvError>, broadcast::Receiver<T>)>);

impl<T: Clone + Send + 'static> Feed<T> {
    pub(crate) fn new(receiver: broadcast::Receiver<T>) -> Self {
        Self(ReusableBoxFuture::new(receive(receiver)))
    }

    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, u64>>> {
        let (received, receiver) = std::task::ready!(self.0.poll(cx));
        self.0.set(receive(receiver));
        Poll::Ready(match received {
            Ok(item) => Some(Ok(item)),
            Err(RecvError::Lagged(missed)) => Some(Err(missed)),
            Err(RecvError::Closed) => None,
        })
    }
}

async fn receive<T: Clone>(mut receiver: broadcast::Receiver<T>) -> (Result<T, RecvError>, broadcast::Receiver<T>) {
    (receiver.recv().await, receiver)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn streams_end_with_the_last_event_of_their_node() {
        let events = Events::new(8);
        for node in [events.for_new_node(), events.for_new_node()] {
            let mut stream = events.subscribe();
            node.publish(ClusterEvent::Isolated);
            node.clone().publish_last(ClusterEvent::Shutdown);
            node.publish(ClusterEvent::Isolated);
            for event in [Some(ClusterEvent::Isolated), Some(ClusterEvent::Shutdown), None, None] {
                assert_eq!(stream.next().now_or_never(), Some(event));
            }
            assert_eq!(node.subscribe().next().now_or_never(), Some(None), "subscribed after the end");
        }
    }

    #[test]
    fn fence_reason_counts_only_the_unreachable() {
        let text = |members: u128, unreachable: u128| {
            let [members, unreachable] = [members, unreachable].map(|count| (0..count).map(MemberId::new).collect());
            FenceReason::Partition(Fence { members, unreachable, since: Timestamp::ZERO }).to_string()
        };
        assert_eq!(text(1, 0), "it could not confirm that it is still a member of its cluster");
        assert_eq!(text(1, 2), "it could not reach 2 members, and cannot continue without them");
        assert_eq!(text(0, 0), "it could not renew its lease with the witness");
    }

    #[tokio::test]
    async fn slow_subscriber_gets_the_number_of_missed_events() {
        let events = Events::new(2);
        let mut stream = events.subscribe();
        for _ in 0..5 {
            events.publish(ClusterEvent::Isolated);
        }
        assert_eq!(stream.next().await, Some(ClusterEvent::Missed(3)));
        assert_eq!(stream.next().await, Some(ClusterEvent::Isolated));
        assert_eq!(stream.next().await, Some(ClusterEvent::Isolated));
        drop(events);
        assert_eq!(stream.next().await, None);
    }
}
