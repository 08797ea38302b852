//! Decodes the protobuf wire format without a schema.

use std::collections::BTreeMap;

use gristmill::prost::encoding::{WireType, decode_key, decode_varint};
use gristmill::report::internal::hex;
use serde_json::Value;

/// A field that is nested more deeply is shown as bytes.
const MAX_DEPTH: usize = 32;

/// Returns an object that is keyed by field number, or `None` if the bytes are not a message.
pub(super) fn decode(data: &[u8]) -> Option<Value> {
    message(data, MAX_DEPTH)
}

fn message(mut data: &[u8], depth: usize) -> Option<Value> {
    let depth = depth.checked_sub(1)?;
    let mut fields = BTreeMap::<u32, Vec<Value>>::new();
    while !data.is_empty() {
        let (number, wire_type) = decode_key(&mut data).ok()?;
        let value = match wire_type {
            // The highest bit is set more often in a negative number than in an unsigned one.
            WireType::Varint => decode_varint(&mut data).ok()?.cast_signed().into(),
            WireType::SixtyFourBit => {
                let bits = u64::from_le_bytes(data.split_off(..8)?.try_into().ok()?);
                float(f64::from_bits(bits)).unwrap_or(bits.into())
            }
            WireType::ThirtyTwoBit => {
                let bits = u32::from_le_bytes(data.split_off(..4)?.try_into().ok()?);
                f32::from_bits(bits).to_string().parse().ok().and_then(float).unwrap_or(bits.into())
            }
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut data).ok()?).ok()?;
                delimited(data.split_off(..length)?, depth)
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        fields.entry(number).or_default().push(value);
    }
    let single = |values: Vec<Value>| <[_; 1]>::try_from(values).map_or_else(Value::from, |[value]| value);
    Some(fields.into_iter().map(|(number, values)| (number.to_string(), single(values))).collect())
}

/// The bits of an integer give a float of extreme magnitude.
fn float(number: f64) -> Option<Value> {
    (1e-9..1e15).contains(&number.abs()).then(|| number.into())
}

/// A message nearly always has a control character among its tags and lengths, and a string rarely has.
fn delimited(data: &[u8], depth: usize) -> Value {
    match str::from_utf8(data) {
        Ok(text) if !text.contains(char::is_control) => text.into(),
        Ok(text) => message(data, depth).unwrap_or_else(|| text.into()),
        Err(_) => message(data, depth).unwrap_or_else(|| format!("0x{}", hex(data)).into()),
    }
}

#[cfg(test)]
mod tests {
    use gristmill::prost::Message as _;
    use gristmill::prost_types::{Duration, ListValue};
    use serde_json::json;

    use super::*;

    #[test]
    fn nested_and_repeated_fields_are_decoded() {
        let list = ListValue { values: vec!["Älice".into(), 2.5.into(), "two\nlines".into()] };
        assert_eq!(
            decode(&list.encode_to_vec()),
            Some(json!({ "1": [{ "3": "Älice" }, { "2": 2.5 }, { "3": "two\nlines" }] }))
        );
        assert_eq!(decode(&Duration { seconds: -3, nanos: 7 }.encode_to_vec()), Some(json!({ "1": -3, "2": 7 })));
        assert_eq!(
            decode(b"\x0d\x07\0\0\0\x15\xcd\xcc\xcc\x3d\x1a\x01\xff"),
            Some(json!({ "1": 7, "2": 0.1, "3": "0xff" }))
        );
    }

    #[test]
    fn malformed_and_deeply_nested_input_is_harmless() {
        for malformed in
            [&b"\x0a\x05ab"[..], b"\x09\0", b"\0\0", b"\x0b", b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"]
        {
            assert_eq!(decode(malformed), None);
        }
        let nested = (0..5_000).fold(vec![8, 1], |inner: Vec<u8>, _| inner.encode_to_vec());
        assert!(decode(&nested).is_some());
    }
}
