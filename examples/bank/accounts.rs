use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Account {
    cents: u64,
    is_closed: bool,
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum Declined {
    #[error("the account is closed")]
    Closed,
    #[error("there is not enough money")]
    TooLittle,
}

#[gristmill::grain]
impl Account {
    /// Returns the new balance. A refusal undoes the change.
    pub(crate) fn deposit(&mut self, cents: u64) -> Result<u64, Declined> {
        self.cents += cents;
        if self.is_closed { Err(Declined::Closed) } else { Ok(self.cents) }
    }

    /// Returns the new balance.
    pub(crate) fn withdraw(&mut self, cents: u64) -> Result<u64, Declined> {
        self.cents = self.cents.checked_sub(cents).ok_or(Declined::TooLittle)?;
        Ok(self.cents)
    }

    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(crate) fn balance(&self) -> u64 {
        self.cents
    }
}
