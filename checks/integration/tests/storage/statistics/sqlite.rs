//! SQLite has statistics only if the application has run `ANALYZE` or `PRAGMA optimize`, and never refreshes them.

use std::path::{Path, PathBuf};

use gristmill::SqliteStorage;
use gristmill_support::folder::Folder;
use rusqlite::{Connection, params_from_iter};

use super::TABLES;

/// Finds the statements in the source code, so that a new one is checked too. Those that are formatted read the index
/// of the replies, and have a test next to them.
fn statements() -> Vec<String> {
    let backends = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../storage/src/backend");
    let modules = std::fs::read_dir(backends.join("sqlite")).unwrap().map(|entry| entry.unwrap().path());
    let files: Vec<PathBuf> = modules.chain(["sqlite.rs", "listing.rs"].map(|name| backends.join(name))).collect();
    let sources = files.iter().filter(|path| path.is_file()).map(|path| std::fs::read_to_string(path).unwrap());
    let is_statement = |text: &&str| {
        ["SELECT ", "UPDATE ", "DELETE ", "WITH "].iter().any(|verb| text.starts_with(verb))
            && TABLES.iter().any(|table| text.contains(table))
            && !text.contains('{')
    };
    sources.flat_map(|source| Vec::from_iter(source.split('"').filter(is_statement).map(String::from))).collect()
}

/// Returns the steps that read or sort a whole table or index. Each value is one that all rows have.
fn full_scans(connection: &Connection, statement: &str) -> Vec<String> {
    let mut explain = connection.prepare(&format!("EXPLAIN QUERY PLAN {statement}")).unwrap();
    let values = params_from_iter(vec![1; explain.parameter_count()]);
    let steps = explain.query_map(values, |row| row.get::<_, String>(3)).unwrap().map(Result::unwrap);
    steps.filter(|step| ["SCAN gristmill", "TEMP B-TREE", "ANY("].iter().any(|it| step.contains(it))).collect()
}

#[test]
fn no_statement_scans_a_table_whatever_was_analysed() {
    let folder = Folder::new("sqlite-statistics");
    let path = folder.0.join("state");
    drop(SqliteStorage::open(&path).unwrap());
    let connection = Connection::open(&path).unwrap();
    let statements = statements();
    assert!(statements.len() >= 20, "{statements:?}");

    let mut scans = Vec::new();
    for rows in [1, 3, 30, 1_000] {
        let numbers = format!("WITH numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {rows})");
        let script = format!(
            "BEGIN;
            {numbers} REPLACE INTO gristmill_state SELECT 1, n, 1, 1, x'' FROM numbers;
            {numbers} REPLACE INTO gristmill_rows SELECT n, x'' FROM numbers;
            {numbers} REPLACE INTO gristmill_reminders SELECT 1, 1, n, 1, 1, 1, 1 FROM numbers;
            ANALYZE; COMMIT"
        );
        connection.execute_batch(&script).unwrap();
        for statement in &statements {
            let steps = full_scans(&connection, statement);
            scans.extend(steps.iter().map(|step| format!("\n{rows} rows: {step} in {statement}")));
        }
    }
    assert!(scans.is_empty(), "{}", scans.concat());
}
