//! SQL values for the types of other crates. They use the existing variants of `SqlValue`, so every backend has them.

/// Implements `From<T>` and `From<&T>` for `SqlValue`, and `FromSqlValue` for `T`.
macro_rules! sql_value {
    ($(#[$doc:meta])* $type:ty, bind: |$bound:ident| $bind:expr, read: |$found:ident| $read:expr $(,)?) => {
        $(#[$doc])*
        impl From<$type> for crate::sql::SqlValue {
            fn from($bound: $type) -> Self {
                $bind
            }
        }

        impl From<&$type> for crate::sql::SqlValue {
            fn from(value: &$type) -> Self {
                Self::from(*value)
            }
        }

        impl crate::sql::FromSqlValue for $type {
            fn from_sql_value($found: &crate::sql::SqlValue) -> Option<Self> {
                $read
            }
        }
    };
}

#[cfg(any(feature = "chrono", feature = "jiff", feature = "time"))]
mod calendar;

#[cfg(feature = "uuid")]
sql_value! {
    /// Lowercase text with hyphens. For a `BLOB` or `bytea` column, bind the bytes instead.
    uuid::Uuid,
    bind: |id| Self::Text(id.to_string()),
    read: |value| match Vec::<u8>::from_sql_value(value) {
        Some(bytes) => Self::from_slice(&bytes).ok(),
        None => Self::try_parse(&String::from_sql_value(value)?).ok(),
    },
}

#[cfg(feature = "chrono")]
mod with_chrono {
    use chrono::{DateTime, Datelike as _, NaiveDate, NaiveTime, Utc};

    use super::calendar::{bind_date, bind_instant, read_date, read_instant};

    sql_value! {
        /// A leap second becomes the end of the second before it.
        DateTime<Utc>,
        bind: |time| bind_instant(time.timestamp(), time.timestamp_subsec_nanos().min(999_999_999)),
        read: |value| read_instant(value).and_then(|(seconds, nanoseconds)| Self::from_timestamp(seconds, nanoseconds)),
    }

    sql_value! {
        /// Text such as `2024-02-29`.
        NaiveDate,
        bind: |date| {
            let midnight = date.and_time(NaiveTime::MIN).and_utc().timestamp();
            bind_date(date.year(), date.month(), date.day(), midnight)
        },
        read: |value| {
            let (year, month, day) = read_date(value)?;
            Self::from_ymd_opt(year, month.into(), day.into())
        },
    }
}

#[cfg(feature = "jiff")]
mod with_jiff {
    use jiff::Timestamp;
    use jiff::civil::Date;

    use super::calendar::{bind_date, bind_instant, read_date, read_instant};

    sql_value! {
        Timestamp,
        bind: |time| match time.subsec_nanosecond() {
            negative @ ..0 => bind_instant(time.as_second() - 1, 1_000_000_000 - negative.unsigned_abs()),
            nanoseconds => bind_instant(time.as_second(), nanoseconds.unsigned_abs()),
        },
        read: |value| {
            let (seconds, nanoseconds) = read_instant(value)?;
            Self::new(seconds, nanoseconds.cast_signed()).ok()
        },
    }

    sql_value! {
        /// Text such as `2024-02-29`.
        Date,
        bind: |date| {
            let midnight = date.duration_since(Date::constant(1970, 1, 1)).as_secs();
            let [month, day] = [date.month(), date.day()].map(|number| number.unsigned_abs().into());
            bind_date(date.year().into(), month, day, midnight)
        },
        read: |value| {
            let (year, month, day) = read_date(value)?;
            Self::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()
        },
    }
}

#[cfg(feature = "time")]
mod with_time {
    use time::{Date, OffsetDateTime, UtcDateTime};

    use super::calendar::{bind_date, bind_instant, read_date, read_instant};

    sql_value! {
        /// The offset is not stored, so the value is read in UTC.
        OffsetDateTime,
        bind: |time| bind_instant(time.unix_timestamp(), time.nanosecond()),
        read: |value| UtcDateTime::from_sql_value(value).map(Self::from),
    }

    sql_value! {
        UtcDateTime,
        bind: |time| bind_instant(time.unix_timestamp(), time.nanosecond()),
        read: |value| {
            let (seconds, nanoseconds) = read_instant(value)?;
            Self::from_unix_timestamp(seconds).ok()?.replace_nanosecond(nanoseconds).ok()
        },
    }

    sql_value! {
        /// Text such as `2024-02-29`.
        Date,
        bind: |date| {
            let midnight = date.midnight().assume_utc().unix_timestamp();
            bind_date(date.year(), u8::from(date.month()).into(), date.day().into(), midnight)
        },
        read: |value| {
            let (year, month, day) = read_date(value)?;
            Self::from_calendar_date(year, month.try_into().ok()?, day).ok()
        },
    }
}
