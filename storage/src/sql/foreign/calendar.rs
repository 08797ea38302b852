//! The SQL form of instants and dates, which all time crates share.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::sql::{FromSqlValue as _, SqlValue};

/// The time from the Unix epoch to the year 10000, which the backends reject.
const OUT_OF_RANGE: Duration = Duration::from_secs(253_402_300_800);

/// Takes whole seconds since the Unix epoch, and the nanoseconds after them.
pub(super) fn bind_instant(seconds: i64, nanoseconds: u32) -> SqlValue {
    let distance = Duration::from_secs(seconds.unsigned_abs());
    let whole = if seconds < 0 { UNIX_EPOCH.checked_sub(distance) } else { UNIX_EPOCH.checked_add(distance) };
    let time = whole.and_then(|whole| whole.checked_add(Duration::from_nanos(nanoseconds.into())));
    // On Windows, `SystemTime` has a smaller range than the time crates. The statement must fail instead of the grain.
    SqlValue::Time(time.unwrap_or(UNIX_EPOCH + OUT_OF_RANGE))
}

/// The inverse of [`bind_instant`].
pub(super) fn read_instant(value: &SqlValue) -> Option<(i64, u32)> {
    let nanoseconds = match SystemTime::from_sql_value(value)?.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    };
    Some((nanoseconds.div_euclid(1_000_000_000).try_into().ok()?, nanoseconds.rem_euclid(1_000_000_000) as u32))
}

/// `midnight` is the start of the date, in seconds since the Unix epoch.
pub(super) fn bind_date(year: i32, month: u32, day: u32, midnight: i64) -> SqlValue {
    match year {
        0..=9999 => SqlValue::Text(format!("{year:04}-{month:02}-{day:02}")),
        // As text it would sort incorrectly in SQLite. As a time it makes the statement fail.
        _ => bind_instant(midnight, 0),
    }
}

/// Returns the year, month and day, which may not exist. PostgreSQL writes the year 0 as `0001-01-01 BC`.
pub(super) fn read_date(value: &SqlValue) -> Option<(i32, u8, u8)> {
    let SqlValue::Text(text) = value else { return None };
    let before_christ = text.strip_suffix(" BC");
    let (year, rest) = before_christ.unwrap_or(text).split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let has_only_digits = [year, month, day].iter().all(|part| part.bytes().all(|byte| byte.is_ascii_digit()));
    if !has_only_digits || year.len() < 4 || month.len() != 2 || day.len() != 2 {
        return None;
    }
    let year: i32 = year.parse().ok()?;
    Some((if before_christ.is_some() { 1 - year } else { year }, month.parse().ok()?, day.parse().ok()?))
}
