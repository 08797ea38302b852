//! Guesses the parts of a collection key. `docs/internals/storage-format.md` has their encodings.

use gristmill::report::internal::hex;
use jiff::Timestamp;

/// From 1973 to 2096, in nanoseconds.
const LIKELY_TIMES: std::ops::Range<i64> = 100_000_000_000_000_000..4_000_000_000_000_000_000;

pub(in crate::document) fn key_text(mut key: &[u8]) -> String {
    let mut parts = Vec::new();
    while !key.is_empty() {
        let (text, length) =
            string(key).or_else(|| time(key)).or_else(|| integer(key)).unwrap_or_else(|| (hex(key), key.len()));
        parts.push(text);
        key = key.get(length..).unwrap_or_default();
    }
    parts.join(", ")
}

/// Each of these functions returns the first part of the key, and its length.
fn string(key: &[u8]) -> Option<(String, usize)> {
    let end = key.windows(2).position(|pair| pair == [0, 0]).filter(|end| *end > 0)?;
    let text = str::from_utf8(key.get(..end)?).ok().filter(|text| !text.contains(char::is_control))?;
    Some((text.into(), end + 2))
}

fn time(key: &[u8]) -> Option<(String, usize)> {
    let nanoseconds = i128::from_be_bytes(*key.first_chunk()?) ^ i128::MIN;
    // Anything else is more likely a pair of integers.
    let nanoseconds = i64::try_from(nanoseconds).ok().filter(|time| LIKELY_TIMES.contains(time))?;
    Some((Timestamp::from_nanosecond(nanoseconds.into()).ok()?.to_string(), 16))
}

/// A signed integer has its sign bit inverted, so one of moderate size begins with `0x7f` or `0x80`.
fn integer(key: &[u8]) -> Option<(String, usize)> {
    let length = [8, 4, 2, 1].into_iter().find(|length| *length <= key.len())?;
    let bits = key.iter().take(length).fold(0, |bits, byte| bits << 8 | i128::from(*byte));
    match key.first()? {
        0x7f | 0x80 => Some(((bits - (1 << (8 * length - 1))).to_string(), length)),
        first => (*first == 0 || length == key.len()).then(|| (bits.to_string(), length)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_keys_are_readable() {
        let signed = |number: i64| (number ^ i64::MIN).to_be_bytes().to_vec();
        let time = (1_800_000_000_000_000_000 ^ i128::MIN).to_be_bytes().to_vec();
        for (key, text) in [
            (42_u64.to_be_bytes().to_vec(), "42"),
            (20_000_000_u32.to_be_bytes().to_vec(), "20000000"),
            ([signed(0), signed(-7)].concat(), "0, -7"),
            ([&b"b\xc3\xb6b\0\0"[..], &7_u64.to_be_bytes()].concat(), "böb, 7"),
            ([time, b"x\0\0".to_vec()].concat(), "2027-01-15T08:00:00Z, x"),
            (vec![0xab; 16], "abababababababababababababababab"),
        ] {
            assert_eq!(key_text(&key), text);
        }
    }
}
