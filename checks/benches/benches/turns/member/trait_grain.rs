//! The account as a trait grain, the lower-level form.

use std::sync::Arc;

use gristmill::{ClusterContext, GrainContext, GrainError, Kind, RequestError, Rows, Sql, State, Turn};
use gristmill_benches::Order;
use prost::Message as _;

use super::{DEADLINE, HISTORY};
use crate::ACCOUNTS;
use crate::http::{Argument, Arrivals, Request};

#[derive(Clone, PartialEq, prost::Message)]
struct Balance {
    #[prost(int64, tag = "1")]
    cents: i64,
}

/// Each method returns the new balance.
#[gristmill::grain]
trait Account {
    async fn add(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError>;
    async fn place(&mut self, order: Order, turn: &Turn) -> Result<i64, GrainError>;
    /// Pays a cent to another account.
    async fn transfer(&mut self, to: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Adds a cent and calls the next account, until no hop is left.
    async fn relay(&mut self, hops: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Adds to the balance, and inserts a row into the table `entries`.
    async fn book(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Adds a cent, and overwrites a row of the collection.
    async fn record(&mut self, row: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Pays to account 0, with one durable call for each cent.
    async fn flood(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError>;
}

struct Ledger {
    balance: State<Balance>,
    history: Rows<u64, Balance>,
    arrivals: Arc<Arrivals>,
}

impl Account for Ledger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.balance = State::load(context).await?;
        self.history = Rows::open(context, HISTORY).await?;
        Ok(())
    }

    async fn add(&mut self, cents: i64, _: &Turn) -> Result<i64, GrainError> {
        self.balance.save(|balance| balance.cents += cents).await?;
        Ok(self.balance.cents)
    }

    async fn place(&mut self, order: Order, turn: &Turn) -> Result<i64, GrainError> {
        self.add(order.cents, turn).await
    }

    async fn transfer(&mut self, to: i64, turn: &Turn) -> Result<i64, GrainError> {
        turn.send(AccountClient::new(turn.cluster(), to.to_string()).add(1));
        self.add(-1, turn).await
    }

    async fn relay(&mut self, hops: i64, turn: &Turn) -> Result<i64, GrainError> {
        let own: i64 = turn.name().parse().unwrap();
        if hops == 0 {
            self.arrivals.report(own);
            return Ok(self.balance.cents);
        }
        turn.send(AccountClient::new(turn.cluster(), ((own + 1) % *ACCOUNTS).to_string()).relay(hops - 1));
        self.add(1, turn).await
    }

    async fn book(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError> {
        let own: i64 = turn.name().parse().unwrap();
        turn.execute(Sql::new("INSERT INTO entries VALUES ($1, $2, $3)").bind(turn.id()).bind(own).bind(cents));
        self.add(cents, turn).await
    }

    async fn record(&mut self, row: i64, turn: &Turn) -> Result<i64, GrainError> {
        self.history.insert(turn, &row.unsigned_abs(), &self.balance);
        self.add(1, turn).await
    }

    async fn flood(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError> {
        for _ in 0..cents {
            turn.send(AccountClient::new(turn.cluster(), "0").add(1));
        }
        self.add(-cents, turn).await
    }
}

pub(super) fn kind(arrivals: Arrivals) -> Kind {
    let arrivals = Arc::new(arrivals);
    Ledger::kind(move || Ledger {
        balance: State::default(),
        history: Rows::default(),
        arrivals: Arc::clone(&arrivals),
    })
}

pub(super) async fn handle(context: &ClusterContext, request: Request) -> Result<i64, RequestError> {
    let Request { account, method, key, argument } = request;
    let account = AccountClient::new(context, account.to_string()).deadline(DEADLINE);
    match (&*method, argument) {
        ("add", Argument::Number(cents)) => account.once(key).add(cents).await,
        ("place", Argument::Order(order)) => account.once(key).place(order).await,
        ("transfer", Argument::Number(to)) => account.once(key).transfer(to).await,
        ("relay", Argument::Number(hops)) => account.once(key).relay(hops).await,
        ("book", Argument::Number(cents)) => account.once(key).book(cents).await,
        ("record", Argument::Number(row)) => account.once(key).record(row).await,
        ("flood", Argument::Number(cents)) => account.once(key).flood(cents).await,
        _ => panic!("unknown method {method}"),
    }
}

pub(super) fn balance(state: &[u8]) -> i64 {
    Balance::decode(state).unwrap().cents
}
