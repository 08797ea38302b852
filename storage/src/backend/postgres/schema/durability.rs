//! Detects server settings under which an acknowledged commit can be lost.

use std::sync::Arc;

use super::read_one;
use crate::backend::postgres::database::Database;
use crate::error::StorageError;

const SETTINGS: &str = "SELECT
    current_setting('fsync')::boolean AS fsync,
    current_setting('full_page_writes')::boolean AS full_page_writes,
    current_setting('synchronous_commit') AS synchronous_commit,
    current_setting('synchronous_standby_names') <> '' AS names_standbys,
    current_setting('track_activities')::boolean AND has_table_privilege('pg_stat_activity', 'SELECT') AS sees_sessions,
    has_table_privilege('pg_stat_activity', 'SELECT') AND has_table_privilege('pg_stat_replication', 'SELECT')
        AND has_table_privilege('pg_replication_slots', 'SELECT') AS sees_standbys,
    (
        SELECT string_agg(relname, ', ' ORDER BY relname) FROM pg_class WHERE relpersistence = 'u' AND oid IN (
            to_regclass('gristmill_state'), to_regclass('gristmill_reminders'), to_regclass('gristmill_rows'),
            to_regclass('gristmill_appended')
        )
    ) AS unlogged";

/// A physical replication connection has no database, and an inactive slot indicates a disconnected standby. Backups
/// and WAL archivers are never promoted. By default, any user may run this query.
const HAS_STANDBYS: &str = "SELECT EXISTS (
        SELECT FROM pg_stat_replication AS sender JOIN pg_stat_activity USING (pid)
        WHERE datid IS NULL AND sender.application_name NOT IN ('pg_basebackup', 'pg_receivewal')
    ) OR EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active)";

/// Returns one warning, with a remedy, for each such setting.
pub(in crate::backend::postgres) async fn warnings(database: &Arc<Database>) -> Result<Vec<String>, StorageError> {
    let server = read_one(database, SETTINGS).await?;
    let is = |name| server.get::<_, bool>(name);
    let mut warnings = Vec::new();
    let mut warn = |event: &str, cause: &str, remedy: &str| {
        warnings.push(format!("PostgreSQL can lose confirmed commits in {event}, since {cause}: {remedy}"));
    };
    for setting in ["fsync", "full_page_writes"].into_iter().filter(|setting| !is(*setting)) {
        warn("a crash of its machine", &format!("{setting} is off"), "turn it on");
    }
    let has_standbys = is("names_standbys") || is("sees_standbys") && read_one(database, HAS_STANDBYS).await?.get(0);
    match server.get("synchronous_commit") {
        "off" => warn("a crash", "synchronous_commit is off", "turn it on, at least for this user"),
        "local" if has_standbys => warn("a failover", "synchronous_commit is local", "set it to on for this user"),
        _ => {}
    }
    if has_standbys && !is("names_standbys") {
        warn("a failover", "its standbys are asynchronous", "set synchronous_standby_names");
    }
    if let Some(tables) = server.get::<_, Option<&str>>("unlogged") {
        warn("a crash", &format!("it has unlogged relations ({tables})"), "alter them with SET LOGGED");
    }
    if !is("sees_sessions") || !is("sees_standbys") {
        let remedy = "turn track_activities on, and grant SELECT on the views of activity and replication";
        warnings.push(format!("standbys, and commits that wait for them, go unnoticed: {remedy}"));
    }
    Ok(warnings)
}
