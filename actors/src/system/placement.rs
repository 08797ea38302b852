//! This node's activations: the [`PlacementActor`] starts, drains and stops grains as the machine in
//! [`gristmill_core::placement::activations`] decides.

mod actor;
mod announcer;
mod budget;
mod directory;
mod pid_cache;
mod protocol;
mod singletons;
mod transfer;

pub(crate) use self::actor::PlacementActor;
pub(crate) use self::budget::enforce_memory_budget;
pub(crate) use self::directory::Directory;
pub(crate) use self::pid_cache::PidCacheActor;
pub(crate) use self::singletons::keep_singletons_active;
