//! Finds each addition of 0.1.4 in the stored bytes.

use gristmill::{GrainStorage, Order};
use prost::encoding::{DecodeContext, decode_key, skip_field};

/// Returns the additions that the data lacks.
pub async fn missing(storage: &dyn GrainStorage) -> Vec<&'static str> {
    let rows = storage.scan(b"A"..b"T", Order::Ascending, 10_000).await.unwrap();
    let values = |table: u8, in_key: &'static str| {
        let matching = rows.iter().filter(move |(key, _)| key[0] == table && contains(key, in_key));
        matching.map(|(_, value)| &value[..])
    };
    let has_field = |table, in_key, tag| values(table, in_key).any(|value| field(value, tag).is_some());
    let has_text = |table, in_key, text| values(table, in_key).any(|value| contains(value, text));
    let has_void_steps = |call| nested(call, &[22, 3]).is_some();
    // The path leads through the call's message, a `Series`, to the unit of its timetable's rule.
    let is_wrapped = |call| nested(call, &[4, 2, 1]).and_then(|rule| field(rule, 1)) == Some(&[5]);

    let additions = [
        ("the reply of an atomic call", has_text(b'A', "small", "+atomic")),
        ("its copy under a derived key", has_text(b'A', "ann\0add\0\x01gristmill/scoped/", "[5,95]")),
        ("the refusal of an atomic call", has_text(b'A', "ann", "gristmill:part")),
        ("an atomic step", has_text(b'J', "trading\0S", r#"{"Ok":[15,85]}"#)),
        ("a refused atomic step", has_text(b'J', "trading\0S", r#"{"Err":[1,"#)),
        ("a cron rule", values(b'S', "cron").any(is_wrapped)),
        ("several times of day", values(b'S', "twice").any(is_wrapped)),
        ("StoredCall.refusals", has_field(b'R', "calling", 29)),
        ("StoredCall.successor", has_field(b'S', "hooked", 30)),
        ("StoredAnswer.refusals", has_field(b'A', "broker", 9)),
        ("StoredJob.void_steps", values(b'R', "calling").any(has_void_steps)),
        ("Failures.refusals", has_field(b'J', "failing\0F", 3)),
        ("Step.is_refused_update", has_field(b'J', "updating\0S", 7)),
        ("a revoked call", has_text(b'A', "slow", "REVOKED")),
        ("a receipt", values(b'A', "gristmill/receipt").count() == 1),
    ];
    additions.into_iter().filter(|(_, is_present)| !is_present).map(|(name, _)| name).collect()
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Returns the encoded value of a field of a protobuf message.
fn field(mut message: &[u8], wanted: u32) -> Option<&[u8]> {
    loop {
        let (tag, wire_type) = decode_key(&mut message).ok()?;
        let value = message;
        skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
        if tag == wanted {
            return Some(&value[..value.len() - message.len()]);
        }
    }
}

/// Returns the contents at the end of a path of length-delimited fields.
fn nested<'a>(mut message: &'a [u8], path: &[u32]) -> Option<&'a [u8]> {
    for tag in path {
        message = field(message, *tag)?;
        prost::decode_length_delimiter(&mut message).ok()?;
    }
    Some(message)
}
