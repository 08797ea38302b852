//! Holds a snapshot open, as `pg_dump` does, which changes how members find durable calls.

use std::time::Duration;

use deadpool_postgres::tokio_postgres::Client;
use tokio::time::sleep;

use crate::database::Database;
use crate::tally::Tally;

pub(crate) struct Backup {
    session: Client,
    tally: Tally,
}

impl Backup {
    /// Begins after a third of the round. Ends after another third, or is returned if it is to outlast the load.
    pub(crate) async fn run(database: &Database, tally: &Tally, round: Duration, outlasts_load: bool) -> Option<Self> {
        sleep(round / 3).await;
        let backup = Self { session: database.target.session().await, tally: tally.clone() };
        backup.session.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await.unwrap();
        tally.set_backup(true);
        if outlasts_load {
            return Some(backup);
        }
        sleep(round / 3).await;
        backup.end().await;
        None
    }

    pub(crate) async fn end(self) {
        self.tally.set_backup(false);
        self.session.batch_execute("COMMIT").await.unwrap();
    }
}
