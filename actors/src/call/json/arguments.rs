//! The arguments of a call: a JSON object keyed by the names of the parameters. A `None` is left out.

use std::fmt;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use gristmill_messages::Payload;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, Visitor};
use serde_json::de::StrRead;

use super::{AnyValue, Value, round_trip};

/// Follows the object if the caller will decode the reply with `Deserialize`. It is whitespace, so that version 0.1.2
/// and the comparison of idempotent calls ignore it.
const TYPED_CALLER: u8 = b'\t';

/// What a generated client sends to a method without parameters, as most reads are.
const NO_ARGUMENTS: &[u8] = &[b'{', b'}', TYPED_CALLER];

/// From this size on, decoding an argument costs more than copying the message without it.
const LARGE_VALUE_BYTES: usize = 256;

/// The names of a method's parameters. They are identifiers, so JSON does not need to escape them.
pub(crate) type Names = &'static [&'static str];

type Encoded = Result<Payload, String>;

type WriteMembers<'a> = &'a dyn Fn(&mut Writer<'_>) -> Result<(), String>;

/// A list of values, as nested pairs that end with `()`.
pub trait Arguments: Sized {
    /// The values that have been decoded so far.
    type Slots: Default;

    /// Appends each value as an object member.
    fn write(&self, names: &[&str], to: &mut Writer<'_>) -> Result<(), String>;

    /// Decodes the next value of the map into a slot.
    fn fill<'de, M: MapAccess<'de>>(slots: &mut Self::Slots, index: usize, map: &mut M) -> Result<(), M::Error>;

    /// Decodes the first value from its own JSON. Returns `false` if that fails.
    fn fill_first(slots: &mut Self::Slots, json: &[u8]) -> bool;

    /// Decodes each missing value from `null`.
    fn finish(slots: Self::Slots, names: &[&str]) -> Result<Self, String>;

    /// Whether no value needs a [`check`](Self::check).
    fn is_lossless() -> bool;

    /// Checks the round trip of each value.
    fn check(&self, decoded: &Self, names: &[&str]) -> Result<(), String>;
}

/// Writes the members of an object, each with a trailing comma.
#[derive(Debug)]
pub struct Writer<'a> {
    json: &'a mut Vec<u8>,
    /// Receives the positions of the contents of large values that need no check. These are strings or arrays.
    unchecked: Option<&'a mut Vec<Range<usize>>>,
}

impl Arguments for () {
    type Slots = ();

    fn write(&self, _: &[&str], _: &mut Writer<'_>) -> Result<(), String> {
        Ok(())
    }

    fn fill<'de, M: MapAccess<'de>>((): &mut (), _: usize, _: &mut M) -> Result<(), M::Error> {
        Err(de::Error::custom("too many arguments"))
    }

    fn fill_first((): &mut (), _: &[u8]) -> bool {
        false
    }

    fn finish((): (), _: &[&str]) -> Result<Self, String> {
        Ok(())
    }

    #[inline]
    fn is_lossless() -> bool {
        true
    }

    fn check(&self, (): &(), _: &[&str]) -> Result<(), String> {
        Ok(())
    }
}

impl<T: Value, Rest: Arguments> Arguments for (T, Rest) {
    type Slots = (Option<T>, Rest::Slots);

    fn write(&self, names: &[&str], to: &mut Writer<'_>) -> Result<(), String> {
        let (name, rest) = split(names);
        to.member(name, &self.0)?;
        self.1.write(rest, to)
    }

    fn fill<'de, M: MapAccess<'de>>(slots: &mut Self::Slots, index: usize, map: &mut M) -> Result<(), M::Error> {
        match index.checked_sub(1) {
            Some(index) => Rest::fill(&mut slots.1, index, map),
            None => {
                slots.0 = Some(super::decode::next_value(map)?);
                Ok(())
            }
        }
    }

    fn fill_first(slots: &mut Self::Slots, json: &[u8]) -> bool {
        slots.0 = super::decode(json).ok();
        slots.0.is_some()
    }

    fn finish((first, others): Self::Slots, names: &[&str]) -> Result<Self, String> {
        let (name, rest) = split(names);
        let first = match first {
            Some(first) => first,
            None => match super::decode(b"null") {
                Ok(first) => first,
                Err(_) => return Err(missing(name)),
            },
        };
        Ok((first, Rest::finish(others, rest)?))
    }

    fn is_lossless() -> bool {
        round_trip::is_lossless::<T>() && Rest::is_lossless()
    }

    fn check(&self, decoded: &Self, names: &[&str]) -> Result<(), String> {
        let (name, rest) = split(names);
        check_member(name, &self.0, &decoded.0)?;
        self.1.check(&decoded.1, rest)
    }
}

impl Writer<'_> {
    fn member(&mut self, name: &str, value: &dyn AnyValue) -> Result<(), String> {
        let Self { json, unchecked } = self;
        let member = json.len();
        json.push(b'"');
        json.extend_from_slice(name.as_bytes());
        json.extend_from_slice(b"\":");
        let start = json.len();
        super::write(value, json).map_err(|error| format!("`{name}`: {error}"))?;
        if json.get(start..) == Some(b"null") {
            json.truncate(member);
            return Ok(());
        }
        if let Some(unchecked) = unchecked
            && json.len() - start >= LARGE_VALUE_BYTES
            && value.is_lossless()
        {
            unchecked.push(start + 1..json.len() - 1);
        }
        json.push(b',');
        Ok(())
    }
}

