//! Converts JSON that serde has accepted to a `Value`, and rejects duplicate keys.
//!
//! `Value::deserialize` keeps the last of two equal keys. It also fails for some JSON that is accepted in an ignored
//! field or a `RawValue`: numbers beyond `f64`, lone surrogates, and deep nesting.

use serde_json::value::RawValue;
use serde_json::{Deserializer, Map, Value};

use super::violation::Violation;

/// serde_json decodes nothing that is nested deeper.
const MAX_DEPTH: usize = 128;

pub(super) fn read(json: &str) -> Result<Value, Violation> {
    Reader { rest: json }.value(0)
}

struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Value, Violation> {
        if depth > MAX_DEPTH {
            self.raw().map(|_| Value::Null)
        } else if self.skip('{') {
            self.members(depth + 1)
        } else if self.skip('[') {
            self.items(depth + 1)
        } else {
            self.raw().map(scalar)
        }
    }

    fn members(&mut self, depth: usize) -> Result<Value, Violation> {
        let mut members = Map::new();
        while !self.skip('}') {
            let key = string(self.raw()?);
            if members.contains_key(&key) {
                return Err(Violation::new("duplicate key").in_member(&key));
            }
            self.skip(':');
            let value = self.value(depth).map_err(|violation| violation.in_member(&key))?;
            members.insert(key, value);
            self.skip(',');
        }
        Ok(members.into())
    }

    fn items(&mut self, depth: usize) -> Result<Value, Violation> {
        let mut items = Vec::new();
        while !self.skip(']') {
            items.push(self.value(depth).map_err(|violation| violation.in_item(items.len()))?);
            self.skip(',');
        }
        Ok(items.into())
    }

    /// Consumes the next character if it is the expected one.
    fn skip(&mut self, expected: char) -> bool {
        let Some(rest) = self.rest.trim_ascii_start().strip_prefix(expected) else { return false };
        self.rest = rest;
        true
    }

    fn raw(&mut self) -> Result<&'a str, Violation> {
        let mut values = Deserializer::from_str(self.rest).into_iter::<&RawValue>();
        let value = values.next().and_then(Result::ok).ok_or_else(|| Violation::new("invalid JSON"))?;
        self.rest = self.rest.get(values.byte_offset()..).unwrap_or_default();
        Ok(value.get())
    }
}

fn scalar(json: &str) -> Value {
    if json.starts_with('"') {
        return string(json).into();
    }
    number(json).unwrap_or_else(|| json.parse().map_or(Value::Null, Value::Bool))
}

/// Rounds a number that needs more than 64 bits, whichever features serde_json has.
pub(super) fn number(text: &str) -> Option<Value> {
    let integer = text.parse::<u64>().map(Value::from).or_else(|_| text.parse::<i64>().map(Value::from));
    integer.or_else(|_| text.parse::<f64>().map(|number| number.clamp(f64::MIN, f64::MAX).into())).ok()
}

fn string(json: &str) -> String {
    serde_json::from_str(json).unwrap_or_else(|_| json.trim_matches('"').to_owned())
}
