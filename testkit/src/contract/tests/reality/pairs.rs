//! The table of changes. It states no verdicts: they follow from the values.

use std::num::NonZeroU32;

use serde::{Deserializer, Serializer};
use uuid::Uuid;

use super::*;

const STORED: &[Usage] = &[Usage::State, Usage::Row];
const ALL: &[Usage] = &[Usage::State, Usage::Row, Usage::Reply];

/// Each row has the values of the old type, and those of the new one.
macro_rules! pairs {
    ($($name:literal, $usages:ident: $old:expr => $new:expr;)*) => {
        let mut verdicts = Verdicts::default();
        $(verdicts.pair($name, $usages, &Values(&$old), &Values(&$new));)*
        verdicts.assert_right();
    };
}

macro_rules! values {
    ($($item:item)*) => { types! { $(#[derive(PartialEq)] $item)* } };
}

values! {
    #[derive(Default)] struct X { x: u32 }
    struct Xy { x: u32, y: u32 }
    struct MaybeY { x: u32, y: Option<u32> }
    struct DefaultY { x: u32, #[serde(default)] y: u32 }
    struct Nested<T> { inner: T }
}

fn text(text: &str) -> String {
    text.to_owned()
}

#[test]
fn verdicts_on_scalars_are_right() {
    values! {
        struct Cents(u32);
        #[serde(transparent)] struct Transparent { cents: u32 }
    }
    pairs! {
        "wider", ALL: [1_u32] => [1, u64::MAX];
        "signed", ALL: [1, u64::MAX] => [1, -1_i64];
        "wider and signed", ALL: [1_u32] => [1, -1_i64];
        "usize", ALL: [1, u64::MAX] => [1, usize::MAX];
        "nonzero", ALL: [1, 0_u32] => [NonZeroU32::MIN];
        "integer to float", ALL: [1_u32] => [1.0_f64];
        "less precise", STORED: [1.0, 0.123_456_789_012_f64] => [1.0_f32];
        "bool to integer", ALL: [true] => [1_u32];
        "integer to string", ALL: [1_u32] => [text("1")];
        "string to UUID", ALL: [Uuid::nil().to_string(), text("a")] => [Uuid::nil()];
        "string to char", ALL: [text("a"), text("ab")] => ['a'];
        "boxed string", ALL: [text("a")] => [Box::<str>::from("a")];
        "newtype", ALL: [1, u32::MAX] => [Cents(1), Cents(0)];
        "transparent", ALL: [Cents(1)] => [Transparent { cents: 1 }];
        "not transparent", ALL: [Transparent { cents: 1 }] => [X { x: 1 }];
        "optional", ALL: [1_u32] => [Some(1_u32), None];
        "any JSON", ALL: [1_u32] => [Value::from(1), Value::from("a")];
    }
}

#[test]
fn verdicts_on_containers_are_right() {
    values! {
        struct User(u32);
        struct Order(u32);
    }
    pairs! {
        "list to set", STORED: [vec![1_u8], vec![2, 1, 1]] => [BTreeSet::from([1_u8])];
        "list to hash set", STORED: [vec![1_u8], vec![1, 1]] => [HashSet::from([1_u8])];
        "another set", ALL: [BTreeSet::from([1_u8, 2])] => [HashSet::from([1_u8, 2])];
        "boxed slice", ALL: [vec![2_u8, 1, 1]] => [Box::<[u8]>::from([2, 1, 1])];
        "array to list", ALL: [[1_u8, 2]] => [vec![1_u8, 2], vec![]];
        "longer array", ALL: [[1_u8, 2]] => [[1_u8, 2, 0]];
        "array to tuple", ALL: [[1_u8, 2]] => [(1_u8, 2_u8)];
        "option to list", ALL: [Some(1_u32)] => [vec![1_u8]];
        "tuple order", ALL: [(1_u8, true)] => [(true, 1_u8)];
        "order of newtypes", ALL: [(User(1), Order(2))] => [(Order(2), User(1))];
        "tuple to struct", ALL: [(1_u8, 2_u8)] => [Xy { x: 1, y: 2 }];
        "another map", ALL: [HashMap::from([(text("a"), 1_u8)])] => [BTreeMap::from([(text("a"), 1_u8)])];
        "integer keys", ALL:
            ["1", "a"].map(|key| HashMap::from([(text(key), 1_u8)])) => [HashMap::from([(1_u32, 1_u8)])];
        "wider keys", ALL: [HashMap::from([(1_u32, 1_u8)])] => [1, u64::MAX].map(|key| HashMap::from([(key, 1_u8)]));
    }
}

#[test]
fn verdicts_on_added_and_skipped_fields_are_right() {
    values! {
        struct Yx { y: u32, x: u32 }
        struct Cached { x: u32, #[serde(skip)] y: u32 }
        struct Unread { x: u32, #[serde(skip_deserializing)] y: u32 }
        struct Omitted { x: u32, #[serde(skip_serializing_if = "Option::is_none")] y: Option<u32> }
        #[serde(deny_unknown_fields)] struct Strict { x: u32 }
    }
    let maybe = || [None, Some(2)].map(|y| MaybeY { x: 1, y });
    pairs! {
        "required field", ALL: [X { x: 1 }] => [Xy { x: 1, y: 0 }];
        "optional field", ALL: [X { x: 1 }] => maybe();
        "defaulted field", ALL: [X { x: 1 }] => [0, 2].map(|y| DefaultY { x: 1, y });
        "nested field", ALL: [Nested { inner: X { x: 1 } }] => maybe().map(|inner| Nested { inner });
        "field order", ALL: [Xy { x: 1, y: 2 }] => [Yx { x: 1, y: 2 }];
        "default", ALL: [Xy { x: 1, y: 2 }] => [DefaultY { x: 1, y: 2 }];
        "new skipped field", ALL: [X { x: 1 }] => [Cached { x: 1, y: 0 }];
        "required field skipped", ALL: [Xy { x: 1, y: 2 }] => [Cached { x: 1, y: 2 }];
        "new unread field", ALL: [X { x: 1 }] => [Unread { x: 1, y: 0 }];
        "skip_deserializing", ALL: [DefaultY { x: 1, y: 2 }] => [Unread { x: 1, y: 2 }];
        "skip_serializing_if", ALL: maybe() => [None, Some(2)].map(|y| Omitted { x: 1, y });
        "deny_unknown_fields", ALL: [X { x: 1 }] => [Strict { x: 1 }];
        "denied field", ALL: [Strict { x: 1 }] => maybe();
    }
}

#[test]
fn verdicts_on_renamed_and_moved_fields_are_right() {
    values! {
        #[derive(Default)] #[serde(default)] struct Cents { cents: u32 }
        #[derive(Default)] #[serde(default)] struct Balance { balance: u64 }
        #[serde(rename_all = "UPPERCASE")] struct Upper { #[serde(default)] cents: u32 }
        struct Kept { #[serde(default, rename = "cents")] balance: u32 }
        struct Prepared { #[serde(default, alias = "balance")] cents: u32 }
        struct Aliased { #[serde(default, alias = "cents")] balance: u32 }
        struct Moved { #[serde(default)] money: Cents }
        struct MaybeZ { x: u32, z: Option<u32> }
        struct ManyY { x: u32, #[serde(default)] ys: Vec<u8> }
        struct Merged { #[serde(alias = "y")] x: u32 }
        struct Flat { y: u32, #[serde(flatten)] rest: X }
        struct Deep { y: u32, #[serde(default)] rest: X }
    }
    pairs! {
        "renamed and retyped", ALL: [Cents { cents: 5 }] => [Balance { balance: 5 }];
        "rename_all", ALL: [Cents { cents: 5 }] => [Upper { cents: 5 }];
        "stored name kept", ALL: [Cents { cents: 5 }] => [Kept { balance: 5 }];
        "alias added", ALL: [Cents { cents: 5 }] => [Prepared { cents: 5 }];
        "renamed with an alias", ALL: [Cents { cents: 5 }] => [Aliased { balance: 5 }];
        "renamed after an alias", ALL: [Prepared { cents: 5 }] => [Aliased { balance: 5 }];
        "moved into a struct", ALL: [Cents { cents: 5 }] => [Moved { money: Cents { cents: 5 } }];
        "renamed option", ALL: [MaybeY { x: 1, y: Some(2) }] => [MaybeZ { x: 1, z: Some(2) }];
        "option to renamed list", ALL: [MaybeY { x: 1, y: Some(2) }] => [ManyY { x: 1, ys: vec![2] }];
        "alias of another field", ALL: [DefaultY { x: 1, y: 0 }] => [Merged { x: 1 }];
        "moved into flatten", ALL: [Xy { x: 1, y: 2 }] => [Flat { y: 2, rest: X { x: 1 } }];
        "flatten removed", ALL: [Flat { y: 2, rest: X { x: 1 } }] => [Deep { y: 2, rest: X { x: 1 } }];
    }
}

#[test]
fn verdicts_on_tagged_enums_are_right() {
    values! {
        enum Ab { A, B }
        enum Ba { B, A }
        enum Abc { A, B, C }
        #[serde(rename_all = "lowercase")] enum Lower { A, B }
        enum Merged { #[serde(alias = "B")] A }
        enum Open { A, #[serde(other)] B }
        enum External { A(X) }
        #[serde(tag = "t")] enum Internal { A(X) }
        #[serde(tag = "t")] enum Inline { A { x: u32 } }
        #[serde(tag = "type")] enum Retagged { A(X) }
        #[serde(tag = "t", content = "c")] enum Adjacent { A(X) }
        enum Chain<T> { End(T), Next(Box<Self>) }
        enum Links { Next(Box<Self>), End(u32) }
    }
    pairs! {
        "variant order", ALL: [Ab::A, Ab::B] => [Ba::A, Ba::B];
        "new variant", ALL: [Ab::A] => [Abc::A, Abc::C];
        "renamed variants", ALL: [Ab::A] => [Lower::A];
        "merged variants", STORED: [Ab::A, Ab::B] => [Merged::A];
        "other", ALL: [Ab::A, Ab::B] => [Open::A, Open::B];
        "variant read as other", ALL: [Open::A, Open::B] => [Abc::A, Abc::C];
        "enum to string", ALL: [Ab::A] => [text("A"), text("Z")];
        "variant with data", ALL: [Merged::A] => [External::A(X { x: 0 })];
        "internal tag", ALL: [External::A(X { x: 1 })] => [Internal::A(X { x: 1 })];
        "adjacent tag", ALL: [Internal::A(X { x: 1 })] => [Adjacent::A(X { x: 1 })];
        "renamed tag", ALL: [Internal::A(X { x: 1 })] => [Retagged::A(X { x: 1 })];
        "inlined variant", ALL: [Internal::A(X { x: 1 })] => [Inline::A { x: 1 }];
        "struct to variant", ALL: [X { x: 1 }] => [Inline::A { x: 1 }];
        "renamed recursive type", ALL: [Chain::Next(Chain::End(1_u32).into())] => [Links::Next(Links::End(1).into())];
        "wider recursive type", ALL: [Links::End(1)] => [Chain::End(1), Chain::Next(Chain::End(u64::MAX).into())];
    }
}

#[test]
fn verdicts_on_untagged_enums_are_right() {
    values! { #[serde(untagged)] enum Either<A, B> { First(A), Second(B) } }
    use Either::{First, Second};
    pairs! {
        "disjoint variants swapped", ALL: [First(1_u32), Second(true)] => [Second(1_u32), First(true)];
        "float before integer", ALL: [First(1_u32), Second(0.5)] => [Second(1_u32), First(0.5)];
        "string before UUID", ALL: [First(Uuid::nil()), Second(text("a"))] => [Second(Uuid::nil()), First(text("a"))];
        "smaller struct first", ALL:
            [First(Xy { x: 1, y: 2 }), Second(X { x: 1 })] => [Second(Xy { x: 1, y: 2 }), First(X { x: 1 })];
        "narrower variant inserted", ALL: [1_u64] => [Second(1_u64), First(2_u32)];
        "variant appended", ALL: [1_u32] => [First(1_u32), Second(true)];
    }
}

fn number<const N: u32>() -> u32 {
    N
}

fn is<const N: u32>(number: &u32) -> bool {
    *number == N
}

fn to_text<S: Serializer>(number: &u32, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

fn from_text<'a, D: Deserializer<'a>>(deserializer: D) -> Result<u32, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}

fn to_cents<'a, D: Deserializer<'a>>(deserializer: D) -> Result<u32, D::Error> {
    Ok(u32::deserialize(deserializer)? * 100)
}

#[test]
fn verdicts_on_defaults_and_conversions_are_right() {
    values! {
        struct Five { x: u32, #[serde(default = "number::<5>")] y: u32 }
        struct OmitsFive { x: u32, #[serde(default = "number::<5>", skip_serializing_if = "is::<5>")] y: u32 }
        struct OmitsZero { x: u32, #[serde(default, skip_serializing_if = "is::<0>")] y: u32 }
        struct AsText { #[serde(serialize_with = "to_text", deserialize_with = "from_text")] x: u32 }
        struct Scaled { #[serde(deserialize_with = "to_cents")] x: u32 }
        struct Delegated { #[serde(with = "u32")] x: u32 }
        struct NoDefault { x: u32, #[serde(deserialize_with = "Option::deserialize")] y: Option<u32> }
        #[serde(try_from = "u32")] struct Percent(u32);
        #[serde(from = "String")] struct Lowercase(String);
        struct Positive { #[schemars(range(min = 1, max = 9))] x: u32 }
        struct NonZero { x: NonZeroU32 }
        struct Email(#[schemars(email)] String);
        struct Pattern(#[schemars(regex(pattern = "^a"))] String);
    }
    impl TryFrom<u32> for Percent {
        type Error = &'static str;

        fn try_from(number: u32) -> Result<Self, Self::Error> {
            if number <= 100 { Ok(Self(number)) } else { Err("above 100") }
        }
    }
    impl From<String> for Lowercase {
        fn from(text: String) -> Self {
            Self(text.to_lowercase())
        }
    }
    pairs! {
        "unused default changed", ALL: [0, 5].map(|y| DefaultY { x: 1, y }) => [0, 5].map(|y| Five { x: 1, y });
        "default omitted", ALL: [5, 0].map(|y| Five { x: 1, y }) => [5, 0].map(|y| OmitsFive { x: 1, y });
        "omitted default changed", ALL: [OmitsZero { x: 1, y: 0 }] => [OmitsFive { x: 1, y: 0 }];
        "another default omitted", ALL: [Five { x: 1, y: 0 }] => [OmitsZero { x: 1, y: 0 }];
        "written as text", ALL: [X { x: 1 }] => [AsText { x: 1 }];
        "scaled when read", ALL: [X { x: 1 }] => [Scaled { x: 1 }];
        "with the same JSON", ALL: [X { x: 1 }] => [Delegated { x: 1 }];
        "option that must be present", ALL: [X { x: 1 }] => [NoDefault { x: 1, y: None }];
        "validated", ALL: [1, 101_u32] => [Percent(1)];
        "normalized", ALL: [text("A")] => [Lowercase(text("A"))];
        "published range", ALL: [0, 10].map(|x| X { x }) => [0, 10].map(|x| Positive { x });
        "enforced range", ALL: [1, 0].map(|x| Positive { x }) => [NonZero { x: NonZeroU32::MIN }];
        "published format", ALL: [text("b")] => [Email(text("b"))];
        "published pattern", ALL: [text("b")] => [Pattern(text("b"))];
    }
}
