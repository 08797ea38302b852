//! Removes what keeps commits from succeeding: the locks of [silent](super::silence) sessions, and a
//! [sequence](super::sequence) that is behind.
//!
//! A task checks for both when a transaction has failed, and when a member checks its configuration.

use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::logging;
use tokio::task::AbortHandle;
use tokio::time::sleep;
use tokio_postgres::SimpleQueryMessage;

use super::database::Database;
use super::failure::{Failure, with_timeout};
use super::sequence::Sequence;
use super::silence::TERMINATE;
use super::statement::{Access, Session, Statement, Work};

/// The shortest time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The task, which stops when this is dropped.
pub(super) struct Recovery(AbortHandle);

struct TerminateSilent;

impl Recovery {
    pub(super) fn start(database: Arc<Database>, sequence: Arc<Sequence>) -> Self {
        let task = tokio::spawn(async move {
            loop {
                database.check_requested.notified().await;
                terminate_silent_sessions(&database).await;
                if let Err(error) = sequence.repair(&database).await {
                    logging::debug!(%error, "failed to check the sequence gristmill_appended");
                }
                sleep(CHECK_INTERVAL).await;
            }
        });
        Self(task.abort_handle())
    }
}

impl Drop for Recovery {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) async fn terminate_silent_sessions(database: &Arc<Database>) {
    // Members already report an outage, and that they may not read `pg_stat_activity`.
    if let Err(error) = database.run(TerminateSilent).await {
        logging::debug!(%error, "failed to check for silent sessions");
    }
}

impl Work for TerminateSilent {
    type Response = ();

    fn access(&self) -> Access {
        Access::Read
    }

    async fn run(&self, session: Session<'_>) -> Result<(), Failure> {
        // See `declare_timeout` for the semicolon.
        let text = format!("{}; {TERMINATE}", session.comment);
        for message in with_timeout(Statement::timeout(0), session.client.simple_query(&text)).await?? {
            if let SimpleQueryMessage::Row(row) = message {
                let client = row.get(0).unwrap_or_default();
                logging::warn!(client, "terminated a PostgreSQL session whose member went silent in a transaction");
            }
        }
        Ok(())
    }
}
