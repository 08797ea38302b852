//! The background work for a slot of grains, which needs no activation.

pub(super) mod sweeper;
pub(super) mod upkeep;
