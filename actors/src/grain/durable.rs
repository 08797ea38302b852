//! The persistent data of a grain, and the transaction that changes it.

pub(crate) mod encoded;
pub(crate) mod outgoing;
pub(crate) mod recurrence;
pub(crate) mod rows;
pub(crate) mod state;
pub(crate) mod turn;