fn check_member(name: &str, value: &dyn AnyValue, decoded: &dyn AnyValue) -> Result<(), String> {
    round_trip::check(value, decoded).map_err(|error| format!("`{name}`: {error}"))
}

#[cold]
fn missing(name: &str) -> String {
    format!("`{name}` is missing")
}

#[inline]
fn split<'a>(names: &'a [&'a str]) -> (&'a str, &'a [&'a str]) {
    names.split_first().map_or(("", &[]), |(name, rest)| (name, rest))
}

/// Encodes arguments. An error names the argument.
pub(crate) fn encode(names: Names, arguments: &impl Arguments) -> Result<Payload, String> {
    encode_object(&|to| arguments.write(names, to), None, None)
}

/// Encodes the call of a generated client. Unless the arguments are [plain](super::plain), it checks that the grain
/// will decode the same ones.
pub(crate) fn encode_typed<A: Arguments>(names: Names, arguments: &A, is_plain: bool) -> Result<Payload, String> {
    if names.is_empty() {
        return Ok(no_arguments());
    }
    let write = |to: &mut Writer<'_>| arguments.write(names, to);
    if A::is_lossless() || is_plain {
        return encode_object(&write, Some(TYPED_CALLER), None);
    }
    encode_and_check(&write, &|json| match decode(names, json) {
        Ok(decoded) => arguments.check(&decoded, names),
        Err(error) => Err(undecodable(error)),
    })
}

/// `check` receives the message with an empty string or array in place of each large value that needs no check.
fn encode_and_check(write_members: WriteMembers<'_>, check: &dyn Fn(&[u8]) -> Result<(), String>) -> Encoded {
    let mut unchecked = Vec::new();
    let json = encode_object(write_members, Some(TYPED_CALLER), Some(&mut unchecked))?;
    if unchecked.is_empty() {
        check(&json)?;
    } else {
        check(&without_ranges(&json, &unchecked))?;
    }
    Ok(json)
}

/// The ranges must be in ascending order.
fn without_ranges(bytes: &[u8], ranges: &[Range<usize>]) -> Vec<u8> {
    let omitted: usize = ranges.iter().map(Range::len).sum();
    let mut kept = Vec::with_capacity(bytes.len() - omitted);
    let mut start = 0;
    for range in ranges {
        kept.extend_from_slice(bytes.get(start..range.start).unwrap_or_default());
        start = range.end;
    }
    kept.extend_from_slice(bytes.get(start..).unwrap_or_default());
    kept
}

/// Describes the fields and variants that were ignored when `arguments` were decoded from `json`.
pub(crate) fn unknown<A: Arguments>(names: Names, json: &[u8], arguments: &A) -> Vec<String> {
    if A::is_lossless() {
        return Vec::new();
    }
    describe_unknown(names, json, encode(names, arguments), &|json| encode(names, &decode::<A>(names, json)?))
}

