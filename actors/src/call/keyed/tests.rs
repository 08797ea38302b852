use super::reference::KeyedCall as Released;
use super::*;

fn samples() -> Vec<Released> {
    let mut samples = Vec::new();
    for length in [0, 1, 23, 24, 127, 128, 2_000] {
        for original in [None, Some(Vec::new()), Some(vec![b'o'; length])] {
            for original_hashes in [None, Some(OriginalHashes::default()), Some(OriginalHashes { text: 1, hidden: 2 })]
            {
                samples.push(Released {
                    key: "é".repeat(length),
                    method: "m".repeat(length % 7),
                    message: vec![0xff; length],
                    original: original.clone(),
                    original_hashes,
                    job_depth: length.try_into().unwrap(),
                });
            }
        }
    }
    samples
}

#[test]
fn bytes_are_those_of_prost() {
    for released in samples() {
        let encoded = released.borrowed().encode();
        assert_eq!(*encoded, released.encode_to_vec());
        let decoded = KeyedCall::decode(&encoded).unwrap();
        assert_eq!(decoded, released.borrowed());
        assert_eq!(*decoded.received(&encoded), *released.original.as_ref().unwrap_or(&released.message));
    }
}

#[test]
fn damaged_bytes_decode_as_with_prost() {
    let compare = |bytes: &[u8]| {
        let released = Released::decode(bytes).ok();
        assert_eq!(KeyedCall::decode(bytes), released.as_ref().map(Released::borrowed), "{bytes:?}");
    };
    for released in samples().into_iter().filter(|sample| sample.message.len() == 1) {
        let bytes = released.encode_to_vec();
        compare(&bytes.repeat(2));
        for position in 0..bytes.len() {
            compare(&bytes[..position]);
            for byte in 0..=u8::MAX {
                let mut damaged = bytes.clone();
                damaged[position] = byte;
                compare(&damaged);
            }
        }
    }
}
