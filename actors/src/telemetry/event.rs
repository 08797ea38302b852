//! The events of a node, as a stream for any number of subscribers.

mod descriptions;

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
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::ReusableBoxFuture;
use tracing::{debug, error, info, warn};

use crate::runtime::sync::lock;
use crate::telemetry::statistics::EventLog;

/// Why a node had to stop its grains.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FenceReason {
    /// It did not reach the majority of the members.
    #[error("it did not reach {} of {} members", .0.unreachable.len(), .0.members.len())]
    Partition(Fence),
    /// Other members declared it dead.
    #[error("{by} declared it dead")]
    DeclaredDead {
        /// One of them.
        by: MemberId,
    },
}

/// What an operator can order a member to do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Hand over all grains, and host none.
    Drain,
    /// Host grains again.
    Host,
    /// End the activation of this grain.
    End(ClusterIdentity),
}

/// Something that has happened, as this node saw it.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum ClusterEvent {
    /// This node has joined and serves. Published once, after the first [`TopologyUpdated`](Self::TopologyUpdated).
    Started {
        /// This node.
        member: MemberId,
    },
    /// This node did not start, and everything was rolled back. The last event.
    StartupFailed {
        /// The error, as text.
        reason: String,
    },
    /// The active members or the block list have changed. Not published once this node has begun to leave.
    TopologyUpdated(Arc<TopologyUpdated>),
    /// A part of this node did not apply a topology; it keeps the one before, while the other parts use the new one.
    /// No action is needed: each topology is handed over whole, so the next one repairs it.
    TopologyApplyFailed {
        /// Hash of the topology; of an invalid one, the hash that it states.
        hash: TopologyHash,
        /// The part that did not apply it.
        part: TopologyPart,
        /// The cause.
        reason: TopologyApplyError,
    },
    /// A member's status has changed.
    MemberStatusChanged {
        /// The member.
        member: Member,
        /// The former status; none when the member was unknown.
        from: Option<MemberStatus>,
        /// The new status.
        to: MemberStatus,
        /// On [this node's clock](crate::ClusterContext::now).
        observed_at: Timestamp,
    },
    /// A member was declared dead. Its keys move, and joins under its id are refused for a while.
    MemberQuarantined {
        /// The dead member.
        member: Member,
        /// Why it was declared dead.
        reason: QuarantineReason,
        /// On [this node's clock](crate::ClusterContext::now).
        observed_at: Timestamp,
    },
    /// A member is suspected of being dead. [`ClusterContext::explain`](crate::ClusterContext::explain) says more.
    MemberSuspected {
        /// The suspect.
        member: MemberId,
        /// The accuser.
        by: MemberId,
        /// What the accusation rests on.
        evidence: Evidence,
    },
    /// Too many members are suspected at once: no suspicion ends in a death until fewer are.
    EvictionsHalted {
        /// The number of suspects.
        suspects: usize,
    },
    /// Fewer members are suspected: suspects that do not refute are declared dead again.
    EvictionsResumed {
        /// The number of suspects.
        suspects: usize,
    },
    /// This node hears no other member: it assumes that it is cut off, and declares no member dead. On a client: no
    /// member answers. [`ClusterContext::health`](crate::ClusterContext::health) has the reason.
    Isolated,
    /// This node hears a member again.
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
        /// Its status; none when it is unknown.
        from: Option<MemberStatus>,
        /// The status that was refused.
        to: MemberStatus,
        /// The rule that it breaks.
        reason: RefusedBecause,
    },
    /// All active members apply the same topology.
    TopologyConsensusReached {
        /// Hash of the topology.
        hash: TopologyHash,
        /// Time since the topology began to change, on this node.
        after: Duration,
    },
    /// The members no longer apply the same topology: a change is spreading.
    TopologyConsensusLost,
    /// This node has stopped its grains, because other members run them or may be about to. Its
    /// [`OnEviction`](crate::OnEviction) says what follows.
    Fenced {
        /// Its id, which is not used again.
        member: MemberId,
        /// Why.
        reason: FenceReason,
    },
    /// This node has joined again.
    Rejoined {
        /// Its former id.
        old: MemberId,
        /// Its new id.
        new: MemberId,
    },
    /// Members were blocked: they own no keys, and no cached activation leads to them.
    BlockListApplied {
        /// The number of newly blocked members.
        entries: usize,
        /// All blocked members, ascending.
        blocked: Vec<MemberId>,
    },
    /// The cached activations of a former member were removed.
    PidCacheCleared {
        /// The former member.
        member: MemberId,
        /// How many were removed.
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
        /// Orders the activations of the identity.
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
        /// Orders the activations of the identity.
        epoch: ActivationEpoch,
        /// Why it ended.
        reason: DeactivationReason,
    },
    /// A member keeps the state of its grains in another [storage](crate::ClusterConfigBuilder::storage) than this one.
    /// Grains that move between the two lose their state: give all members the same storage.
    OtherStorage {
        /// That member.
        member: MemberId,
    },
    /// A member has other values of settings that all need to share. What is promised for partitions and for large
    /// messages may not hold until all have the same.
    OtherSettings {
        /// That member.
        member: MemberId,
        /// Each setting with both values, as text.
        differences: String,
    },
    /// Calls to grains of this member wait, because other members still run them, or have not confirmed that they do
    /// not. Published twice a second until none waits; the metric `held_identities` tells that, too.
    HandoverPending {
        /// How many grains are called.
        identities: usize,
        /// The members that they wait for.
        members: Vec<MemberId>,
        /// Time since the last change of the topology on this node.
        after: Duration,
    },
    /// A reminder is due whose grain lacks the method. Each member tries it again when the members have changed, and
    /// otherwise once an hour. Add the method, or [cancel](crate::GrainContext::cancel_reminder) the reminder.
    #[non_exhaustive]
    UnknownReminder {
        /// The grain.
        grain: ClusterIdentity,
        /// The name that it does not know.
        method: String,
    },
    /// A connection was established.
    PeerConnected {
        /// The peer.
        peer: MemberId,
        /// The address at which it listens; empty for a client.
        address: String,
    },
    /// A connection was closed or lost. The next message opens another.
    PeerDisconnected {
        /// The peer.
        peer: MemberId,
        /// The cause, as text.
        reason: String,
    },
    /// A connection was refused during its handshake: malformed, wrong cluster name, wrong secret, or blocked.
    ConnectionRefused {
        /// The remote address, as the network reports it.
        from: String,
        /// The cause, as text.
        reason: String,
    },
    /// A part of this node has failed; the node shuts down.
    PartFailed {
        /// The name of the part.
        part: String,
        /// The cause, as text.
        reason: String,
    },
    /// This member carries out what an [`Operator`](crate::Operator) has ordered.
    #[non_exhaustive]
    Ordered {
        /// What it does.
        operation: Operation,
        /// The name of the operator.
        user: String,
        /// In that user's words; may be empty.
        reason: String,
    },
    /// This node has shut down as it was asked to. The last event.
    Shutdown,
    /// This node has ended by itself, or not in order. The last event.
    ShutdownFailed {
        /// The error, as text.
        reason: String,
    },
    /// This subscriber was too slow: so many of the oldest events were dropped.
    Missed(u64),
}

