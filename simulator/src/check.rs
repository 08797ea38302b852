//! Checks the invariants of membership, gossip, placement and storage against the model.

pub(super) mod invariant;
pub(super) mod staleness;
mod values;
pub(super) mod violation;
pub(crate) mod witnessed;
