//! Accounts, and transfers between them.
//!
//! A transfer can be interrupted anywhere, and is then executed again. That is safe, because an account books each
//! transfer once.

use std::collections::BTreeMap;

use gristmill::{ErrorCode, GrainContext, GrainError, State};

/// What an account has booked, by the transfer. A real bank would not keep all of it in one message.
#[derive(Clone, PartialEq, prost::Message)]
struct Book {
    #[prost(btree_map = "string, int64", tag = "1")]
    entries: BTreeMap<String, i64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Entry {
    #[prost(string, tag = "1")]
    pub(crate) transfer: String,
    #[prost(int64, tag = "2")]
    pub(crate) cents: i64,
}

#[gristmill::grain]
pub(crate) trait Account {
    /// Books an entry, unless it was booked before. Returns whether there is enough money.
    #[call(idempotent)]
    async fn book(&mut self, entry: Entry) -> Result<bool, GrainError>;
    #[call(idempotent)]
    async fn balance(&self) -> Result<i64, GrainError>;
}

#[derive(Default)]
pub(crate) struct Ledger {
    book: State<Book>,
}

impl Account for Ledger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.book = State::load(context).await?;
        Ok(())
    }

    async fn book(&mut self, Entry { transfer, cents }: Entry) -> Result<bool, GrainError> {
        if let Some(booked) = self.book.entries.get(&transfer) {
            return Ok(*booked != 0);
        }
        // A refusal is booked, too, so that it stays one.
        let cents = if self.balance().await? + cents < 0 { 0 } else { cents };
        self.book.save(|book| _ = book.entries.insert(transfer, cents)).await?;
        Ok(cents != 0)
    }

    async fn balance(&self) -> Result<i64, GrainError> {
        Ok(self.book.entries.values().sum())
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Order {
    #[prost(string, tag = "1")]
    pub(crate) from: String,
    #[prost(string, tag = "2")]
    pub(crate) to: String,
    #[prost(int64, tag = "3")]
    pub(crate) cents: i64,
}

/// Its name is the key that makes it safe to execute it again.
#[gristmill::grain]
pub(crate) trait Transfer {
    /// Moves the money once, however often it is called. Returns whether there was enough.
    #[call(idempotent)]
    async fn execute(&mut self, order: Order, context: &GrainContext) -> Result<bool, GrainError>;
}

#[derive(Clone, PartialEq, prost::Message)]
struct Outcome {
    #[prost(bool, optional, tag = "1")]
    paid: Option<bool>,
}

#[derive(Default)]
pub(crate) struct Clerk {
    outcome: State<Outcome>,
}

impl Transfer for Clerk {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.outcome = State::load(context).await?;
        Ok(())
    }

    async fn execute(&mut self, Order { from, to, cents }: Order, context: &GrainContext) -> Result<bool, GrainError> {
        if let Some(paid) = self.outcome.paid {
            return Ok(paid);
        }
        if from == to || cents <= 0 {
            return Err(GrainError::new(ErrorCode::InvalidArgument, "a transfer moves money to another account"));
        }
        let transfer = &context.identity().identity;
        let entry = |cents| Entry { transfer: transfer.clone(), cents };
        let paid = AccountClient::new(context.cluster(), from).book(entry(-cents)).await?;
        if paid {
            AccountClient::new(context.cluster(), to).book(entry(cents)).await?;
        }
        self.outcome.save(|outcome| outcome.paid = Some(paid)).await?;
        Ok(paid)
    }
}
