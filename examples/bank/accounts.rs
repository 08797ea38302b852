//! Accounts that pay each other.

use gristmill::{ErrorCode, GrainContext, GrainError, State, Turn};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Balance {
    #[prost(int64, tag = "1")]
    cents: i64,
    /// A closed account rejects deposits.
    #[prost(bool, tag = "2")]
    closed: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Payment {
    #[prost(string, tag = "1")]
    pub(crate) to: String,
    #[prost(int64, tag = "2")]
    pub(crate) cents: i64,
}

#[gristmill::grain]
pub(crate) trait Account {
    async fn deposit(&mut self, cents: i64) -> Result<(), GrainError>;
    /// Sends money to another account. If that account rejects it, it is refunded. Returns the new balance.
    async fn pay(&mut self, payment: Payment, turn: &Turn) -> Result<i64, GrainError>;
    async fn close(&mut self) -> Result<(), GrainError>;
    #[call(idempotent)]
    async fn balance(&self) -> Result<i64, GrainError>;
}

#[derive(Default)]
pub(crate) struct Ledger {
    balance: State<Balance>,
}

impl Account for Ledger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.balance = State::load(context).await?;
        Ok(())
    }

    async fn deposit(&mut self, cents: i64) -> Result<(), GrainError> {
        if self.balance.closed {
            return Err(GrainError::new(ErrorCode::FailedPrecondition, "the account is closed"));
        }
        Ok(self.balance.save(|balance| balance.cents += cents).await?)
    }

    async fn pay(&mut self, Payment { to, cents }: Payment, turn: &Turn) -> Result<i64, GrainError> {
        if cents <= 0 || self.balance.cents < cents {
            return Err(GrainError::new(ErrorCode::FailedPrecondition, "there is not enough money"));
        }
        self.balance.save(|balance| balance.cents -= cents).await?;
        let account = |name: &str| AccountClient::new(turn.cluster(), name);
        turn.send(account(&to).deposit(cents)).or(account(turn.name()).deposit(cents));
        Ok(self.balance.cents)
    }

    async fn close(&mut self) -> Result<(), GrainError> {
        Ok(self.balance.save(|balance| balance.closed = true).await?)
    }

    async fn balance(&self) -> Result<i64, GrainError> {
        Ok(self.balance.cents)
    }
}
