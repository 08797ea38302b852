//! The types of other crates as keys: their stored bytes, order and range.

use std::fmt::Debug;
use std::time::{Duration, UNIX_EPOCH};

use chrono::{DateTime, NaiveDate, Utc};
use gristmill::Key;
use jiff::{Timestamp, civil};
use time::{Date, Month, OffsetDateTime, UtcDateTime, UtcOffset};
use uuid::Uuid;

fn bytes_of(key: &impl Key) -> Vec<u8> {
    let mut bytes = Vec::new();
    key.write_key(&mut bytes);
    bytes
}

/// Reads the bytes of a key as another type.
fn read_as<K: Key>(key: &impl Key) -> Option<K> {
    K::read_key(&mut &*bytes_of(key))
}

#[track_caller]
fn assert_stored_as<K: Key + PartialEq + Debug>(key: K, bytes: &[u8]) {
    assert_eq!(bytes_of(&key), bytes);
    let mut from = &*[bytes, b"rest"].concat();
    assert_eq!((K::read_key(&mut from), from), (Some(key), &b"rest"[..]));
    assert_eq!(K::read_key(&mut &bytes[1..]), None);
}

#[track_caller]
fn assert_ascending<K: Key + Ord + Debug>(keys: &[K]) {
    assert!(keys.is_sorted_by(|one, next| one < next && bytes_of(one) < bytes_of(next)), "{keys:?}");
    for key in keys {
        assert_eq!(read_as::<K>(key).as_ref(), Some(key));
    }
}

#[test]
fn uuid_is_stored_as_its_bytes() {
    let id = Uuid::parse_str("00010203-0405-0607-0809-0a0b0c0d0eff").unwrap();
    assert_stored_as(id, b"\0\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\xff");
    assert_ascending(&[Uuid::nil(), Uuid::from_u128(255), id, Uuid::from_u128(1 << 127), Uuid::max()]);
}

#[test]
fn all_instants_are_stored_like_system_time() {
    let later = Duration::new(1_700_000_000, 123_456_789);
    let earlier = Duration::from_nanos(100);
    for (time, bytes) in [
        (UNIX_EPOCH + later, 0x8000_0000_0000_0000_1797_9cfe_3d85_cd15_u128),
        (UNIX_EPOCH - earlier, 0x7fff_ffff_ffff_ffff_ffff_ffff_ffff_ff9c),
    ] {
        let bytes = &bytes.to_be_bytes();
        assert_stored_as(time, bytes);
        assert_stored_as(DateTime::<Utc>::from(time), bytes);
        assert_stored_as(Timestamp::try_from(time).unwrap(), bytes);
        assert_stored_as(UtcDateTime::from(time), bytes);
        assert_stored_as(OffsetDateTime::from(time).to_offset(UtcOffset::from_hms(5, 30, 0).unwrap()), bytes);
        assert_eq!(read_as::<OffsetDateTime>(&time).unwrap().offset(), UtcOffset::UTC);
    }
}

#[test]
fn all_dates_are_stored_as_days_since_1970() {
    for (year, month, day, bytes) in [
        (1970_i16, 1_u8, 1_u8, b"\x80\0\0\0"),
        (1969, 12, 31, b"\x7f\xff\xff\xff"),
        (2024, 2, 29, b"\x80\0\x4d\x46"),
        (0, 1, 1, b"\x7f\xf5\x05\x58"),
    ] {
        assert_stored_as(NaiveDate::from_ymd_opt(year.into(), month.into(), day.into()).unwrap(), bytes);
        assert_stored_as(civil::date(year, month.cast_signed(), day.cast_signed()), bytes);
        assert_stored_as(Date::from_calendar_date(year.into(), Month::try_from(month).unwrap(), day).unwrap(), bytes);
    }
}

#[test]
fn order_is_preserved_over_the_whole_range() {
    fn assert_range<K: Key + Ord + Debug>(min: K, between: &[impl Key], max: K) {
        let between = between.iter().map(|key| read_as(key).unwrap());
        assert_ascending(&Vec::from_iter([min].into_iter().chain(between).chain([max])));
    }
    let nanoseconds = [-1_000_000_001_i128, -1_000_000_000, -1, 0, 1, 999_999_999, 1_000_000_000];
    assert_range(DateTime::<Utc>::MIN_UTC, &nanoseconds, DateTime::<Utc>::MAX_UTC);
    assert_range(Timestamp::MIN, &nanoseconds, Timestamp::MAX);
    assert_range(UtcDateTime::MIN, &nanoseconds, UtcDateTime::MAX);
    // In UTC, these two are outside the range of the type.
    let extreme = |time: UtcDateTime, seconds| {
        OffsetDateTime::from(time).replace_offset(UtcOffset::from_whole_seconds(seconds).unwrap())
    };
    for seconds in [0, 1, 93_599] {
        assert_range(extreme(UtcDateTime::MIN, seconds), &nanoseconds, extreme(UtcDateTime::MAX, -seconds));
    }
    let days = [-719_529_i32, -256, -1, 0, 1, 256];
    assert_range(NaiveDate::MIN, &days, NaiveDate::MAX);
    assert_range(civil::Date::MIN, &days, civil::Date::MAX);
    assert_range(Date::MIN, &days, Date::MAX);
}

#[test]
fn leap_second_does_not_sort_after_the_next_second() {
    let at = |text: &str| text.parse::<DateTime<Utc>>().unwrap();
    let stored = read_as(&at("2016-12-31T23:59:60.5Z"));
    assert_eq!(stored, Some(at("2016-12-31T23:59:59.999999999Z")));
}

#[test]
fn key_outside_the_range_of_a_type_is_not_read() {
    for nanoseconds in [i128::MIN, -(1 << 90), (1 << 64) * 1_000_000_000, i128::from(i64::MAX) * 1_000_000_000] {
        assert_eq!(read_as::<DateTime<Utc>>(&nanoseconds), None);
        assert_eq!(read_as::<Timestamp>(&nanoseconds), None);
        assert_eq!(read_as::<UtcDateTime>(&nanoseconds), None);
        assert_eq!(read_as::<OffsetDateTime>(&nanoseconds), None);
    }
    assert_eq!(read_as::<Timestamp>(&(Timestamp::MIN.as_nanosecond() - 1)), None);
    assert_eq!(read_as::<Timestamp>(&(Timestamp::MAX.as_nanosecond() + 1)), None);
    for days in [i32::MIN, i32::MAX] {
        assert_eq!(read_as::<NaiveDate>(&days), None);
        assert_eq!(read_as::<civil::Date>(&days), None);
        assert_eq!(read_as::<Date>(&days), None);
    }
}
