//! Layer 6: performs the effects of the state machines in [`gristmill_core::transaction`], and queries stored data.

pub(crate) mod answers;
mod backend;
mod calls;
mod change;
pub(crate) mod cleanup;
mod delete;
mod driver;
pub(crate) mod effects;
#[cfg(test)]
mod golden;
pub(crate) mod index_status;
pub(crate) mod inspect;
mod moved_commit;
pub(crate) mod orphans;
mod parked_flush;
pub(crate) mod query;
pub(crate) mod wakes;

pub use self::calls::{DurableCall, DurableCallPage, DurableCalls, RefusedCall};
#[cfg(feature = "serde")]
pub(crate) use self::driver::flusher::FlushHost;
pub(crate) use self::driver::job_hooks::DeletingTurn;
#[cfg(feature = "serde")]
pub(crate) use self::driver::job_hooks::JobHooks;
#[cfg(feature = "serde")]
pub(crate) use self::driver::participant::{KeyCheck, PartCaller};
pub(crate) use self::driver::{Caller, CommitStatus, Driver, KeyedStep, Needs, OpenTurn, TurnEnd, TurnPermit};
#[cfg(feature = "serde")]
pub(crate) use self::driver::{MovedActions, Watched};
pub(crate) use self::moved_commit::resolve_moved_commit;
pub(crate) use self::parked_flush::store_parked_flush;
