//! An index of JSON that serde has accepted. Building it rejects duplicate keys.
//!
//! A `serde_json::Value` can be over 100 times as large as its text, and the index is less than 6 times as large. That
//! type also keeps the last of two equal keys, and fails for some JSON that is accepted in an ignored field or a
//! `RawValue`: numbers beyond `f64`, lone surrogates, and deep nesting.
//!
//! The index is a *tape* of words, and a *position* is an index into it. The first word of a value is its offset in the
//! text, where the first character shows its type.
//!
//! | type | the other words |
//! | --- | --- |
//! | null, boolean, number | none |
//! | string | the offset of its closing quote; or [`ESCAPED`], and its start and end among the unescaped strings |
//! | array | the position after it; its items |
//! | object | the position after it; its keys and values; the positions of the keys, sorted by key; their number |

use std::slice;

use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::violation::Violation;

/// serde_json decodes nothing that is nested deeper.
const MAX_DEPTH: usize = 128;

/// No closing quote has this offset.
const ESCAPED: usize = 0;

pub(super) struct Document<'a> {
    text: &'a str,
    tape: Vec<u32>,
    unescaped: String,
}

/// Names this representation of JSON for `jsonschema`.
pub(super) struct Indexed;

/// A borrowed JSON value, usually a part of a [`Document`].
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Null,
    Bool(bool),
    /// Its text.
    Number(&'a str),
    String(&'a str),
    Array(Array<'a>),
    Object(Object<'a>),
}

#[derive(Clone, Copy)]
pub(super) struct Array<'a> {
    document: &'a Document<'a>,
    position: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Object<'a> {
    document: &'a Document<'a>,
    position: usize,
}

pub(super) struct Items<'a> {
    document: &'a Document<'a>,
    next: usize,
    end: usize,
}

/// In the order of their keys.
#[derive(Clone)]
pub(super) struct Members<'a> {
    document: &'a Document<'a>,
    keys: slice::Iter<'a, u32>,
}

impl<'a> Document<'a> {
    pub(super) fn read(text: &'a str) -> Result<Self, Violation> {
        let document = Self { text, tape: Vec::with_capacity(max_words(text)), unescaped: String::new() };
        let mut reader = Reader { document, rest: text };
        reader.value(0)?;
        Ok(reader.document)
    }

    pub(super) fn root(&self) -> Value<'_> {
        self.value(0)
    }

    fn value(&self, position: usize) -> Value<'_> {
        let text = self.text_from(position);
        match text.as_bytes().first() {
            Some(b'{') => Value::Object(Object { document: self, position }),
            Some(b'[') => Value::Array(Array { document: self, position }),
            Some(b'"') => Value::String(self.string(position)),
            Some(b't') => Value::Bool(true),
            Some(b'f') => Value::Bool(false),
            Some(b'n') | None => Value::Null,
            Some(_) => {
                let length = text.bytes().position(|byte| matches!(byte, b',' | b']' | b'}' | ..=b' '));
                Value::Number(length.and_then(|length| text.get(..length)).unwrap_or(text))
            }
        }
    }

    fn string(&self, position: usize) -> &str {
        let string = match self.word(position + 1) {
            ESCAPED => self.unescaped.get(self.word(position + 2)..self.word(position + 3)),
            end => self.text.get(self.word(position) + 1..end),
        };
        string.unwrap_or_default()
    }

    /// Returns the position that follows a value and its contents.
    fn after(&self, position: usize) -> usize {
        match self.text.as_bytes().get(self.word(position)) {
            Some(b'{' | b'[') => self.word(position + 1),
            Some(b'"') if self.word(position + 1) == ESCAPED => position + 4,
            Some(b'"') => position + 2,
            _ => position + 1,
        }
    }

    fn text_from(&self, position: usize) -> &str {
        self.text.get(self.word(position)..).unwrap_or_default()
    }

    #[expect(clippy::indexing_slicing, reason = "only the reader of this document creates its positions")]
    fn word(&self, position: usize) -> usize {
        self.tape[position] as usize
    }
}

impl<'a> Array<'a> {
    pub(super) fn iter(self) -> Items<'a> {
        Items { document: self.document, next: self.position + 2, end: self.document.word(self.position + 1) }
    }

    /// Returns the text from the opening bracket to the end of the document.
    pub(super) fn source(self) -> &'a str {
        self.document.text_from(self.position)
    }
}

impl<'a> Object<'a> {
    pub(super) fn len(self) -> usize {
        self.sorted_keys().len()
    }

