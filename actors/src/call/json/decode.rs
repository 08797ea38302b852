//! Decodes the user's types, with the same floats with and without serde_json's feature `arbitrary_precision`.
//!
//! With it, serde_json presents a float as a map unless the type asks for a number. Flattened fields and enums without
//! an external tag cannot ask, so they fail or become another variant. Decimal types, however, need that map to keep
//! their digits. So JSON with floats is decoded in both ways, and the result that keeps more of them counts.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _, MapAccess};
use serde_json::value::RawValue;

use super::deserializer::{self, HAS_ARBITRARY_PRECISION};
use super::is_same_unordered;
use super::tree::Node;

/// Decodes a type of the user.
#[inline]
pub(crate) fn decode<T: Serialize + DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    if HAS_ARBITRARY_PRECISION { decode_both_ways(json) } else { decode_directly(json) }
}

/// Like [`decode`], for the next value of an object that serde_json is reading.
#[inline]
pub(super) fn next_value<'de, T: Serialize + DeserializeOwned, M: MapAccess<'de>>(map: &mut M) -> Result<T, M::Error> {
    if HAS_ARBITRARY_PRECISION {
        decode_both_ways(map.next_value::<&RawValue>()?.get().as_bytes()).map_err(M::Error::custom)
    } else {
        map.next_value()
    }
}

/// Validating the UTF-8 at once is faster than `from_slice`, which validates each string and key.
#[inline(never)]
fn decode_directly<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    serde_json::from_str(str::from_utf8(json).map_err(serde_json::Error::custom)?)
}

fn decode_both_ways<T: Serialize + DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    let with_maps = decode_directly(json);
    if fractions(json).next().is_none() {
        return with_maps;
    }
    let with_floats = Node::parse(json).and_then(|root| deserializer::decode(&root).ok());
    match (with_maps, with_floats) {
        (Ok(with_maps), Some(with_floats)) => {
            let of_maps = serde_json::to_vec(&with_maps).unwrap_or_default();
            let of_floats = serde_json::to_vec(&with_floats).unwrap_or_default();
            let is_better = is_same_unordered(&of_floats, &of_maps) || kept(json, &of_floats) > kept(json, &of_maps);
            Ok(if is_better { with_floats } else { with_maps })
        }
        (Err(_), Some(with_floats)) => Ok(with_floats),
        (Err(error), None) if error.is_data() => Err(serde_json::Error::custom(format_args!(
            "{error} (a crate of this program enables serde_json's `arbitrary_precision`, which changes how numbers \
             are decoded)"
        ))),
        (with_maps, None) => with_maps,
    }
}

/// Counts the floats of `json` that `encoded` has too.
fn kept(json: &[u8], encoded: &[u8]) -> usize {
    let without_sign = |number: &[u8]| Vec::from_iter(number.iter().copied().filter(|byte| *byte != b'+'));
    let original: BTreeSet<_> = fractions(json).map(without_sign).collect();
    fractions(encoded).filter(|number| original.contains(&without_sign(number))).count()
}

/// Returns the numbers that have a fraction or an exponent.
fn fractions(json: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let tokens = json.split(move |byte| {
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_in_string || !matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')
    });
    // `true` and `false` leave a single `e`.
    tokens.filter(|token| token.len() > 1 && token.iter().any(|byte| b".eE".contains(byte)))
}
