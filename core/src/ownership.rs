//! Decides which cluster owns a storage backend. Two clusters on one backend would run the same grains concurrently.
//!
//! # Ownership
//! The [`Owners`] record names members that use the backend. A starting member that finds only members there that it
//! has not joined writes a challenge into the record. The named members poll the record, and answer by writing it
//! again; the new member then refuses to serve. If no answer comes in time, it takes the ownership.
//!
//! If two clusters come to run on one backend nevertheless, because it was unavailable during a start, the younger one
//! stops. With [`Downing::Off`](crate::membership::Downing), both continue.
//!
//! # Stale activations
//! An activation that existed while another cluster may have used the backend may hold outdated state, so it is
//! discarded. A member learns of that in three ways:
//!
//! - The record has another [generation](Owners::generation). A cluster that takes the ownership starts a new one.
//! - A cluster that runs grains without the ownership keeps counting [conflicts](Owners::conflicts) in the record. When
//!   the count has stopped growing, that cluster is gone, and the owners start a new generation.
//! - The member has stalled for so long that a challenge may have succeeded. Its [lease](Ownership::lease) has then
//!   expired, and no turn starts until it has verified the ownership.
//!
//! If that verification fails, the member discards and serves. With [`Config::keeps_memory`], it stays paused instead
//! if the stall was as long as a challenge.
//!
//! The passing of time renews the lease, not the backend, so an outage of the backend pauses nothing.
//!
//! # Memory that moves
//! It cannot be loaded again, so a discard [spares](DiscardScope) it if no other cluster has started turns:
//!
//! - Unknown owners that have the member's generation are its predecessors or successors. A member that starts during
//!   an outage inherits the generation from its peers.
//! - With the witness, the owners in the first record that a member reads are its predecessors.
//! - A conflict is only a precaution if its member has stopped serving before a takeover was possible, or if its
//!   successors have evicted it by the witness.
//! - A generation without other conflicts ends [as a precaution](Owners::spared_generation).
//!
//! A member spares nothing if it has itself stalled as long as a challenge, or if both sides of a partition may run.
//!
//! For the events that an operator can see, that means:
//!
//! | event | memory that moves |
//! | --- | --- |
//! | Two clusters merge. | discarded |
//! | Another cluster has taken over the backend, or has served beside this one and stopped. | discarded |
//! | Without a witness, a cluster has formed during an outage, which ends. | discarded, and again at its takeover |
//! | The member has stalled for over half a second, and then cannot read the backend. | kept |
//! | Without a witness, a rolling deploy has replaced all members during one outage, which ends. | kept |
//! | Without a witness, the three oldest members are lost at once. | kept |
//! | With a witness, an evicted member returns, and knows none of the others. | kept, unless it served beside them |
//!
//! An outage alone discards nothing. Neither does a member with a witness that misses a rolling deploy in a stall.
//!
//! A trait grain or a hosted actor does not declare that it hands memory over. Its kind is spared only on a member that
//! keeps memory, and only if none of its activations there has used the backend.
//!
//! A discarded grain skips `on_deactivate`, but still flushes its write-behind changes. Its running turn has 10 s to
//! finish, and its queued calls go to the next activation.
//!
//! This module is shared by the crates of Gristmill, and is not a stable API. The encoding of the record is stable.

mod challenge;
mod decision;
mod liveness;
mod machine;
mod protocol;
mod record;
mod standing;
#[cfg(test)]
mod tests;

pub use challenge::{CHALLENGE_POLLS, Challenge, ChallengeStatus};
pub use liveness::{LivenessCheck, LivenessStep};
pub use machine::{Ownership, STORAGE_TIMEOUT};
pub use protocol::{Config, DiscardScope, Effect, Environment, Event, Input, Reading};
pub use record::{MAX_OWNERS, Owner, Owners, Process, record};
pub use standing::Standing;
