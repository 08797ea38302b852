//! Finds this storage's tables in the current schema, and creates those that are missing.
//!
//! Statements do not name the schema. They reach these tables since the current schema is the first in `search_path`.

use std::sync::Arc;

use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::session::Script;
use super::statement::{Database, Statement};
use super::tables;
use crate::storage::StorageError;

/// Tables of a later schema in the path are another cluster's, unless this user has created them under the same path:
/// then the current schema did not exist yet. A comment records that path. Versions before 0.1.2 wrote none, and for
/// their tables the default is assumed.
const FIND: &str = r#"WITH visible AS (
        SELECT relnamespace, nspname, path, nspname = current_schema() AS is_current,
            pg_get_userbyid(relowner) = current_user
                AND COALESCE(path, '"$user", public') = current_setting('search_path') AS is_inherited
        FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace,
            substring(obj_description(pg_class.oid, 'pg_class') FROM '^search_path: (.*)') AS path
        WHERE pg_class.oid = to_regclass('gristmill_reminders')
    )
    SELECT current_user::text AS "user", current_schema()::text AS schema,
        COALESCE(has_schema_privilege(current_schema(), 'CREATE'), FALSE) AS may_create,
        EXISTS (SELECT FROM visible WHERE is_current OR is_inherited) AS has_state,
        (SELECT nspname::text FROM visible) AS visible_schema,
        EXISTS (SELECT FROM visible WHERE path IS NULL) AS is_legacy,
        EXISTS (
            SELECT FROM pg_proc JOIN pg_namespace ON pg_namespace.oid = pronamespace
            WHERE proname = 'gristmill_commit_1' AND (
                nspname = current_schema() OR pronamespace IN (SELECT relnamespace FROM visible WHERE is_inherited)
            )
        ) AS has_rows"#;

/// For [`FIND`].
const RECORD_PATH: &str = "DO $$ BEGIN
        EXECUTE format('COMMENT ON TABLE gristmill_reminders IS %L', 'search_path: ' || current_setting('search_path'));
    END $$";

/// A `GRANT` statement for each object on which the user lacks a privilege, and whether every save needs it.
const MISSING_PRIVILEGES: &str = "SELECT format('GRANT %s ON %s %s TO %I', needed, kind, name, current_user),
        name IN ('gristmill_state', 'gristmill_commit_1') AND NOT granted[1]
    FROM (VALUES
        (TRUE, 'TABLE', 'gristmill_state', 'SELECT, INSERT, UPDATE, DELETE'),
        (TRUE, 'TABLE', 'gristmill_reminders', 'SELECT, INSERT, UPDATE, DELETE'),
        ($1, 'TABLE', 'gristmill_rows', 'SELECT, INSERT, UPDATE, DELETE'),
        ($1, 'SEQUENCE', 'gristmill_appended', 'USAGE'),
        ($1, 'FUNCTION', 'gristmill_commit_1', 'EXECUTE')
    ) AS objects (is_used, kind, name, needed), LATERAL (
        SELECT array_agg(CASE
            WHEN NOT is_used THEN TRUE
            WHEN kind = 'TABLE' THEN has_table_privilege(to_regclass(name), privilege)
            WHEN kind = 'SEQUENCE' THEN has_sequence_privilege(to_regclass(name), 'USAGE, UPDATE')
            ELSE has_function_privilege(to_regproc(name), privilege)
        END) FROM unnest(string_to_array(needed, ', ')) AS privilege
    ) AS checked (granted)
    WHERE FALSE = ANY (granted)";

/// Returns whether there are the objects for transactional turns. A database of 0.1.0 has none, and its user may not
/// be allowed to create them.
///
/// # Errors
/// The tables are missing and cannot be created.
pub(super) async fn prepare(database: &Arc<Database>) -> Result<bool, StorageError> {
    let found = read_one(database, FIND).await?;
    let [may_create, has_state, has_rows]: [bool; 3] =
        ["may_create", "has_state", "has_rows"].map(|name| found.get(name));
    if !has_state {
        check_creation(&found).map_err(StorageError::Failed)?;
        database.run(Script::new(&format!("{}; {RECORD_PATH}", tables::STATE))).await?;
    }
    if !has_rows && may_create {
        database.run(Script::new(tables::ROWS)).await?;
    }
    Ok(has_rows || may_create)
}

/// Decides whether the tables are created in the current schema.
fn check_creation(found: &Row) -> Result<(), String> {
    let user: &str = found.get("user");
    let Some(schema) = found.get::<_, Option<&str>>("schema") else {
        return Err(format!(
            "no schema in the search_path of the user {user} exists: create one, or grant USAGE on it"
        ));
    };
    let other: Option<&str> = found.get("visible_schema");
    let missing = format!("the current schema {schema} has no tables of Gristmill");
    let hint = other.map_or_else(String::new, |other| {
        format!(". If those in the schema {other} are this cluster's, put {other} first in search_path")
    });
    if !found.get::<_, bool>("may_create") {
        let remedy = "grant CREATE on the schema, or connect once as its owner";
        return Err(format!("{missing}, and the user {user} may not create them: {remedy}{hint}"));
    }
    match other {
        // Earlier versions used them with this path, and new tables would hide them from members that still run.
        Some(other) if found.get("is_legacy") => {
            Err(format!("{missing}{hint}. To create new ones, connect once without {other} in search_path"))
        }
        Some(_) => {
            tracing::warn!("{missing}, so empty ones are created{hint}");
            Ok(())
        }
        None => Ok(()),
    }
}

/// A warning with the statements that grant what the user lacks, if it lacks anything.
///
/// # Errors
/// The same as [`StorageError::Invalid`] if no grain can be loaded, or none saved.
pub(super) async fn check_privileges(database: &Arc<Database>, has_rows: bool) -> Result<Option<String>, StorageError> {
    let values = vec![(Box::new(has_rows) as _, Type::BOOL)];
    let (rows, _) = database.run(Statement::read(MISSING_PRIVILEGES, values)).await?;
    let grants = rows.iter().map(|row| row.get::<_, String>(0)).reduce(|all, next| all + "; " + &next);
    let Some(grants) = grants else { return Ok(None) };
    let problem = format!("the database user lacks privileges, so calls fail. As the owner, run: {grants}");
    if rows.iter().any(|row| row.get(1)) { Err(StorageError::Invalid(problem)) } else { Ok(Some(problem)) }
}

pub(super) async fn read_one(database: &Arc<Database>, text: &'static str) -> Result<Row, StorageError> {
    let (mut rows, _) = database.run(Statement::read(text, Vec::new())).await?;
    rows.pop().ok_or_else(|| StorageError::Failed("the database gave no answer".into()))
}
