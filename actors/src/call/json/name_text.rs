//! The text of a typed name.

use serde::Serialize;
use serde::de::{self, Deserializer, Visitor};

use super::canonical::canonical_value;
use super::{Value, decode};

/// Returns the text of a typed name: its JSON, without quotes if that is a string. A value without JSON has the empty
/// name, which every call rejects.
pub(crate) fn name_to_text(name: &impl Serialize) -> String {
    text_of(serde_json::to_string(name).unwrap_or_default())
}

fn text_of(json: String) -> String {
    match json.as_bytes().first() {
        // Reordering the fields of a struct must not rename its grains.
        Some(b'{' | b'[') => canonical_value(&json).and_then(|form| String::from_utf8(form).ok()).unwrap_or_default(),
        Some(b'"') => serde_json::from_str(&json).unwrap_or(json),
        _ => json,
    }
}

/// Parses a typed name. Only the text that [`name_to_text`] returns is valid, so that a value has one name.
pub(crate) fn name_from_text<N: Value>(text: &str) -> Option<N> {
    let parse = |json: &str| decode(json.as_bytes()).ok().filter(|name| name_to_text(name) == text);
    // `None` and `Some("null")` have the same text. Other types prefer the string, as in 0.1.2.
    if text == "null"
        && let Ok(none) = N::deserialize(OnlyNone)
        && name_to_text(&none) == text
    {
        return Some(none);
    }
    parse(&serde_json::to_string(text).ok()?).or_else(|| parse(text))
}

/// Provides `None` to an `Option`, also within a newtype, and fails for any other type.
struct OnlyNone;

impl<'de> Deserializer<'de> for OnlyNone {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("not an `Option`"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_none()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Seat {
        row: u8,
        hall: String,
    }

    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct User(Option<String>);

    #[test]
    fn stored_names_never_change() {
        fn assert_text<N: Value + PartialEq + std::fmt::Debug>(name: N, text: &str) {
            assert_eq!(name_to_text(&name), text);
            assert_eq!(name_from_text(text), Some(name));
        }
        assert_text("a \"b\"".to_owned(), "a \"b\"");
        assert_text("7".to_owned(), "7");
        assert_text("null".to_owned(), "null");
        assert_text(None::<String>, "null");
        assert_text(User(None), "null");
        assert_text((), "null");
        assert_text(serde_json::Value::from("null"), "null");
        assert_text(-7_i64, "-7");
        assert_text(u128::MAX, "340282366920938463463374607431768211455");
        assert_text(("acme".to_owned(), 7_u32), r#"["acme",7]"#);
        assert_text(Ok::<Option<u8>, ()>(None), r#"{"Ok":null}"#);
        assert_text(Seat { row: 3, hall: "a".into() }, r#"{"hall":"a","row":3}"#);
        assert_text((Seat { row: 3, hall: "a".into() }, 1_u8), r#"[{"hall":"a","row":3},1]"#);
    }

    #[test]
    fn a_value_has_only_one_name() {
        assert_eq!([" 7", "07", "7.0", "\"7\""].map(name_from_text::<u32>), [None; 4]);
        assert_eq!(name_from_text::<(u8, u8)>("[1, 2]"), None);
    }
}
