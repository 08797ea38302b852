//! The SQL functions by which an application sends a durable call in its own transaction.
//!
//! They append the row that a turn would have appended, so members of every version with its format deliver it. Their
//! names and parameters are public API, and are never numbered or overloaded. They run with the caller's privileges,
//! because a durable call skips interceptors. A member only creates missing ones, and so never replaces a later one.
//! A version that changes a function has to mark it with `COMMENT ON FUNCTION`, and to replace only unmarked ones.

use std::sync::Arc;

use gristmill_messages::logging;

use super::read_one;
use crate::backend::postgres::database::Database;
use crate::backend::postgres::user_sql::session::Script;
use crate::error::StorageError;

/// The name of each function, its signature, and its definition after the name.
const FUNCTIONS: [(&str, &str, &str); 2] = [
    ("gristmill_send_encoded", "(bytea)", include_str!("send/encoded.sql")),
    ("gristmill_send", "(text, text, text, json, text, text)", include_str!("send/plain.sql")),
];

/// A function is `current` if its `search_path` leads to the tables. That changes when they move to another schema.
const FIND: &str = "SELECT relnamespace::regnamespace::text AS schema,
        has_schema_privilege(relnamespace, 'CREATE') AS may_create,
        ARRAY(
            SELECT proname::text FROM pg_proc
            WHERE proname IN ('gristmill_send', 'gristmill_send_encoded') AND pronamespace = relnamespace
        ) AS existing,
        ARRAY(
            SELECT proname::text FROM pg_proc
            WHERE proname IN ('gristmill_send', 'gristmill_send_encoded') AND pronamespace = relnamespace
                AND 'search_path=' || relnamespace::regnamespace || ', pg_temp' = ANY (proconfig)
        ) AS current
    FROM pg_class WHERE oid = 'gristmill_rows'::regclass";

/// Creates the missing functions, and points them to the tables. Members do not need them, so a lack of privileges is
/// only logged.
pub(in crate::backend::postgres) async fn create(database: &Arc<Database>) -> Result<(), StorageError> {
    let found = read_one(database, FIND).await?;
    let schema: &str = found.get("schema");
    let existing: Vec<&str> = found.get("existing");
    let current: Vec<&str> = found.get("current");
    if existing.len() < FUNCTIONS.len() && !found.get::<_, bool>("may_create") {
        logging::info!("the function gristmill_send is missing: to use it, connect once as the owner of the schema");
        return Ok(());
    }

    let mut script = String::new();
    for (name, signature, definition) in FUNCTIONS {
        if !existing.contains(&name) {
            script += &format!("CREATE OR REPLACE FUNCTION {schema}.{name}{definition};");
        }
        if !current.contains(&name) {
            script += &format!("ALTER FUNCTION {schema}.{name}{signature} SET search_path = {schema}, pg_temp;");
        }
    }
    if !script.is_empty()
        && let Err(error) = database.run(Script::new(&script)).await
    {
        logging::warn!(%error, "failed to set up the function gristmill_send: connect once as the owner of the schema");
    }
    Ok(())
}