impl ClusterEvent {
    const fn is_last(&self) -> bool {
        matches!(self, Self::StartupFailed { .. } | Self::Shutdown | Self::ShutdownFailed { .. })
    }

    /// Logs what happens to this node; the member list logs what happens to others. The rest is for debugging.
    fn log(&self) {
        match self {
            Self::Started { member } => info!(%member, "this node has joined"),
            Self::Rejoined { old, new } => info!(%old, %new, "this node has joined again"),
            Self::Ordered { operation, user, reason } => info!(?operation, user, reason, "an operator gave an order"),
            Self::UnknownReminder { grain, method } => {
                warn!(%grain, method, "a grain lacks the method of its reminder")
            }
            Self::Shutdown => info!("this node has shut down"),
            Self::ShutdownFailed { reason } => warn!(reason, "this node has ended"),
            Self::PartFailed { part, reason } => error!(part, reason, "a part of this node has failed"),
            Self::Fenced { member, reason } => warn!(%member, %reason, "this node was fenced and stops its grains"),
            Self::Isolated => warn!("this node reaches no other member"),
            Self::IsolationEnded => info!("this node reaches a member again"),
            Self::OtherStorage { member } => {
                error!(%member, "a member has another storage: grains that move there lose their state")
            }
            Self::OtherSettings { member, differences } => warn!(%member, differences, "a member has other settings"),
            Self::EvictionsHalted { suspects } => warn!(suspects, "too many suspects: none is declared dead"),
            Self::EvictionsResumed { suspects } => info!(suspects, "suspects are declared dead again"),
            event => debug!(?event, "cluster event"),
        }
    }
}

