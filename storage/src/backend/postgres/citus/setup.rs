//! Creates and recognises the distributed tables, and checks the settings of Citus.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::barrier::workers;
use super::layout::on_worker_of;
use crate::backend::postgres::database::{Database, Scope};
use crate::backend::postgres::index::ANSWERED;
use crate::backend::postgres::schema::{self, read_one};
use crate::error::StorageError;

/// The column `schema` has another name, so that a version without support for Citus fails at its first load.
const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS gristmill_state (
        kind TEXT NOT NULL,
        identity TEXT NOT NULL,
        version BIGINT NOT NULL,
        schema_version INT NOT NULL,
        data BYTEA NOT NULL,
        part INT NOT NULL,
        PRIMARY KEY (kind, identity, part)
    );
    CREATE TABLE IF NOT EXISTS gristmill_rows (
        key BYTEA NOT NULL, value BYTEA NOT NULL, part INT NOT NULL, PRIMARY KEY (key, part)
    ) WITH (autovacuum_vacuum_scale_factor = 0.02);
    CREATE SEQUENCE IF NOT EXISTS gristmill_appended";

const DISTRIBUTE: &str = "
    SET LOCAL citus.shard_replication_factor = 1;
    SELECT create_distributed_table('gristmill_state', 'part', colocate_with => 'none', shard_count => 16)
    WHERE NOT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = 'gristmill_state'::regclass);
    SELECT create_distributed_table('gristmill_rows', 'part', colocate_with => 'gristmill_state')
    WHERE NOT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = 'gristmill_rows'::regclass)";

const HAS_PARTS: &str =
    "SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('gristmill_state') AND attname = 'part')";

/// Ordinary tables that Citus knows have the method `n` and the model `s`.
const CLUSTER: &str = "SELECT (SELECT groupid = 0 FROM pg_dist_local_group) AS is_coordinator,
    (
        SELECT count(*) FROM pg_dist_partition WHERE (partmethod <> 'n' OR repmodel = 't' OR colocationid > 0)
            AND logicalrelid IN (to_regclass('gristmill_state'), to_regclass('gristmill_rows'))
    ) AS distributed,
    EXISTS (SELECT FROM pg_dist_node WHERE groupid > 0) AS has_workers,
    EXISTS (
        SELECT FROM pg_dist_placement JOIN pg_dist_shard USING (shardid)
        WHERE logicalrelid IN (to_regclass('gristmill_state'), to_regclass('gristmill_rows'))
        GROUP BY shardid HAVING count(*) > 1
    ) AS is_replicated,
    (
        SELECT string_agg(nodename || ':' || nodeport, ', ') FROM pg_dist_node
        WHERE noderole = 'primary' AND groupid IN (
            SELECT groupid FROM pg_dist_placement JOIN pg_dist_shard USING (shardid)
            JOIN pg_dist_partition USING (logicalrelid) WHERE groupid > 0 AND repmodel <> 't'
            GROUP BY groupid HAVING NOT bool_or(logicalrelid = to_regclass('gristmill_rows'))
        )
    ) AS unwatched,
    (SELECT setting::int FROM pg_settings WHERE name = 'citus.recover_2pc_interval') AS recovery_ms";

/// The age is twice [`MAX_RECOVERY_MS`].
const WORKER: &str = concat!(
    "SELECT ARRAY(
        SELECT name FROM unnest(ARRAY['fsync', 'full_page_writes', 'synchronous_commit']) AS name
        WHERE current_setting(name) = 'off'
    ) AS unsafe_settings, (
        SELECT gid FROM pg_prepared_xact() WHERE starts_with(gid, 'citus_') AND prepared < now() - interval '20 s'
        ORDER BY prepared LIMIT 1
    ) AS overdue WHERE ",
    on_worker_of!("$1")
);

/// A worker that is down must not delay the other checks for longer.
const WORKER_TIMEOUT: Duration = Duration::from_secs(1);

/// Locks and atomicity depend on how Citus plans some statements, which another version might change.
const TESTED_VERSION: &str = "Citus 13.";

/// A longer interval between recoveries is a warning.
const MAX_RECOVERY_MS: i32 = 10_000;

pub(in crate::backend::postgres) async fn is_installed(database: &Arc<Database>) -> Result<bool, StorageError> {
    Ok(read_one(database, "SELECT to_regclass('pg_dist_partition') IS NOT NULL").await?.get(0))
}

/// Returns whether the tables are distributed. If `distributes` is set, creates them so.
///
/// # Errors
/// Fails if the tables cannot be created, or cannot be used on this server.
pub(in crate::backend::postgres) async fn prepare(
    database: &Arc<Database>,
    is_installed: bool,
    distributes: bool,
) -> Result<bool, StorageError> {
    let fail = |problem: &str| Err(StorageError::Failed(problem.into()));
    let has_parts = async || Ok::<bool, StorageError>(read_one(database, HAS_PARTS).await?.get(0));
    if !is_installed {
        if distributes || has_parts().await? {
            return fail("distributed tables need the extension citus: run CREATE EXTENSION citus on all servers");
        }
        return Ok(false);
    }

    let cluster = read_one(database, CLUSTER).await?;
    let is_distributed = cluster.get::<_, i64>("distributed") > 0;
    // A worker would get a sequence of its own, or tables that keep the coordinator from creating them.
    if !cluster.get::<_, bool>("is_coordinator")
        && (is_distributed || distributes || schema::in_use(database).await?.is_none())
    {
        return fail("this server is a Citus worker: connect to the coordinator");
    }

    if distributes {
        let index = ANSWERED.definition("gristmill_rows");
        schema::create_missing(database, &format!("{TABLES}; CREATE INDEX IF NOT EXISTS {index}; {DISTRIBUTE}"))
            .await?;
    }

    match (has_parts().await?, read_one(database, CLUSTER).await?.get::<_, i64>("distributed")) {
        (true, 2) => check(database).await.map(|_| true),
        (true, _) => {
            fail(&format!("Gristmill's tables were made for Citus, but are not distributed. Run: {DISTRIBUTE}"))
        }
        (false, 0) if !distributes => Ok(false),
        (false, 0) => fail(
            "Gristmill's tables exist, but are not distributed: connect to a new schema or database, and move the \
             data there with copy_storage",
        ),
        (false, _) => fail(
            "Gristmill's tables were distributed by hand, which does not work: undo that with undistribute_table, and \
             use PostgresBuilder::citus and copy_storage",
        ),
    }
}

