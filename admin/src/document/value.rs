//! Decodes stored values without knowing their types, which the storage format does not record.

mod key;
mod protobuf;

use gristmill::report::internal::{Excerpt, hex};
use serde_json::{Value, json};

pub(super) use self::key::key_text;

struct Decoded {
    format: &'static str,
    /// `null` if the format has no structure.
    value: Value,
    text: String,
}

pub(super) fn value(Excerpt { data, size }: &Excerpt) -> Value {
    let is_truncated = (data.len() as u64) < *size;
    let decoded = if is_truncated { None } else { as_json(data).or_else(|| as_protobuf(data)) };
    let Decoded { format, value, text } = decoded.unwrap_or_else(|| match as_text(data, is_truncated) {
        Some(text) => Decoded { format: "text", value: Value::Null, text: text.into() },
        None => Decoded { format: "bytes", value: Value::Null, text: hex(data) },
    });
    json!({ "format": format, "value": value, "text": text, "bytes": size, "is_truncated": is_truncated })
}

/// A grain that migrates from prost puts a zero byte before its JSON. Leading whitespace is a protobuf field tag.
fn as_json(data: &[u8]) -> Option<Decoded> {
    let text = str::from_utf8(data.strip_prefix(&[0]).unwrap_or(data)).ok().filter(|text| text.trim() == *text)?;
    let value = serde_json::from_str(text).ok()?;
    Some(Decoded { format: "json", value, text: indented(text) })
}

fn as_protobuf(data: &[u8]) -> Option<Decoded> {
    let value = protobuf::decode(data)?;
    Some(Decoded { format: "protobuf", text: format!("{value:#}"), value })
}

fn as_text(data: &[u8], is_truncated: bool) -> Option<&str> {
    let text = data.utf8_chunks().next()?.valid();
    let is_whole = text.len() == data.len() || is_truncated && data.len() - text.len() < 4;
    Some(text).filter(|text| is_whole && !text.contains(|it: char| it.is_control() && !it.is_whitespace()))
}

/// Indents valid JSON. Parsing it would sort its keys, and round integers of more than 64 bits.
fn indented(json: &str) -> String {
    let mut text = String::new();
    let mut depth = 0_usize;
    let mut is_string = false;
    let mut letters = json.chars().peekable();
    let new_line = |text: &mut String, depth| text.extend(["\n", &"  ".repeat(depth)]);
    while let Some(letter) = letters.next() {
        if !is_string && matches!(letter, '}' | ']') {
            depth = depth.saturating_sub(1);
            new_line(&mut text, depth);
        }
        text.push(letter);
        match (letter, is_string) {
            ('"', _) => is_string = !is_string,
            ('\\', true) => text.extend(letters.next()),
            ('{' | '[', false) => match letters.next_if(|next| matches!(next, '}' | ']')) {
                Some(end) => text.push(end),
                None => {
                    depth += 1;
                    new_line(&mut text, depth);
                }
            },
            (',', false) => new_line(&mut text, depth),
            (':', false) => text.push(' '),
            _ => {}
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(data: &'static [u8], limit: usize) -> (String, String) {
        let value = value(&Excerpt::new(&data.into(), limit));
        (value["format"].as_str().unwrap().into(), value["text"].as_str().unwrap().into())
    }

    #[test]
    fn each_format_is_recognized() {
        let json = br#"{"z":340282366920938463463374607431768211455,"a":["\"{,:",[]]}"#;
        let text = "{\n  \"z\": 340282366920938463463374607431768211455,\n  \"a\": [\n    \"\\\"{,:\",\n    []\n  ]\n}";
        for (data, limit, format, text) in [
            (&json[..], 99, "json", text),
            (b"\0\"a\"", 99, "json", "\"a\""),
            (b"\x08\xca\x25", 99, "protobuf", "{\n  \"1\": 4810\n}"),
            (b" 5", 99, "protobuf", "{\n  \"4\": 53\n}"),
            (b"", 99, "protobuf", "{}"),
            ("[\"é\"]".as_bytes(), 3, "text", "[\""),
            (b"\xff\0", 99, "bytes", "ff00"),
        ] {
            assert_eq!(shown(data, limit), (format.into(), text.into()));
        }
    }
}
