//! Order-preserving key encoding. The encoded bytes are stored, so the format must never change.
//!
//! | value | bytes |
//! | --- | --- |
//! | an integer | big-endian, with the sign bit inverted |
//! | `bool` | 0 or 1 |
//! | text, bytes | each 0 escaped as 0 255, then the terminator 0 0 |
//! | `SystemTime`, and any other instant | nanoseconds since the Unix epoch, as an `i128` |
//! | a date | days since 1970-01-01, as an `i32` |
//! | `Uuid` | its 16 bytes |
//! | a tuple | its elements, concatenated |

mod foreign;

use std::ops::{Bound, Range, RangeBounds};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill_core::transaction::keys::behind;

/// A key of [`Rows`](crate::Rows), or a value of an [`Index`](crate::Index): an integer, `bool`, `String`, `Vec<u8>`,
/// `SystemTime`, or a tuple of up to four of these. Keys sort as they do in Rust, so strings sort by their bytes.
///
/// Cargo features add the types of other crates:
///
/// | feature | identifier | instants | date |
/// | --- | --- | --- | --- |
/// | `uuid` | `Uuid` | | |
/// | `chrono` | | `DateTime<Utc>` | `NaiveDate` |
/// | `jiff` | | `Timestamp` | `civil::Date` |
/// | `time` | | `OffsetDateTime`, `UtcDateTime` | `Date` |
///
/// All instants are stored like `SystemTime`, without an offset or leap seconds, and all dates are stored alike. So
/// stored keys remain valid if a program changes its time crate, as long as they are in the range of the new type.
///
/// To implement this trait for your own type, delegate both methods to one of these types.
#[diagnostic::on_unimplemented(
    note = "a key is an integer, bool, String, Vec<u8>, SystemTime, or a tuple of these",
    note = "the features `uuid`, `chrono`, `jiff` and `time` of gristmill add Uuid, DateTime<Utc>, NaiveDate, \
            Timestamp, OffsetDateTime, UtcDateTime and Date"
)]
pub trait Key: Sized {
    /// Appends the encoded key. The bytes must sort in key order, and no encoded key may be a prefix of another.
    fn write_key(&self, to: &mut Vec<u8>);

    /// Decodes a key from the start of `from` and advances past it. Returns `None` if the bytes are not a valid key.
    fn read_key(from: &mut &[u8]) -> Option<Self>;
}

/// A tuple [`Key`], which can be queried by its first element.
pub trait TupleKey: Key {
    /// The type of the first element.
    type First: Key;
}

pub(crate) fn bytes_of(key: &impl Key) -> Vec<u8> {
    let mut bytes = Vec::new();
    key.write_key(&mut bytes);
    bytes
}

/// Returns the range of the row keys that consist of `prefix`, an encoded key within `keys`, and any suffix.
pub(crate) fn span<K>(prefix: &[u8], keys: &impl RangeBounds<K>, bytes: impl Fn(&K) -> Vec<u8>) -> Range<Bytes> {
    let at = |key| Bytes::from([prefix, &bytes(key)].concat());
    let start = match keys.start_bound() {
        Bound::Included(key) => at(key),
        Bound::Excluded(key) => behind(&at(key)),
        Bound::Unbounded => Bytes::copy_from_slice(prefix),
    };
    let end = match keys.end_bound() {
        Bound::Included(key) => behind(&at(key)),
        Bound::Excluded(key) => at(key),
        Bound::Unbounded => behind(prefix),
    };
    start.clone()..end.max(start)
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Key for $integer {
            fn write_key(&self, to: &mut Vec<u8>) {
                to.extend((self ^ Self::MIN).to_be_bytes());
            }

            fn read_key(from: &mut &[u8]) -> Option<Self> {
                Some(Self::from_be_bytes(from.split_off(..size_of::<Self>())?.try_into().ok()?) ^ Self::MIN)
            }
        }
    )*};
}

integers!(u8, u16, u32, u64, u128, i8, i16, i32, i64, i128);

impl Key for bool {
    fn write_key(&self, to: &mut Vec<u8>) {
        to.push(u8::from(*self));
    }

    fn read_key(from: &mut &[u8]) -> Option<Self> {
        u8::read_key(from).filter(|byte| *byte <= 1).map(|byte| byte == 1)
    }
}

