//! Carries out what the machines of [`gristmill_core::transaction`] decide.

mod calls;
mod delete;
mod driver;
#[cfg(test)]
mod golden;
mod store;
mod sweeper;

pub use self::calls::{DurableCall, DurableCallPage, DurableCalls, RefusedCall};
pub(crate) use self::driver::{Driver, Keyed, OpenTurn, TurnEnd};
pub(crate) use self::store::{caught, scan};
pub(crate) use self::sweeper::sweep;
