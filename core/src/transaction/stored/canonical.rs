//! A canonical encoding, so that equal messages have equal bytes wherever calls are compared.
//!
//! prost writes the entries of a `HashMap` in an order that differs between equal maps. On the wire a map looks like a
//! repeated field, whose order matters, and prost has no reflection. So this module probes the type's decoder: a field
//! is a map if a duplicated entry is decoded only once.

#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

/// prost's recursion limit.
const MAX_DEPTH: usize = 100;

/// The number of decodes used to detect a `HashMap`, whose two entries swap order about half of the time.
const ORDER_PROBES: usize = 64;

/// Encodes a message with the entries of its hash maps sorted by key. Without hash maps, the result equals prost's.
pub fn encode_canonical<M: Message + Default>(message: &M) -> Vec<u8> {
    let mut bytes = message.encode_to_vec();
    sort_unordered_maps(&mut bytes, &mut |probe| Some(M::decode(probe).ok()?.encode_to_vec()));
    bytes
}

/// Like [`encode_canonical`], for a type without a default. Sorts all maps, and overwrites the message's content.
pub fn into_canonical<M: Message>(message: &mut M) -> Vec<u8> {
    let mut bytes = message.encode_to_vec();
    let mut recode = |probe: &[u8]| {
        message.clear();
        message.merge(probe).ok().map(|()| message.encode_to_vec())
    };
    sort_all_maps(&mut bytes, &mut recode);
    bytes
}

/// Sorts the entries of the maps in an encoded message.
///
/// `is_map` receives the path of field numbers to a field that looks like an unsorted map, and two of its entries. It
/// is called once per path.
pub fn sort_maps(message: &mut [u8], mut is_map: impl FnMut(&[u32], [&[u8]; 2]) -> bool) {
    Sorter { is_map: &mut is_map, path: Vec::new(), known: BTreeMap::new() }.sort(message);
}

/// Decodes bytes as the message's type, and encodes the result.
type Recode<'a> = dyn FnMut(&[u8]) -> Option<Vec<u8>> + 'a;

type IsMap<'a> = dyn FnMut(&[u32], [&[u8]; 2]) -> bool + 'a;

fn sort_unordered_maps(message: &mut [u8], recode: &mut Recode<'_>) {
    sort_maps(message, |path, [first, second]| {
        // Keep the order of a `BTreeMap`, because stored ids depend on it.
        let pair = nest(path, &[first, second]);
        let once = recode(&pair);
        is_map(path, first, recode) && (0..ORDER_PROBES).any(|_| recode(&pair) != once)
    });
}

fn sort_all_maps(message: &mut [u8], recode: &mut Recode<'_>) {
    sort_maps(message, |path, [first, _]| is_map(path, first, recode));
}

struct Sorter<'a> {
    is_map: &'a mut IsMap<'a>,
    path: Vec<u32>,
    known: BTreeMap<Vec<u32>, bool>,
}

#[derive(Clone)]
struct Field {
    number: u32,
    /// The whole field, with its tag.
    all: Range<usize>,
    value: Value,
}

#[derive(Clone)]
enum Value {
    Number(i64),
    Bytes(Range<usize>),
}

/// Sorts as a `BTreeMap` does for the usual types of keys. A key that is missing is the default.
type MapKey<'a> = (i64, &'a [u8]);

struct MapEntry<'a> {
    key: MapKey<'a>,
    /// The message with the key and the value.
    content: &'a [u8],
    /// The whole field, with its tag.
    field: &'a [u8],
}

impl Sorter<'_> {
    fn sort(&mut self, message: &mut [u8]) {
        // Most strings and byte fields do not parse as messages. For those that do, `is_map` returns false.
        let Some(fields) = fields(message).filter(|_| self.path.len() < MAX_DEPTH) else { return };
        for run in fields.chunk_by(|one, other| one.number == other.number) {
            self.path.extend(run.first().map(|field| field.number));
            for field in run {
                if let Value::Bytes(inner) = &field.value {
                    self.sort(message.get_mut(inner.clone()).unwrap_or_default());
                }
            }
            if run.len() > 1 {
                self.sort_entries(message, run);
            }
            self.path.pop();
        }
    }

    fn sort_entries(&mut self, message: &mut [u8], run: &[Field]) -> Option<()> {
        let mut entries = Vec::new();
        for field in run {
            let Value::Bytes(inner) = &field.value else { return None };
            let content = message.get(inner.clone())?;
            entries.push(MapEntry { key: map_key(content)?, content, field: message.get(field.all.clone())? });
        }

        let (first, second) = entries.iter().zip(entries.iter().skip(1)).find(|(one, next)| one.key > next.key)?;
        let ask = || (self.is_map)(&self.path, [first.content, second.content]);
        if *self.known.entry(self.path.clone()).or_insert_with(ask) {
            entries.sort_by_key(|entry| entry.key);
            let sorted: Vec<u8> = entries.into_iter().flat_map(|entry| entry.field).copied().collect();
            message.get_mut(run.first()?.all.start..run.last()?.all.end)?.copy_from_slice(&sorted);
        }
        Some(())
    }
}

fn is_map(path: &[u32], entry: &[u8], recode: &mut Recode<'_>) -> bool {
    let once = recode(&nest(path, &[entry])).map(|bytes| bytes.len());
    let twice = recode(&nest(path, &[entry, entry])).map(|bytes| bytes.len());
    once.is_some() && once == twice
}

/// A message that has only these entries, in the field at the end of the path.
fn nest(path: &[u32], entries: &[&[u8]]) -> Vec<u8> {
    let mut values: Vec<Vec<u8>> = entries.iter().map(|entry| entry.to_vec()).collect();
    for number in path.iter().rev() {
        let mut message = Vec::new();
        for value in values.drain(..) {
            encode_key(*number, WireType::LengthDelimited, &mut message);
            encode_varint(value.len() as u64, &mut message);
            message.extend(value);
        }
        values.push(message);
    }
    values.concat()
}

/// The key of a map entry; `None` if the bytes are not one.
fn map_key(entry: &[u8]) -> Option<MapKey<'_>> {
    let fields = fields(entry).filter(|fields| fields.iter().all(|field| field.number <= 2))?;
    match fields.into_iter().find(|field| field.number == 1).map(|field| field.value) {
        Some(Value::Bytes(text)) => Some((0, entry.get(text)?)),
        Some(Value::Number(number)) => Some((number, &[])),
        None => Some((0, &[])),
    }
}

/// The fields of a message; `None` if the bytes are not one.
fn fields(message: &[u8]) -> Option<Vec<Field>> {
    let mut fields = Vec::new();
    let mut rest = message;
    while !rest.is_empty() {
        let start = message.len() - rest.len();
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let value = match wire_type {
            WireType::Varint => Value::Number(decode_varint(&mut rest).ok()?.cast_signed()),
            WireType::SixtyFourBit => Value::Number(i64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?)),
            WireType::ThirtyTwoBit => Value::Number(i32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?).into()),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                let begin = message.len() - rest.len();
                rest.split_off(..length)?;
                Value::Bytes(begin..begin + length)
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        fields.push(Field { number, all: start..message.len() - rest.len(), value });
    }
    Some(fields)
}
