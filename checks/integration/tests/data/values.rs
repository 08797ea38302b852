//! SQL parameters are bound to the right values, and values round-trip exactly or fail.

mod foreign;

use std::fmt::Debug;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gristmill::{FromSqlValue, Sql, SqlValue, StorageError};

use crate::Database;
use crate::tables::commit;

/// One test for all cases, because creating a PostgreSQL database is slow.
async fn values_are_exact_or_refused(database: &Database) {
    parameters(database).await;
    numbers(database).await;
    text_and_booleans(database).await;
    times(database).await;
    foreign::types(database).await;
}

on_each_database!(values_are_exact_or_refused);

/// The column `it` of the first row.
async fn read<T: FromSqlValue>(database: &Database, sql: Sql) -> Result<T, StorageError> {
    database.storage().select(&sql).await?[0].get("it")
}

async fn literal<T: FromSqlValue>(database: &Database, expression: &str) -> Result<T, StorageError> {
    read(database, Sql::new(format!("SELECT {expression} AS it"))).await
}

/// Stores the value in a column of the table `things`, and reads it.
async fn round_trip<T: FromSqlValue>(
    database: &Database,
    column: &str,
    value: impl Into<SqlValue>,
) -> Result<T, StorageError> {
    commit(database, Sql::new(format!("UPDATE things SET {column} = $1")).bind(value.into())).await?;
    read(database, Sql::new(format!("SELECT {column} AS it FROM things"))).await
}

#[track_caller]
fn assert_fails<T: Debug>(outcome: Result<T, StorageError>, reason: &str) {
    assert!(matches!(&outcome, Err(StorageError::Statement(text)) if text.contains(reason)), "{reason}: {outcome:?}");
}

/// The expression with the values "a", "b" and so on.
async fn with_letters(database: &Database, expression: &str, count: usize) -> Result<String, StorageError> {
    let sql = Sql::new(format!("SELECT {expression} AS it"));
    read(database, ["a", "b", "c"].into_iter().take(count).fold(sql, Sql::bind)).await
}

async fn parameters(database: &Database) {
    database.run("CREATE TABLE accounts (name TEXT, cents BIGINT); INSERT INTO accounts VALUES ('alice', 100)").await;
    let update = Sql::new("UPDATE accounts SET cents = $2::bigint WHERE name = $1").bind("alice").bind(70);
    commit(database, update).await.unwrap();
    assert_eq!(database.number("SELECT cents FROM accounts").await, 70);
    for (expression, count, expected) in [
        ("$2::text || $1::text", 2, "ba"),
        ("$1::text || $2 || $1", 2, "aba"),
        ("$3::varchar(9) || CAST($1 AS TEXT) || $2", 3, "cab"),
        ("'$2;?' || /* $3; */ $1 -- :name;\n", 1, "$2;?a"),
    ] {
        assert_eq!(with_letters(database, expression, count).await.as_deref(), Ok(expected), "{expression}");
    }
    for (expression, count) in [
        ("$1 || $2", 1),
        ("$1 || ''", 2),
        ("$1 || $3", 2),
        ("$1 || $3", 3),
        ("$1 || $1::text", 2),
        ("$0 || $1", 1),
        ("$2(x) || $1", 2),
        ("$2x || $1", 2),
        ("$1 AS it; SELECT 'z'", 1),
        ("$1 AS it\0", 1),
    ] {
        assert_fails(with_letters(database, expression, count).await, "");
    }
    assert_eq!(read(database, Sql::new("SELECT 1 AS it; -- done")).await, Ok(1));
    assert_fails(literal::<i64>(database, "1 AS it, 2").await, "several columns `it`");
    assert_eq!(literal(database, "1 AS it, 1").await, Ok(1));
}

