//! Names and keys, which find their data only if they keep their encoding.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{DateTime, NaiveDate, Utc};
use gristmill::generated::structure::name_text;
use gristmill::query::Key;

use super::*;

#[test]
fn verdicts_on_names_are_right() {
    types! {
        struct Id(u8);
        struct Seat { #[serde(alias = "line")] row: u8, hall: Option<u8> }
        struct Reordered { hall: Option<u8>, row: u8 }
        struct Renamed { #[serde(alias = "row")] line: u8, hall: Option<u8> }
        struct Omitted { row: u8, #[serde(skip_serializing_if = "Option::is_none")] hall: Option<u8> }
        enum Eu { #[serde(alias = "Europe")] Eu }
        enum Europe { #[serde(alias = "Eu")] Europe }
    }
    let mut verdicts = Verdicts::default();
    macro_rules! names {
        ($($old:ty = $before:expr => $new:ty = $now:expr;)*) => {$(
            let harm = (name_text::<$old>(&$before) != name_text::<$new>(&$now)).then_some("it names another grain");
            verdicts.judge(stringify!($old => $new), &grain!(name<$old>()), &grain!(name<$new>()), harm);
        )*};
    }
    names! {
        u8 = 1 => Id = Id(1);
        u8 = 1 => f64 = 1.0;
        u8 = 1 => Of<u8> = Of { x: 1 };
        Seat = Seat { row: 1, hall: None } => Reordered = Reordered { row: 1, hall: None };
        Seat = Seat { row: 1, hall: None } => Renamed = Renamed { line: 1, hall: None };
        Seat = Seat { row: 1, hall: None } => Omitted = Omitted { row: 1, hall: None };
        Eu = Eu::Eu => Europe = Europe::Europe;
    }
    verdicts.assert_right_except(&[]);
}

fn bytes<K: Key>(key: &K) -> Vec<u8> {
    let mut bytes = Vec::new();
    key.write_key(&mut bytes);
    bytes
}

#[test]
fn verdicts_on_keys_are_right() {
    let mut verdicts = Verdicts::default();
    macro_rules! keys {
        ($($old:ty = $before:expr => $new:ty = $now:expr;)*) => {$(
            let name = stringify!($old => $new);
            let harm = (bytes::<$old>(&$before) != bytes::<$new>(&$now)).then_some("the bytes differ");
            verdicts.judge(name, &grain!(collection<$old, u8>("c")), &grain!(collection<$new, u8>("c")), harm);
            verdicts.judge(name, &grain!(index<$old>("i")), &grain!(index<$new>("i")), harm);
        )*};
    }
    keys! {
        u32 = 1 => u64 = 1;
        u32 = 1 => i32 = 1;
        String = uuid::Uuid::nil().to_string() => uuid::Uuid = uuid::Uuid::nil();
        (u8, u32) = (1, 2) => (u32, u8) = (2, 1);
        (u8, u8) = (1, 2) => (u8, u8, u8) = (1, 2, 0);
        (u8, (u8, u8)) = (1, (2, 3)) => (u8, u8, u8) = (1, 2, 3);
        SystemTime = UNIX_EPOCH => DateTime<Utc> = DateTime::UNIX_EPOCH;
        (u8, SystemTime) = (1, UNIX_EPOCH) => (u8, DateTime<Utc>) = (1, DateTime::UNIX_EPOCH);
        NaiveDate = NaiveDate::default() => DateTime<Utc> = DateTime::UNIX_EPOCH;
    }
    verdicts.assert_right_except(&[]);
}
