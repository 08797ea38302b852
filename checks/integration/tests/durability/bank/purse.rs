//! The account of the bank test.

use serde::{Deserialize, Serialize};

/// The balance of an account that has no record.
pub(super) const OPENING: i64 = 100;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Purse {
    pub(super) cents: i64,
    /// The calls that have changed it, in order.
    pub(super) calls: Vec<u64>,
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("there is not enough money")]
pub(super) struct TooLittle;

impl Default for Purse {
    fn default() -> Self {
        Self { cents: OPENING, calls: Vec::new() }
    }
}

#[gristmill::grain]
impl Purse {
    pub(super) fn add(&mut self, call: u64, cents: i64) -> Result<(), TooLittle> {
        self.cents += cents;
        self.calls.push(call);
        if self.cents < 0 { Err(TooLittle) } else { Ok(()) }
    }

    pub(super) fn read(&self) -> Self {
        self.clone()
    }
}
