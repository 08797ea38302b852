//! Keys for the types of other crates. All instants have the bytes of `SystemTime`, and all dates share one encoding,
//! so that a program can change its time crate.

#[cfg(any(feature = "chrono", feature = "jiff", feature = "time"))]
const NANOSECONDS_PER_SECOND: i128 = 1_000_000_000;

/// Reads an instant as whole seconds since the Unix epoch, and the nanoseconds after them.
#[cfg(any(feature = "chrono", feature = "jiff", feature = "time"))]
fn read_instant(from: &mut &[u8]) -> Option<(i64, u32)> {
    let nanoseconds = <i128 as super::Key>::read_key(from)?;
    let seconds = nanoseconds.div_euclid(NANOSECONDS_PER_SECOND).try_into().ok()?;
    Some((seconds, nanoseconds.rem_euclid(NANOSECONDS_PER_SECOND).try_into().ok()?))
}

#[cfg(feature = "uuid")]
impl super::Key for uuid::Uuid {
    fn write_key(&self, to: &mut Vec<u8>) {
        self.as_u128().write_key(to);
    }

    fn read_key(from: &mut &[u8]) -> Option<Self> {
        u128::read_key(from).map(Self::from_u128)
    }
}

#[cfg(feature = "chrono")]
mod with_chrono {
    use chrono::{DateTime, Datelike as _, NaiveDate, Utc};

    use super::{NANOSECONDS_PER_SECOND, read_instant};
    use crate::node::index::key::Key;

    /// 1970-01-01, if 0001-01-01 is day 1.
    const EPOCH: i32 = 719_163;

    /// A leap second is stored as the last nanosecond of the second before it.
    impl Key for DateTime<Utc> {
        fn write_key(&self, to: &mut Vec<u8>) {
            let fraction = i128::from(self.timestamp_subsec_nanos()).min(NANOSECONDS_PER_SECOND - 1);
            (i128::from(self.timestamp()) * NANOSECONDS_PER_SECOND + fraction).write_key(to);
        }

        fn read_key(from: &mut &[u8]) -> Option<Self> {
            let (seconds, nanoseconds) = read_instant(from)?;
            Self::from_timestamp(seconds, nanoseconds)
        }
    }

    impl Key for NaiveDate {
        fn write_key(&self, to: &mut Vec<u8>) {
            (self.num_days_from_ce() - EPOCH).write_key(to);
        }

        fn read_key(from: &mut &[u8]) -> Option<Self> {
            Self::from_num_days_from_ce_opt(i32::read_key(from)?.checked_add(EPOCH)?)
        }
    }
}

#[cfg(feature = "jiff")]
mod with_jiff {
    use jiff::civil::Date;
    use jiff::{SignedDuration, Timestamp};

    use super::read_instant;
    use crate::node::index::key::Key;

    const EPOCH: Date = Date::constant(1970, 1, 1);

    impl Key for Timestamp {
        fn write_key(&self, to: &mut Vec<u8>) {
            self.as_nanosecond().write_key(to);
        }

        fn read_key(from: &mut &[u8]) -> Option<Self> {
            let (seconds, nanoseconds) = read_instant(from)?;
            Self::new(seconds, nanoseconds.cast_signed()).ok()
        }
    }

    impl Key for Date {
        fn write_key(&self, to: &mut Vec<u8>) {
            // The years -9999 to 9999 have fewer than 2^23 days.
            ((self.duration_since(EPOCH).as_hours() / 24) as i32).write_key(to);
        }

        fn read_key(from: &mut &[u8]) -> Option<Self> {
            EPOCH.checked_add(SignedDuration::from_hours(i64::from(i32::read_key(from)?) * 24)).ok()
        }
    }
}

#[cfg(feature = "time")]
mod with_time {
    use time::{Date, OffsetDateTime, UtcDateTime, UtcOffset};

    use super::read_instant;
    use crate::node::index::key::Key;

    /// The Julian day of 1970-01-01.
    const EPOCH: i32 = 2_440_588;

    /// The largest offset, 25:59:59, in seconds.
    const MAX_OFFSET: i32 = 26 * 60 * 60 - 1;

    /// The offset is not stored. A key is read in UTC, unless the type can represent it only with an offset.
    impl Key for OffsetDateTime {
        fn write_key(&self, to: &mut Vec<u8>) {
            self.unix_timestamp_nanos().write_key(to);
        }

        fn read_key(from: &mut &[u8]) -> Option<Self> {
            let (seconds, nanoseconds) = read_instant(from)?;
            [0, -MAX_OFFSET, MAX_OFFSET].into_iter().find_map(|offset| {
                let local = Self::from_unix_timestamp(seconds.checked_add(offset.into())?).ok()?;
                local.replace_offset(UtcOffset::from_whole_seconds(offset).ok()?).replace_nanosecond(nanoseconds).ok()
            })
        }
    }

    impl Key for UtcDateTime {
        fn write_key(&self, to: &mut Vec<u8>) {
            self.unix_timestamp_nanos().write_key(to);
        }

        fn read_key(from: &mut &[u8]) -> Option<Self> {
            let (seconds, nanoseconds) = read_instant(from)?;
            Self::from_unix_timestamp(seconds).ok()?.replace_nanosecond(nanoseconds).ok()
        }
    }

    impl Key for Date {
        fn write_key(&self, to: &mut Vec<u8>) {
            (self.to_julian_day() - EPOCH).write_key(to);
        }

        fn read_key(from: &mut &[u8]) -> Option<Self> {
            Self::from_julian_day(i32::read_key(from)?.checked_add(EPOCH)?).ok()
        }
    }
}
