//! The canonical form as version 0.1.3 computes it, by parsing each level again. Tests and the fuzzer compare the two.

use serde_json::value::RawValue;

use crate::call::json::{MAX_DEPTH, Members, is_object};

pub(super) fn canonical(message: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(message.len());
    let json = str::from_utf8(message).ok().filter(|_| is_object(message));
    match json.and_then(|json| write_canonical(json, MAX_DEPTH, &mut bytes)) {
        Some(()) => bytes,
        None => message.into(),
    }
}

pub(super) fn write_canonical(json: &str, depth: usize, to: &mut Vec<u8>) -> Option<()> {
    let close = match json.as_bytes().first()? {
        b'{' => {
            to.push(b'{');
            for (key, value) in serde_json::from_str::<Members<'_>>(json).ok()? {
                if depth < MAX_DEPTH || value.get() != "null" {
                    serde_json::to_writer(&mut *to, &key).ok()?;
                    to.push(b':');
                    write_canonical(value.get(), depth.checked_sub(1)?, to)?;
                    to.push(b',');
                }
            }
            b'}'
        }
        b'[' => {
            to.push(b'[');
            for element in serde_json::from_str::<Vec<&RawValue>>(json).ok()? {
                write_canonical(element.get(), depth.checked_sub(1)?, to)?;
                to.push(b',');
            }
            b']'
        }
        first => {
            // Versions of serde_json differ in whether they write the sign of a positive exponent.
            to.extend(json.bytes().filter(|byte| *first == b'"' || *byte != b'+'));
            return Some(());
        }
    };
    to.pop_if(|last| *last == b',');
    to.push(close);
    Some(())
}
