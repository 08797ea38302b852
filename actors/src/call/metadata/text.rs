//! The text of a metadata value: its JSON, without quotes if that is a string.
//!
//! Some types have two values with one text, such as `7` and `"7"`. The reader takes such a text for a string, except
//! `null` for an `Option`. If that would be wrong, a second entry states the [`Notation`]. Version 0.1.2 ignores that
//! entry, and passes it on like any other.

use std::collections::BTreeMap;

#[cfg(feature = "serde")]
use crate::call::json::{self, Value, round_trip};

/// The name of the value follows.
const NOTATION_PREFIX: &str = "gristmill/notation/";

/// The conversions of a [`MetadataValue`](super::MetadataValue). Other crates cannot name this trait.
pub trait Text: Sized {
    #[doc(hidden)]
    fn __to_text(&self) -> Result<(String, Option<Notation>), String>;
    #[doc(hidden)]
    fn __from_text(text: &str) -> Option<Self>;
    #[doc(hidden)]
    fn __from_notation(text: &str, notation: Notation) -> Option<Self>;
}

/// How to read an ambiguous text.
#[derive(Debug, Clone, Copy)]
pub enum Notation {
    /// It is the content of a string.
    String,
    /// It is JSON.
    Json,
}

impl Notation {
    pub(super) fn of(name: &str, entries: &BTreeMap<String, String>) -> Option<Self> {
        let (_, stated) = entries.iter().find(|(entry, _)| Self::subject(entry) == Some(name))?;
        [Self::String, Self::Json].into_iter().find(|notation| notation.as_str() == stated)
    }

    /// Returns the name of the value whose notation an entry states, if it is such an entry.
    pub(super) fn subject(entry: &str) -> Option<&str> {
        entry.strip_prefix(NOTATION_PREFIX)
    }

    pub(super) fn entry(self, name: &str) -> (String, String) {
        (format!("{NOTATION_PREFIX}{name}"), self.as_str().into())
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Json => "json",
        }
    }
}

#[cfg(feature = "serde")]
impl<T: Value> Text for T {
    fn __to_text(&self) -> Result<(String, Option<Notation>), String> {
        let (encoded, decoded) = json::encode_checked(self)?;
        let text = json::name_to_text(self);
        let is_misread =
            Self::__from_text(&text).is_some_and(|read| round_trip::hash(&read) != round_trip::hash(&decoded));
        let notation = if encoded.starts_with(b"\"") { Notation::String } else { Notation::Json };
        Ok((text, is_misread.then_some(notation)))
    }

    fn __from_text(text: &str) -> Option<Self> {
        // Unlike a name, a value may come from a version whose type has other fields.
        json::name_from_text(text)
            .or_else(|| Self::__from_notation(text, Notation::Json))
            .or_else(|| Self::__from_notation(text, Notation::String))
    }

    fn __from_notation(text: &str, notation: Notation) -> Option<Self> {
        match notation {
            Notation::String => json::decode(&serde_json::to_vec(text).ok()?).ok(),
            Notation::Json => json::decode(text.as_bytes()).ok(),
        }
    }
}

#[cfg(not(feature = "serde"))]
impl Text for String {
    fn __to_text(&self) -> Result<(String, Option<Notation>), String> {
        Ok((self.clone(), None))
    }

    fn __from_text(text: &str) -> Option<Self> {
        Some(text.into())
    }

    fn __from_notation(text: &str, _: Notation) -> Option<Self> {
        Some(text.into())
    }
}
