//! The application's own SQL: turns compete for the seats in a table with a primary key. Only SQLite runs it.

mod rules;

use gristmill::storage::Sql;

use crate::caller::Caller;
use crate::change::{Effect, ExecutionId};
use crate::feature::{Feature, operation};
use crate::setup::Database;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(take_a_seat).weight(2), operation!(take_a_seat_by_a_durable_call).weight(2)],
    final_operations: &[operation!(read_seats)],
    rules: rules::RULES,
    expected_counts: &["sql: row", "sql: violated constraint"],
};

const SEATS: usize = 4;

/// The executions in the table at the end, in ascending order.
struct Seats(Vec<ExecutionId>);

/// A violated constraint must undo the durable call too.
async fn take_a_seat(mut caller: Caller) {
    let grain = caller.any_grain();
    let target = caller.any_grain();
    let mut change = caller.unreliable_change().with(Effect::Send(caller.durable_call(target)));
    change.effects.extend(any_seat(&mut caller));
    caller.submit(grain, &change).await;
}

async fn take_a_seat_by_a_durable_call(mut caller: Caller) {
    let sender = caller.any_grain();
    let target = caller.any_grain();
    let mut durable = caller.durable_call(target);
    durable.call.change.effects.extend(any_seat(&mut caller));
    let change = caller.change().with(Effect::Send(durable));
    caller.submit(sender, &change).await;
}

async fn read_seats(caller: Caller) {
    if caller.setup.database == Database::Sqlite {
        let rows = caller.recorder.world.query(Sql::new("SELECT execution FROM seats ORDER BY execution")).await;
        let executions = rows.iter().map(|row| ExecutionId(row.get::<i64>("execution").unwrap() as u32));
        caller.recorder.record(Seats(executions.collect()));
    }
}

pub(crate) fn any_seat(caller: &mut Caller) -> Option<Effect> {
    (caller.setup.database == Database::Sqlite).then(|| Effect::TakeSeat(caller.random.range(0..SEATS) as u32))
}
