//! Grain placement: the owner of an identity, the activations on a node, and the lookups of callers.
//!
//! ```text
//!   caller's node                                  owner's node
//!   PID cache, miss ──> Lookups ──ActivationRequest──> Activations ──Spawn──> grain
//!                          │   owner of the identity       │  check ownership, activate once
//!                          └────────> Rendezvous <─────────┘
//! ```
//!
//! - [`rendezvous`] computes the owner. Members with the same topology compute the same one.
//! - [`activations`] is one node's directory, with at most one activation per identity.
//! - [`handover`] lets a node activate a grain only when no other member runs it.
//! - [`pid_cache`] coalesces the lookups for cache misses.
//! - [`wire`] converts to and from the messages between nodes.

pub mod activations;
#[doc(hidden)]
pub mod beginning;
mod clock;
#[doc(hidden)]
pub mod deactivation;
#[doc(hidden)]
pub mod demand;
pub mod handover;
#[doc(hidden)]
pub mod memory;
#[doc(hidden)]
pub mod moves;
pub mod pid_cache;
pub mod rendezvous;
pub mod wire;

use alloc::string::String;
use core::fmt;

use gristmill_messages::{ActivationEpoch, ActivationId, MemberId};

pub use handover::Confirmation;
pub use rendezvous::Rendezvous;

/// The location of an activation that can be called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Location {
    /// The member that runs it.
    pub member: MemberId,
    /// Its id on that member.
    pub activation: ActivationId,
    /// Its order among the activations of its identity.
    pub epoch: ActivationEpoch,
}

/// Why an identity has no activation to send to.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unresolved {
    /// No member hosts the kind. Retried only if one has recently done so.
    #[error("no member hosts this kind")]
    UnknownKind,
    /// The contacted member has a different topology, in which it is not the owner. Retried.
    #[error("the contacted member is not the owner")]
    NotOwner,
    /// The grain's `on_activate` failed with a transient error. Retried.
    #[error("the grain cannot activate now: {0}")]
    Unavailable(String),
    /// The owner is leaving. Retried.
    #[error("the owner is shutting down")]
    ShuttingDown,
    /// The owner has not started yet. Retried.
    #[error("the owner has not started")]
    NotStarted,
    /// The owner runs too many grains, too many requests wait for this one, or its activation was shed. Retried.
    #[error("the owner is overloaded")]
    Overloaded,
    /// The owner could not be reached, or did not answer. Retried.
    #[error("the owner cannot be reached: {0}")]
    Unreachable(String),
    /// The grain's factory or `on_activate` failed. Never retried.
    #[error("the activation failed: {0}")]
    ActivationFailed(String),
}

/// Why a grain is deactivated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DeactivationReason {
    /// It received no message within the idle timeout of its kind.
    Idle,
    /// The grain stopped itself.
    Stopped,
    /// Another member owns the identity now.
    OwnershipMoved,
    /// Its node is leaving.
    ShuttingDown,
    /// The grain panicked, or its actor failed.
    Panicked,
    /// It did not activate, handle a message or drain in time.
    Unresponsive,
    /// A peer with a different version sent an unknown reason.
    Unspecified,
    /// Its state may be outdated, because another cluster has run the grain or may have used the storage backend.
    /// `on_deactivate` does not run.
    Discarded,
    /// Its member was above its memory budget, and the grain was among the least recently used.
    MemoryPressure,
}

impl DeactivationReason {
    const ALL: [Self; 9] = [
        Self::Idle,
        Self::Stopped,
        Self::OwnershipMoved,
        Self::ShuttingDown,
        Self::Panicked,
        Self::Unresponsive,
        Self::Unspecified,
        Self::Discarded,
        Self::MemoryPressure,
    ];

    /// The inverse of [`as_str`](Self::as_str).
    #[doc(hidden)]
    #[must_use]
    pub fn from_name(name: &[u8]) -> Self {
        Self::ALL.into_iter().find(|reason| reason.as_str().as_bytes() == name).unwrap_or(Self::Unspecified)
    }

    /// The name used in logs and on the wire.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Stopped => "stopped",
            Self::OwnershipMoved => "ownership_moved",
            Self::ShuttingDown => "shutting_down",
            Self::Panicked => "panicked",
            Self::Unresponsive => "unresponsive",
            Self::Unspecified => "unspecified",
            Self::Discarded => "discarded",
            Self::MemoryPressure => "memory_pressure",
        }
    }
}

impl fmt::Display for DeactivationReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
