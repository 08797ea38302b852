//! The checks that a worker must pass before this member sends it statements.
//!
//! The member warns about a worker, and uses the coordinator instead, if:
//!
//! - it cannot connect to the worker, or the worker cannot connect to another one that is running;
//! - it and the coordinator reach different servers or databases at the worker's address;
//! - the worker's metadata is not in sync, or its `search_path` finds other tables;
//! - `citus.recover_2pc_interval` is -1 there. An interval above 10 s is only a warning.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tokio_postgres::types::Type;

use super::Worker;
use crate::backend::postgres::citus::layout::on_worker_of;
use crate::backend::postgres::citus::setup::check_recovery;
use crate::backend::postgres::database::{Database, Scope};
use crate::backend::postgres::failure::{Failure, Fault};
use crate::backend::postgres::schema;
use crate::backend::postgres::statement::{Access, Session, Statement, Work};
use crate::caller::Caller;
use crate::error::StorageError;

pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Shorter, so that a check can report why it got no connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Differs even between a server and a copy of it.
macro_rules! identity {
    () => {
        "SELECT extract(epoch FROM pg_postmaster_start_time()) || ' ' || current_database() AS identity"
    };
}

const OWN_IDENTITY: &str = concat!(
    identity!(),
    ", (SELECT setting::int FROM pg_settings WHERE name = 'citus.recover_2pc_interval') AS recovery_ms"
);

const IDENTITY_OF_PART: &str = concat!(identity!(), " WHERE ", on_worker_of!("$1"));

/// Why a worker has failed a check. The text continues a sentence after "because".
pub(super) enum Unfit {
    /// Statements on it would fail, or the check has taken too long.
    Unavailable(String),
    /// Statements on it could succeed, and break a guarantee.
    Unsafe(String),
}

/// Asks for the identity of the worker of each of these parts. It bypasses the bulkhead, so that the statements for a
/// worker that hangs do not delay the checks of the others.
struct Identities(Vec<i32>);

/// Checks that the address of the worker leads this member to the same server and tables as the coordinator. Returns a
/// warning about its settings.
pub(super) async fn check_identity(
    worker: &Worker,
    coordinator: &Arc<Database>,
    schema: &str,
) -> Result<Option<String>, Unfit> {
    if !worker.node.has_metadata {
        return Err(Unfit::Unsafe("its metadata is not in sync: run start_metadata_sync_to_all_nodes()".into()));
    }
    let database = &worker.pool.database;
    let read = async {
        let own = database.read(Scope::Local, OWN_IDENTITY, Vec::new()).await?.pop();
        Ok((own, schema::in_use(database).await?))
    };
    let (own, own_schema) = with_check_timeout(read).await.map_err(|error| {
        Unfit::Unavailable(format!("this member cannot use it: check its state, firewall and pg_hba.conf ({error})"))
    })?;
    let expected = with_check_timeout(coordinator.run(Identities::of(&[worker]))).await;
    let expected =
        expected.map_err(|error| Unfit::Unavailable(format!("the coordinator cannot reach it ({error})")))?;

    let Some(own) = own.filter(|own| expected == [own.get::<_, &str>("identity")]) else {
        let problem = "that address leads this member to another server or database: register the worker under a name \
                       that all hosts resolve alike";
        return Err(Unfit::Unsafe(problem.into()));
    };
    if own_schema.as_deref() != Some(schema) {
        return Err(Unfit::Unsafe(format!("its search_path does not find the tables in the schema {schema}: set it")));
    }
    check_recovery(own.get("recovery_ms"), &format!("the worker {}", worker.node.address)).map_err(Unfit::Unsafe)
}

/// Checks that the worker can forward statements to each of the `others`.
pub(super) async fn check_reach(worker: &Worker, others: &[&Worker]) -> Result<(), Unfit> {
    with_check_timeout(worker.pool.database.run(Identities::of(others))).await.map(drop).map_err(|error| {
        Unfit::Unavailable(format!(
            "it cannot query all shards: let it log in to the others, for example with pg_dist_authinfo ({error})"
        ))
    })
}

impl Identities {
    fn of(workers: &[&Worker]) -> Self {
        Self(workers.iter().filter_map(|worker| worker.node.parts.first().copied()).collect())
    }
}

impl Work for Identities {
    type Response = Vec<String>;

    fn access(&self) -> Access {
        Access::Read
    }

    async fn run(&self, session: Session<'_>) -> Result<Vec<String>, Failure> {
        let mut identities = Vec::new();
        for part in &self.0 {
            let statement = Statement::read(IDENTITY_OF_PART, vec![(Box::new(*part), Type::INT4)]);
            let output = statement.run(session).await.map_err(|failure| match failure.fault {
                // The next check is the retry.
                Fault::Retryable(text) => {
                    Failure { fault: Fault::Rejected(StorageError::Unavailable(text)), ..failure }
                }
                _ => failure,
            })?;
            identities.extend(output.rows.iter().map(|row| row.get::<_, String>("identity")));
        }
        Ok(identities)
    }
}

/// Limits the time of a check, and returns the text of its error.
async fn with_check_timeout<T>(check: impl Future<Output = Result<T, StorageError>>) -> Result<T, String> {
    let caller = Caller { deadline: Some(Instant::now() + CONNECTION_TIMEOUT), ..Caller::default() };
    match timeout(CHECK_TIMEOUT, caller.scope(check)).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(StorageError::Unavailable(text) | StorageError::Failed(text))) => Err(text),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {CHECK_TIMEOUT:?}")),
    }
}
