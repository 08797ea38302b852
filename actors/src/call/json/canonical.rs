//! The form of a JSON text that is hashed, or that names a grain. Stored data depends on it, so it never changes.
//!
//! It has no whitespace, and the members of each object are sorted by key. Of members with the same key, the last one
//! counts. Keys have serde_json's escapes. Other strings and numbers keep their text, but an exponent has no `+`.
//!
//! serde_json validates the text. One scan then lists its values, and each is written once, however deep it is.

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::iter;
use std::mem::replace;

use serde::de::IgnoredAny;

use super::{MAX_DEPTH, is_object};

/// A value, or the key of a member. The tokens of its contents follow an array or an object.
///
/// A client can send one for every two bytes, so it is small.
struct Token {
    kind: Kind,
    /// The offset of a scalar in the text.
    start: u32,
    /// The bytes of a scalar, with the quotes of a string. For an array or an object, its tokens including this one.
    length: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Object,
    Array,
    /// A string with an escape.
    Escaped,
    /// A number with a `+`. Versions of serde_json differ in whether they write the sign of a positive exponent.
    Signed,
    /// Any other scalar.
    Plain,
}

struct Member<'a> {
    /// Without quotes and escapes. Only a key that had escapes is owned.
    key: Cow<'a, [u8]>,
    value: &'a [Token],
}

/// Returns the form of a message that is hashed, so that the order of a `HashMap` does not make a repeated call a
/// different one. Bytes other than a JSON object are unchanged.
///
/// Null members are left out only at the top level. Deeper, they may be the tag of a variant or an entry of a map.
pub(crate) fn canonical(message: &[u8]) -> Vec<u8> {
    let json = str::from_utf8(message).ok().filter(|_| is_object(message));
    json.and_then(|json| convert(json, MAX_DEPTH)).unwrap_or_else(|| message.into())
}

/// Returns the form that a value has within a message. `None` if it is not JSON, or is nested too deeply.
pub(super) fn canonical_value(json: &str) -> Option<Vec<u8>> {
    convert(json, MAX_DEPTH - 1)
}

impl Token {
    fn text<'a>(&self, json: &'a [u8]) -> Option<&'a [u8]> {
        json.get(self.start as usize..self.start as usize + self.length as usize)
    }

    /// The number of tokens, including this one and its contents.
    const fn size(&self) -> usize {
        if matches!(self.kind, Kind::Object | Kind::Array) { self.length as usize } else { 1 }
    }
}

fn convert(json: &str, depth: usize) -> Option<Vec<u8>> {
    serde_json::from_str::<IgnoredAny>(json).ok()?;
    let mut form = Vec::with_capacity(json.len());
    write_value(json.as_bytes(), &tokenize(json.as_bytes())?, depth, &mut form)?;
    Some(form)
}

/// The text must be valid JSON.
fn tokenize(json: &[u8]) -> Option<Vec<Token>> {
    // No offset or count is larger.
    let end = u32::try_from(json.len()).ok()?;
    let mut rest = json;
    let mut tokens = Vec::with_capacity(32);
    // The innermost open container. Until one is closed, its `length` is the index of its parent.
    let mut open = 0;
    while let Some((first, after)) = rest.split_first() {
        match first {
            b',' | b':' | ..=b' ' => rest = after,
            b'{' | b'[' => {
                let kind = if *first == b'{' { Kind::Object } else { Kind::Array };
                let parent = replace(&mut open, tokens.len() as u32);
                tokens.push(Token { kind, start: 0, length: parent });
                rest = after;
            }
            b'}' | b']' => {
                let size = tokens.len() as u32 - open;
                open = replace(&mut tokens.get_mut(open as usize)?.length, size);
                rest = after;
            }
            _ => {
                let (kind, length) = if *first == b'"' { measure_string(rest)? } else { measure_literal(rest) };
                tokens.push(Token { kind, start: end - rest.len() as u32, length: length as u32 });
                rest = rest.get(length..)?;
                rest = rest.strip_prefix(b":").or_else(|| rest.strip_prefix(b",")).unwrap_or(rest);
            }
        }
    }
    Some(tokens)
}

