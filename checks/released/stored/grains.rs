//! What the grains keep whose state and reminders are in the files beside this one.

use std::collections::BTreeMap;

use gristmill::{GrainContext, GrainError, Reminder, State};

#[derive(Clone, PartialEq, prost::Message)]
pub struct Balance {
    #[prost(int64, tag = "1")]
    pub cents: i64,
}

#[gristmill::grain]
pub trait Account {
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
    async fn close(&mut self) -> Result<(), GrainError>;
}

#[derive(Default)]
pub struct Ledger<const SCHEMA: u32> {
    balance: State<Balance, SCHEMA>,
}

impl<const SCHEMA: u32> Account for Ledger<SCHEMA> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.balance = State::load(context).await?;
        Ok(())
    }

    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
        self.balance.save(|balance| balance.cents += cents).await?;
        Ok(self.balance.cents)
    }

    async fn close(&mut self) -> Result<(), GrainError> {
        Ok(self.balance.clear().await?)
    }
}

/// With some of each type that a message can have.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Order {
    #[prost(string, tag = "1")]
    pub customer: String,
    #[prost(btree_map = "string, uint32", tag = "2")]
    pub pieces: BTreeMap<String, u32>,
    #[prost(bytes = "vec", tag = "3")]
    pub signature: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    pub payments: Vec<Balance>,
    #[prost(double, optional, tag = "5")]
    pub discount: Option<f64>,
}

impl Order {
    /// The one that is stored.
    pub fn stored() -> Self {
        Self {
            customer: "älice".into(),
            pieces: [("cup".to_owned(), 6), ("teapot".to_owned(), 1)].into(),
            signature: (0..=255).cycle().take(5_000).collect(),
            payments: vec![Balance { cents: -1 }, Balance { cents: i64::MAX }],
            discount: Some(0.25),
        }
    }
}

#[gristmill::grain]
pub trait Orders {
    async fn write(&mut self, order: Order) -> Result<(), GrainError>;
    async fn read(&self) -> Result<Order, GrainError>;
}

/// Its message has changed twice.
#[derive(Default)]
pub struct Book {
    order: State<Order, 3>,
}

impl Orders for Book {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.order = State::load(context).await?;
        Ok(())
    }

    async fn write(&mut self, order: Order) -> Result<(), GrainError> {
        Ok(self.order.save(|stored| *stored = order).await?)
    }

    async fn read(&self) -> Result<Order, GrainError> {
        Ok(self.order.clone())
    }
}

/// Has reminders only.
#[gristmill::grain]
pub trait Clock {
    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError>;
    async fn repeat(&mut self, reminder: Reminder) -> Result<(), GrainError>;
}

/// Names that a database or a file could take for something else.
pub const NAMES: [&str; 4] = ["alice", "it's \"a\\b\"; --\n", "a/b", "中\u{1}ä"];

/// The first second of 2020 in milliseconds since 1970, when the stored reminders were due.
pub const DUE: u64 = 1_577_836_800_000;

pub const DAY: u64 = 24 * 60 * 60 * 1_000;
