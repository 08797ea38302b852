//! Draws the numbers of appended rows, once for each batch.
//!
//! They always come from the coordinator: a sequence on each worker would have a range of its own.

use std::sync::Arc;

use tokio::time::Instant;
use tokio_postgres::types::Type;

use crate::backend::postgres::database::{Database, Scope};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::sequence::{Sequence, unless_behind};
use crate::backend::postgres::statement::{Session, Statement, Values};
use crate::caller::Caller;
use crate::error::StorageError;

/// The commit may not flush the coordinator's WAL, and neither does a `nextval` that another session has logged in
/// advance. The message does, so that the numbers are not drawn again after a crash.
const DRAW: &str = concat!(
    "SELECT nextval('gristmill_appended')
    FROM pg_logical_emit_message(TRUE, 'gristmill', ''), generate_series(1, $1)",
    unless_behind!("$2"),
    " ORDER BY 1"
);

/// Returns ascending numbers for the batch that will run in `session`.
pub(super) async fn draw(
    count: usize,
    sequence: &Sequence,
    coordinator: &Arc<Database>,
    session: Session<'_>,
) -> Result<Vec<i64>, Failure> {
    let values: Values = vec![(Box::new(count as i64), Type::INT8), sequence.expected(count)];
    let rows = if session.is_worker {
        // Meanwhile the batch holds a connection, and the deadlines of its requests are not enforced.
        let caller = Caller { deadline: Some(Instant::now() + Statement::timeout(0)), ..Caller::default() };
        caller.scope(coordinator.read_and_lock(Scope::Local, DRAW, values)).await.map_err(as_unavailable)?
    } else {
        Statement::read(DRAW, values).run(session).await?.rows
    };
    let numbers: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
    sequence.record(numbers.last().map_or(0, |last| last.unsigned_abs()));
    Ok(numbers)
}

/// Whatever has become of the numbers, the commits have not been sent.
fn as_unavailable(error: StorageError) -> StorageError {
    if let StorageError::Failed(text) = error { StorageError::Unavailable(text) } else { error }
}
