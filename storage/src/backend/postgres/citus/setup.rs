//! Creates and recognises the distributed tables, and checks the settings of Citus.

use std::sync::Arc;

use tokio_postgres::types::Type;

use super::barrier::workers;
use crate::backend::postgres::database::Database;
use crate::backend::postgres::index::ANSWERED;
use crate::backend::postgres::schema::{self, read_one};
use crate::backend::postgres::statement::Statement;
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
    SELECT create_distributed_table('gristmill_state', 'part', colocate_with => 'none', shard_count => 16),
        create_distributed_table('gristmill_rows', 'part', colocate_with => 'gristmill_state')
    WHERE NOT EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = 'gristmill_state'::regclass)";

const FIND: &str = "SELECT to_regclass('pg_dist_partition') IS NOT NULL AS has_citus,
    EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('gristmill_state') AND attname = 'part') AS has_parts";

/// Ordinary tables that Citus knows have the method `n` and the model `s`.
const CLUSTER: &str = "SELECT (SELECT groupid = 0 FROM pg_dist_local_group) AS is_coordinator,
    EXISTS (
        SELECT FROM pg_dist_partition WHERE (partmethod <> 'n' OR repmodel = 't' OR colocationid > 0)
            AND logicalrelid IN (to_regclass('gristmill_state'), to_regclass('gristmill_rows'))
    ) AS is_distributed,
    EXISTS (SELECT FROM pg_dist_placement WHERE groupid > 0) AS has_shards,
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

/// The condition routes the statement to the worker of the part.
const UNSAFE_SETTINGS: &str = "SELECT name
    FROM unnest(ARRAY['fsync', 'full_page_writes', 'synchronous_commit']) AS name
    WHERE current_setting(name) = 'off' AND NOT EXISTS (SELECT FROM gristmill_rows WHERE part = $1 LIMIT 0)";

/// A longer interval between recoveries is a warning.
const MAX_RECOVERY_MS: i32 = 10_000;

/// Creates the tables of states and reminders if they are missing, as distributed ones if `distributes` is set. Returns
/// whether the tables are distributed.
///
/// # Errors
/// Fails if the tables cannot be created, or cannot be used on this server.
pub(in crate::backend::postgres) async fn prepare(
    database: &Arc<Database>,
    distributes: bool,
) -> Result<bool, StorageError> {
    let fail = |problem: &str| Err(StorageError::Failed(problem.into()));
    let found = read_one(database, FIND).await?;
    if found.get("has_citus") {
        let cluster = read_one(database, CLUSTER).await?;
        let [is_coordinator, is_distributed]: [bool; 2] =
            ["is_coordinator", "is_distributed"].map(|it| cluster.get(it));
        // A worker has the distributed tables too, but would get a sequence of its own.
        if !is_coordinator && (distributes || is_distributed) {
            return fail("this server is a Citus worker: connect to the coordinator");
        }
        if is_distributed && !read_one(database, FIND).await?.get::<_, bool>("has_parts") {
            return fail(
                "Gristmill's tables were distributed by hand, which does not work: undo that with undistribute_table, \
                 and use PostgresBuilder::citus and copy_storage",
            );
        }
    } else if distributes {
        return fail("the database does not have the extension citus: run CREATE EXTENSION citus on all its servers");
    }
    let index = ANSWERED.definition("gristmill_rows");
    let script = format!("{TABLES}; CREATE INDEX IF NOT EXISTS {index}; {DISTRIBUTE}");
    schema::prepare(database, distributes.then_some(&script)).await?;
    let has_parts: bool = read_one(database, FIND).await?.get("has_parts");
    if distributes && !has_parts {
        return fail(
            "Gristmill's tables exist, but are not distributed: connect to a new schema or database, and move the \
             data there with copy_storage",
        );
    }
    Ok(has_parts)
}

/// Returns a warning if Gristmill's tables are ordinary ones, in a database that has distributed tables.
pub(in crate::backend::postgres) async fn check_ordinary(
    database: &Arc<Database>,
) -> Result<Option<String>, StorageError> {
    let has_shards: bool =
        read_one(database, FIND).await?.get("has_citus") && read_one(database, CLUSTER).await?.get("has_shards");
    let warning = "a turn's statements on distributed tables are not atomic with its commit, since Gristmill's own \
                   tables are not distributed: move them with PostgresBuilder::citus and copy_storage";
    Ok(has_shards.then(|| warning.into()))
}

/// Returns one warning, with a remedy, for each setting that puts the distributed tables at risk.
///
/// # Errors
/// Fails with [`StorageError::Invalid`] if a setting breaks a guarantee.
pub(in crate::backend::postgres) async fn check_distributed(
    database: &Arc<Database>,
    warns_of_durability: bool,
) -> Result<Vec<String>, StorageError> {
    let (cluster, mut warnings) = (read_one(database, CLUSTER).await?, Vec::new());
    if cluster.get("is_replicated") {
        let problem = "the shards of Gristmill's tables have several placements, so reads may be stale: use a \
                       shard_replication_factor of 1, and streaming replication";
        return Err(StorageError::Invalid(problem.into()));
    }
    let remedy = "set citus.recover_2pc_interval to 5s on the coordinator";
    match cluster.get("recovery_ms") {
        Some(..=0) => {
            let problem = format!("Citus never completes the commits that a failure interrupts: {remedy}");
            return Err(StorageError::Invalid(problem));
        }
        Some(time) if time > MAX_RECOVERY_MS => {
            warnings
                .push(format!("after a worker has failed, calls may wait for another {} s: {remedy}", time / 1_000));
        }
        _ => {}
    }
    if let Some(workers) = cluster.get::<_, Option<&str>>("unwatched") {
        warnings.push(format!(
            "queries may return stale rows after a failure of {workers}, which has distributed tables but no shard of \
             gristmill_rows: move one there with citus_move_shard_placement"
        ));
    }
    for (part, worker) in if warns_of_durability { workers(database).await? } else { Vec::new() } {
        // A worker that is down must not hide the other warnings, and shows in the errors of the storage backend.
        let found = database.run(Statement::read(UNSAFE_SETTINGS, vec![(Box::new(part), Type::INT4)])).await;
        warnings.extend(found.unwrap_or_default().0.iter().map(|row| {
            let setting: &str = row.get(0);
            format!("the worker {worker} can lose confirmed commits in a crash, since {setting} is off: turn it on")
        }));
    }
    Ok(warnings)
}
