//! Compares JSON regardless of the order of its maps and sets, by a 64-bit hash that takes one pass.

use gristmill_messages::StableHasher;

/// Whether two JSON texts differ only in the order within objects and arrays. Any array may be a set.
pub(crate) fn is_same_unordered(one: &[u8], other: &[u8]) -> bool {
    is_same(one, other, append)
}

/// Also ignores the order within strings, because a type may write a hash set as one.
pub(crate) fn is_same_with_unordered_strings(one: &[u8], other: &[u8]) -> bool {
    is_same(one, other, add)
}

fn is_same(one: &[u8], other: &[u8], in_string: impl Fn(u64, u64) -> u64 + Copy) -> bool {
    one == other || one.len() == other.len() && hash(one, in_string) == hash(other, in_string)
}

/// The hashes of an object or an array that is being read.
#[derive(Default)]
struct Level {
    /// Of its complete members or elements.
    complete: u64,
    /// Of the current one, including its key.
    current: u64,
}

fn hash(json: &[u8], in_string: impl Fn(u64, u64) -> u64) -> u64 {
    let mut enclosing = Vec::new();
    let mut level = Level::default();
    let mut bytes = json.iter().copied();
    while let Some(byte) = bytes.next() {
        level.current = match byte {
            b'"' => append(level.current, hash_string(&mut bytes, &in_string)),
            b'{' | b'[' => {
                enclosing.push(std::mem::take(&mut level));
                0
            }
            b',' => {
                level.complete = add(level.complete, level.current);
                0
            }
            b'}' | b']' => {
                let contents = add(level.complete, level.current);
                level = enclosing.pop().unwrap_or_default();
                append(append(level.current, byte.into()), contents)
            }
            _ => append(level.current, byte.into()),
        };
    }
    level.current
}

/// Consumes the rest of a string, including its closing quote.
fn hash_string(bytes: &mut impl Iterator<Item = u8>, combine: impl Fn(u64, u64) -> u64) -> u64 {
    let mut hash = mix(b'"'.into());
    let mut is_escaped = false;
    for byte in bytes {
        if byte == b'"' && !is_escaped {
            break;
        }
        is_escaped = byte == b'\\' && !is_escaped;
        hash = combine(hash, byte.into());
    }
    hash
}

/// Combines parts whose order matters.
const fn append(hash: u64, part: u64) -> u64 {
    mix(hash.rotate_left(1) ^ part)
}

/// Combines parts whose order does not matter.
const fn add(hash: u64, part: u64) -> u64 {
    hash.wrapping_add(mix(part))
}

/// One step of `SplitMix64`. With a linear function, the differences of two parts could cancel out in their sum.
const fn mix(value: u64) -> u64 {
    StableHasher::mix(value.wrapping_add(0x9e37_79b9_7f4a_7c15))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_and_elements_may_be_reordered() {
        assert!(is_same_unordered(
            br#"{"a":[1,{"x":"\\","y":"\"]"},[]],"b":2}"#,
            br#"{"b":2,"a":[[],{"y":"\"]","x":"\\"},1]}"#
        ));
    }

    #[test]
    fn other_values_of_the_same_length_differ() {
        for (one, other) in [
            ("12", "21"),
            (r#"{"v0":1}"#, r#"{"v1":0}"#),
            (r#"{"a":1,"b":2}"#, r#"{"a":2,"b":1}"#),
            (r#"{"a":"b"}"#, r#"{"b":"a"}"#),
            (r#"{"a":[],"b":{}}"#, r#"{"a":{},"b":[]}"#),
            ("[[1,2],[3,4]]", "[[1,3],[2,4]]"),
            ("[1,[2]]", "[[1],2]"),
            ("[1,1,2]", "[3,3,2]"),
        ] {
            assert!(!is_same_unordered(one.as_bytes(), other.as_bytes()), "{one}");
            assert!(!is_same_with_unordered_strings(one.as_bytes(), other.as_bytes()), "{one}");
        }
    }

    #[test]
    fn the_order_within_strings_is_ignored_only_on_request() {
        assert!(!is_same_unordered(br#""[a,b]""#, br#""[b,a]""#));
        assert!(is_same_with_unordered_strings(br#""[a,b]""#, br#""[b,a]""#));
    }
}
