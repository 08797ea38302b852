//! Formats and parses the timestamps of the databases.
//!
//! Civil times are used because the range of `jiff::Timestamp` excludes the end of 9999, a common value for "never".

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The length in seconds of the Gregorian calendar's 400-year cycle.
const CYCLE_SECONDS: i64 = 146_097 * 24 * 60 * 60;

/// Formats a time in UTC, without an offset, rounded down to the microsecond.
pub(crate) fn format(time: SystemTime) -> Result<String, String> {
    let civil = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => EPOCH.checked_add(after),
        Err(before) => EPOCH.checked_sub(before.duration()),
    };
    match civil {
        Ok(civil) if civil.year() >= 0 => Ok(civil.strftime("%F %T%.6f").to_string()),
        _ => Err("a time is outside the years 1 to 9999: bind it as text".into()),
    }
}

/// Parses a time. One without an offset is interpreted as UTC.
pub(super) fn parse(text: &str) -> Option<SystemTime> {
    let since_epoch = match distant_year(text) {
        Some((year, rest)) => {
            let cycles = SignedDuration::from_secs((year.div_euclid(400) - 5) * CYCLE_SECONDS);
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

/// Splits off a year for which PostgreSQL departs from ISO 8601: a year BC or after 9999.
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
