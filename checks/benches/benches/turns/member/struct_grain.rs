//! The account as a struct grain, the form that the guide recommends.

use gristmill::storage::Sql;
use gristmill::{CallError, ClusterContext, Collection, Kind, Turn};
use gristmill_benches::Order;

use super::{DEADLINE, HISTORY};
use crate::ACCOUNTS;
use crate::http::{Argument, Arrivals, Request};

#[gristmill::value]
#[derive(Default, Clone)]
pub(crate) struct Account {
    cents: i64,
}

/// Each method returns the new balance.
#[gristmill::grain(name_type = i64)]
impl Account {
    const HISTORY: Collection<u64, i64> = Collection::new(HISTORY);

    fn add(&mut self, cents: i64) -> i64 {
        self.cents += cents;
        self.cents
    }

    fn place(&mut self, order: Order) -> i64 {
        self.add(order.cents)
    }

    /// Pays a cent to another account.
    fn transfer(&mut self, turn: &Turn<Self>, to: i64) -> i64 {
        turn.send(AccountClient::new(turn, to).add(1));
        self.add(-1)
    }

    /// Adds a cent and calls the next account, until no hop is left.
    fn relay(&mut self, turn: &Turn<Self>, arrivals: &Arrivals, hops: i64) -> i64 {
        if hops == 0 {
            arrivals.report(*turn.name());
            return self.cents;
        }
        turn.send(AccountClient::new(turn, (turn.name() + 1) % *ACCOUNTS).relay(hops - 1));
        self.add(1)
    }

    /// Adds to the balance, and inserts a row into the table `entries`.
    fn book(&mut self, turn: &Turn<Self>, cents: i64) -> i64 {
        let insert = Sql::new("INSERT INTO entries VALUES ($1, $2, $3)");
        turn.execute(insert.bind(turn.id()).bind(*turn.name()).bind(cents));
        self.add(cents)
    }

    /// Adds a cent, and overwrites a row of the collection.
    fn record(&mut self, turn: &Turn<Self>, row: i64) -> i64 {
        Self::HISTORY.insert(turn, &row.unsigned_abs(), &self.cents);
        self.add(1)
    }

    /// Pays to account 0, with one durable call for each cent.
    fn flood(&mut self, turn: &Turn<Self>, cents: i64) -> i64 {
        for _ in 0..cents {
            turn.send(AccountClient::new(turn, 0).add(1));
        }
        self.add(-cents)
    }
}

pub(super) fn kind(arrivals: Arrivals) -> Kind {
    Kind::with::<Account>(arrivals)
}

pub(super) async fn handle(context: &ClusterContext, request: Request) -> Result<i64, CallError> {
    let Request { account, method, key, argument } = request;
    let account = AccountClient::new(context, account);
    let call = match (&*method, argument) {
        ("add", Argument::Number(cents)) => account.add(cents),
        ("place", Argument::Order(order)) => account.place(order),
        ("transfer", Argument::Number(to)) => account.transfer(to),
        ("swap", Argument::Number(to)) => {
            let parts = (account.add(-1), AccountClient::new(context, to).add(1));
            return Ok(context.atomically(parts).once(key).deadline(DEADLINE).await?.0);
        }
        ("relay", Argument::Number(hops)) => account.relay(hops),
        ("book", Argument::Number(cents)) => account.book(cents),
        ("record", Argument::Number(row)) => account.record(row),
        ("flood", Argument::Number(cents)) => account.flood(cents),
        _ => panic!("unknown method {method}"),
    };
    call.once(key).deadline(DEADLINE).await
}

pub(super) fn balance(state: &[u8]) -> i64 {
    serde_json::from_slice::<Account>(state).unwrap().cents
}
