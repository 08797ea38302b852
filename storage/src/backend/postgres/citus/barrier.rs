//! Waits until the transactions that are prepared on any worker have ended.
//!
//! Before a commit is visible on one worker, it is prepared on all its other workers. So a read that begins after the
//! barrier sees all of each commit that anyone has seen before it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_postgres::types::Type;

use super::layout::{VALUES, on_worker_of};
use crate::backend::postgres::batch::Batching;
use crate::backend::postgres::compartment::{Compartment, Workers};
use crate::backend::postgres::database::{Database, Scope};
use crate::backend::postgres::failure::{Failure, Fault};
use crate::backend::postgres::statement::{Access, Session, Statement};
use crate::error::StorageError;

/// After this time the connection is released, and the barrier begins again.
const TIMEOUT: Duration = Duration::from_millis(200);

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Returns one part for each worker, with the worker's address. Shards may move, so this is not cached.
const WORKERS: &str = "SELECT min(part), nodename || ':' || nodeport FROM unnest($1) AS part
    JOIN pg_dist_placement ON shardid = get_shard_id_for_distribution_column('gristmill_rows', part)
    JOIN pg_dist_node USING (groupid) WHERE noderole = 'primary' GROUP BY 2";

/// The same for the workers that have shards of other tables than Gristmill's.
const WORKERS_OF_USER_TABLES: &str = "SELECT min(part), nodename || ':' || nodeport FROM unnest($1) AS part
    JOIN pg_dist_placement ON shardid = get_shard_id_for_distribution_column('gristmill_rows', part)
    JOIN pg_dist_node USING (groupid) WHERE noderole = 'primary' AND groupid IN (
        SELECT groupid FROM pg_dist_placement JOIN pg_dist_shard USING (shardid)
        JOIN pg_class ON pg_class.oid = logicalrelid WHERE relname NOT IN ('gristmill_state', 'gristmill_rows')
    ) GROUP BY 2";

const PREPARED: &str = concat!(
    "SELECT ARRAY(SELECT gid FROM pg_prepared_xact() WHERE starts_with(gid, 'citus_')) WHERE ",
    on_worker_of!("$1")
);

/// Concurrent requests share one barrier, which begins after all of them.
pub(super) struct Barrier;

impl Batching for Barrier {
    type Request = ();
    type Response = ();

    const ACCESS: Access = Access::Read;

    fn weight(&self, (): &()) -> usize {
        1
    }

    fn compartment(&self, (): &()) -> Compartment {
        Compartment::on(Workers::ALL)
    }

    async fn run(&self, requests: &[()], session: Session<'_>) -> Result<Vec<()>, Failure> {
        pass(list_workers(WORKERS), session).await?;
        Ok(requests.to_vec())
    }
}

/// Passes the barrier on the workers whose hidden commits the application's statements could miss.
pub(super) async fn await_user_tables(session: Session<'_>) -> Result<(), Failure> {
    pass(list_workers(WORKERS_OF_USER_TABLES), session).await
}

async fn pass(workers: Statement, session: Session<'_>) -> Result<(), Failure> {
    for row in workers.run(session).await?.rows {
        let part: i32 = row.get(0);
        let worker: &str = row.get(1);
        let statement = Statement::read(PREPARED, vec![(Box::new(part), Type::INT4)]);
        let prepared = async || -> Result<Vec<String>, Failure> {
            Ok(statement.run(session).await?.rows.first().map(|row| row.get(0)).unwrap_or_default())
        };
        let mut awaited = prepared().await?;
        let deadline = Instant::now() + TIMEOUT;
        while let Some(id) = awaited.first() {
            if Instant::now() > deadline {
                let text =
                    format!("the worker {worker} has the prepared transaction {id}, which Citus has not recovered");
                return Err(Failure { fault: Fault::Retryable(text), closes_connection: false });
            }
            sleep(POLL_INTERVAL).await;
            let remaining = prepared().await?;
            awaited.retain(|id| remaining.contains(id));
        }
    }
    Ok(())
}

/// Returns the value of a part on each worker that has any, with the worker's address.
pub(super) async fn workers(database: &Arc<Database>) -> Result<Vec<(i32, String)>, StorageError> {
    Ok(database
        .execute(Scope::Local, list_workers(WORKERS))
        .await?
        .rows
        .iter()
        .map(|row| (row.get(0), row.get(1)))
        .collect())
}

fn list_workers(text: &'static str) -> Statement {
    Statement::read(text, vec![(Box::new(VALUES.to_vec()), Type::INT4_ARRAY)])
}
