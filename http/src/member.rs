//! Finds one member of a JSON object without storing the others, of which a client can send very many.

use std::fmt;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;

/// Returns the JSON of the last member with this name, if the text is a valid object.
pub(crate) fn member<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    let mut deserializer = Deserializer::from_str(object);
    let found = deserializer.deserialize_map(Finder { name }).ok()?;
    deserializer.end().ok()?;
    found.map(RawValue::get)
}

struct Finder<'a> {
    name: &'a str,
}

impl<'de> Visitor<'de> for Finder<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut members: M) -> Result<Self::Value, M::Error> {
        let mut found = None;
        while let Some((key, value)) = members.next_entry::<String, _>()? {
            if key == self.name {
                found = Some(value);
            }
        }
        Ok(found)
    }
}
