use gristmill::Turn;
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
    /// Returns the new balance.
    pub(crate) fn deposit(&mut self, cents: u64) -> Result<u64, Declined> {
        if self.is_closed { Err(Declined::Closed) } else { Ok(self.credit(cents)) }
    }

    /// Returns the new balance. If the other account refuses the money, it is refunded.
    pub(crate) fn pay(&mut self, turn: &Turn<Self>, to: String, cents: u64) -> Result<u64, Declined> {
        self.cents = self.cents.checked_sub(cents).ok_or(Declined::TooLittle)?;
        turn.send(AccountClient::new(turn, to).deposit(cents)).or(turn.me().credit(cents));
        Ok(self.cents)
    }

    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(crate) fn balance(&self) -> u64 {
        self.cents
    }

    /// Cannot refuse, so a refund also reaches an account that was closed after its payment.
    fn credit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }
}
