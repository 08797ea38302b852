//! Finds the backend's tables in the current schema, and creates those that are missing.
//!
//! Statements use unqualified names, which resolve to these tables because the current schema is first in
//! `search_path`.

pub(super) mod durability;
mod functions;
pub(super) mod optional;
pub(super) mod send;
mod tables;

use std::sync::Arc;

use gristmill_messages::logging;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::database::{Database, Scope};
use super::user_sql::session::Script;
use crate::error::StorageError;

/// Tables in a later schema of the path belong to another cluster, unless this user created them under the same path
/// before the current schema existed. A table comment records that path. Versions before 0.1.2 wrote no comment, so the
/// default path is assumed for their tables.
const FIND: &str = r#"WITH visible AS (
        SELECT relnamespace, nspname, path, nspname = current_schema() AS is_current,
            pg_get_userbyid(relowner) = current_user AND translate(COALESCE(path, '$user,public'), ' "', '')
                = translate(current_setting('search_path'), ' "', '') AS is_inherited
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
            SELECT FROM pg_class WHERE oid IN (to_regclass('gristmill_state'), to_regclass('gristmill_rows'))
                AND relnamespace = to_regnamespace(quote_ident(current_schema()))
        ) AS has_part,
        EXISTS (
            SELECT FROM unnest(ARRAY[current_schema(), (SELECT nspname FROM visible WHERE is_inherited)]) AS name
            WHERE to_regproc(quote_ident(name) || '.gristmill_commit_1') IS NOT NULL
        ) AS has_rows"#;

/// Returns a `GRANT` if the user may not use the first existing schema in the path, which PostgreSQL silently skips.
const SKIPPED: &str = r#"SELECT (
        SELECT CASE WHEN NOT has_schema_privilege(schema::oid, 'USAGE')
            THEN format('GRANT USAGE ON SCHEMA %s TO %I', schema, current_user) END
        FROM regexp_matches(current_setting('search_path'), '(?:"[^"]*")+|[^,[:space:]]+', 'g')
                WITH ORDINALITY AS path (name, position),
            to_regnamespace(CASE WHEN btrim(name[1], '"') = '$user' THEN quote_ident(current_user) ELSE name[1] END)
                AS schema
        WHERE schema IS NOT NULL ORDER BY position LIMIT 1
    )"#;

/// Records the search path for [`FIND`].
const RECORD_PATH: &str = "DO $$ BEGIN
        EXECUTE format('COMMENT ON TABLE gristmill_reminders IS %L', 'search_path: ' || current_setting('search_path'));
    END $$";

/// Returns a corrective statement for each object on which the user lacks a privilege, and whether every save needs it.
/// Row-level security without a policy hides all rows.
const MISSING_PRIVILEGES: &str = "WITH objects AS (
        SELECT name, kind, needed, object, (pg_identify_object(catalog::regclass, object, 0)).schema
        FROM (VALUES
            (TRUE, 'gristmill_state', 'TABLE', 'pg_class', 'SELECT, INSERT, UPDATE, DELETE'),
            (TRUE, 'gristmill_reminders', 'TABLE', 'pg_class', 'SELECT, INSERT, UPDATE, DELETE'),
            ($1, 'gristmill_rows', 'TABLE', 'pg_class', 'SELECT, INSERT, UPDATE, DELETE'),
            ($1, 'gristmill_appended', 'SEQUENCE', 'pg_class', 'USAGE'),
            ($1, 'gristmill_commit_1', 'FUNCTION', 'pg_proc', 'EXECUTE')
        ) AS listed (is_used, name, kind, catalog, needed),
        COALESCE(to_regclass(name)::oid, to_regproc(name)::oid) AS object
        WHERE is_used AND object IS NOT NULL
    )
    SELECT format('GRANT %s ON %s %s.%s TO %I', needed, kind, schema, name, current_user),
        name IN ('gristmill_state', 'gristmill_commit_1') AND NOT granted[1]
    FROM objects, LATERAL (
        SELECT array_agg(CASE kind
            WHEN 'TABLE' THEN has_table_privilege(object, privilege)
            WHEN 'SEQUENCE' THEN has_sequence_privilege(object, 'USAGE, UPDATE')
            ELSE has_function_privilege(object, privilege)
        END) FROM unnest(string_to_array(needed, ', ')) AS privilege
    ) AS checked (granted)
    WHERE FALSE = ANY (granted)
    UNION ALL
    SELECT format('ALTER TABLE %s.%s DISABLE ROW LEVEL SECURITY', schema, name), name = 'gristmill_state' FROM objects
    WHERE kind = 'TABLE' AND row_security_active(object)
        AND (SELECT count(*) FROM pg_policy WHERE polrelid = object) = 0";

