//! Layer 1: adapters for Tokio and ractor, independent of clusters and grains.

pub(crate) mod clock;
pub(crate) mod counts;
pub(crate) mod keep_awake;
pub(crate) mod ractor_features;
pub(crate) mod sharded;
pub(crate) mod sync;
pub(crate) mod tasks;
pub(crate) mod timer;
#[cfg(feature = "serde")]
pub(crate) mod work_queue;
