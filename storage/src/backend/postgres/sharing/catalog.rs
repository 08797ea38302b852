//! Searches the system catalog for anything through which a statement could observe its transaction.
//!
//! The search starts at the tables, functions and types that the statement names. It follows views, partitions,
//! cascading foreign keys, defaults, checks, policies and domains. It locks none of them, so no migration delays it.
//!
//! Objects of all catalogs are identified by their OID alone: a collision only makes the search visit more. OIDs below
//! 16384 are built in.
//!
//! A database may have thousands of schemas with the same names in each, so a lookup by name includes the schema.

use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, Oid, Type};

use super::text::Names;
use crate::backend::postgres::failure::{Failure, error_chain};
use crate::backend::postgres::statement::{Session, Statement, Values};
use crate::error::StorageError;

/// Pairs each `word` of a statement with each `schema` in which it may name an object: those in the search path, and
/// those that the statement names. `$1` has the [joined](Names::joined) names of each statement.
macro_rules! candidates {
    () => {
        "unnest((SELECT $1)) AS joined, LATERAL (
            SELECT to_regnamespace(quote_ident(unnest(string_to_array(joined, '\"')::name[] || current_schemas(TRUE))))
        ) AS schemas (schema), unnest(string_to_array(joined, '\"')::name[]) AS word WHERE schema::oid > 0"
    };
}

/// The checksum of the catalog rows for the names in `$1` and the objects in `$2`. It is a sum, so that one statement
/// can check those of a whole batch. Each default, constraint, rule, policy, partition and column of a user's type
/// has a row in `pg_depend`. The dependents of a type are left out, because they include every column of that type.
/// The subqueries hide the lengths of the arrays, so that the server keeps its plan.
macro_rules! checksum {
    () => {
        concat!(
            "((SELECT COALESCE(sum((
            SELECT sum(hashtext(version)) FROM (
                SELECT concat(oid::regclass, xmin) FROM pg_class WHERE relname = word AND relnamespace = schema
                UNION ALL SELECT xmin::text FROM pg_proc WHERE proname = word AND pronamespace = schema
            ) AS found (version)
        )), 0) FROM ",
            candidates!(),
            " AND schema <> 'pg_catalog'::regnamespace) + (SELECT COALESCE(sum((
            SELECT sum(hashtext(version)) FROM (
                SELECT xmin::text FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = id
                UNION ALL SELECT xmin::text FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = id
                UNION ALL SELECT xmin::text FROM pg_trigger WHERE tgrelid = id
                UNION ALL SELECT xmin::text FROM pg_proc WHERE oid = id
                UNION ALL SELECT concat(xmin, ARRAY(
                    SELECT xmin FROM pg_constraint WHERE conrelid = 0 AND contypid = id ORDER BY conname
                )) FROM pg_type WHERE oid = id
            ) AS found (version)
        )), 0) FROM unnest((SELECT $2)) AS id WHERE id >= 16384))::bigint"
        )
    };
}

/// The `COMMIT` is pipelined, so the check has to fail on the server. It does so by an invalid cast.
const CHECK: &str =
    concat!("SELECT (CASE WHEN ", checksum!(), " = $3 THEN '0' ELSE 'the schema has changed' END)::int");

/// Finds the objects with the names in `$1`. Operators and casts have no such names, so all of the user's count.
///
/// At a stricter isolation level, [`CHECK`] would not see a migration for which the transaction has waited.
const RESOLVE: &str = concat!(
    "SELECT ",
    checksum!(),
    " AS checksum, current_setting('transaction_isolation') <> 'read committed' AS runs_alone,
    ARRAY(
        SELECT unnest(ARRAY(
            SELECT oid FROM pg_class WHERE relname = word AND relnamespace = schema
            UNION ALL SELECT oid FROM pg_proc WHERE proname = word AND pronamespace = schema
            UNION ALL SELECT oid FROM pg_type WHERE typname = word AND typnamespace = schema AND typtype = 'd'
        )) FROM ",
    candidates!(),
    "
        UNION SELECT id FROM (
            SELECT oprcode::oid FROM pg_operator WHERE oid >= 16384
            UNION SELECT castfunc FROM pg_cast WHERE oid >= 16384
        ) AS functions (id)
        WHERE NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = id AND deptype = 'e')
    ) AS objects, '{}'::text[] AS expressions"
);

