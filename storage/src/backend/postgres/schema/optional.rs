//! The functions and indexes that only make the backend faster. A database that an earlier version created lacks them,
//! and its members may not be allowed to create them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gristmill_messages::logging;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::functions::{BASIC, Function, LOAD_WITH_ROWS, REVISION};
use super::read_one;
use crate::backend::postgres::database::{Database, Scope};
use crate::backend::postgres::index::{ANSWERED, Index, QUEUED};
use crate::backend::postgres::planner::{Planner, queries};
use crate::backend::postgres::text;
use crate::backend::postgres::user_sql::session::Script;
use crate::error::StorageError;

/// Building an index blocks commits. On a larger table that would take too long, so it is left to the operator.
const MAX_TABLE_BYTES: i64 = 32 << 20;

/// Stored replies and durable calls are deleted as fast as they are inserted. By default, autovacuum would wait until a
/// fifth of the table is dead.
const AUTOVACUUM: &str = "ALTER TABLE gristmill_rows SET (autovacuum_vacuum_scale_factor = 0.02)";

const FIND: &str = "SELECT relnamespace::regnamespace::text AS schema, quote_ident(current_user) AS member,
        has_schema_privilege(relnamespace, 'CREATE') AS may_create, pg_has_role(relowner, 'USAGE') AS is_owner,
        reloptions IS NULL AS has_defaults,
        functions, executable, revised, owned,
        ARRAY(
            SELECT index.relname::text FROM pg_index JOIN pg_class AS index ON index.oid = indexrelid
            WHERE indrelid = rows.oid AND indisvalid
        ) AS indexes
    FROM pg_class AS rows, LATERAL (
        SELECT array_agg(proname::text) AS functions,
            array_agg(proname::text) FILTER (WHERE has_function_privilege(oid, 'EXECUTE')) AS executable,
            array_agg(proname::text) FILTER (WHERE strpos(prosrc, $2) > 0) AS revised,
            array_agg(proname::text) FILTER (WHERE pg_has_role(proowner, 'USAGE')) AS owned
        FROM pg_proc WHERE oid IN (SELECT to_regproc(unnest($1))) AND pronamespace = relnamespace
    ) AS found
    WHERE oid = 'gristmill_rows'::regclass";

/// Whether this member can use the functions and the indexes.
#[derive(Debug, Default)]
pub(in crate::backend::postgres) struct OptionalObjects {
    planner: Arc<Planner>,
    has_functions: AtomicBool,
    has_load_function: AtomicBool,
    has_indexes: AtomicBool,
}

impl OptionalObjects {
    pub(in crate::backend::postgres) fn new(planner: Arc<Planner>) -> Self {
        Self { planner, ..Self::default() }
    }

    pub(in crate::backend::postgres) fn has_functions(&self) -> bool {
        self.has_functions.load(Ordering::Relaxed)
    }

    pub(in crate::backend::postgres) fn has_load_function(&self) -> bool {
        self.has_load_function.load(Ordering::Relaxed)
    }

    pub(in crate::backend::postgres) fn has_indexes(&self) -> bool {
        self.has_indexes.load(Ordering::Relaxed)
    }

    /// Creates the missing objects and revises outdated functions, as far as that is allowed and quick.
    pub(in crate::backend::postgres) async fn create(&self, database: &Arc<Database>) -> Result<(), StorageError> {
        let found = find(database).await?;
        let schema: &str = found.get("schema");
        let may_create: bool = found.get("may_create");

        let mut scripts = Vec::new();
        let is_needed = |name: &&str| {
            !lists(&found, "functions", name) || is_outdated(&found, name) && lists(&found, "owned", name)
        };
        let create = |(name, rest)| format!("CREATE OR REPLACE FUNCTION {schema}.{name}{rest};");
        let definitions: String = definitions().filter(|(name, _)| is_needed(name)).map(create).collect();
        if may_create && !definitions.is_empty() {
            scripts.push(definitions);
        }
        if may_create && found.get("is_owner") && missing(&found).next().is_some() && is_small(database).await? {
            let create = |index: &Index| {
                format!("CREATE INDEX IF NOT EXISTS {};", index.definition(&format!("{schema}.gristmill_rows")))
            };
            let settings = if found.get("has_defaults") { AUTOVACUUM } else { "" };
            scripts.push(format!(
                "SET LOCAL lock_timeout = '1s'; {}{settings}",
                String::from_iter(missing(&found).map(create))
            ));
        }

        for script in scripts {
            // The next check reports what is still missing.
            if let Err(error) = database.run(Script::new(&script)).await {
                logging::warn!(%error, "failed to create the optional functions or indexes of Gristmill");
            }
        }
        let found = find(database).await?;
        self.record(&found);

        // Not a warning, which would make an upgrade look like a problem.
        let is_unusable = |name: &&str| !lists(&found, "executable", name) || is_outdated(&found, name);
        let unusable = Vec::from_iter(names().filter(is_unusable));
        if self.has_functions() && !unusable.is_empty() {
            logging::info!(
                "statements may be slower than they could be: connect once as the owner of the schema, and grant \
                 EXECUTE on the functions {}",
                unusable.join(", ")
            );
        }
        Ok(())
    }

