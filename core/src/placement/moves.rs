//! Moves: a grain takes its memory to its next owner.
//!
//! A *parcel* is what a moving activation leaves. It occupies a slot of the [directory](super::activations) like an
//! activation, so the [handover](super::handover) starts nothing while another member has a copy. All usable copies are
//! therefore equal, and a grain never starts from an older state.
//!
//! # Rules
//! 1. An activation that ends with a parcel *parks*. Its slot stays listed in confirmations, and its end is not
//!    announced yet.
//! 2. A member fetches only once it serves. It asks each member that has listed activations, with a long poll.
//! 3. A holder answers only under its lease, with the parcels that the asker owns. It keeps them.
//! 4. The asker accepts a parcel only if it owns the grain. Since the request, its topology must be unchanged, and the
//!    activation must have stayed listed.
//! 5. The copy gets a parked slot, which is listed like any other. The next request releases the original.
//! 6. A holder obeys a release only from the owner in its current topology. It then announces the end.
//! 7. An owner starts the grain from its parcel as soon as the handover allows, without a caller. A cancelled move thus
//!    resumes where it began.
//! 8. A parcel waits for its owner as long as the process lives, unless that owner has never asked for a confirmation:
//!    it may have run the grain in another cluster. Without an owner, a parcel can wait only while some member is up,
//!    because a leaving member admits no new host. Each drop is reported with its [cause](DropCause).
//!    On a member without a movable or write-behind kind, every such wait has a timeout.
//! 9. A move ends when the grain has started. After a failed start, the parcel parks again, and the start is retried.
//!    A member is not ready while it fails to start grains that it has taken from a member that stays,
//!    unless they are idle.
//!
//! The limits are those of the handover. This module is not a stable API.
//!
//! # Where the code is
//! A move passes through these files. Those marked *actors* are under `actors/src/`, and the others are next to this
//! one.
//!
//! 1. A new topology drains the grain (`activations/drain.rs`). After its last commit, the activation packs a parcel
//!    (*actors* `grain/moving.rs`).
//! 2. The directory keeps the parcel in the grain's slot (`activations/parking.rs`).
//! 3. The new owner fetches a copy and releases the original (`activations/transfer.rs`, carried by *actors*
//!    `system/placement/transfer.rs`).
//! 4. The owner starts the grain from the copy. A failure parks it again (`activations/arrivals.rs`).
//!
//! | part of a parcel (*actors* `call/parcel.rs`) | packed in *actors* | unpacked in *actors* |
//! | --- | --- | --- |
//! | the state and timers of a movable grain | `grain/struct_grain/host/moving.rs` | the same file |
//! | the message of `hand_over` | `grain/moving.rs` | the same file |
//! | a commit in doubt, with two states | `grain/struct_grain/host/moving.rs` | `grain/cell/arrival.rs` |
//! | a parked flush | `persistence/driver/flusher.rs` | `grain/cell/arrival.rs` |
//!
//! `deactivation.rs` says which ends keep the memory and the flush, and *actors* `telemetry/losses.rs` reports each
//! loss. *actors* `system/topic.rs` says how the memory of a topic moves.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId};

use crate::outbox::RequestId;
use crate::time::Timestamp;

/// The kind by which a host advertises that it fetches and offers parcels.
pub const MARKER: &str = "gristmill:11";

/// A parcel as the directory sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedParcel {
    /// Only an activation decodes them.
    pub contents: Bytes,
    /// Whether it has write-behind changes that are not known to be stored.
    pub has_flush: bool,
    /// How often an activation on this member has failed to start from it.
    pub failed_starts: u32,
}

/// A parcel in a [`FetchReply`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The slot on the holder.
    pub activation: ActivationId,
    /// The grain.
    pub identity: Arc<ClusterIdentity>,
    /// A copy.
    pub parcel: SealedParcel,
    /// Whether the grain has failed to start from it on the holder.
    pub has_failed: bool,
}

/// The grains of a member that fail to start from their parcels.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "grains cannot start from their moved state ({grains} in all), such as {example}: {cause}. The state is kept: \
     roll back the deployment, or deactivate a grain to reset it if the previous version fails too"
)]
pub struct FailedArrivals {
    /// Their number.
    pub grains: usize,
    /// One of them.
    pub example: Arc<ClusterIdentity>,
    /// The error of that one.
    pub cause: String,
    /// Whether one is in use, and has worked on a member that stays. It would work again without this member. No other
    /// failure affects readiness, or the rollback of a deployment could make all members unready.
    pub is_regression: bool,
}

/// A fetch that has reached the holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchQuery {
    /// Identifies the answer.
    pub request: RequestId,
    /// The member that fetches.
    pub asker: MemberId,
    /// The parked slots of which it has a copy.
    pub released: Vec<ActivationId>,
    /// The size at which the answer is complete.
    pub batch_bytes: usize,
    /// Until then, the holder cannot have been evicted.
    pub lease_end: Timestamp,
}

/// A holder's answer to a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchReply {
    /// Those that a caller waits for come first.
    pub offers: Vec<Offer>,
    /// The slots that the request has freed, each with the stable hash of its identity.
    pub released: Vec<(u64, ActivationId)>,
    /// Whether a further fetch may return parcels.
    pub has_more: bool,
    /// The epoch that the holder's next activation would have.
    pub clock: ActivationEpoch,
}

/// Why the directory has dropped a parcel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[allow(missing_docs, reason = "each has its text")]
pub enum DropCause {
    #[error("no other member hosts its kind")]
    NoOwner,
    #[error("its next owner runs version 0.1.3 or older")]
    OlderOwner,
    #[error("its next owner has not fetched it in time")]
    NotFetched,
    #[error("the grace period of the shutdown has expired")]
    GracePeriod,
    #[error("the member was fenced or has stopped")]
    Halted,
    #[error("another cluster may have run the grain")]
    Outdated,
}
