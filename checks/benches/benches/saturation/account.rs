//! The grain that receives the load, and the forms of calling it.

use std::fmt;

use gristmill::storage::Sql;
use gristmill::{ClusterContext, Turn};

use crate::tally::Outcome;

pub(crate) const ENTRIES: &str = "CREATE TABLE entries (id TEXT PRIMARY KEY, account BIGINT NOT NULL)";

#[gristmill::value]
#[derive(Default, Clone)]
pub(crate) struct Account {
    cents: i64,
}

#[gristmill::grain(name_type = i64)]
impl Account {
    pub(crate) fn add(&mut self, cents: i64) -> i64 {
        self.cents += cents;
        self.cents
    }

    pub(crate) fn pay(&mut self, turn: &Turn<Self>, to: i64) -> i64 {
        turn.send(AccountClient::new(turn, to).add(1));
        self.add(-1)
    }

    fn book(&mut self, turn: &Turn<Self>) -> i64 {
        turn.execute(Sql::new("INSERT INTO entries VALUES ($1, $2)").bind(turn.id()).bind(*turn.name()));
        self.add(1)
    }
}

/// Every form has an idempotency key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Keyed,
    Atomic,
    First,
    Durable,
    Sql,
    Hot,
}

/// Two different accounts. Only transfers use the second.
#[derive(Clone, Copy)]
pub(crate) struct Pair {
    pub(crate) from: i64,
    pub(crate) to: i64,
}

impl Form {
    pub(crate) const ALL: [Self; 6] = [Self::Keyed, Self::Atomic, Self::First, Self::Durable, Self::Sql, Self::Hot];

    pub(crate) async fn call(self, context: ClusterContext, Pair { from, to }: Pair) -> Outcome {
        let account = |name: i64| AccountClient::new(&context, name);
        let request = match self {
            Self::Keyed => account(from).add(1),
            Self::Atomic => {
                let parts = (account(from).add(-1), account(to).add(1));
                return Outcome::of(context.atomically(parts).once(new_key()).await);
            }
            Self::First => account(rand::random()).add(1),
            Self::Durable => account(from).pay(to),
            Self::Sql => account(from).book(),
            Self::Hot => account(0).add(1),
        };
        Outcome::of(request.once(new_key()).await)
    }
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Keyed => "keyed changes",
            Self::Atomic => "atomic calls",
            Self::First => "first calls",
            Self::Durable => "durable calls",
            Self::Sql => "user SQL",
            Self::Hot => "hot grain",
        })
    }
}

impl Pair {
    pub(crate) fn random(accounts: i64) -> Self {
        let from = rand::random_range(0..accounts);
        Self { from, to: (from + rand::random_range(1..accounts)) % accounts }
    }
}

pub(crate) fn new_key() -> String {
    format!("{:032x}", rand::random::<u128>())
}
