//! Checks the invariants of membership, gossip and placement against the model.

pub(super) mod invariant;
mod values;
pub(super) mod violation;
