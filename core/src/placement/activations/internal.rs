//! The complete inputs, effects and events of [`Activations`](super::Activations), for the drivers of Gristmill.
//!
//! The public enums are exhaustive and cannot grow, so new variants are added here.
//! This module is not a stable API.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyVersion};

use super::{Effect, Event, Input};
use crate::member::KindName;
use crate::outbox::{Outbox, RequestId};
use crate::placement::deactivation::Cause;
use crate::placement::handover::Confirmation;
use crate::placement::moves::{DropCause, FailedArrivals, FetchQuery, FetchReply, SealedParcel};
use crate::placement::{DeactivationReason, Unresolved};

/// The output of [`handle_internal`](super::Activations::handle_internal).
pub type ActivationsOut = Outbox<InternalEffect, InternalEvent>;

/// Any input to the activation directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InternalInput {
    /// An input of the public API.
    Public(Input),
    /// Replaces the [default drain timeout](super::Config::drain_timeout) for a kind.
    SetDrainTimeout(KindName, Duration),
    /// The time without a caller after which a grain that cannot start no longer affects readiness.
    SetIdleTimeout(KindName, Duration),
    /// Lets this node activate all identities of a kind, whichever member owns them. It precedes any topology.
    AddLocalKind(KindName),
    /// Begins to drain the grains of a kind before the others, so that their handover does not queue behind the commits
    /// of those. The others do not wait for it.
    DrainFirst(KindName),
    /// Limits how many grains of a kind drain at a time, because their `on_deactivate` may use a slow store.
    PaceDrains(KindName),
    /// Lets parcels wait without a timeout for an owner that has asked for them.
    KeepMemory,
    /// Drains activations ahead of an [`Input::ShutDown`], while the node still serves requests. The first such input
    /// refuses those that wait for the handover, whose grains would start too late for their hooks.
    WindDown {
        /// The grace period, which replaces the drain timeouts. Only that of the first such input counts.
        grace: Duration,
        /// The activations to drain.
        activations: Vec<ActivationId>,
    },
    /// Replaces the times of a shutdown or a wind-down that has begun.
    SetDeadlines {
        /// What is left of the grace period. It can only make the drains faster.
        grace: Duration,
        /// The time after which a shutdown abandons the grains, and the parcels without an owner.
        limit: Duration,
        /// The time after which it drops the other parcels.
        parcel_limit: Duration,
        /// Whether parcels without an owner wait at all. They do until the first such input.
        awaits_host: bool,
    },
    /// A caller or an operator deactivates a grain, which may be hung. It gets at most the default drain timeout, also
    /// if it is already draining.
    DeactivateOnRequest(ActivationId),
    /// Another member has reported this activation as [awaited](InternalEffect::RequestDrain), or its memory is needed.
    /// Ignored while it serves.
    Expedite(ActivationId),
    /// Drains activations as [`Discarded`](DeactivationReason::Discarded), also those that are draining for
    /// another reason.
    Discard {
        /// The kinds whose activations may hold outdated state.
        kinds: Vec<KindName>,
    },
    /// Two clusters have merged. Nothing is activated until the [awaited](MergeStart::trusts_peers) members confirm.
    RestartHandover(MergeStart),
    /// Like [`Input::Confirmed`], with what that type lacks.
    Confirmed(MemberId, Confirmation, ConfirmationDetails),
    /// The [request](InternalEffect::RequestDiscard) of another member.
    DiscardRequested(Vec<ActivationId>),
    /// Like [`Input::Ended`] or [`Input::ActivationFailed`], for an activation that leaves a parcel.
    Parked(ActivationId, Result<DeactivationReason, Unresolved>, SealedParcel),
    /// Like [`Input::Halt`]. The grains are stopped with the cause of the first halt.
    Halt(Cause),
    /// The node has started, and can activate grains. A start that fails before this takes no parcel with it.
    StartFetching,
    /// A member asks for its parcels. The answer is an [`InternalEffect::AnswerFetch`].
    FetchRequested(FetchQuery),
    /// The outcome of an [`InternalEffect::Fetch`]; `None` after a failure.
    Fetched(MemberId, Option<FetchReply>),
}

/// The situation of this node when it learns of a merge.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MergeStart {
    /// The version of the first topology with both clusters.
    pub version: TopologyVersion,
    /// This node has started no turn since a stall.
    pub has_stalled: bool,
    /// This node is in a shutdown in which the parcels of a last host wait for a new one.
    pub awaits_successor: bool,
    /// The members that this node has known so far were in its cluster all along, so it need not wait for them.
    pub trusts_peers: bool,
}

