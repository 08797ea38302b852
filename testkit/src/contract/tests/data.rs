//! Changes of stored types. Each verdict is compared with what serde does with example values.

use std::num::NonZeroU32;
use std::time::SystemTime;

use chrono::{DateTime, NaiveDate, Utc};
use serde_json::{Value, json};
use uuid::Uuid;

use super::*;

/// Checks the change of a row from `Old` to `New`. `examples` has JSON values, each of which one type or both can read.
/// If there are findings, one of the values must fail or lose data between the two types; otherwise none may.
#[track_caller]
fn change<Old: Described, New: Described>(examples: Value, expected: &[&str]) {
    let expected: Vec<_> = expected.iter().map(|finding| format!("G[c]{finding}")).collect();
    let expected: Vec<_> = expected.iter().map(String::as_str).collect();
    assert_findings(&[&describe::<Rows<Old>>(), &describe::<Rows<New>>()], &expected);

    let examples = examples.as_array().unwrap();
    assert!(examples.iter().all(|it| rewrite::<Old>(it).is_some() || rewrite::<New>(it).is_some()), "bad example");
    let is_safe = examples.iter().all(|it| survives::<Old, New>(it) && survives::<New, Old>(it));
    assert_eq!(is_safe, expected.is_empty(), "serde disagrees");
}

/// Whether a value that `W` writes is unchanged after `R` has rewritten it.
fn survives<W: Described, R: Described>(example: &Value) -> bool {
    let Some(written) = rewrite::<W>(example) else { return true };
    rewrite::<R>(&written).and_then(|rewritten| rewrite::<W>(&rewritten)) == Some(written)
}

fn rewrite<T: Described>(value: &Value) -> Option<Value> {
    serde_json::to_value(serde_json::from_str::<T>(&value.to_string()).ok()?).ok()
}

const UUID: &str = "67e55044-10b1-426f-9247-bb680e5fe0c8";

#[test]
fn numbers_are_compared_by_their_range() {
    types! { struct Cents(u64); }
    change::<u64, Cents>(json!([u64::MAX]), &[]);
    change::<usize, u64>(json!([7]), &[]);
    change::<u32, u64>(json!([u64::MAX]), &[": this code writes u64, but the recorded version reads u32"]);
    change::<u32, i64>(json!([-1]), &[": two steps"]);
    change::<u16, u8>(json!([256]), &[": writes u16, but this code reads u8"]);
    change::<u64, i64>(json!([-1]), &[": writes u64", ": writes i64"]);
    change::<u32, NonZeroU32>(json!([0]), &[": reads nonzero u32"]);
    change::<u32, f64>(json!([1]), &[": Keep the old type"]);
    change::<f64, f32>(json!([0.123_456_789_012]), &[": writes f64"]);
    change::<bool, u8>(json!([true]), &[": writes bool", ": writes u8"]);
}

#[test]
fn strings_are_compared_by_their_format() {
    change::<String, Box<str>>(json!(["a"]), &[]);
    change::<String, Uuid>(json!(["a"]), &[": reads string (uuid)"]);
    change::<Uuid, String>(json!(["a", UUID]), &[": two steps"]);
    change::<String, char>(json!(["ab"]), &[": reads string (char)"]);
    change::<NaiveDate, DateTime<Utc>>(json!(["2020-01-01"]), &[": writes string (date)", ": (date-time)"]);
    change::<SystemTime, DateTime<Utc>>(json!(["2020-01-01T00:00:00Z"]), &[": writes struct", ": reads struct"]);
}

#[test]
fn a_blob_reads_a_list_but_does_not_write_one() {
    change::<Vec<u8>, gristmill::calls::Blob>(json!([[1]]), &[": this code writes string (Blob)"]);
    assert!(describe::<Stored<Of<gristmill::calls::Blob>>>().details.unwrap().behaviour.rejected.is_empty());
}

