//! The table of changes. It states no verdicts: they follow from the values. Known wrong ones are named.

use std::num::NonZeroU32;

use serde::{Deserializer, Serializer};
use uuid::Uuid;

use super::*;

/// Each row has the values of the old type, and those of the new one. `except` lists exactly the wrong verdicts.
macro_rules! pairs {
    ($($name:literal: $old:expr => $new:expr;)* $(except [$($exception:literal,)*])?) => {
        let mut verdicts = Verdicts::default();
        $(verdicts.pair($name, &Values(&$old), &Values(&$new));)*
        verdicts.assert_right_except(&[$($($exception),*)?]);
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
        "wider": [1_u32] => [1, u64::MAX];
        "signed": [1, u64::MAX] => [1, -1_i64];
        "wider and signed": [1_u32] => [1, -1_i64];
        "usize": [1, u64::MAX] => [1, usize::MAX];
        "nonzero": [1, 0_u32] => [NonZeroU32::MIN];
        "integer to float": [1_u32] => [1.0_f64];
        "less precise": [1.0, 0.123_456_789_012_f64] => [1.0_f32];
        "bool to integer": [true] => [1_u32];
        "integer to string": [1_u32] => [text("1")];
        "string to UUID": [Uuid::nil().to_string(), text("a")] => [Uuid::nil()];
        "string to char": [text("a"), text("ab")] => ['a'];
        "boxed string": [text("a")] => [Box::<str>::from("a")];
        "newtype": [1, u32::MAX] => [Cents(1), Cents(0)];
        "transparent": [Cents(1)] => [Transparent { cents: 1 }];
        "not transparent": [Transparent { cents: 1 }] => [X { x: 1 }];
        "optional": [1_u32] => [Some(1_u32), None];
        "any JSON": [1_u32] => [Value::from(1), Value::from("a")];
    }
}

