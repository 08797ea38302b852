//! Atomic calls whose commits share the transactions of a real database.

use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use gristmill::{CallError, Collection, Kind, Sql, Turn, View};
use gristmill_support::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::Database;

const TICKETS: &str = "CREATE TABLE tickets (seat BIGINT PRIMARY KEY, guest TEXT NOT NULL, note TEXT)";

#[derive(Default, Clone, Serialize, Deserialize)]
struct Patron {
    tickets: u64,
}

#[gristmill::grain]
impl Patron {
    const BOOKED: Collection<u64, SystemTime> = Collection::new("booked");

    fn book(&mut self, turn: &Turn<Self>, seat: u32) {
        turn.execute(
            Sql::new("INSERT INTO tickets VALUES ($1, $2, $3)").bind(seat).bind(turn.name()).bind(None::<String>),
        );
        Self::BOOKED.insert(turn, &seat.into(), &(SystemTime::UNIX_EPOCH + Duration::from_secs(1)));
        turn.send(PatronClient::new(turn, "total").count());
        self.count();
    }

    fn count(&mut self) {
        self.tickets += 1;
    }

    async fn tickets(&self, view: &View<Self>) -> Result<(u64, usize), CallError> {
        Ok((self.tickets, Self::BOOKED.ascending(view, .., 100).await?.len()))
    }
}

on_each_database!(concurrent_calls_succeed_or_fail_whole);

/// Each pair of couples wants the same second seat.
async fn concurrent_calls_succeed_or_fail_whole(database: &Database) {
    database.run(TICKETS).await;
    let cluster = database.cluster().members(2).kind(Kind::of::<Patron>()).start().await;
    let context = cluster.member(0).context();
    let couple = |number: u32| ["a", "b"].map(|half| PatronClient::new(context, format!("{number}{half}")));
    let book = |number: u32| {
        let [first, second] = couple(number);
        context.atomically((first.book(100 + number), second.book(number / 2))).once("order")
    };

    let results = join_all((0..40).map(book)).await;
    assert_eq!(results.iter().flatten().count(), 20, "{results:?}");
    for (number, result) in (0..).zip(results) {
        let booked = usize::from(result.is_ok());
        let tickets = context.atomically(couple(number).each_ref().map(PatronClient::tickets)).await;
        assert_eq!(tickets, Ok([(booked as u64, booked); 2]), "{result:?}");
        assert_eq!(book(number).await, result);
    }
    assert_eq!(database.number("SELECT count(*) FROM tickets WHERE note IS NULL").await, 40);
    let total = PatronClient::new(context, "total");
    eventually("all durable calls have run", async || total.tickets().await == Ok((40, 0))).await;
}