fn describe_unknown(names: Names, json: &[u8], own: Encoded, reencode: &dyn Fn(&[u8]) -> Encoded) -> Vec<String> {
    let Ok(own) = own else { return Vec::new() };
    super::unknown::describe(json.trim_ascii_end(), &own, names, &|json| Some(reencode(json).ok()?.to_vec()))
}

#[inline]
fn no_arguments() -> Payload {
    Payload::copy_to(&mut BytesMut::new(), NO_ARGUMENTS)
}

#[cold]
fn undecodable(error: String) -> String {
    format!("the grain could not decode {error}{}", round_trip::ADVICE)
}

/// Whether the caller will decode the reply to this message with `Deserialize`.
#[inline]
pub(crate) fn has_typed_caller(message: &[u8]) -> bool {
    message.ends_with(&[b'}', TYPED_CALLER])
}

/// Returns the message for a call whose reply nobody reads.
pub(crate) fn without_typed_caller(message: &Payload) -> Payload {
    let json = message.strip_suffix(&[TYPED_CALLER]).unwrap_or(message);
    if json.len() <= Payload::MAX_INLINE {
        return Payload::copy_to(&mut BytesMut::new(), json);
    }
    Bytes::from(message).slice(..json.len()).into()
}

fn encode_object(
    write_members: WriteMembers<'_>,
    suffix: Option<u8>,
    unchecked: Option<&mut Vec<Range<usize>>>,
) -> Encoded {
    super::payload(|to| {
        to.push(b'{');
        write_members(&mut Writer { json: to, unchecked })?;
        to.pop_if(|last| *last == b',');
        to.push(b'}');
        if let Some(suffix) = suffix {
            to.push(suffix);
        }
        Ok(())
    })
}

/// Decodes arguments. An unknown argument is an error, because the method would run without it.
pub(crate) fn decode<A: Arguments>(names: Names, json: &[u8]) -> Result<A, String> {
    let mut slots = A::Slots::default();
    // Parsing the object would cost more than a single number or text in it.
    let is_decoded = json == NO_ARGUMENTS
        || A::is_lossless() && matches!(only_value(names, json), Some(value) if A::fill_first(&mut slots, value));
    if !is_decoded {
        parse(json, &mut |parser, current| parser.deserialize_map(Object::<A> { names, current, slots: &mut slots }))?;
    }
    A::finish(slots, names)
}

/// Returns what follows the key, if a generated client has sent the only argument of a method.
#[inline]
fn only_value(names: Names, json: &[u8]) -> Option<&[u8]> {
    let [name] = names else { return None };
    let [b'{', b'"', member @ .., b'}', TYPED_CALLER] = json else { return None };
    member.strip_prefix(name.as_bytes())?.strip_prefix(b"\":")
}

/// Reads an object, and notes the argument whose value it is decoding.
type ReadObject<'a> =
    dyn FnMut(&mut serde_json::Deserializer<StrRead<'_>>, &mut Option<&'static str>) -> serde_json::Result<()> + 'a;

fn parse(json: &[u8], read: &mut ReadObject<'_>) -> Result<(), String> {
    // Validating the UTF-8 at once is faster than `from_slice`, which validates each string and key.
    let mut parser = serde_json::Deserializer::from_str(str::from_utf8(json).map_err(|error| error.to_string())?);
    let mut current = None;
    read(&mut parser, &mut current).and_then(|()| parser.end()).map_err(|error| match current {
        Some(name) => format!("`{name}`: {}", super::describe(&error)),
        None => super::describe(&error),
    })
}

struct Object<'a, A: Arguments> {
    names: Names,
    /// The argument whose value is being decoded.
    current: &'a mut Option<&'static str>,
    slots: &'a mut A::Slots,
}

impl<'de, A: Arguments> Visitor<'de> for Object<'_, A> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of arguments")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<(), M::Error> {
        while let Some(index) = map.next_key_seed(Position(self.names))? {
            *self.current = self.names.get(index).copied();
            A::fill(self.slots, index, &mut map)?;
            *self.current = None;
        }
        Ok(())
    }
}

