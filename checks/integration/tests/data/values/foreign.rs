//! The types of other crates as SQL values.

use std::fmt::Debug;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, NaiveDate, Utc};
use gristmill::{FromSqlValue, Sql, SqlValue};
use jiff::{Timestamp, civil};
use time::{Date, Month, OffsetDateTime, UtcDateTime, UtcOffset};
use uuid::Uuid;

use super::{assert_fails, literal, read, round_trip};
use crate::Database;

pub(super) async fn types(database: &Database) {
    for column in ["id UUID", "day DATE", "bytes BYTEA"] {
        database.run(&format!("ALTER TABLE things ADD COLUMN {column}")).await;
    }
    uuids(database).await;
    instants(database).await;
    dates(database).await;
}

/// Stores the value in this column and in a text column, and finds it again. Returns the text.
#[expect(clippy::needless_borrows_for_generic_args, reason = "references must be accepted too")]
async fn store<T>(database: &Database, column: &str, value: T) -> String
where
    T: FromSqlValue + Into<SqlValue> + Copy + PartialEq + Debug,
    for<'a> &'a T: Into<SqlValue>,
{
    let bound = Sql::new("").bind(value).bind(&value).bind(Some(value)).bind(Some(&value));
    assert_eq!(bound.values(), vec![value.into(); 4]);
    assert_eq!(round_trip(database, column, None::<T>).await, Ok(None::<T>));
    for column in [column, "words"] {
        assert_eq!(round_trip(database, column, value).await, Ok(value), "{column}");
        let find = Sql::new(format!("SELECT {column} AS it FROM things WHERE {column} = $1")).bind(value);
        assert_eq!(read(database, find).await, Ok(Some(value)), "{column}");
    }
    literal(database, "(SELECT words FROM things)").await.unwrap()
}

async fn uuids(database: &Database) {
    for text in ["67e55044-10b1-426f-9247-bb680e5fe0c8", "00000000-0000-0000-0000-000000000000"] {
        let id = Uuid::parse_str(text).unwrap();
        assert_eq!(store(database, "id", id).await, text);
        assert_eq!(round_trip(database, "bytes", id.as_bytes().to_vec()).await, Ok(id));
    }
    assert_fails(round_trip::<Uuid>(database, "bytes", vec![0_u8; 15]).await, "cannot be read as uuid::Uuid");
    assert_fails(literal::<Uuid>(database, "'alice'").await, "cannot be read as uuid::Uuid");
}

async fn instants(database: &Database) {
    let india = UtcOffset::from_hms(5, 30, 0).unwrap();
    for text in ["2024-02-29 12:00:00.123456", "1969-12-31 23:59:59.250000", "0001-01-01 00:00:00.000000"] {
        let timestamp: Timestamp = format!("{text}Z").parse().unwrap();
        let time = SystemTime::from(timestamp);
        let stored = [
            store(database, "moment", timestamp).await,
            store(database, "moment", DateTime::<Utc>::from(time)).await,
            store(database, "moment", UtcDateTime::from(time)).await,
            store(database, "moment", OffsetDateTime::from(time).to_offset(india)).await,
        ];
        assert_eq!(stored.each_ref().map(|stored| stored.trim_end_matches("+00")), [text; 4]);
        let read: OffsetDateTime = round_trip(database, "moment", time).await.unwrap();
        assert_eq!((read.into(), read.offset()), (time, UtcOffset::UTC));
    }
    let rounded = round_trip(database, "moment", Timestamp::from_nanosecond(-1).unwrap()).await;
    assert_eq!(rounded, Ok(UNIX_EPOCH - Duration::from_micros(1)));
    let at = |text: &str| text.parse::<DateTime<Utc>>().unwrap();
    let leap_second = round_trip(database, "moment", at("2016-12-31T23:59:60.5Z")).await;
    assert_eq!(leap_second, Ok(at("2016-12-31T23:59:59.999999Z")));

    let last = at("9999-12-31T23:59:59.999999Z");
    store(database, "moment", last).await;
    assert_fails(round_trip::<Timestamp>(database, "moment", last).await, "cannot be read");
    let too_late = OffsetDateTime::from(SystemTime::from(last)).replace_offset(-india);
    for value in [SqlValue::from(DateTime::<Utc>::MAX_UTC), Timestamp::MIN.into(), too_late.into()] {
        assert_fails(round_trip::<SqlValue>(database, "moment", value).await, "outside the years 1 to 9999");
    }
}

async fn dates(database: &Database) {
    for text in ["2024-02-29", "1969-12-31", "0001-02-03", "9999-12-31"] {
        let date: civil::Date = text.parse().unwrap();
        let month = Month::try_from(date.month().cast_unsigned()).unwrap();
        let other = Date::from_calendar_date(date.year().into(), month, date.day().cast_unsigned()).unwrap();
        assert_eq!(store(database, "day", date).await, text);
        assert_eq!(store(database, "day", other).await, text);
        assert_eq!(store(database, "day", text.parse::<NaiveDate>().unwrap()).await, text);
    }
    for value in [SqlValue::from(NaiveDate::MAX), civil::Date::MIN.into(), Date::MIN.into()] {
        assert_fails(round_trip::<SqlValue>(database, "day", value).await, "outside the years 1 to 9999");
    }
    for (text, year) in [("0044-03-15 BC", -43), ("10000-03-15", 10_000)] {
        assert_eq!(round_trip(database, "day", text).await, Ok(NaiveDate::from_ymd_opt(year, 3, 15).unwrap()));
    }
    assert_fails(round_trip::<civil::Date>(database, "day", "10000-03-15").await, "cannot be read");
    for text in ["infinity", "2023-02-29", "2024-02-29 12:00:00", "24-02-29", "2024-+2-29"] {
        assert_fails(literal::<NaiveDate>(database, &format!("'{text}'")).await, "cannot be read");
    }
}