async fn numbers(database: &Database) {
    let table = "CREATE TABLE things (float FLOAT8, big BIGINT, exact NUMERIC, words TEXT, moment TIMESTAMPTZ)";
    database.run(&format!("{table}; INSERT INTO things DEFAULT VALUES")).await;
    for real in [f64::INFINITY, f64::NEG_INFINITY, f64::MAX, 5e-324, 0.0, 1e23, 0.1 + 0.2, 0.1_f32.into()] {
        assert_eq!(round_trip(database, "float", real).await, Ok(real));
    }
    assert_eq!(round_trip(database, "exact", 1e23).await, Ok(1e23));
    let nan = round_trip::<f64>(database, "float", f64::NAN).await;
    if database.is_postgres() {
        assert!(nan.unwrap().is_nan());
        for unfit in ["1e400", "1e-400", "9007199254740993.00"] {
            assert_fails(literal::<f64>(database, unfit).await, "cannot be read as f64");
        }
    } else {
        assert_fails(nan, "NaN");
    }
    for integer in [(1 << 53) + 1, i64::MAX] {
        assert_eq!(round_trip(database, "big", integer).await, Ok(integer));
        assert_fails(round_trip::<f64>(database, "big", integer).await, "cannot be read as f64");
    }
    assert_eq!(round_trip(database, "big", i64::MIN).await, Ok(-(2_f64.powi(63))));
    assert_fails(literal::<i64>(database, "9223372036854775807 + 1").await, "");
}

async fn text_and_booleans(database: &Database) {
    let with_nul = round_trip::<String>(database, "words", "a\0b").await;
    if database.is_postgres() {
        assert_fails(with_nul, "0x00");
    } else {
        assert_eq!(with_nul.as_deref(), Ok("a\0b"));
        assert_fails(literal::<String>(database, "CAST(x'ff' AS TEXT)").await, "has bytes");
        assert_eq!(literal(database, "CAST(x'ff' AS TEXT)").await, Ok(vec![255]));
    }
    assert_fails(literal::<Vec<u8>>(database, r"'\x+1'").await, "has text");
    for value in [false, true] {
        assert_eq!(round_trip(database, "words", value).await, Ok(value));
        assert_eq!(round_trip(database, "big", i64::from(value)).await, Ok(value));
    }
    assert_fails(literal::<bool>(database, "2").await, "cannot be read as bool");
}

fn at(seconds: i64, nanoseconds: u64) -> SystemTime {
    let distance = Duration::from_secs(seconds.unsigned_abs());
    (if seconds < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance }) + Duration::from_nanos(nanoseconds)
}

async fn times(database: &Database) {
    const YEAR_1: i64 = -62_135_596_800;
    const YEAR_10000: i64 = 253_402_300_800;
    for seconds in [YEAR_1, -3_000_000_000, -1, 0, YEAR_10000 - 1] {
        assert_eq!(round_trip(database, "moment", at(seconds, 999_999_999)).await, Ok(at(seconds, 999_999_000)));
    }
    for seconds in [YEAR_1 - 100_000_000, YEAR_10000] {
        assert_fails(round_trip::<SystemTime>(database, "moment", at(seconds, 0)).await, "outside the years 1 to 9999");
    }
    for (text, seconds) in [
        ("9999-12-30 20:00:00-05", YEAR_10000 - 23 * 3_600),
        ("10000-01-01 00:00:00+00", YEAR_10000),
        ("0001-12-31 00:00:00+00 BC", YEAR_1 - 24 * 3_600),
        ("1970-01-01T00:00:01Z", 1),
    ] {
        assert_eq!(round_trip(database, "moment", text).await, Ok(at(seconds, 0)), "{text}");
    }
    assert_fails(round_trip::<SystemTime>(database, "moment", "infinity").await, "cannot be read");
}

#[tokio::test]
async fn sqlite_binds_its_own_parameters_by_position() {
    let database = Database::sqlite("parameters");
    for (expression, count, expected) in [
        ("? || ?", 2, "ab"),
        ("?2 || ?1 || ?2", 2, "bab"),
        (":z || @y || $x || :z", 3, "abca"),
        (":2 || :1", 2, "ba"),
        ("$1 || ?", 2, "ab"),
    ] {
        assert_eq!(with_letters(&database, expression, count).await.as_deref(), Ok(expected), "{expression}");
    }
    for (expression, count) in [("$2 || ?", 2), ("$2 || ?1 || $1", 2), (":name || $1", 2), ("?2 || $1", 3)] {
        assert_fails(with_letters(&database, expression, count).await, "mixed with another style");
    }
}
