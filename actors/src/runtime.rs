//! Layer 1: adapters for Tokio and ractor. Nothing here knows of clusters or grains.

pub(crate) mod ractor_features;
pub(crate) mod sharded;
pub(crate) mod sync;
pub(crate) mod tasks;
pub(crate) mod timer;