/// Creates the tables of states and reminders if they are missing. `state` is the script for the former.
///
/// # Errors
/// Fails if they cannot be created.
pub(super) async fn create_missing(database: &Arc<Database>, state: &str) -> Result<(), StorageError> {
    if let Some(grant) = read_one(database, SKIPPED).await?.get::<_, Option<&str>>(0) {
        let problem = "the database user may not use the first schema in its search_path";
        return Err(StorageError::Failed(format!("{problem}. As the owner, run: {grant}")));
    }
    let found = read_one(database, FIND).await?;
    if !found.get::<_, bool>("has_state") {
        check_creation(&found).map_err(StorageError::Failed)?;
        let script = [state, tables::REMINDERS, RECORD_PATH].join("; ");
        database.run(Script::new(&script)).await?;
    }
    Ok(())
}

/// Creates missing ordinary tables, and returns whether the objects for transactions exist. A database created by 0.1.0
/// lacks them, and its user may not be allowed to create them.
pub(super) async fn prepare(database: &Arc<Database>) -> Result<bool, StorageError> {
    create_missing(database, tables::STATE).await?;
    let found = read_one(database, FIND).await?;
    let may_create: bool = found.get("may_create");
    let has_rows: bool = found.get("has_rows");
    if !has_rows && may_create {
        database.run(Script::new(tables::ROWS)).await?;
    }
    Ok(has_rows || may_create)
}

/// Returns the schema to which the table names currently resolve, if any.
pub(super) async fn in_use(database: &Arc<Database>) -> Result<Option<String>, StorageError> {
    const SCHEMA: &str = "SELECT (
        SELECT nspname::text FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
        WHERE pg_class.oid = to_regclass('gristmill_state')
    )";
    Ok(read_one(database, SCHEMA).await?.get(0))
}

/// Fails with [`StorageError::Invalid`] if the table names no longer resolve to this schema.
pub(super) async fn check_unchanged(database: &Arc<Database>, schema: &str) -> Result<(), StorageError> {
    let now = match in_use(database).await? {
        Some(now) if now == schema => return Ok(()),
        Some(now) => format!("those of the schema {now}"),
        None => "none".into(),
    };
    Err(StorageError::Invalid(format!(
        "this cluster's tables are in the schema {schema}, but search_path now leads to {now}: put {schema} first"
    )))
}

/// Checks whether the tables should be created in the current schema.
fn check_creation(found: &Row) -> Result<(), String> {
    let user: &str = found.get("user");
    let Some(schema) = found.get::<_, Option<&str>>("schema") else {
        return Err(format!(
            "no schema in the search_path of the user {user} exists: create one, or grant USAGE on it"
        ));
    };
    let other: Option<&str> = found.get("visible_schema");
    if let Some(other) = other
        && found.get("has_part")
    {
        return Err(format!(
            "the tables of Gristmill are split between the schemas {schema} and {other}: move all to one"
        ));
    }

    let missing = format!("the current schema {schema} has no tables of Gristmill");
    let hint = other.map_or_else(String::new, |other| {
        format!(". If those in the schema {other} are this cluster's, put {other} first in search_path")
    });
    if !found.get::<_, bool>("may_create") {
        let remedy = "grant CREATE on the schema, or connect once as its owner";
        return Err(format!("{missing}, and the user {user} may not create them: {remedy}{hint}"));
    }
    match other {
        // Earlier versions used those tables with this path, and new tables would hide them from running members.
        Some(other) if found.get("is_legacy") => {
            Err(format!("{missing}{hint}. To create new ones, connect once without {other} in search_path"))
        }
        Some(_) => {
            logging::warn!("{missing}, so empty ones are created{hint}");
            Ok(())
        }
        None => Ok(()),
    }
}

/// Returns a warning with the required `GRANT` statements if the user lacks privileges.
///
/// # Errors
/// Returns the warning as [`StorageError::Invalid`] if no grain can be loaded or none can be saved.
pub(super) async fn check_privileges(database: &Arc<Database>, has_rows: bool) -> Result<Option<String>, StorageError> {
    let values = vec![(Box::new(has_rows) as _, Type::BOOL)];
    let rows = database.read(Scope::Local, MISSING_PRIVILEGES, values).await?;
    let grants = rows.iter().map(|row| row.get::<_, String>(0)).reduce(|all, next| all + "; " + &next);
    let Some(grants) = grants else { return Ok(None) };
    let problem = format!("the database user lacks privileges, so calls fail. As the owner, run: {grants}");
    if rows.iter().any(|row| row.get(1)) { Err(StorageError::Invalid(problem)) } else { Ok(Some(problem)) }
}

/// Reads a row from the server's catalog or settings.
pub(super) async fn read_one(database: &Arc<Database>, text: &'static str) -> Result<Row, StorageError> {
    let mut rows = database.read(Scope::Local, text, Vec::new()).await?;
    rows.pop().ok_or_else(|| StorageError::Failed("the database returned no result".into()))
}
