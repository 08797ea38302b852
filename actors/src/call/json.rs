//! The JSON of struct grains: values, names, and the form in which calls are compared.
//!
//! Other crates in the program may enable `preserve_order` or `arbitrary_precision` of serde_json, which change its
//! `Value`. Names and the hashes of calls must not depend on them, so this module uses raw JSON instead. A `Value` in a
//! user's state is stored in its own order, and loads with any features.
//!
//! # The path of a value
//! These rules are here because `core` has no serde.
//!
//! 1. A Rust sender decodes what it has encoded, and compares the two values (`round_trip`). It skips that if the type
//!    is `plain`. `nulls` finds the values that JSON cannot represent in either case.
//! 2. The HTTP router only decodes arguments and encodes results. It checks the published constraints instead
//!    (`http/src/validation.rs`), including those that schemars drops (`http/src/limits.rs`), and passes on the
//!    client's JSON.
//! 3. Stored JSON may come from another version of the program. `aliases` repairs a field that it has under two names,
//!    `unknown` finds what the type ignores, and `retained` writes that back.

pub(crate) mod aliases;
pub(crate) mod arguments;
mod canonical;
mod decode;
mod deserializer;
pub(crate) mod edit;
mod erased;
pub(crate) mod name;
mod name_text;
mod nulls;
pub(crate) mod plain;
mod probe;
pub(crate) mod retained;
pub(crate) mod round_trip;
mod trace;
mod tree;
pub(crate) mod unknown;
mod unordered;

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use gristmill_messages::Payload;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

pub(crate) use self::canonical::canonical;
pub(crate) use self::decode::decode;
pub(crate) use self::erased::{AnyValue, ValueType};
pub(crate) use self::name_text::{name_from_text, name_to_text};
pub(crate) use self::unordered::{is_same_unordered, is_same_with_unordered_strings};

/// serde_json's recursion limit, which it does not apply to raw values. Deeper values cannot be decoded anyway.
pub(crate) const MAX_DEPTH: usize = 128;

/// A longer message keeps its buffer, instead of being copied from it.
const MAX_REUSED_BYTES: usize = 4_096;

thread_local! {
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// An argument, a result, a row or a name. This trait exists only to improve the compiler's error message.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent to or from a grain, or stored by one",
    label = "needs `#[derive(Serialize, Deserialize)]`",
    note = "for a type of another crate, enable that crate's feature `serde`",
    note = "each method in a `#[grain]` block is a call: put helper functions into another `impl` block"
)]
pub trait Value: Serialize + DeserializeOwned + Send + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Send + 'static> Value for T {}

/// The members of a JSON object, sorted by key.
pub(crate) type Members<'a> = BTreeMap<String, &'a RawValue>;

/// Returns `true` for a JSON object. No proto3 message begins with this byte, which would open a group.
pub(crate) fn is_object(bytes: &[u8]) -> bool {
    bytes.first() == Some(&b'{')
}

/// The text of a decoding error, without the value that serde quotes in it. Users who may not see data see errors.
pub(crate) fn describe(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let quotes_value = text.starts_with("invalid type: ") || text.starts_with("invalid value: ");
    match text.rsplit_once(", expected ").filter(|_| quotes_value) {
        Some((found, expected)) => {
            format!("{}, expected {expected}", found.split(['"', '`']).next().unwrap_or_default().trim_end())
        }
        None => text,
    }
}

/// Appends the JSON of a value, unless that would lose a part of it.
#[inline(always)]
pub(crate) fn write(value: &dyn AnyValue, to: &mut Vec<u8>) -> Result<(), String> {
    let start = to.len();
    value.write_unchecked(to).map_err(|error| error.to_string())?;
    let json = to.get(start..).unwrap_or_default();
    if json.contains(&b'n') && has_null(json) { check_nulls(value, json) } else { Ok(()) }
}

#[inline(never)]
fn has_null(json: &[u8]) -> bool {
    // The search in a `str` is vectorized, but its setup costs more than a short text.
    if json.len() <= 32 {
        return json.windows(4).any(|word| word == b"null");
    }
    str::from_utf8(json).is_ok_and(|json| json.contains("null"))
}

/// Checks that `json`, the encoding of `value`, has lost nothing in its [`nulls`]. A type with its own `Deserialize`
/// may restore such a value, so the decoded one is compared.
#[inline(never)]
fn check_nulls(value: &dyn AnyValue, json: &[u8]) -> Result<(), String> {
    let written = value.count_lossy_nulls();
    if written == 0 || value.value_type().decode(json, AnyValue::count_lossy_nulls).is_ok_and(|read| read == written) {
        return Ok(());
    }
    Err("JSON cannot represent a number that is not finite, `Some(None)` or `Some(())`: use an enum".into())
}

/// Like [`write`], into a new buffer.
pub(crate) fn encode(value: &dyn AnyValue) -> Result<Vec<u8>, String> {
    let mut json = Vec::with_capacity(128);
    write(value, &mut json).map(|()| json)
}

/// Like [`encode`], but also checks the [`round_trip`]. Returns the JSON, and the value that it decodes to.
pub(crate) fn encode_checked<T: Value>(value: &T) -> Result<(Vec<u8>, T), String> {
    let json = encode(value)?;
    let decoded = round_trip::check_decoding(value, decode(&json))?;
    Ok((json, decoded))
}

/// Like [`encode`], but without spare capacity.
pub(crate) fn encode_to_keep(value: &dyn AnyValue) -> Result<Bytes, String> {
    let mut json = take_buffer();
    write(value, &mut json)?;
    if json.len() > MAX_REUSED_BYTES {
        return Ok(json.into_boxed_slice().into());
    }
    let copy = Bytes::copy_from_slice(&json);
    recycle_buffer(json);
    Ok(copy)
}

/// Returns what `write` appends to a buffer. A short message needs no allocation.
#[inline]
pub(crate) fn payload(write: impl FnOnce(&mut Vec<u8>) -> Result<(), String>) -> Result<Payload, String> {
    let mut json = take_buffer();
    write(&mut json)?;
    let payload = match json.len() {
        ..=Payload::MAX_INLINE => Payload::copy_to(&mut BytesMut::new(), &json),
        length if length <= MAX_REUSED_BYTES => Bytes::copy_from_slice(&json).into(),
        _ => return Ok(json.into()),
    };
    recycle_buffer(json);
    Ok(payload)
}

#[inline]
fn take_buffer() -> Vec<u8> {
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    buffer.clear();
    buffer
}

#[inline]
fn recycle_buffer(buffer: Vec<u8>) {
    let _ = BUFFER.try_with(|spare| spare.set(buffer));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_errors_have_no_values() {
        for (json, expected) in [
            (r#"{"row": "a, expected \"b"}"#, "invalid type: string, expected u8 at"),
            (r#"{"row": 4111}"#, "invalid value: integer, expected u8 at"),
            (r#"{"hall": null}"#, "invalid type: null, expected a string at"),
            (r#"{"row": 1}"#, "missing field `hall` at"),
        ] {
            let text = describe(&serde_json::from_str::<Seat>(json).unwrap_err());
            assert!(text.starts_with(expected), "{text}");
        }
    }

    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Seat {
        row: u8,
        hall: String,
    }
}