/// What a member sends with a [`Confirmation`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfirmationDetails {
    /// When its cluster was formed. It is zero for version 0.1.5, and the maximum until the member knows.
    pub formed_at: ActivationEpoch,
    /// Set during a merge, and shortly after it.
    pub merge: Option<MergeReport>,
}

/// What the others need to know of a member to decide which states remain in a merge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MergeReport {
    /// It does not change during the merge.
    pub standing: Standing,
    /// The grains that the member has seen end in its cluster.
    pub ended: EndedGrains,
}

/// How the states of a member compare with those of another cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// The precedence of the member's states.
    pub precedence: Precedence,
    /// The member's parcels wait for a successor, because its cluster has no other host.
    pub awaits_successor: bool,
    /// Its slots with this id or a higher one have begun after the merge.
    pub next_activation: u64,
}

impl Standing {
    pub(super) const fn is_out_of_service(self) -> bool {
        !self.precedence.is_current || self.awaits_successor
    }
}

/// The grains of which an activation has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndedGrains {
    /// The stable hashes of their identities.
    pub hashes: BTreeSet<u64>,
    /// There were too many to remember, so any grain may be among them.
    pub has_overflowed: bool,
}

impl EndedGrains {
    /// This many hashes add 32 KiB to a confirmation.
    pub(super) const CAPACITY: usize = 4_096;

    pub(super) fn may_contain(&self, hash: u64) -> bool {
        self.has_overflowed || self.hashes.contains(&hash)
    }
}

/// Whose state remains if clusters that have merged have the same grain. The fields are compared in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Precedence {
    /// False if the member has just stalled, because its states are then the older ones.
    pub is_current: bool,
    /// The size of its cluster before the merge. A pod that has briefly run alone thus resets no grain.
    pub members: u32,
    /// When that cluster was formed. Its members may all have been replaced since.
    pub formed_at: Reverse<ActivationEpoch>,
    /// The oldest member of that cluster. It also tells the sides of a partition apart.
    pub oldest: Reverse<MemberId>,
}

/// Any action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InternalEffect {
    /// An effect of the public API.
    Public(Effect),
    /// A request waits for an activation on another member, which should [expedite](InternalInput::Expedite) it. It is
    /// repeated for as long as the request waits.
    RequestDrain {
        /// The member that has listed the activation as running.
        member: MemberId,
        /// The stable hash of the identity.
        hash: u64,
        /// The activation on that member.
        activation: ActivationId,
    },
    /// After a merge, the other cluster's states of these grains remain. If the request is lost, they move here, and
    /// their parcels are dropped.
    RequestDiscard {
        /// The member that has listed them as running.
        member: MemberId,
        /// The activations on that member.
        activations: Vec<ActivationId>,
    },
    /// A request waits for this draining activation. If its [`Effect::Drain`] is still queued, it should run now.
    Expedite(ActivationId, DeactivationReason),
    /// Ask a member for parcels, and report [`InternalInput::Fetched`] exactly once.
    Fetch {
        /// The member.
        holder: MemberId,
        /// Its slots of which this node has a copy now.
        released: Vec<ActivationId>,
    },
    /// Answer a fetch; `None` refuses it.
    AnswerFetch(RequestId, Option<FetchReply>),
}

/// Any event of the activation directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InternalEvent {
    /// An event of the public API.
    Public(Event),
    /// An [`InternalInput::Discard`] has applied to this many activations, possibly none.
    Discarded(usize),
    /// The grains that fail to start from their parcels have changed.
    FailedArrivals(Option<FailedArrivals>),
    /// A grain has lost its parcel, unless another member has a copy.
    ParcelDropped {
        /// The grain.
        identity: Arc<ClusterIdentity>,
        /// See [`SealedParcel::has_flush`].
        has_flush: bool,
        /// Why.
        cause: DropCause,
    },
}

impl From<Input> for InternalInput {
    fn from(input: Input) -> Self {
        Self::Public(input)
    }
}

impl From<Effect> for InternalEffect {
    fn from(effect: Effect) -> Self {
        Self::Public(effect)
    }
}

impl From<Event> for InternalEvent {
    fn from(event: Event) -> Self {
        Self::Public(event)
    }
}
