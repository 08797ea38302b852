use gristmill_messages::StableHasher;

use super::*;

const KEYS: [&str; 16] = [
    "",
    "a",
    "b",
    "ab",
    "a b",
    "a!",
    "B",
    "ö",
    "\u{7f}",
    r"\u0061",
    r"\u00f6",
    r#"a\""#,
    r"\\",
    r"\/\u000A",
    r"\ud83d\ude00",
    r"\ud83d",
];

const SCALARS: [&str; 12] =
    ["null", "true", "0", "-7", "1.50", "1e+5", "2E-3", r#""""#, r#""+ ö""#, r#""\\""#, r#""\"]},:""#, r#""\udc00""#];

/// Generates JSON from a seed.
struct Generator(u64);

impl Generator {
    fn below(&mut self, limit: usize) -> usize {
        self.0 += 1;
        (StableHasher::mix(self.0) % limit as u64) as usize
    }

    fn space(&mut self) -> &'static str {
        [" ", "\t", "\r\n"].get(self.below(20)).copied().unwrap_or_default()
    }

    fn object(&mut self, depth: usize) -> String {
        let mut members = Vec::new();
        // Long lists are sorted by another algorithm.
        let most = if self.below(50) == 0 { 40 } else { 5 };
        for _ in 0..self.below(most) {
            let key = KEYS[self.below(KEYS.len())];
            members.push(format!("{}\"{key}\"{}:{}", self.space(), self.space(), self.value(depth)));
        }
        format!("{{{}{}}}", members.join(","), self.space())
    }

    fn value(&mut self, depth: usize) -> String {
        let value = match self.below(6) {
            0 if depth > 0 => self.object(depth - 1),
            1 if depth > 0 => {
                let elements: Vec<_> = (0..self.below(4)).map(|_| self.value(depth - 1)).collect();
                format!("[{}{}]", elements.join(","), self.space())
            }
            2 => {
                let parts = ["a", "#", "]", "ö", r"\\", r#"\""#, "plain text"];
                let text: String = (0..self.below(8)).map(|_| parts[self.below(parts.len())]).collect();
                format!("\"{text}\"")
            }
            _ => SCALARS[self.below(SCALARS.len())].to_owned(),
        };
        format!("{}{value}{}", self.space(), self.space())
    }

    /// Replaces or removes one byte.
    fn damage(&mut self, mut json: Vec<u8>) -> Vec<u8> {
        let position = self.below(json.len());
        match b"{}[],:\"\\ 1\xff".get(self.below(16)) {
            Some(byte) => json[position] = *byte,
            None => _ = json.remove(position),
        }
        json
    }
}

#[track_caller]
fn assert_as_released(message: &[u8]) {
    let text = String::from_utf8_lossy(message);
    assert!(canonical(message) == reference::canonical(message), "{text}");

    let mut name = Vec::new();
    let is_valid = reference::write_canonical(&text, MAX_DEPTH - 1, &mut name).is_some();
    if is_object(message) {
        assert!(canonical_value(&text) == is_valid.then_some(name), "{text}");
    }
}

#[test]
fn canonical_form_never_changes() {
    let message = r#"{"to":"b\"ö+","note":null,"items":[{"z":1.5e+16,"a":[]},null,{"b":null}],"cents":3}"#;
    let expected = r#"{"cents":3,"items":[{"a":[],"z":1.5e16},null,{"b":null}],"to":"b\"ö+"}"#;
    assert_eq!(str::from_utf8(&canonical(message.as_bytes())), Ok(expected));
}

#[test]
fn bytes_that_are_no_json_object_are_compared_as_they_are() {
    let deep = format!("{{\"a\": {}{}}}", "[".repeat(10_000), "]".repeat(10_000));
    for message in [&b""[..], b"\x08\x01", b"{\"a\":", b"{\xff}", deep.as_bytes()] {
        assert_eq!(canonical(message), message);
    }
}

#[test]
fn generated_messages_have_the_form_of_0_1_3() {
    let mut generator = Generator(0);
    let mut converted = 0;
    for _ in 0..5_000 {
        let message = generator.object(3).into_bytes();
        converted += usize::from(canonical(&message) != message);
        assert_as_released(&message);
        assert_as_released(&generator.damage(message));
    }
    assert!(converted > 2_500, "only {converted} messages were converted");
}

#[test]
fn messages_around_the_depth_limit_have_the_form_of_0_1_3() {
    for depth in MAX_DEPTH - 3..MAX_DEPTH + 2 {
        for (open, close) in [("[ ", "]"), ("{\"k\": ", "}")] {
            for innermost in ["1", "null", "[]", "{}"] {
                let deep = format!("{}{innermost}{}", open.repeat(depth), close.repeat(depth));
                assert_as_released(format!("{{\"b\":1,\"a\":{deep}}}").as_bytes());
                // A member that a later one replaces may be deeper than the limit.
                assert_as_released(format!("{{\"a\":{deep},\"a\":1}}").as_bytes());
            }
        }
    }
}
