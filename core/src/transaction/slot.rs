//! The background work for a slot of grains, which needs no activation.

mod expiry;
pub(super) mod orphans;
pub(super) mod sweeper;
mod tracker;
pub(super) mod upkeep;