    pub(super) fn get(self, key: &str) -> Option<Value<'a>> {
        self.find(key).map(|key| self.document.value(self.document.after(key)))
    }

    pub(super) fn contains_key(self, key: &str) -> bool {
        self.find(key).is_some()
    }

    pub(super) fn iter(self) -> Members<'a> {
        Members { document: self.document, keys: self.sorted_keys().iter() }
    }

    pub(super) fn keys(self) -> impl Iterator<Item = &'a str> {
        self.sorted_keys().iter().map(|key| self.document.string(*key as usize))
    }

    /// Returns the text from the opening brace to the end of the document.
    pub(super) fn source(self) -> &'a str {
        self.document.text_from(self.position)
    }

    fn find(self, key: &str) -> Option<usize> {
        let keys = self.sorted_keys();
        let index = keys.binary_search_by_key(&key, |key| self.document.string(*key as usize)).ok()?;
        keys.get(index).map(|key| *key as usize)
    }

    fn sorted_keys(self) -> &'a [u32] {
        let last = self.document.word(self.position + 1) - 1;
        self.document.tape.get(last - self.document.word(last)..last).unwrap_or_default()
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next == self.end {
            return None;
        }
        let item = self.document.value(self.next);
        self.next = self.document.after(self.next);
        Some(item)
    }
}

impl<'a> Iterator for Members<'a> {
    type Item = (&'a str, Value<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let key = *self.keys.next()? as usize;
        Some((self.document.string(key), self.document.value(self.document.after(key))))
    }
}

struct Reader<'a> {
    document: Document<'a>,
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<(), Violation> {
        if depth > MAX_DEPTH {
            self.raw()?;
            // The end of the text is read as null.
            return self.push(self.document.text.len());
        }

        let position = self.begin()?;
        let read_contents = if self.skip('{') {
            Self::object
        } else if self.skip('[') {
            Self::items
        } else if self.rest.starts_with('"') {
            return self.string();
        } else {
            return self.raw().map(drop);
        };
        self.push(0)?;
        read_contents(self, depth + 1)?;
        let after = to_word(self.document.tape.len())?;
        if let Some(reserved) = self.document.tape.get_mut(position + 1) {
            *reserved = after;
        }
        Ok(())
    }

    fn object(&mut self, depth: usize) -> Result<(), Violation> {
        let mut keys = Vec::new();
        let members = self.members(depth, &mut keys);

        let name = |key: &u32| self.document.string(*key as usize);
        keys.sort_unstable_by_key(|key| (name(key), *key));
        let duplicates = keys.chunk_by(|one, other| name(one) == name(other)).filter_map(|equal| equal.get(1));
        // In the text, it precedes a violation within the members.
        if let Some(first) = duplicates.min() {
            return Err(Violation::new("duplicate key").in_member(name(first)));
        }
        members?;

        self.document.tape.extend(&keys);
        self.push(keys.len())
    }

    fn members(&mut self, depth: usize, keys: &mut Vec<u32>) -> Result<(), Violation> {
        while !self.skip('}') {
            let key = self.begin()?;
            self.string()?;
            keys.push(to_word(key)?);
            self.skip(':');
            self.value(depth).map_err(|violation| violation.in_member(self.document.string(key)))?;
            self.skip(',');
        }
        Ok(())
    }

    fn items(&mut self, depth: usize) -> Result<(), Violation> {
        let mut index = 0;
        while !self.skip(']') {
            self.value(depth).map_err(|violation| violation.in_item(index))?;
            self.skip(',');
            index += 1;
        }
        Ok(())
    }

    fn string(&mut self) -> Result<(), Violation> {
        let json = self.raw()?;
        if !json.contains('\\') {
            return self.push(self.offset() - 1);
        }
        let string = serde_json::from_str::<String>(json);
        self.push(ESCAPED)?;
        self.push(self.document.unescaped.len())?;
        self.document.unescaped.push_str(string.as_deref().unwrap_or_else(|_| json.trim_matches('"')));
        self.push(self.document.unescaped.len())
    }

    /// Writes the first word of the next value, and returns its position.
    fn begin(&mut self) -> Result<usize, Violation> {
        let position = self.document.tape.len();
        self.rest = self.rest.trim_ascii_start();
        self.push(self.offset())?;
        Ok(position)
    }

    fn push(&mut self, word: usize) -> Result<(), Violation> {
        self.document.tape.push(to_word(word)?);
        Ok(())
    }

    const fn offset(&self) -> usize {
        self.document.text.len() - self.rest.len()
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

/// A tape that grew by doubling would need up to three times its size.
fn max_words(text: &str) -> usize {
    let mut words = 1;
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        // The first word of a value or a key is counted at the punctuation before it.
        words += match byte {
            b',' => 1,
            b'[' | b':' => 2,
            b'{' => 3,
            b'"' => other_words_of_string(&mut bytes),
            _ => 0,
        };
    }
    words
}

/// Consumes the string, including its closing quote.
fn other_words_of_string(bytes: &mut impl Iterator<Item = u8>) -> usize {
    let mut words = 1;
    while bytes.find(|byte| matches!(byte, b'"' | b'\\')) == Some(b'\\') {
        bytes.next();
        words = 3;
    }
    words
}

fn to_word(number: usize) -> Result<u32, Violation> {
    u32::try_from(number).map_err(|_| Violation::new("the value is too large"))
}
