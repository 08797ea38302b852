//! A reader for DER (X.690), as far as certificates need it.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// A time in UTC as the number YYYYMMDDhhmmss, which sorts as times do.
pub(super) type Time = u64;

/// The elements that are left to read. Iteration ends at a malformed one.
#[derive(Clone, Default)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for Reader<'a> {
    /// The tag and the content.
    type Item = (u8, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (&[tag, short], mut rest) = self.0.split_first_chunk()?;
        let mut length = usize::from(short);
        if short >= 0x80 {
            let (long, after) = rest.split_at_checked(usize::from(short & 0x7f))?;
            length = long.iter().try_fold(0_usize, |sum, &byte| sum.checked_mul(256)?.checked_add(byte.into()))?;
            rest = after;
        }
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }
}

impl<'a> Reader<'a> {
    /// The content of the next element. Nothing is consumed if it has another tag.
    pub(super) fn read(&mut self, tag: u8) -> Option<&'a [u8]> {
        if self.0.first() != Some(&tag) {
            return None;
        }
        self.next().map(|(_, content)| content)
    }

    pub(super) fn sequence(&mut self) -> Option<Self> {
        self.read(SEQUENCE).map(Self)
    }

    /// The next sequence with its tag and length, and its elements.
    pub(super) fn encoded_sequence(&mut self) -> Option<(&'a [u8], Self)> {
        let start = self.0;
        let elements = self.sequence()?;
        Some((start.get(..start.len() - self.0.len())?, elements))
    }

    /// A bit string of whole bytes.
    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        self.read(BIT_STRING)?.strip_prefix(&[0])
    }

    /// A boolean that is false if absent.
    pub(super) fn flag(&mut self) -> bool {
        self.read(BOOLEAN).is_some_and(|value| value != [0])
    }

    pub(super) fn time(&mut self) -> Option<Time> {
        let number = |text: &[u8], digits| {
            let text = text.strip_suffix(b"Z").filter(|text| text.len() == digits)?;
            str::from_utf8(text).ok()?.parse::<Time>().ok()
        };
        const YEAR: Time = 10_000_000_000;
        match self.read(UTC_TIME) {
            // RFC 5280, section 4.1.2.5.1: two digits stand for the years 1950 to 2049.
            Some(text) => number(text, 12).map(|time| time + YEAR * if time < 50 * YEAR { 2000 } else { 1900 }),
            None => number(self.read(GENERALIZED_TIME)?, 14),
        }
    }
}
