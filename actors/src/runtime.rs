//! Layer 1: adapters for Tokio and ractor, independent of clusters and grains.

pub(crate) mod blocking;
pub(crate) mod boxed;
#[cfg(feature = "calendar")]
mod calendar;
pub(crate) mod clock;
pub(crate) mod control;
pub(crate) mod counts;
pub(crate) mod environment;
pub(crate) mod erased;
pub(crate) mod hash;
pub(crate) mod process_memory;
pub(crate) mod ractor_features;
pub(crate) mod sharded;
pub(crate) mod sync;
pub(crate) mod tasks;
pub(crate) mod timer;
pub(crate) mod watchdog;
#[cfg(feature = "serde")]
pub(crate) mod work_queue;
