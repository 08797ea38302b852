//! Applies commits and reminder changes inside a transaction. Each returns `None` if a precondition does not hold.

use gristmill_messages::ClusterIdentity;
use rusqlite::{Connection, OptionalExtension as _, Params, Result, params};

use super::LeasedReminders;
use crate::commit::{Commit, NewState, Record, RowChange, StateChange};
use crate::reminder::Reminder;

/// Executes a statement and returns the number of changed rows.
fn run(connection: &Connection, statement: &str, values: impl Params) -> Result<usize> {
    connection.prepare_cached(statement)?.execute(values)
}

/// Runs a query that returns at most one integer.
fn number(connection: &Connection, statement: &str, values: impl Params) -> Result<Option<u64>> {
    let found = connection.prepare_cached(statement)?.query_row(values, |row| row.get(0)).optional()?;
    Ok(found.map(i64::cast_unsigned))
}

pub(super) fn commit(connection: &Connection, Commit { state, rows, .. }: &Commit) -> Result<Option<LeasedReminders>> {
    if let Some(change) = state
        && !replace(connection, change)?
    {
        return Ok(None);
    }
    for (key, change) in rows {
        if !row(connection, key, change)? {
            return Ok(None);
        }
    }
    Ok(Some(LeasedReminders::new()))
}

fn replace(connection: &Connection, StateChange { grain, old, new }: &StateChange) -> Result<bool> {
    let (kind, identity) = (grain.kind.as_str(), grain.identity.as_str());
    let stored = "SELECT version FROM gristmill_state WHERE kind = ?1 AND identity = ?2";
    if number(connection, stored, [kind, identity])? != *old {
        return Ok(false);
    }
    match new {
        NewState::Record(Record { version, schema, data }) => run(
            connection,
            "INSERT INTO gristmill_state VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT DO UPDATE
                SET version = excluded.version, schema = excluded.schema, data = excluded.data",
            params![kind, identity, version.cast_signed(), schema, &**data],
        ),
        NewState::Version(version) => run(
            connection,
            "UPDATE gristmill_state SET version = ?3 WHERE kind = ?1 AND identity = ?2",
            params![kind, identity, version.cast_signed()],
        ),
        NewState::Nothing => {
            run(connection, "DELETE FROM gristmill_state WHERE kind = ?1 AND identity = ?2", [kind, identity])
        }
    }?;
    Ok(true)
}

fn row(connection: &Connection, key: &[u8], change: &RowChange) -> Result<bool> {
    const ADD: &str = "INSERT INTO gristmill_rows VALUES (?1, ?2) ON CONFLICT DO NOTHING";
    const REMOVE: &str = "DELETE FROM gristmill_rows WHERE key = ?1";
    const SET: &str = "REPLACE INTO gristmill_rows VALUES (?1, ?2)";
    const NEXT: &str = "UPDATE gristmill_numbers SET value = value + 1 WHERE name = 'appended' RETURNING value";
    Ok(match change {
        RowChange::Add(value) => run(connection, ADD, [key, value])? == 1,
        RowChange::Append(value) => {
            let number = number(connection, NEXT, [])?.ok_or(rusqlite::Error::QueryReturnedNoRows)?;
            run(connection, ADD, [&[key, &number.to_be_bytes()].concat(), &**value])? == 1
        }
        RowChange::Remove => run(connection, REMOVE, [key])? == 1,
        RowChange::Set(value) => run(connection, SET, [key, value])? == 1,
        RowChange::Clear => run(connection, REMOVE, [key])? <= 1,
    })
}

pub(super) fn reminder(
    connection: &Connection,
    ClusterIdentity { kind, identity }: &ClusterIdentity,
    method: &str,
    old: Option<u64>,
    new: Option<&Reminder>,
) -> Result<Option<LeasedReminders>> {
    let key = [kind.as_str(), identity.as_str(), method];
    let stored = "SELECT version FROM gristmill_reminders WHERE kind = ?1 AND identity = ?2 AND method = ?3";
    if number(connection, stored, key)? != old {
        return Ok(None);
    }
    run(connection, "DELETE FROM gristmill_reminders WHERE kind = ?1 AND identity = ?2 AND method = ?3", key)?;
    if let Some(Reminder { version, due, period, .. }) = new {
        let [version, due, period] = [version, due, period].map(|number| number.cast_signed());
        let values = (key[0], key[1], key[2], version, due, period);
        run(connection, "INSERT INTO gristmill_reminders VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?5)", values)?;
    }
    Ok(Some(LeasedReminders::new()))
}
