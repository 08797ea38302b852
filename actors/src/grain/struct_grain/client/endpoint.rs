//! Calls whose JSON was written by a client outside the program.
//!
//! The grain decodes the client's own JSON, because encoding need not undo decoding. A call with an idempotency key is
//! also re-encoded, but only to compare it by value. Design decision 38 has the reasons.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use gristmill_core::transaction::OriginalHashes;
use gristmill_messages::Payload;
use serde::Serialize;
use serde::de::{DeserializeOwned, Deserializer as _, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use smol_str::SmolStr;

use crate::call::json::arguments::{self, Arguments, Names};
use crate::call::json::edit::catch_panic;
use crate::call::json::name::{self, NameError};
use crate::call::json::{self, MAX_DEPTH, Members, Value, round_trip};
use crate::call::request_error::RequestError;
use crate::call::{KeyedCall, Reply};
use crate::request::{GrainRef, Outgoing};

/// What a gateway needs to serve a method.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint {
    /// Its doc comments, one per line.
    pub docs: &'static str,
    /// It has `#[deprecated]`.
    pub is_deprecated: bool,
    names: Names,
    check: fn(Names, &[u8]) -> Result<(), String>,
    reencode: fn(Names, &[u8]) -> Option<Reencoded>,
}

/// Arguments as the generated client would send them.
struct Reencoded {
    json: Payload,
    /// The [hash](round_trip::hash) of their values.
    hash: u64,
}

/// A call with an idempotency key.
struct ExternalCall<'a> {
    method: &'a str,
    original: Bytes,
    /// `None` if the call is compared by its original.
    reencoded: Option<Bytes>,
    hashes: OriginalHashes,
}

impl Endpoint {
    /// Describes a method with the arguments `A`.
    #[must_use]
    pub fn new<A: Arguments + Serialize>(docs: &'static str, is_deprecated: bool, names: Names) -> Self {
        let check = |names, json: &[u8]| arguments::decode::<A>(names, json).map(drop);
        Self { docs, is_deprecated, names, check, reencode: reencode::<A> }
    }

    /// Converts a JSON object of arguments to a message, in which the text of each value is unchanged.
    ///
    /// # Errors
    /// The grain could not decode the arguments.
    pub fn accept(&self, json: &[u8]) -> Result<Bytes, String> {
        (self.check)(self.names, json)?;
        let mut arguments: Members<'_> = serde_json::from_slice(json).map_err(|error| json::describe(&error))?;
        // A missing argument is decoded from `null`, and a member with an older program may not know its name.
        arguments.retain(|_, value| value.get() != "null");
        // The call keeps this buffer while it waits, so it must not double.
        let mut message = Vec::with_capacity(json.len());
        serde_json::to_writer(&mut message, &arguments).map_err(|error| error.to_string())?;
        Ok(message.into())
    }

    /// Calls the method with an [accepted](Self::accept) message. `write_only` names the fields whose values are not
    /// serialized.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn request(
        &self,
        grain: &GrainRef,
        method: &str,
        message: Bytes,
        write_only: &BTreeSet<String>,
    ) -> Result<Reply, RequestError> {
        if !grain.has_key() {
            return grain.request_encoded(method, message).await;
        }
        let mut call = self.external_call(method, message, write_only);
        let reply = grain.call(&call).await;
        if matches!(reply, Err(RequestError::TooLarge { .. })) && call.reencoded.is_some() {
            // The original may fit into a frame by itself.
            call.reencoded = None;
            return grain.call(&call).await;
        }
        reply
    }

    fn external_call<'a>(&self, method: &'a str, original: Bytes, write_only: &BTreeSet<String>) -> ExternalCall<'a> {
        let text = json::canonical(&original);
        let reencoded = (self.reencode)(self.names, &original).filter(|it| json::canonical(&it.json) != text);

        let mut hidden = String::new();
        if reencoded.as_ref().is_some_and(|reencoded| self.is_ambiguous(reencoded)) {
            hidden.push_str(&String::from_utf8_lossy(&text));
        } else if !write_only.is_empty() {
            append_fields(&String::from_utf8_lossy(&text), write_only, MAX_DEPTH, &mut hidden);
        }

        let hashes = OriginalHashes::new(&text, hidden.as_bytes());
        ExternalCall { method, original, reencoded: reencoded.map(|it| Bytes::from(&it.json)), hashes }
    }

    /// Whether other values have the same encoding, as `None` and `Some(None)` do.
    fn is_ambiguous(&self, reencoded: &Reencoded) -> bool {
        let json: &[u8] = &reencoded.json;
        // The client has not sent this JSON, so a conversion that overflows on it must not fail the call.
        let Some(other) = catch_panic(|| (self.reencode)(self.names, json)) else { return false };
        other.hash != reencoded.hash && json::canonical(&other.json) == json::canonical(json)
    }
}

