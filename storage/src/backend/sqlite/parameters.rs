//! Binds the values of a statement to its parameters.
//!
//! For SQLite, `$2` and `$2::bigint` are two names, and names get their positions in the order of their first use. Here
//! both stand for the second value, as in PostgreSQL.

use rusqlite::types::Null;
use rusqlite::{CachedStatement, Connection, Result};

use super::{syntax, wrong};
use crate::sql::{Sql, SqlValue, time};

/// Prepares the statement, and binds its values.
pub(super) fn bound<'a>(connection: &'a Connection, sql: &Sql) -> Result<CachedStatement<'a>> {
    let statements = syntax::statements(sql.text()).map_err(wrong)?;
    let [only] = statements.as_slice() else {
        return Err(wrong(format!("each Sql must be one statement, but this one has {}", statements.len())));
    };
    let mut statement = connection.prepare_cached(sql.text())?;
    let numbers = value_numbers(&statement, &only.parameters)?;
    let (needed, given) = (numbers.iter().copied().max().unwrap_or_default(), sql.values().len());
    if needed != given {
        return Err(wrong(format!("the statement takes {needed} values, but {given} are bound")));
    }
    let mut used = vec![false; given];
    for (position, number) in (1_usize..).zip(numbers) {
        let index = number.wrapping_sub(1);
        let Some((value, is_used)) = sql.values().get(index).zip(used.get_mut(index)) else {
            return Err(wrong("parameters begin at $1"));
        };
        *is_used = true;
        match value {
            SqlValue::Null => statement.raw_bind_parameter(position, Null),
            SqlValue::Bool(value) => statement.raw_bind_parameter(position, *value),
            SqlValue::Integer(value) => statement.raw_bind_parameter(position, *value),
            SqlValue::Real(value) if value.is_nan() => {
                Err(wrong(format!("value {number} is NaN, which SQLite would store as NULL")))
            }
            SqlValue::Real(value) => statement.raw_bind_parameter(position, *value),
            SqlValue::Text(text) => statement.raw_bind_parameter(position, text.as_str()),
            SqlValue::Bytes(bytes) => statement.raw_bind_parameter(position, bytes.as_slice()),
            SqlValue::Time(value) => statement.raw_bind_parameter(position, time::written(*value).map_err(wrong)?),
        }?;
    }
    match used.iter().position(|is_used| !is_used) {
        Some(index) => Err(wrong(format!("a value is bound for ${}, which the statement does not use", index + 1))),
        None => Ok(statement),
    }
}

/// The number of the value for each position of the statement, counted from 1.
fn value_numbers(statement: &CachedStatement<'_>, parameters: &[&str]) -> Result<Vec<usize>> {
    let is_mixed = !parameters.iter().all(|parameter| is_numbered(parameter));
    let value_number = |position: usize| {
        let Some(name) = statement.parameter_name(position).filter(|name| is_numbered(name)) else {
            return Ok(position);
        };
        match name.get(1..).and_then(|rest| rest.split("::").next()?.parse().ok()) {
            None => Err(wrong(format!("{name} is not a parameter: write $1, $2 and so on"))),
            // The other parameters go by position, so two of them could share a value or a position.
            Some(number) if is_mixed && number != position => {
                Err(wrong(format!("{name} is mixed with another style of parameters: write only $1, $2 and so on")))
            }
            Some(number) => Ok(number),
        }
    };
    (1..=statement.parameter_count()).map(value_number).collect()
}

/// Whether the parameter is a name that begins with a digit. SQLite itself gives `?2` the second position.
fn is_numbered(parameter: &str) -> bool {
    matches!(parameter.as_bytes(), [prefix, digit, ..] if *prefix != b'?' && digit.is_ascii_digit())
}