/// Returns the kind and the length of the string at the start of a text.
fn measure_string(text: &[u8]) -> Option<(Kind, usize)> {
    let mut kind = Kind::Plain;
    let mut length = 1;
    loop {
        if let Some(word) = text.get(length..)?.first_chunk() {
            length += position_of_quote_or_backslash(*word);
        }
        match text.get(length)? {
            b'"' => return Some((kind, length + 1)),
            b'\\' => {
                kind = Kind::Escaped;
                length += 2;
            }
            _ => length += 1,
        }
    }
}

/// Searches eight bytes at once. Returns 8 if there is none.
const fn position_of_quote_or_backslash(bytes: [u8; 8]) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    /// Sets the high bit of the first byte that is zero, and of no byte before it.
    const fn mark_zero(word: u64) -> u64 {
        word.wrapping_sub(ONES) & !word & (ONES * 0x80)
    }
    let word = u64::from_le_bytes(bytes);
    let marks = mark_zero(word ^ (ONES * b'"' as u64)) | mark_zero(word ^ (ONES * b'\\' as u64));
    marks.trailing_zeros() as usize / 8
}

/// Returns the kind and the length of the number, boolean or `null` at the start of a text.
fn measure_literal(text: &[u8]) -> (Kind, usize) {
    let mut kind = Kind::Plain;
    for (length, byte) in text.iter().enumerate() {
        match byte {
            b',' | b']' | b'}' | ..=b' ' => return (kind, length),
            b'+' => kind = Kind::Signed,
            _ => {}
        }
    }
    (kind, text.len())
}

/// `depth` is the number of levels that may be below this value.
#[inline]
fn write_value(json: &[u8], value: &[Token], depth: usize, to: &mut Vec<u8>) -> Option<()> {
    let (token, contents) = value.split_first()?;
    match token.kind {
        Kind::Object => write_object(json, contents, depth, to)?,
        Kind::Array => write_array(json, contents, depth, to)?,
        Kind::Plain | Kind::Escaped => to.extend_from_slice(token.text(json)?),
        Kind::Signed => to.extend(token.text(json)?.iter().filter(|byte| **byte != b'+')),
    }
    Some(())
}

fn write_array(json: &[u8], contents: &[Token], depth: usize, to: &mut Vec<u8>) -> Option<()> {
    to.push(b'[');
    for element in values(contents) {
        write_value(json, element, depth.checked_sub(1)?, to)?;
        to.push(b',');
    }
    close(b']', to);
    Some(())
}

fn write_object(json: &[u8], contents: &[Token], depth: usize, to: &mut Vec<u8>) -> Option<()> {
    to.push(b'{');
    for Member { key, value } in &sorted_members(json, contents)? {
        if depth == MAX_DEPTH && matches!(value, [token] if token.kind == Kind::Plain && token.text(json)? == b"null") {
            continue;
        }
        match key {
            Cow::Borrowed(key) => {
                to.push(b'"');
                to.extend_from_slice(key);
                to.push(b'"');
            }
            Cow::Owned(key) => serde_json::to_writer(&mut *to, str::from_utf8(key).ok()?).ok()?,
        }
        to.push(b':');
        write_value(json, value, depth.checked_sub(1)?, to)?;
        to.push(b',');
    }
    close(b'}', to);
    Some(())
}

fn close(bracket: u8, to: &mut Vec<u8>) {
    to.pop_if(|last| *last == b',');
    to.push(bracket);
}

/// `None` if a key is not a valid string, because it has half of a surrogate pair.
fn sorted_members<'a>(json: &'a [u8], contents: &'a [Token]) -> Option<Vec<Member<'a>>> {
    let mut members = Vec::with_capacity(16);
    let mut values = values(contents);
    while let Some([token]) = values.next() {
        let text = token.text(json)?;
        let key = match (token.kind, text) {
            (Kind::Plain, [_, key @ .., _]) => Cow::Borrowed(key),
            _ => Cow::Owned(serde_json::from_slice::<String>(text).ok()?.into_bytes()),
        };
        members.push(Member { key, value: values.next()? });
    }
    // For short keys, iterators are faster than `memcmp`.
    members.sort_by(|one, other| one.key.iter().cmp(&*other.key));
    members.dedup_by(|later, earlier| {
        let is_repeated = later.key == earlier.key;
        if is_repeated {
            earlier.value = later.value;
        }
        is_repeated
    });
    Some(members)
}

/// Splits the contents of an array or an object into its direct children.
fn values(mut contents: &[Token]) -> impl Iterator<Item = &[Token]> {
    iter::from_fn(move || contents.split_off(..contents.first()?.size()))
}