/// Converts the JSON of a typed name to the text in the grain's identity, which all spellings of a value share.
///
/// # Errors
/// It is not an `N`, or the grain could not read that text.
pub fn accept_name<N: Value>(json: &str) -> Result<String, String> {
    let name: N = json::decode(json.as_bytes()).map_err(|error| error.to_string())?;
    let text = json::name_to_text(&name);
    match name::check(&name, &text) {
        Ok(()) | Err(NameError::Ambiguous(_)) => Ok(text),
        Err(NameError::Invalid(problem)) => Err(problem),
    }
}

/// Decodes a value as a grain does.
///
/// # Errors
/// It is not a `T`.
pub fn decode_value<T: Serialize + DeserializeOwned>(json: &str) -> serde_json::Result<T> {
    json::decode(json.as_bytes())
}

impl Outgoing for ExternalCall<'_> {
    fn name(&self) -> &str {
        self.method
    }

    fn owned_name(&self) -> SmolStr {
        SmolStr::new(self.method)
    }

    fn encode(&self) -> Payload {
        self.original.clone().into()
    }

    fn encode_keyed(&self, key: &str) -> Payload {
        let call = KeyedCall {
            key,
            method: self.method,
            message: self.reencoded.as_ref().unwrap_or(&self.original),
            original: self.reencoded.is_some().then_some(&self.original),
            original_hashes: Some(self.hashes),
            job_depth: 0,
        };
        call.encode()
    }
}

/// Returns `None` for a value that can only be decoded, such as a variant with `skip_serializing`.
fn reencode<A: Arguments + Serialize>(names: Names, json: &[u8]) -> Option<Reencoded> {
    let values: A = arguments::decode(names, json).ok()?;
    Some(Reencoded { json: arguments::encode(names, &values).ok()?, hash: round_trip::hash(&values) })
}

/// Appends the values of the fields with these names, each within the keys and indexes that lead to it.
fn append_fields(json: &str, names: &BTreeSet<String>, depth: usize, to: &mut String) {
    let Some(depth) = depth.checked_sub(1) else { return };
    if !json.starts_with(['{', '[']) {
        return;
    }
    let mut fields = Vec::new();
    let search = |key: String, value: &RawValue| {
        let mut found = String::new();
        if !names.contains(&key) {
            append_fields(value.get(), names, depth, &mut found);
        } else if value.get() != "null" {
            // Clients differ in which characters they escape.
            found = serde_json::from_str(value.get()).map_or_else(|_| value.get().into(), quoted);
        }
        if !found.is_empty() {
            fields.push((key, found));
        }
    };
    if serde_json::Deserializer::from_str(json).deserialize_any(EachPart(search)).is_err() {
        return;
    }
    // Stored hashes depend on this order, in which indexes are sorted as texts.
    fields.sort_unstable();
    for (key, found) in fields {
        to.extend([&quoted(key), "(", &found, ")"]);
    }
}

/// Passes on the members of an object, or the elements of an array by index, without storing them.
struct EachPart<F>(F);

impl<'de, F: FnMut(String, &RawValue)> Visitor<'de> for EachPart<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<M: MapAccess<'de>>(mut self, mut members: M) -> Result<(), M::Error> {
        while let Some((key, value)) = members.next_entry()? {
            (self.0)(key, value);
        }
        Ok(())
    }

    fn visit_seq<S: SeqAccess<'de>>(mut self, mut elements: S) -> Result<(), S::Error> {
        for index in 0_usize.. {
            let Some(element) = elements.next_element()? else { break };
            (self.0)(index.to_string(), element);
        }
        Ok(())
    }
}

fn quoted(text: String) -> String {
    serde_json::Value::String(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored idempotency keys have hashes of such texts.
    #[test]
    fn appended_fields_never_change() {
        let json = r#"{"z":[0,0,{"id":2},0,0,0,0,0,0,0,{"id":"\u0061"}],"id":1,"a":{"id":null}}"#;
        let mut text = String::new();
        append_fields(json, &["id".into()].into(), 8, &mut text);
        assert_eq!(text, r#""id"(1)"z"("10"("id"("a"))"2"("id"(2)))"#);
    }
}
