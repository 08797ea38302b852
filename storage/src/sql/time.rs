//! Times as the databases write them.
//!
//! This uses civil times, since a `jiff::Timestamp` ends before the last day of 9999, a common value for "never".

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The Gregorian calendar repeats after 400 years, which have this many seconds.
const CYCLE: i64 = 146_097 * 24 * 60 * 60;

/// The time in UTC, without an offset, rounded down to the microsecond.
pub(crate) fn written(time: SystemTime) -> Result<String, String> {
    let civil = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => EPOCH.checked_add(after),
        Err(before) => EPOCH.checked_sub(before.duration()),
    };
    match civil {
        Ok(civil) if civil.year() >= 0 => Ok(civil.strftime("%F %T%.6f").to_string()),
        _ => Err("a time is outside the years 1 to 9999: bind it as text".into()),
    }
}

/// A time without an offset is in UTC.
pub(super) fn read(text: &str) -> Option<SystemTime> {
    let since_epoch = match distant_year(text) {
        Some((year, rest)) => {
            let cycles = SignedDuration::from_secs((year.div_euclid(400) - 5) * CYCLE);
            since_epoch(&format!("{}-{rest}", 2000 + year.rem_euclid(400)))?.checked_add(cycles)?
        }
        None => since_epoch(text)?,
    };
    if since_epoch.is_negative() {
        UNIX_EPOCH.checked_sub(since_epoch.unsigned_abs())
    } else {
        UNIX_EPOCH.checked_add(since_epoch.unsigned_abs())
    }
}

/// Splits off a year that PostgreSQL does not write as ISO 8601 does: one BC, or after 9999.
fn distant_year(text: &str) -> Option<(i64, &str)> {
    let (digits, rest) = text.split_once('-')?;
    let year = i64::from(digits.parse::<u32>().ok()?);
    match rest.strip_suffix(" BC") {
        Some(rest) => Some((1 - year, rest)),
        None => (year > 9999).then_some((year, rest)),
    }
}

fn since_epoch(text: &str) -> Option<SignedDuration> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = match pieces.to_numeric_offset() {
        Some(offset) => offset.seconds(),
        None if pieces.time_zone_annotation().is_some() => return None,
        None => 0,
    };
    let civil = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
    civil.duration_since(EPOCH).checked_sub(SignedDuration::from_secs(offset.into()))
}
