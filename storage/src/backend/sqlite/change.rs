//! Applies commits and reminder changes inside a transaction. Each returns `None` if a precondition does not hold.

use gristmill_core::transaction::Appended;
use gristmill_messages::ClusterIdentity;
use rusqlite::{Connection, OptionalExtension as _, Params, Result};

use super::writer::Applied;
use crate::commit::{Commit, NewState, Record, RowChange, StateChange};
use crate::reminder::Reminder;

/// Whether a commit returns the positions of its appended rows, which costs a query for each.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Positions {
    Report,
    Omit,
}

/// Executes a statement and returns the number of changed rows.
fn run(connection: &Connection, statement: &str, values: impl Params) -> Result<usize> {
    connection.prepare_cached(statement)?.execute(values)
}

/// Runs a query that returns at most one integer.
fn number(connection: &Connection, statement: &str, values: impl Params) -> Result<Option<u64>> {
    let found = connection.prepare_cached(statement)?.query_row(values, |row| row.get(0)).optional()?;
    Ok(found.map(i64::cast_unsigned))
}

/// Applies a commit. With [`Positions::Report`], the result has the positions of the appended rows.
pub(super) fn commit(connection: &Connection, commit: &Commit, positions: Positions) -> Result<Option<Applied>> {
    const READ_COUNTER: &str = "SELECT value FROM gristmill_numbers WHERE name = 'appended'";
    const WRITE_COUNTER: &str = "UPDATE gristmill_numbers SET value = ?1 WHERE name = 'appended'";
    if let Some(change) = &commit.state
        && !replace(connection, change)?
    {
        return Ok(None);
    }

    let prefixes = commit.rows.iter().filter(|(_, change)| matches!(change, RowChange::Append(_))).map(|(key, _)| key);
    let before = match prefixes.clone().next() {
        Some(_) => number(connection, READ_COUNTER, [])?.ok_or(rusqlite::Error::QueryReturnedNoRows)?,
        None => 0,
    };
    let mut counter = before;
    for (key, change) in &commit.rows {
        if !row(connection, key, change, &mut counter)? {
            return Ok(None);
        }
    }
    if counter != before {
        run(connection, WRITE_COUNTER, [counter.cast_signed()])?;
    }

    let mut applied = Applied::default();
    // This comes last, because a later change of the commit may add a row before an appended one.
    if positions == Positions::Report {
        let positions = prefixes.zip(before + 1..).map(|(prefix, number)| locate(connection, prefix, number));
        applied.appended = positions.collect::<Result<_>>()?;
    }
    Ok(Some(applied))
}

/// Applies several commits. If one is rejected, the writer rolls back those before it.
pub(super) fn commit_all(connection: &Connection, commits: &[Commit]) -> Result<Option<Applied>> {
    for each in commits {
        if commit(connection, each, Positions::Omit)?.is_none() {
            return Ok(None);
        }
    }
    Ok(Some(Applied::default()))
}

fn replace(connection: &Connection, StateChange { grain, old, new }: &StateChange) -> Result<bool> {
    const INSERT: &str = "INSERT INTO gristmill_state VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT DO NOTHING";
    const UPDATE: &str = "UPDATE gristmill_state SET version = ?4, schema = ?5, data = ?6
        WHERE kind = ?1 AND identity = ?2 AND version = ?3";
    const SET_VERSION: &str =
        "UPDATE gristmill_state SET version = ?4 WHERE kind = ?1 AND identity = ?2 AND version = ?3";
    const DELETE: &str = "DELETE FROM gristmill_state WHERE kind = ?1 AND identity = ?2 AND version = ?3";
    const STORED: &str = "SELECT version FROM gristmill_state WHERE kind = ?1 AND identity = ?2";
    let kind = grain.kind.as_str();
    let identity = grain.identity.as_str();
    let changed = match (old.map(u64::cast_signed), new) {
        (None, NewState::Record(Record { version, schema, data })) => {
            run(connection, INSERT, (kind, identity, version.cast_signed(), schema, &**data))
        }
        (None, NewState::Version(_) | NewState::Nothing) => {
            return Ok(number(connection, STORED, [kind, identity])?.is_none());
        }
        (Some(old), NewState::Record(Record { version, schema, data })) => {
            run(connection, UPDATE, (kind, identity, old, version.cast_signed(), schema, &**data))
        }
        (Some(old), NewState::Version(version)) => {
            run(connection, SET_VERSION, (kind, identity, old, version.cast_signed()))
        }
        (Some(old), NewState::Nothing) => run(connection, DELETE, (kind, identity, old)),
    };
    Ok(changed? == 1)
}

/// Changes a row. `counter` is the number of the last appended row.
fn row(connection: &Connection, key: &[u8], change: &RowChange, counter: &mut u64) -> Result<bool> {
    const ADD: &str = "INSERT INTO gristmill_rows VALUES (?1, ?2) ON CONFLICT DO NOTHING";
    const REMOVE: &str = "DELETE FROM gristmill_rows WHERE key = ?1";
    const SET: &str = "REPLACE INTO gristmill_rows VALUES (?1, ?2)";
    Ok(match change {
        RowChange::Add(value) => run(connection, ADD, [key, value])? == 1,
        RowChange::Append(value) => {
            *counter += 1;
            run(connection, ADD, [&appended_key(key, *counter), &**value])? == 1
        }
        RowChange::Remove => run(connection, REMOVE, [key])? == 1,
        RowChange::Set(value) => run(connection, SET, [key, value])? == 1,
        RowChange::Clear => run(connection, REMOVE, [key])? <= 1,
    })
}

fn appended_key(prefix: &[u8], number: u64) -> Vec<u8> {
    [prefix, &number.to_be_bytes()].concat()
}

fn locate(connection: &Connection, prefix: &[u8], number: u64) -> Result<Appended> {
    const EARLIER: &str = "SELECT 1 FROM gristmill_rows WHERE key >= ?1 AND key < ?2";
    let is_first = !connection.prepare_cached(EARLIER)?.exists([prefix, &appended_key(prefix, number)])?;
    Ok(Appended { number, is_first })
}

pub(super) fn reminder(
    connection: &Connection,
    ClusterIdentity { kind, identity }: &ClusterIdentity,
    method: &str,
    old: Option<u64>,
    new: Option<&Reminder>,
) -> Result<Option<Applied>> {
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
    Ok(Some(Applied::default()))
}