/// The part of a node that did not apply a topology: see
/// [`ClusterEvent::TopologyApplyFailed`](crate::ClusterEvent::TopologyApplyFailed).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TopologyPart {
    /// The view that all parts read; only on a client, which gets it from a member.
    View,
    /// Placement, which moves activations to their new owners.
    Placement,
    /// The PID cache, which forgets activations of former members.
    PidCache,
    /// Gossip, which needs the members and publishes the topology's hash.
    Gossip,
    /// Delivery, which renews subscriptions, since topics may have new owners.
    Delivery,
}

/// Why a part did not apply a topology.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TopologyApplyError {
    /// A member sent an invalid topology. The client asks again.
    #[error(transparent)]
    Invalid(#[from] InvalidTopology),
    /// Gossip refused to publish the topology's hash. The next topology is published again.
    #[error(transparent)]
    Refused(#[from] SetRefusal),
    /// The part is busy. The topology waits in its mailbox.
    #[error("not applied within {after:?}")]
    Late {
        /// How long was waited.
        after: Duration,
    },
    /// The part has ended. If it failed, the node shuts down:
    /// [`ClusterEvent::PartFailed`](crate::ClusterEvent::PartFailed).
    #[error("the part has ended")]
    Ended,
}

/// The sender of a node's events.
#[derive(Debug, Clone)]
pub(crate) struct Events {
    subscribers: broadcast::Sender<ClusterEvent>,
    over: Arc<Mutex<bool>>,
    pub(crate) log: Arc<EventLog>,
}

impl Events {
    pub(crate) fn new(buffer: usize) -> Self {
        Self { subscribers: broadcast::Sender::new(buffer), over: Arc::default(), log: Arc::default() }
    }

    /// The same subscribers, for one node, which has a last event of its own.
    pub(crate) fn another(&self) -> Self {
        Self { subscribers: self.subscribers.clone(), over: Arc::default(), log: Arc::default() }
    }

    pub(crate) fn publish(&self, event: ClusterEvent) {
        self.publish_unless_over(event, false);
    }

    /// Publishes the last event. Later ones, as of connections that still close, are dropped.
    pub(crate) fn publish_last(&self, event: ClusterEvent) {
        self.publish_unless_over(event, true);
    }

    fn publish_unless_over(&self, event: ClusterEvent, last: bool) {
        if !last {
            event.log();
            self.note(&event);
            if self.subscribers.receiver_count() == 0 {
                return;
            }
        }
        let mut over = lock(&self.over);
        if !*over {
            *over = last;
            if last {
                event.log();
            }
            // Fails only without subscribers.
            drop(self.subscribers.send(event));
        }
    }

    /// Ended if the last event was published before.
    pub(crate) fn subscribe(&self) -> EventStream {
        let over = lock(&self.over);
        EventStream { feed: Feed::new(self.subscribers.subscribe()), over: *over }
    }
}

/// The events of one node since the subscription; ends after the last one, when the node has ended. To follow another
/// node of the same configuration, subscribe again.
///
/// It is bounded: a subscriber that falls behind by more than
/// [`event_buffer`](crate::ClusterConfigBuilder::event_buffer) events loses the oldest and gets
/// [`ClusterEvent::Missed`] in their place.
#[derive(Debug)]
pub struct EventStream {
    feed: Feed<ClusterEvent>,
    over: bool,
}

impl EventStream {
    /// The next event; none after the last one. Cancel safe.
    pub async fn next(&mut self) -> Option<ClusterEvent> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for EventStream {
    type Item = ClusterEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ClusterEvent>> {
        if self.over {
            return Poll::Ready(None);
        }
        let next = std::task::ready!(self.feed.poll_next(cx)).map(|event| event.unwrap_or_else(ClusterEvent::Missed));
        self.over = next.as_ref().is_none_or(ClusterEvent::is_last);
        Poll::Ready(next)
    }
}

/// A broadcast receiver that can be polled. Its errors are the numbers of missed items.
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
        for node in [events.another(), events.another()] {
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

    #[tokio::test]
    async fn a_slow_subscriber_gets_the_number_of_lost_events() {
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