/// Inspects the objects in `$2`. The flags say whether the statement may use defaults, update rows and delete rows.
///
/// The user can exempt an object with a comment, except for its deferred constraints: no timeout applies to them.
/// A deferred constraint has an internal trigger. Bits 2 to 4 of `tgtype` are the events other than `TRUNCATE`.
/// `confrelid` has no index, so foreign keys are found through `pg_depend`.
const INSPECT: &str = concat!(
    "SELECT ",
    checksum!(),
    " AS checksum,
    EXISTS (
        SELECT FROM pg_trigger WHERE tgrelid = ANY ($2) AND tginitdeferred
        UNION ALL SELECT FROM pg_trigger WHERE tgrelid = ANY (ids) AND NOT tgisinternal AND tgtype & 28 <> 0
        UNION ALL SELECT FROM pg_rewrite WHERE ev_class = ANY (ids) AND rulename <> '_RETURN'
        UNION ALL SELECT FROM pg_class WHERE oid = ANY (ids) AND (relkind = 'f' OR relpersistence = 't')
        UNION ALL SELECT FROM pg_constraint
        WHERE oid = ANY (constraints) AND confrelid = ANY (ids) AND $4 AND 'd' IN (confupdtype, confdeltype)
        UNION ALL SELECT FROM pg_proc WHERE oid = ANY (ids) AND provolatile <> 'i' AND CASE
            WHEN oid >= 16384 THEN probin IS NULL OR proname !~ '^(uuid_generate|gen_random)_'
            ELSE proname ~ '^(now$|transaction_timestamp|set_config|txid_|query_to_xml|pg_)'
                AND proname !~ '^pg_(sleep|typeof|column_size|backend_pid|get_serial_sequence)'
        END
    ) AS runs_alone,
    ARRAY(
        SELECT inhrelid FROM pg_inherits WHERE inhparent = ANY (ids)
        UNION SELECT conrelid FROM pg_constraint WHERE oid = ANY (constraints) AND confrelid = ANY (ids)
            AND ($4 AND confupdtype IN ('c', 'n') OR $5 AND confdeltype IN ('c', 'n'))
        UNION SELECT atttypid FROM pg_attribute WHERE attrelid = ANY (ids) AND atttypid >= 16384
        UNION SELECT unnest(ARRAY[typbasetype, typelem, typrelid]) FROM pg_type WHERE oid = ANY (ids) AND oid >= 16384
        UNION SELECT unnest(ARRAY[aggtransfn, aggfinalfn])::oid FROM pg_aggregate WHERE aggfnoid = ANY (ids)
    ) AS objects,
    ARRAY(
        SELECT concat(adbin) FROM pg_attrdef WHERE adrelid = ANY (ids) AND $3
        UNION ALL SELECT concat(typdefaultbin) FROM pg_type WHERE oid = ANY (ids) AND $3
        UNION ALL SELECT concat(conbin) FROM pg_constraint WHERE conrelid = ANY (ids)
        UNION ALL SELECT concat(conbin) FROM pg_constraint WHERE conrelid = 0 AND contypid = ANY (ids)
        UNION ALL SELECT concat(ev_action) FROM pg_rewrite WHERE ev_class = ANY (ids)
        UNION ALL SELECT concat(polqual, polwithcheck) FROM pg_policy WHERE polrelid = ANY (ids)
        UNION ALL SELECT concat(proargdefaults) FROM pg_proc WHERE oid = ANY (ids)
    ) AS expressions
    FROM (
        SELECT array_agg(id) FROM unnest($2) AS id WHERE NOT EXISTS (
            SELECT FROM pg_description
            WHERE objoid = id AND objsubid = 0 AND description LIKE '%gristmill: shared transactions%'
        )
    ) AS unmarked (ids), LATERAL (
        SELECT array_agg(objid) FILTER (WHERE classid = 'pg_constraint'::regclass) FROM pg_depend
        WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY (ids)
    ) AS dependent (constraints)"
);