fn write_bytes(bytes: &[u8], to: &mut Vec<u8>) {
    for byte in bytes {
        to.push(*byte);
        if *byte == 0 {
            to.push(u8::MAX);
        }
    }
    to.extend([0, 0]);
}

impl Key for Vec<u8> {
    fn write_key(&self, to: &mut Vec<u8>) {
        write_bytes(self, to);
    }

    fn read_key(from: &mut &[u8]) -> Option<Self> {
        let mut bytes = Self::new();
        loop {
            let byte = u8::read_key(from)?;
            if byte == 0 && u8::read_key(from)? == 0 {
                return Some(bytes);
            }
            bytes.push(byte);
        }
    }
}

impl Key for String {
    fn write_key(&self, to: &mut Vec<u8>) {
        write_bytes(self.as_bytes(), to);
    }

    fn read_key(from: &mut &[u8]) -> Option<Self> {
        Self::from_utf8(Key::read_key(from)?).ok()
    }
}

impl Key for SystemTime {
    fn write_key(&self, to: &mut Vec<u8>) {
        let nanoseconds = match self.duration_since(Self::UNIX_EPOCH) {
            Ok(after) => after.as_nanos().cast_signed(),
            Err(before) => -before.duration().as_nanos().cast_signed(),
        };
        nanoseconds.write_key(to);
    }

    fn read_key(from: &mut &[u8]) -> Option<Self> {
        let nanoseconds = i128::read_key(from).filter(|it| it.unsigned_abs() <= Duration::MAX.as_nanos())?;
        let distance = Duration::from_nanos_u128(nanoseconds.unsigned_abs());
        if nanoseconds < 0 { Self::UNIX_EPOCH.checked_sub(distance) } else { Self::UNIX_EPOCH.checked_add(distance) }
    }
}

macro_rules! tuple {
    ($($part:ident $index:tt),*) => {
        impl<$($part: Key),*> Key for ($($part,)*) {
            fn write_key(&self, to: &mut Vec<u8>) {
                $(self.$index.write_key(to);)*
            }

            fn read_key(from: &mut &[u8]) -> Option<Self> {
                Some(($($part::read_key(from)?,)*))
            }
        }

        impl<$($part: Key),*> TupleKey for ($($part,)*) {
            type First = A;
        }
    };
}

tuple!(A 0, B 1);
tuple!(A 0, B 1, C 2);
tuple!(A 0, B 1, C 2, D 3);

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    fn assert_order_and_round_trip<K: Key + Ord + Debug>(keys: &[K]) {
        for one in keys {
            assert_eq!(K::read_key(&mut &*bytes_of(one)).as_ref(), Some(one));
            for other in keys {
                assert_eq!(bytes_of(one).cmp(&bytes_of(other)), one.cmp(other), "{one:?}, {other:?}");
                let up_to = span(b"C", &(..=other), |key: &K| bytes_of(key));
                assert_eq!(up_to.contains(&Bytes::from([b"C", &*bytes_of(one), b"\xff"].concat())), one <= other);
            }
        }
    }

    #[test]
    fn encoding_preserves_key_order() {
        assert_order_and_round_trip(&[i64::MIN, -256, -1, 0, 1, 255, 256, i64::MAX]);
        assert_order_and_round_trip(&[0, 255, u32::MAX]);
        let texts = ["", "\0", "\0\0", "a", "a\0", "a\u{1}", "ab", "ä"];
        assert_order_and_round_trip(
            texts.map(|text| [0, u8::MAX].map(|number| (text.to_owned(), number))).as_flattened(),
        );
        let zero = SystemTime::UNIX_EPOCH;
        let moment = Duration::from_nanos(100);
        assert_order_and_round_trip(&[
            zero - moment,
            zero,
            zero + moment,
            zero + Duration::new(1_800_000_000, 123_456_700),
        ]);
    }

    #[test]
    fn stored_bytes_never_change() {
        assert_eq!(bytes_of(&(-2_i16, true, "a\0".to_owned(), 258_u16)), b"\x7f\xfe\x01a\0\xff\0\0\x01\x02");
        assert_eq!(bytes_of(&(SystemTime::UNIX_EPOCH + Duration::from_micros(1))), bytes_of(&1_000_i128));
    }
}