/// Decodes a key to the position of its parameter.
struct Position(Names);

impl<'de> DeserializeSeed<'de> for Position {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<usize, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for Position {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of an argument")
    }

    fn visit_str<E: de::Error>(self, key: &str) -> Result<usize, E> {
        self.0.iter().position(|name| *name == key).ok_or_else(|| E::custom(format_args!("unknown argument `{key}`")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::blob::Blob;

    type Pay = (String, (Option<u8>, (u64, ())));
    const NAMES: Names = &["to", "note", "cents"];

    #[test]
    fn arguments_are_an_object_without_none() {
        let pay: Pay = ("bob".into(), (None, (30, ())));
        assert_eq!(*encode(NAMES, &pay).unwrap(), *br#"{"to":"bob","cents":30}"#);
        assert_eq!(decode(NAMES, br#"{"cents":30,"to":"bob"}"#), Ok(pay));
        assert_eq!(*encode(&[], &()).unwrap(), *b"{}");
    }

    #[test]
    fn call_without_arguments_decodes_as_an_empty_object() {
        let json = encode_typed(&[], &(), false).unwrap();
        assert_eq!(*json, *b"{}\t");
        assert_eq!(decode(&["note"], &json), Ok((None::<u8>, ())));
        assert_eq!(decode::<Pay>(NAMES, &json), Err("`to` is missing".into()));
    }

    #[test]
    fn only_argument_decodes_alike_with_and_without_the_shortcut() {
        assert_eq!(only_value(&["to"], b"{\"to\":7}\t"), Some(&b"7"[..]));
        for json in [
            r#"{"to":7}"#,
            r#"{"to": 7 }"#,
            r#"{"to":7,"to":8}"#,
            r#"{"to":7,"fee":8}"#,
            r#"{"to":7}}"#,
            r#"{"to":-7}"#,
            r#"{"to":}"#,
            r#"{"top":7}"#,
        ] {
            let decoded = |json: &str| decode::<(u8, ())>(&["to"], json.as_bytes());
            assert_eq!(decoded(&format!("{json}\t")), decoded(json), "{json}");
        }
    }

    #[test]
    fn large_values_that_need_no_check_are_not_decoded() {
        const NAMES: Names = &["text", "note", "small", "bytes"];
        let long = "\"".repeat(LARGE_VALUE_BYTES);
        let arguments = (long.clone(), (Some(long.clone()), ("a".to_owned(), (vec![7_u8; LARGE_VALUE_BYTES], ()))));
        let checked = (String::new(), (Some(long), ("a".to_owned(), (Vec::<u8>::new(), ()))));
        let json = encode_and_check(&|to| arguments.write(NAMES, to), &|json| {
            assert_eq!(decode(NAMES, json).as_ref(), Ok(&checked));
            Ok(())
        });
        assert_eq!(json, encode_typed(NAMES, &arguments, false));
        assert_eq!(decode(NAMES, &json.unwrap()), Ok(arguments));
    }

    #[test]
    fn value_beside_a_large_one_is_still_checked() {
        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(untagged)]
        enum Contact {
            Email(String),
            Phone(String),
        }

        let send = |contact| encode_typed(&["file", "to"], &(Blob::from(vec![0; 1_000]), (contact, ())), false);
        send(Contact::Email("a".into())).unwrap();
        assert!(send(Contact::Phone("a".into())).unwrap_err().starts_with("`to`: this `"));
    }

    #[test]
    fn error_names_the_argument() {
        let problem = |json: &str| decode::<Pay>(NAMES, json.as_bytes()).unwrap_err();
        assert!(problem(r#"{"to":"bob"}"#).starts_with("`cents` is missing"));
        assert!(problem(r#"{"to":"bob","cents":-1}"#).starts_with("`cents`: invalid value"));
        assert!(problem(r#"{"to":"bob","cents":1,"fee":2}"#).starts_with("unknown argument `fee`"));
        assert!(problem(r#"{"to":"bob","cents":1}}"#).starts_with("trailing characters"));
    }
}