/// The keywords that set each flag of [`INSPECT`]. A deletion updates rows through `ON DELETE SET NULL`.
const FLAGS: [&[&str]; 3] = [&["insert", "default"], &["update", "delete"], &["delete"]];

/// What must stay unchanged for statements to share a transaction.
#[derive(Default)]
pub(super) struct Dependencies {
    /// The joined names of each statement.
    names: Vec<String>,
    objects: Vec<Oid>,
    checksum: i64,
}

impl Dependencies {
    /// Returns `None` if a statement with these names needs a transaction of its own.
    pub(super) async fn of(names: &Names, session: Session<'_>) -> Result<Option<Self>, Failure> {
        let mut found = Self { names: vec![names.joined()], ..Self::default() };
        let mut statement = Statement::read(RESOLVE, values(found.names.clone(), Vec::new()));
        loop {
            let rows = statement.run(session).await?.rows;
            if column(&rows, "runs_alone")? {
                return Ok(None);
            }
            found.checksum += column::<i64>(&rows, "checksum")?;

            let mut next: Vec<Oid> = column(&rows, "objects")?;
            for expression in column::<Vec<&str>>(&rows, "expressions")? {
                let Some(objects) = references(expression) else { return Ok(None) };
                next.extend(objects);
            }
            next.sort_unstable();
            next.dedup();
            next.retain(|object| *object != 0 && !found.objects.contains(object));
            if next.is_empty() {
                return Ok(Some(found));
            }
            found.objects.extend(&next);

            let mut values = values(Vec::new(), next);
            for keywords in FLAGS {
                values.push((Box::new(names.has_any(keywords)), Type::BOOL));
            }
            statement = Statement::read(INSPECT, values);
        }
    }

    /// Adds those of another statement. Duplicates stay, because each has contributed to the checksum.
    pub(super) fn add(&mut self, other: &Self) {
        self.names.extend_from_slice(&other.names);
        self.objects.extend_from_slice(&other.objects);
        self.checksum += other.checksum;
    }

    /// Returns a statement that fails if any of them has changed.
    pub(super) fn check(self) -> Statement {
        let mut values = values(self.names, self.objects);
        values.push((Box::new(self.checksum), Type::INT8));
        Statement::read(CHECK, values).prepared()
    }
}

fn values(names: Vec<String>, objects: Vec<Oid>) -> Values {
    vec![(Box::new(names), Type::TEXT_ARRAY), (Box::new(objects), Type::OID_ARRAY)]
}

/// Another engine may return other types.
fn column<'a, T: FromSql<'a>>(rows: &'a [Row], name: &str) -> Result<T, StorageError> {
    let row = rows.first().ok_or_else(|| StorageError::Failed("the database returned no result".into()))?;
    row.try_get(name).map_err(|error| StorageError::Failed(error_chain(&error)))
}

/// Returns the objects that a `pg_node_tree` refers to, or `None` if the expression itself depends on the transaction.
/// `pg_depend` cannot tell, because it omits built-in functions such as `now()`.
fn references(tree: &str) -> Option<Vec<Oid>> {
    let times = [Type::TIME, Type::TIMETZ, Type::TIMESTAMP, Type::TIMESTAMPTZ].map(|time| time.oid());
    let tokens: Vec<_> = tree.split([' ', '{', '}', '(', ')']).filter(|token| !token.is_empty()).collect();
    let mut objects = Vec::new();
    for window in tokens.windows(3) {
        match *window {
            // `CURRENT_TIME`, `CURRENT_TIMESTAMP` and their local forms, each with and without a precision.
            ["SQLVALUEFUNCTION", ":op", number] if matches!(number.parse(), Ok(1..=8_u8)) => return None,
            // `xmin`, `cmin`, `xmax` and `cmax`.
            [_, ":varattno", "-2" | "-3" | "-4" | "-5"] => return None,
            // A conversion of text, which may be `'now'`.
            [_, ":resulttype", oid] if times.contains(&oid.parse().ok()?) => return None,
            [_, ":funcid" | ":opfuncid" | ":aggfnoid" | ":winfnoid" | ":relid" | ":resulttype", oid] => {
                objects.push(oid.parse().ok()?);
            }
            _ => {}
        }
    }
    Some(objects)
}
