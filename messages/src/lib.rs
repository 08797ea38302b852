//! The messages between nodes, and newtypes for the ids in them. `tests/wire/generated.rs` generates the messages from
//! `proto/`.
//!
//! A message from a peer is used only after a `TryFrom` of this crate or of `gristmill-core` has validated it.
#![no_std]

extern crate alloc;

mod hash;
mod id;
mod identity;
#[doc(hidden)]
pub mod logging;
mod name;
mod payload;
#[doc(hidden)]
pub mod text_file;

/// `proto/actor.proto`: the address of an activation.
#[allow(missing_docs, clippy::all)]
pub mod actor {
    include!("../generated/actor.rs");
}

/// `proto/{cluster,gossip,grain,pubsub}.proto`.
#[allow(missing_docs, clippy::all)]
pub mod cluster {
    include!("../generated/cluster.rs");
}

/// `proto/remote.proto`: frames.
#[allow(missing_docs, clippy::all)]
pub mod remote {
    include!("../generated/remote.rs");
}

/// `proto/membership.proto`: probes, gossip and joins.
#[allow(missing_docs, clippy::all)]
pub mod membership {
    include!("../generated/gristmill.rs");
}

pub use cluster::ClusterIdentity;
pub use hash::StableHasher;
pub use id::{ActivationEpoch, ActivationId, Incarnation, InvalidId, MemberId, TopologyHash, TopologyVersion};
pub use identity::InvalidIdentity;
pub use name::full_name;
pub use payload::Payload;
