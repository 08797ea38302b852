//! Text files as editors and shells save them. Not part of the public API.

use alloc::string::String;
use alloc::vec::Vec;

/// Converts UTF-16 with a byte order mark to UTF-8, and CR line ends to LF. Removes a byte order mark from the start of
/// any line, since files may have been concatenated. Other bytes are unchanged, including CRLF and invalid UTF-8.
#[must_use]
pub fn decode(bytes: &[u8]) -> Vec<u8> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>()).into_bytes()
    };
    let mut text = match bytes {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => bytes.to_vec(),
    };

    if !text.trim_ascii_end().contains(&b'\n') {
        for byte in &mut text {
            if *byte == b'\r' {
                *byte = b'\n';
            }
        }
    }

    let lines = text.split_inclusive(|byte| *byte == b'\n');
    lines.flat_map(|line| line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line)).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_encoding_and_line_end_is_decoded() {
        let utf16 = |unit: fn(u16) -> [u8; 2]| "\u{feff}é\rb\r".encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for saved in [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), "\u{feff}é\n\u{feff}b\n".into()] {
            assert_eq!(decode(&saved), "é\nb\n".as_bytes());
        }
        assert_eq!(decode(b"\xe9\ra\r\nb\r\n"), b"\xe9\ra\r\nb\r\n");
    }
}
