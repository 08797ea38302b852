//! Keeps the plans of the backend's statements independent of the planner's statistics.
//!
//! Statistics are out of date just when the load changes, as in a first import or after a backlog has drained. With
//! them the planner may read a whole table for one row, or sort a whole range for one page. So each statement runs with
//! settings that leave only the lookup in its index. A function holds them. Its call is one statement, so it passes any
//! pooler, and leaves no setting to the application's SQL.
//!
//! Citus cannot route the statements of a function. It plans each statement for the current size of the shard instead.
//!
//! No setting forbids a scan of a whole index, which the planner considers if the order suits a merge join. A join must
//! therefore compare the first column of the index with `= ANY (ARRAY[…])`, which cannot be merged. A `LATERAL`
//! subquery with `LIMIT`, `OFFSET` or a lock is no join in this sense.

pub(super) mod queries;

use std::sync::Mutex;

use super::statement::{Access, Statement, Values};
use crate::sync::lock;

/// A bitmap scan does not mark the entries of deleted rows, so each poll would visit them again. A generic plan saves
/// the planning. The JIT compiler would start for a few rows if the statistics promise many.
const FUNCTION_SETTINGS: &str = "SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
    SET plan_cache_mode = force_generic_plan SET jit = off";

/// A statement on the backend's tables, and the function that contains it.
pub(super) struct Query {
    /// The number in the name changes with the definition, so that members of other versions keep working.
    pub(super) function: &'static str,
    /// The types of the values.
    parameters: &'static str,
    /// The names and types of the result.
    columns: &'static str,
    access: Access,
    text: &'static str,
}

/// Decides how a [`Query`] is sent.
#[derive(Debug, Default)]
pub(super) struct Planner {
    /// The functions that this member may call. Citus has none.
    functions: Mutex<Vec<String>>,
}

impl Query {
    /// Returns the text after the name in `CREATE FUNCTION`.
    pub(super) fn definition(&self) -> String {
        let Self { parameters, columns, text, .. } = self;
        let volatility = if self.access == Access::Read { "STABLE" } else { "VOLATILE" };
        format!(
            "({parameters}) RETURNS TABLE ({columns}) LANGUAGE plpgsql {volatility} {FUNCTION_SETTINGS} AS $$
            #variable_conflict use_column
            BEGIN RETURN QUERY {text}; END $$"
        )
    }
}

impl Planner {
    pub(super) fn set_functions(&self, executable: Vec<String>) {
        *lock(&self.functions) = executable;
    }

    /// Without its function, the query still works, with the plan that the statistics suggest.
    pub(super) fn statement(&self, query: &Query, values: Values) -> Statement {
        if !lock(&self.functions).iter().any(|name| name == query.function) {
            return Statement::new(query.text, values, query.access);
        }
        let arguments = Vec::from_iter((1..=values.len()).map(|number| format!("${number}")));
        let call = format!("SELECT * FROM {}({})", query.function, arguments.join(", "));
        Statement::new(call, values, query.access).prepared()
    }
}