#[test]
fn a_field_that_rejects_generated_values_can_get_a_default() {
    fn loopback() -> std::net::SocketAddr {
        ([127, 0, 0, 1], 1).into()
    }
    types! { struct Defaulted { #[serde(default = "loopback")] x: std::net::SocketAddr } }
    change::<Of<std::net::SocketAddr>, Defaulted>(json!([{"x": "127.0.0.1:2"}]), &[]);
}

#[test]
fn options_lists_and_tuples_are_compared_by_element() {
    change::<Option<Of<u8>>, Option<Box<Of<u8>>>>(json!([null, {"x": 1}]), &[]);
    change::<u8, Option<u8>>(json!([null]), &[": two steps"]);
    change::<Option<u8>, u8>(json!([null]), &[": writes u8 or null"]);
    change::<[u8; 2], (u8, u8)>(json!([[1, 2]]), &[]);
    change::<Vec<u8>, BTreeSet<u8>>(json!([[2, 1]]), &[": reads set"]);
    change::<[u8; 2], Vec<u8>>(json!([[1]]), &[": writes list"]);
    change::<(u8, u8), (u8, u8, u8)>(json!([[1, 2]]), &[": tuple of 2", ": tuple of 3"]);
    change::<Vec<(u8, u16)>, Vec<(u8, u8)>>(json!([[[1, 256]]]), &["[].1: reads u8"]);
    change::<u8, Value>(json!(["a"]), &[": writes any"]);
}

#[test]
fn maps_are_compared_by_key_and_value() {
    types! {
        #[derive(PartialEq, Eq, Hash)] enum Two { A, B }
        #[derive(PartialEq, Eq, Hash)] enum Documented { /** Text. */ A, B }
        #[derive(PartialEq, Eq, Hash)] enum Three { A, B, C }
    }
    change::<HashMap<String, u8>, BTreeMap<String, u8>>(json!([{"a": 1}]), &[]);
    change::<HashMap<u8, Of<u16>>, HashMap<u8, Of<u8>>>(json!([{"1": {"x": 256}}]), &["{}.x: reads u8"]);
    change::<HashMap<u64, u8>, HashMap<u32, u8>>(json!([{"4294967296": 1}]), &["{key}: reads u32"]);
    change::<HashMap<String, u8>, HashMap<Uuid, u8>>(json!([{"a": 1}]), &["{key}: (uuid)"]);
    change::<HashMap<i8, u8>, HashMap<String, u8>>(json!([{"a": 1}]), &["{key}: reads i8"]);
    change::<HashMap<Two, u8>, HashMap<Documented, u8>>(json!([{"A": 1, "B": 2}]), &[]);
    change::<HashMap<Two, u8>, HashMap<Three, u8>>(json!([{"C": 1}]), &["{key}: variant `C`"]);
    change::<Of<u8>, HashMap<String, u8>>(json!([{"y": 1}]), &[".x: requires it", "{}: drops it"]);
}

#[test]
fn fields_need_defaults_and_must_not_be_dropped() {
    types! {
        struct Required { x: u8, y: u8 }
        struct Reordered { y: u8, x: u8 }
        struct Optional { x: u8, y: Option<u8> }
        struct Defaulted { x: u8, #[serde(default)] y: u8 }
        #[derive(Default)] #[serde(default)] struct AllDefaulted { x: u8, y: u8 }
        struct Omitted { x: u8, #[serde(default, skip_serializing_if = "Option::is_none")] y: Option<u8> }
        struct Skipped { x: u8, #[serde(skip)] _y: u8 }
        struct Computed { x: u8, #[serde(skip_deserializing)] y: u8 }
        #[serde(deny_unknown_fields)] struct Strict { x: u8 }
    }
    let both = || json!([{"x": 1}, {"x": 1, "y": 2}]);
    change::<Required, Reordered>(json!([{"x": 1, "y": 2}]), &[]);
    change::<Required, Defaulted>(both(), &[]);
    change::<Required, AllDefaulted>(both(), &[]);
    change::<Optional, Omitted>(both(), &[]);
    change::<Of<u8>, Skipped>(both(), &[]);
    change::<Of<u8>, Computed>(both(), &[]);
    change::<Of<u8>, Strict>(both(), &[]);
    change::<Of<u8>, Required>(both(), &[".y: Make it an `Option`", ".y: drops it"]);
    change::<Of<u8>, Optional>(both(), &[".y: the recorded version drops it"]);
    change::<Optional, Of<u8>>(both(), &[".y: this code drops it"]);
    change::<Required, Of<u8>>(both(), &[".y: skip_serializing", ".y: Keep writing it"]);
    change::<Required, Omitted>(both(), &[".y: u8 or null", ".y: may omit"]);
    change::<Strict, Optional>(both(), &[".y: without `deny_unknown_fields`"]);
    change::<Optional, Strict>(both(), &[".y: this code rejects it"]);
}

#[test]
fn a_rename_is_safe_if_both_versions_know_the_name() {
    types! {
        struct Kept { #[serde(rename = "x")] y: u8 }
        struct Prepared { #[serde(rename = "x", alias = "y")] y: u8 }
        struct Aliased { #[serde(alias = "x")] y: u8 }
        enum Old { A, B(u8) }
        enum Knows { #[serde(alias = "C")] A, #[serde(alias = "D")] B(u8) }
        enum New { #[serde(alias = "A")] C, #[serde(alias = "B")] D(u8) }
        enum Holder<T> { It(Option<(u8, BTreeMap<u8, Vec<T>>)>) }
    }
    change::<Of<u8>, Kept>(json!([{"x": 1}]), &[]);
    change::<Of<u8>, Prepared>(json!([{"x": 1}]), &[]);
    change::<Prepared, Aliased>(json!([{"x": 1}]), &[]);
    change::<Holder<Prepared>, Holder<Aliased>>(json!([{"It": [1, {"2": [{"x": 1}]}]}]), &[]);
    change::<Of<u8>, Aliased>(json!([{"x": 1}]), &[".y: an alias does not survive"]);
    change::<Old, New>(json!(["A"]), &[": writes `C`, but the recorded version knows only `A`", ": only `B`"]);
    change::<Knows, New>(json!(["A", {"B": 1}]), &[]);
}

#[test]
fn each_enum_representation_is_compared_by_variant() {
    macro_rules! representation {
        ($(#[$attribute:meta])?; $unit:tt, $changed:tt, $added:tt, $path:literal, $addition:literal) => {{
            types! {
                $(#[$attribute])? enum Old { A, B { x: u16 }, C(Of<bool>) }
                $(#[$attribute])? enum Reordered { C(Of<bool>), /** Text. */ A, B { x: u16 } }
                $(#[$attribute])? enum Narrower { A, B { x: u8 }, C(Of<bool>) }
                $(#[$attribute])? enum More { A, B { x: u16 }, C(Of<bool>), D { x: String } }
            }
            change::<Old, Reordered>(json!([$unit, $changed]), &[]);
            change::<Old, Narrower>(json!([$changed]), &[concat!($path, ": reads u8")]);
            change::<Old, More>(json!([$added]), &[$addition]);
            change::<More, Old>(json!([$added]), &[$addition]);
        }};
    }
    representation!(; "A", {"B": {"x": 256}}, {"D": {"x": ""}}, "::B.x", ": variant `D`");
    representation!(
        #[serde(tag = "t")];
        {"t": "A"}, {"t": "B", "x": 256}, {"t": "D", "x": ""}, "::B.x", ": variant `D`"
    );
    representation!(
        #[serde(tag = "t", content = "c")];
        {"t": "A"}, {"t": "B", "c": {"x": 256}}, {"t": "D", "c": {"x": ""}}, "::B.c.x", ": variant `D`"
    );
    representation!(#[serde(untagged)]; null, {"x": 256}, {"x": ""}, ".x", ".x: writes string");
}

#[test]
fn an_enum_keeps_its_representation_and_its_forms() {
    types! {
        enum External { A { x: u8 } }
        enum Unit { A }
        #[serde(tag = "t")] enum Internal { A { x: u8 } }
        #[serde(tag = "t")] enum Newtype { A(Of<u8>) }
        #[serde(tag = "t")] enum Fallback { A { x: u8 }, #[serde(other)] Other }
        #[serde(tag = "t")] enum More { A { x: u8 }, B, #[serde(other)] Other }
        struct Both { x: u8, y: u8 }
        #[serde(untagged)] enum Specific { Both(Both), One(Of<u8>) }
        #[serde(untagged)] enum Shadowed { One(Of<u8>), Both(Both) }
    }
    change::<Internal, Newtype>(json!([{"t": "A", "x": 1}]), &[]);
    change::<External, Internal>(json!([{"A": {"x": 1}}]), &[": another form", ": another form"]);
    change::<Unit, External>(json!(["A"]), &[": another form", ": another form"]);
    change::<Fallback, More>(json!([{"t": "B"}]), &[": replaces with its `other` variant"]);
    change::<Specific, Shadowed>(json!([{"x": 1, "y": 2}]), &[": may read as `struct (x: u8)`"]);
}

#[test]
fn flattened_fields_count_as_fields_of_the_parent() {
    types! {
        struct Plain { x: u8, y: u8 }
        struct Flat<T> { y: u8, #[serde(flatten)] rest: T }
        struct Twice<T> { #[serde(flatten)] one: T, #[serde(flatten)] other: Tagged }
        enum One { A(u8) }
        enum Two { A(u8), B(u8) }
        #[serde(tag = "t")] enum Tagged { C, D }
    }
    change::<Plain, Flat<Of<u8>>>(json!([{"x": 1, "y": 2}]), &[]);
    change::<Flat<Of<u16>>, Flat<Of<u8>>>(json!([{"x": 256, "y": 2}]), &[".x: reads u8"]);
    change::<Flat<One>, Flat<Two>>(json!([{"B": 1, "y": 2}]), &[": variant `B`"]);
    change::<Twice<One>, Twice<Two>>(json!([{"B": 1, "t": "C"}]), &[": variant `B::C`", ": variant `B::D`"]);
    change::<Plain, Flat<BTreeMap<String, u8>>>(json!([{"y": 2}]), &[".x: requires it", "{}: drops it"]);
}

#[test]
fn a_type_may_read_more_than_it_writes() {
    types! {
        #[serde(untagged)] enum Lenient { Text(String), Number(u8) }
        #[derive(Clone)] #[serde(from = "Lenient")] #[schemars(inline)] struct Amount(String);
        enum Open { A, #[serde(untagged)] Other(String) }
        enum Opened { A, B, #[serde(untagged)] Other(String) }
    }
    impl From<Lenient> for Amount {
        fn from(amount: Lenient) -> Self {
            Self(match amount {
                Lenient::Text(text) => text,
                Lenient::Number(number) => number.to_string(),
            })
        }
    }
    change::<HashMap<Uuid, String>, HashMap<Uuid, Amount>>(json!([{UUID: "1"}, {UUID: 1}]), &[]);
    change::<u8, Amount>(json!([1]), &[": this code writes string"]);
    change::<Open, Opened>(json!(["A", "B", "C"]), &[]);
}

#[test]
fn recursive_types_are_compared_once() {
    types! {
        enum Tree<T> { Node(Box<Branch<T>>), Leaf(T) }
        struct Branch<T> { left: Tree<T>, more: Vec<Tree<T>> }
        #[serde(tag = "t")] enum List { Next(Link), End }
        struct Link { next: Box<List> }
        #[serde(tag = "t")] enum Größe { Next { next: Box<Größe> }, End }
    }
    change::<List, Größe>(json!([{"t": "Next", "next": {"t": "End"}}]), &[]);
    change::<Of<Of<Tree<u16>>>, Of<Of<Tree<u8>>>>(json!([{"x": {"x": {"Leaf": 256}}}]), &[".x.x::Leaf: reads u8"]);
}