/// Returns one warning, with a remedy, for each setting that puts the distributed tables at risk.
///
/// # Errors
/// Fails with [`StorageError::Invalid`] if a setting breaks a guarantee.
pub(in crate::backend::postgres) async fn check(database: &Arc<Database>) -> Result<Vec<String>, StorageError> {
    let cluster = read_one(database, CLUSTER).await?;
    let mut warnings = Vec::new();
    if cluster.get("is_replicated") {
        let problem = "the shards of Gristmill's tables have several placements, so reads may be stale: use a \
                       shard_replication_factor of 1, and streaming replication";
        return Err(StorageError::Invalid(problem.into()));
    }
    warnings.extend(check_recovery(cluster.get("recovery_ms"), "the coordinator").map_err(StorageError::Invalid)?);
    if let Some(workers) = cluster.get::<_, Option<&str>>("unwatched") {
        warnings.push(format!(
            "queries may return stale rows after a failure of {workers}, which has distributed tables but no shard of \
             gristmill_rows: move one there with citus_move_shard_placement"
        ));
    }
    Ok(warnings)
}

/// Checks the interval at which a server completes the commits that it has coordinated, and warns if it is long.
///
/// # Errors
/// Fails if the server never does.
pub(super) fn check_recovery(milliseconds: Option<i32>, server: &str) -> Result<Option<String>, String> {
    let remedy = format!("set citus.recover_2pc_interval to 5s on {server}");
    match milliseconds {
        Some(..=0) => Err(format!("Citus never completes the commits that a failure interrupts: {remedy}")),
        Some(time) if time > MAX_RECOVERY_MS => {
            Ok(Some(format!("after a worker has failed, calls may wait for another {} s: {remedy}", time / 1_000)))
        }
        _ => Ok(None),
    }
}

pub(in crate::backend::postgres) async fn check_version(
    database: &Arc<Database>,
) -> Result<Option<String>, StorageError> {
    let version: String = read_one(database, "SELECT split_part(citus_version(), ' on ', 1)").await?.get(0);
    Ok((!version.starts_with(TESTED_VERSION)).then(|| {
        format!(
            "Gristmill has not been tested on {version}: qualify it with .ci/qualify --crash-workers in Gristmill's \
             repository, and then call without_engine_warning()"
        )
    }))
}

/// For ordinary tables of Gristmill. Returns a warning if the database has workers.
pub(in crate::backend::postgres) async fn check_ordinary(
    database: &Arc<Database>,
) -> Result<Option<String>, StorageError> {
    let warning = "Gristmill's tables are not distributed, so its data is on the Citus coordinator alone, and a turn's \
                   statements on distributed tables are not atomic with its commit: move the data with \
                   PostgresBuilder::citus and copy_storage or, if this is intended, call without_engine_warning()";
    let has_workers = is_installed(database).await? && read_one(database, CLUSTER).await?.get("has_workers");
    Ok(has_workers.then(|| warning.into()))
}

/// Returns a warning for each setting under which a worker can lose commits, for each worker that is down, and for
/// each that has a commit which Citus does not recover.
pub(in crate::backend::postgres) async fn check_workers(database: &Arc<Database>) -> Result<Vec<String>, StorageError> {
    let check = async |(part, worker): (i32, String)| {
        let rows = database.read(Scope::Shards, WORKER, vec![(Box::new(part), Type::INT4)]);
        match timeout(WORKER_TIMEOUT, rows).await {
            Ok(Ok(rows)) => rows.iter().flat_map(|row| worker_warnings(&worker, row)).collect(),
            Ok(Err(_)) | Err(_) => vec![format!(
                "the worker {worker} does not respond: check that it is running, and has connections left"
            )],
        }
    };
    Ok(join_all(workers(database).await?.into_iter().map(check)).await.concat())
}

fn worker_warnings(worker: &str, row: &Row) -> Vec<String> {
    let mut warnings = Vec::new();
    for setting in row.get::<_, Vec<&str>>("unsafe_settings") {
        warnings.push(format!(
            "the worker {worker} can lose confirmed commits in a crash, since {setting} is off: turn it on"
        ));
    }
    if let Some(id) = row.get::<_, Option<&str>>("overdue") {
        let group = id.split('_').nth(1).unwrap_or_default();
        warnings.push(format!(
            "the prepared transaction {id} blocks reads on the worker {worker}. Only the node with the groupid {group} \
             can complete it: check that it is running, and that the owner of the extension can log in from there"
        ));
    }
    warnings
}