#[test]
fn verdicts_on_containers_are_right() {
    values! {
        struct User(u32);
        struct Order(u32);
    }
    pairs! {
        "list to set": [vec![1_u8], vec![2, 1, 1]] => [BTreeSet::from([1_u8])];
        "list to hash set": [vec![1_u8], vec![1, 1]] => [HashSet::from([1_u8])];
        "another set": [BTreeSet::from([1_u8, 2])] => [HashSet::from([1_u8, 2])];
        "boxed slice": [vec![2_u8, 1, 1]] => [Box::<[u8]>::from([2, 1, 1])];
        "array to list": [[1_u8, 2]] => [vec![1_u8, 2], vec![]];
        "longer array": [[1_u8, 2]] => [[1_u8, 2, 0]];
        "array to tuple": [[1_u8, 2]] => [(1_u8, 2_u8)];
        "option to list": [Some(1_u32)] => [vec![1_u8]];
        "tuple order": [(1_u8, true)] => [(true, 1_u8)];
        "order of newtypes": [(User(1), Order(2))] => [(Order(2), User(1))];
        "tuple to struct": [(1_u8, 2_u8)] => [Xy { x: 1, y: 2 }];
        "another map": [HashMap::from([(text("a"), 1_u8)])] => [BTreeMap::from([(text("a"), 1_u8)])];
        "integer keys":
            ["1", "a"].map(|key| HashMap::from([(text(key), 1_u8)])) => [HashMap::from([(1_u32, 1_u8)])];
        "wider keys": [HashMap::from([(1_u32, 1_u8)])] => [1, u64::MAX].map(|key| HashMap::from([(key, 1_u8)]));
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
        struct MaybeText { #[serde(skip_serializing_if = "Option::is_none")] y: Option<String> }
        struct Text { #[serde(default)] y: String }
        struct OmittedText { #[serde(default, skip_serializing_if = "String::is_empty")] y: String }
    }
    let maybe = || [None, Some(2)].map(|y| MaybeY { x: 1, y });
    pairs! {
        "required field": [X { x: 1 }] => [Xy { x: 1, y: 0 }];
        "optional field": [X { x: 1 }] => maybe();
        "defaulted field": [X { x: 1 }] => [0, 2].map(|y| DefaultY { x: 1, y });
        "nested field": [Nested { inner: X { x: 1 } }] => maybe().map(|inner| Nested { inner });
        "field order": [Xy { x: 1, y: 2 }] => [Yx { x: 1, y: 2 }];
        "default": [Xy { x: 1, y: 2 }] => [DefaultY { x: 1, y: 2 }];
        "new skipped field": [X { x: 1 }] => [Cached { x: 1, y: 0 }];
        "required field skipped": [Xy { x: 1, y: 2 }] => [Cached { x: 1, y: 2 }];
        "new unread field": [X { x: 1 }] => [Unread { x: 1, y: 0 }];
        "skip_deserializing": [DefaultY { x: 1, y: 2 }] => [Unread { x: 1, y: 2 }];
        "skip_serializing_if": maybe() => [None, Some(2)].map(|y| Omitted { x: 1, y });
        "deny_unknown_fields": [X { x: 1 }] => [Strict { x: 1 }];
        "denied field": [Strict { x: 1 }] => maybe();
        "omitted option to string": [MaybeText { y: None }] => [Text { y: text("") }];
        "omitted option to omitted string":
            [None, Some(text(""))].map(|y| MaybeText { y }) => [OmittedText { y: text("") }];
        "defaulted field skipped": [DefaultY { x: 1, y: 2 }] => [Cached { x: 1, y: 2 }];
        except [
            // The schema allows a null that is never written.
            "rejected: omitted option to omitted string (Reply)",
            "rejected: omitted option to omitted string (Reply), reversed",
            // Neither serde nor the schema distinguishes a skipped field from a removed one.
            "passed: defaulted field skipped (State)",
            "passed: defaulted field skipped (State), reversed",
            "passed: defaulted field skipped (Reply)",
            "passed: defaulted field skipped (Reply), reversed",
        ]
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
        struct Swapped { #[serde(rename = "y")] x: u32, #[serde(rename = "x")] y: u32 }
    }
    pairs! {
        "renamed and retyped": [Cents { cents: 5 }] => [Balance { balance: 5 }];
        "rename_all": [Cents { cents: 5 }] => [Upper { cents: 5 }];
        "stored name kept": [Cents { cents: 5 }] => [Kept { balance: 5 }];
        "alias added": [Cents { cents: 5 }] => [Prepared { cents: 5 }];
        "renamed with an alias": [Cents { cents: 5 }] => [Aliased { balance: 5 }];
        "renamed after an alias": [Prepared { cents: 5 }] => [Aliased { balance: 5 }];
        "moved into a struct": [Cents { cents: 5 }] => [Moved { money: Cents { cents: 5 } }];
        "renamed option": [MaybeY { x: 1, y: Some(2) }] => [MaybeZ { x: 1, z: Some(2) }];
        "option to renamed list": [MaybeY { x: 1, y: Some(2) }] => [ManyY { x: 1, ys: vec![2] }];
        "alias of another field": [DefaultY { x: 1, y: 0 }] => [Merged { x: 1 }];
        "moved into flatten": [Xy { x: 1, y: 2 }] => [Flat { y: 2, rest: X { x: 1 } }];
        "flatten removed": [Flat { y: 2, rest: X { x: 1 } }] => [Deep { y: 2, rest: X { x: 1 } }];
        "unrelated fields":
            [None, Some(2)].map(|y| MaybeY { x: 1, y }) => [None, Some(3)].map(|z| MaybeZ { x: 1, z });
        "swapped names": [Xy { x: 1, y: 2 }] => [Swapped { x: 1, y: 2 }];
        except [
            // The types are those of "renamed option".
            "rejected: unrelated fields (State)",
            "rejected: unrelated fields (State), reversed",
            "rejected: unrelated fields (Reply)",
            "rejected: unrelated fields (Reply), reversed",
            // Both types have the same schema.
            "passed: swapped names (State)",
            "passed: swapped names (State), reversed",
            "passed: swapped names (Row)",
            "passed: swapped names (Row), reversed",
            "passed: swapped names (Reply)",
            "passed: swapped names (Reply), reversed",
            "passed: swapped names (Argument)",
            "passed: swapped names (Argument), reversed",
        ]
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
        "variant order": [Ab::A, Ab::B] => [Ba::A, Ba::B];
        "new variant": [Ab::A] => [Abc::A, Abc::C];
        "renamed variants": [Ab::A] => [Lower::A];
        "merged variants": [Ab::A, Ab::B] => [Merged::A];
        "other": [Ab::A, Ab::B] => [Open::A, Open::B];
        "variant read as other": [Open::A, Open::B] => [Abc::A, Abc::C];
        "enum to string": [Ab::A] => [text("A"), text("Z")];
        "variant with data": [Merged::A] => [External::A(X { x: 0 })];
        "internal tag": [External::A(X { x: 1 })] => [Internal::A(X { x: 1 })];
        "adjacent tag": [Internal::A(X { x: 1 })] => [Adjacent::A(X { x: 1 })];
        "renamed tag": [Internal::A(X { x: 1 })] => [Retagged::A(X { x: 1 })];
        "inlined variant": [Internal::A(X { x: 1 })] => [Inline::A { x: 1 }];
        "struct to variant": [X { x: 1 }] => [Inline::A { x: 1 }];
        "renamed recursive type": [Chain::Next(Chain::End(1_u32).into())] => [Links::Next(Links::End(1).into())];
        "wider recursive type": [Links::End(1)] => [Chain::End(1), Chain::Next(Chain::End(u64::MAX).into())];
        except [
            // On purpose: an old member answers `Unimplemented`, and does not run the method.
            "passed: new variant (Argument)",
            // On purpose: the caller has asked for the fallback.
            "passed: variant read as other (Reply)",
            "passed: variant read as other (Reply), reversed",
        ]
    }
}

#[test]
fn verdicts_on_untagged_enums_are_right() {
    values! { #[serde(untagged)] enum Either<A, B> { First(A), Second(B) } }
    use Either::{First, Second};
    pairs! {
        "disjoint variants swapped": [First(1_u32), Second(true)] => [Second(1_u32), First(true)];
        "float before integer": [First(1_u32), Second(0.5)] => [Second(1_u32), First(0.5)];
        "string before UUID": [First(Uuid::nil()), Second(text("a"))] => [Second(Uuid::nil()), First(text("a"))];
        "smaller struct first":
            [First(Xy { x: 1, y: 2 }), Second(X { x: 1 })] => [Second(Xy { x: 1, y: 2 }), First(X { x: 1 })];
        "narrower variant inserted": [1_u64] => [Second(1_u64), First(2_u32)];
        "variant appended": [1_u32] => [First(1_u32), Second(true)];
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
        #[serde(try_from = "u32")] struct Floor(u32);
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
    impl TryFrom<u32> for Floor {
        type Error = &'static str;

        fn try_from(number: u32) -> Result<Self, Self::Error> {
            if number == 13 { Err("no such floor") } else { Ok(Self(number)) }
        }
    }
    impl From<String> for Lowercase {
        fn from(text: String) -> Self {
            Self(text.to_lowercase())
        }
    }
    pairs! {
        "unused default changed": [0, 5].map(|y| DefaultY { x: 1, y }) => [0, 5].map(|y| Five { x: 1, y });
        "default omitted": [5, 0].map(|y| Five { x: 1, y }) => [5, 0].map(|y| OmitsFive { x: 1, y });
        "omitted default changed": [OmitsZero { x: 1, y: 0 }] => [OmitsFive { x: 1, y: 0 }];
        "another default omitted": [Five { x: 1, y: 0 }] => [OmitsZero { x: 1, y: 0 }];
        "written as text": [X { x: 1 }] => [AsText { x: 1 }];
        "scaled when read": [X { x: 1 }] => [Scaled { x: 1 }];
        "with the same JSON": [X { x: 1 }] => [Delegated { x: 1 }];
        "option that must be present": [X { x: 1 }] => [NoDefault { x: 1, y: None }];
        "validated": [1, 101_u32] => [Percent(1)];
        "normalized": [text("A")] => [Lowercase(text("A"))];
        "published range": [0, 10].map(|x| X { x }) => [0, 10].map(|x| Positive { x });
        "enforced range": [1, 0].map(|x| Positive { x }) => [NonZero { x: NonZeroU32::MIN }];
        "published format": [text("b")] => [Email(text("b"))];
        "published pattern": [text("b")] => [Pattern(text("b"))];
        "rare value rejected": [1, 13_u32] => [Floor(1)];
        except [
            // The check does not try this value.
            "passed: rare value rejected (State)",
            "passed: rare value rejected (State), reversed",
            "passed: rare value rejected (Row)",
            "passed: rare value rejected (Row), reversed",
            "passed: rare value rejected (Reply)",
            "passed: rare value rejected (Reply), reversed",
            "passed: rare value rejected (Argument)",
            "passed: rare value rejected (Argument), reversed",
        ]
    }
}