    /// Finds out which objects exist now. Returns a warning, with its remedy, for those that do not.
    pub(in crate::backend::postgres) async fn check(
        &self,
        database: &Arc<Database>,
    ) -> Result<Vec<String>, StorageError> {
        let found = find(database).await?;
        let schema: &str = found.get("schema");
        let member: &str = found.get("member");
        let exists = |name: &&str| lists(&found, "functions", name);
        self.record(&found);

        let mut warnings = Vec::new();
        if !BASIC.iter().all(|(name, _)| exists(name)) {
            warnings.push(format!(
                "commits are slower than they could be, because functions are missing in the schema {schema}: start \
                 one member of this version as a user that has CREATE on it"
            ));
        } else if !self.has_functions() {
            let names: Vec<_> = names().filter(exists).map(|name| format!("{schema}.{name}")).collect();
            warnings.push(format!(
                "commits are slower than they could be. As the owner, run: GRANT EXECUTE ON FUNCTION {} TO {member}",
                names.join(", ")
            ));
        }

        // An interrupted build leaves an invalid index.
        let rebuild = |index: &Index| {
            let name = index.name;
            let definition = index.definition(&format!("{schema}.gristmill_rows"));
            format!("DROP INDEX CONCURRENTLY IF EXISTS {schema}.{name}; CREATE INDEX CONCURRENTLY {definition}")
        };
        if let Some(statements) = missing(&found).map(rebuild).reduce(|all, next| all + "; " + &next) {
            let settings = AUTOVACUUM.replace("gristmill_rows", &format!("{schema}.gristmill_rows"));
            warnings.push(format!(
                "indexes are missing, so expiry reads all stored replies, and old snapshots slow down polls. As the \
                 owner, and one statement at a time, run: {statements}; {settings}"
            ));
        }
        Ok(warnings)
    }

    fn record(&self, found: &Row) {
        let may_execute = |(name, _): &Function| lists(found, "executable", name);
        self.has_functions.store(BASIC.iter().all(may_execute), Ordering::Relaxed);
        self.has_load_function.store(may_execute(&LOAD_WITH_ROWS), Ordering::Relaxed);
        self.has_indexes.store(missing(found).next().is_none(), Ordering::Relaxed);
        self.planner.set_functions(found.get::<_, Option<_>>("executable").unwrap_or_default());
    }
}

async fn find(database: &Arc<Database>) -> Result<Row, StorageError> {
    let values = vec![(Box::new(Vec::from_iter(names())) as _, Type::TEXT_ARRAY), text(REVISION)];
    let mut rows = database.read(Scope::Local, FIND, values).await?;
    rows.pop().ok_or_else(|| StorageError::Failed("the database returned no result".into()))
}

fn batch_functions() -> impl Iterator<Item = Function> {
    BASIC.into_iter().chain([LOAD_WITH_ROWS])
}

fn names() -> impl Iterator<Item = &'static str> {
    batch_functions().map(|(name, _)| name).chain(queries::WITH_FUNCTION.map(|query| query.function))
}

/// Returns the name of each function, with its parameters and body.
fn definitions() -> impl Iterator<Item = (&'static str, String)> {
    let queries = queries::WITH_FUNCTION.map(|query| (query.function, query.definition()));
    batch_functions().map(|(name, rest)| (name, rest.to_owned())).chain(queries)
}

fn is_outdated(found: &Row, name: &str) -> bool {
    BASIC.iter().any(|(other, rest)| *other == name && rest.contains(REVISION)) && !lists(found, "revised", name)
}

/// Whether the array in a column has the name of the function.
fn lists(found: &Row, column: &str, name: &str) -> bool {
    found.get::<_, Option<Vec<&str>>>(column).is_some_and(|names| names.contains(&name))
}

fn missing(found: &Row) -> impl Iterator<Item = &'static Index> {
    let valid: Vec<&str> = found.get("indexes");
    [&ANSWERED, &QUEUED].into_iter().filter(move |index| !valid.contains(&index.name))
}

async fn is_small(database: &Arc<Database>) -> Result<bool, StorageError> {
    Ok(read_one(database, "SELECT pg_relation_size('gristmill_rows')").await?.get::<_, i64>(0) <= MAX_TABLE_BYTES)
}
