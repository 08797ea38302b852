//! Accounts that pay each other.

use std::time::Duration;

use gristmill::{ErrorCode, GrainContext, GrainError, State, Turn};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Balance {
    #[prost(int64, tag = "1")]
    pub(crate) cents: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Payment {
    #[prost(string, tag = "1")]
    pub(crate) to: String,
    #[prost(int64, tag = "2")]
    pub(crate) cents: i64,
}

impl Payment {
    pub(crate) fn new(to: &str, cents: i64) -> Self {
        Self { to: to.into(), cents }
    }
}

#[gristmill::grain]
pub(crate) trait Account {
    /// Rejected if the balance would exceed 10,000 euros.
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
    async fn pay(&mut self, payment: Payment, turn: &Turn) -> Result<i64, GrainError>;
    /// Sends a deposit without a fallback, and without debiting this account.
    async fn give(&mut self, payment: Payment, turn: &Turn) -> Result<(), GrainError>;
    /// Pays in 10 s. Repeating the same payment reschedules it.
    async fn pay_later(&mut self, payment: Payment, turn: &Turn) -> Result<(), GrainError>;
    async fn cancel(&mut self, payment: Payment, turn: &Turn) -> Result<(), GrainError>;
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

    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
        self.balance.save(|balance| balance.cents += cents).await?;
        if self.balance.cents > 1_000_000 {
            return Err(GrainError::new(ErrorCode::FailedPrecondition, "the account is full"));
        }
        Ok(self.balance.cents)
    }

    async fn pay(&mut self, Payment { to, cents }: Payment, turn: &Turn) -> Result<i64, GrainError> {
        self.balance.save(|balance| balance.cents -= cents).await?;
        if self.balance.cents < 0 {
            return Err(GrainError::new(ErrorCode::FailedPrecondition, "there is not enough money"));
        }
        let account = |name: &str| AccountClient::new(turn.cluster(), name);
        turn.send(account(&to).deposit(cents)).or(account(turn.name()).deposit(cents));
        Ok(self.balance.cents)
    }

    async fn give(&mut self, Payment { to, cents }: Payment, turn: &Turn) -> Result<(), GrainError> {
        turn.send(AccountClient::new(turn.cluster(), to).deposit(cents));
        Ok(())
    }

    async fn pay_later(&mut self, payment: Payment, turn: &Turn) -> Result<(), GrainError> {
        let me = AccountClient::new(turn.cluster(), turn.name());
        turn.after(Duration::from_secs(10)).send(me.pay(payment));
        Ok(())
    }

    async fn cancel(&mut self, payment: Payment, turn: &Turn) -> Result<(), GrainError> {
        turn.cancel(AccountClient::new(turn.cluster(), turn.name()).pay(payment));
        Ok(())
    }

    async fn balance(&self) -> Result<i64, GrainError> {
        Ok(self.balance.cents)
    }
}
