//! Layer 6: performs what the machines of [`gristmill_core::transaction`] decide, and reads what is stored.

mod calls;
mod delete;
mod driver;
#[cfg(test)]
mod golden;
pub(crate) mod index_status;
pub(crate) mod notify;
pub(crate) mod query;

pub use self::calls::{DurableCall, DurableCallPage, DurableCalls, RefusedCall};
pub(crate) use self::driver::{Driver, Keyed, OpenTurn, TurnEnd};
