use alloc::string::{String, ToString};
use core::fmt;
use core::num::NonZeroU64;
use core::str::FromStr;

/// A peer sent an invalid id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{value:?} is not a valid {what}")]
pub struct InvalidId {
    /// A description of the expected value.
    pub what: &'static str,
    /// The first 64 characters of the received value.
    pub value: String,
}

impl InvalidId {
    /// Keeps the first 64 characters of `value`.
    #[must_use]
    pub fn new(what: &'static str, value: impl fmt::Display) -> Self {
        let value = value.to_string().chars().take(64).collect();
        Self { what, value }
    }
}

/// The id of a member or client, new each time a process starts, even on the same address. The first 48 of its 128 bits
/// are the start time, so the oldest member has the lowest id; the rest are random.
///
/// Displayed, and sent in protoactor's messages, as 32 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(u128);

impl MemberId {
    /// Wraps 128 bits, which must be unique to this process.
    #[must_use]
    pub const fn new(bits: u128) -> Self {
        Self(bits)
    }

    /// The bits, as a number.
    #[must_use]
    pub const fn bits(self) -> u128 {
        self.0
    }

    /// The big-endian bytes, as Gristmill's own messages carry them.
    #[must_use]
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }
}

impl TryFrom<&[u8]> for MemberId {
    type Error = InvalidId;

    fn try_from(bytes: &[u8]) -> Result<Self, InvalidId> {
        let bits = <[u8; 16]>::try_from(bytes).map_err(|_| InvalidId::new("member id of 16 bytes", bytes.len()))?;
        Ok(Self(u128::from_be_bytes(bits)))
    }
}

impl FromStr for MemberId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let well_formed = text.len() == 32 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        let bits = u128::from_str_radix(text, 16).ok().filter(|_| well_formed);
        bits.map(Self).ok_or_else(|| InvalidId::new("member id of 32 hexadecimal digits", text))
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Ids begin with a timestamp, so most share their first digits.
        write!(f, "MemberId(…{:08x})", self.0 & 0xffff_ffff)
    }
}

/// The id of an activation on its member; never reused, never 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActivationId(NonZeroU64);

impl ActivationId {
    /// Wraps the number.
    #[must_use]
    pub const fn new(value: NonZeroU64) -> Self {
        Self(value)
    }

    /// The number, as sent.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0.get()
    }
}

impl TryFrom<u64> for ActivationId {
    type Error = InvalidId;

    #[inline]
    fn try_from(value: u64) -> Result<Self, InvalidId> {
        NonZeroU64::new(value).map(Self).ok_or_else(|| InvalidId::new("activation id", value))
    }
}

impl fmt::Display for ActivationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// Defines a newtype around `u64`.
#[macro_export]
macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(u64);

        impl $name {
            /// Wraps the number.
            #[must_use]
            pub const fn new(value: u64) -> Self {
                Self(value)
            }

            /// The number.
            #[must_use]
            pub const fn get(self) -> u64 {
                self.0
            }

            /// The next value, saturating at the maximum.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }

        impl ::core::fmt::Display for $name {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                ::core::fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number! {
    /// SWIM's incarnation number: the version of a member's record. Only the member increments it, to change its record
    /// or to refute a suspicion.
    Incarnation
}
number! {
    /// Counts the topologies that a node has published, from 1; 0 is the empty topology before the first.
    TopologyVersion
}
number! {
    /// Orders the activations of an identity across the cluster: a later one has a greater epoch. It counts
    /// microseconds since 1970 on a clock that the members share, so it fits a signed 64-bit integer.
    ActivationEpoch
}

/// The hash of a topology's content: equal on all members that see the same active members.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopologyHash(u64);

impl TopologyHash {
    /// Wraps the number.
    #[must_use]
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// The number, as sent.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for TopologyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for TopologyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopologyHash({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn member_id_round_trips_as_text_and_bytes() {
        let id = MemberId::new(0x00ff_0000_0000_0000_0000_0000_0000_0abc);
        assert_eq!(id.to_string(), "00ff0000000000000000000000000abc");
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(MemberId::try_from(id.to_bytes().as_slice()), Ok(id));
    }

    #[test]
    fn an_invalid_member_id_is_refused() {
        for text in ["", "abc", "+0ff0000000000000000000000000abc", "00FF0000000000000000000000000abc"] {
            let error = text.parse::<MemberId>().unwrap_err();
            assert_eq!(error.value, text);
        }
        assert!(MemberId::try_from([0_u8; 15].as_slice()).is_err());
    }

    #[test]
    fn an_activation_id_is_never_zero() {
        assert!(ActivationId::try_from(0).is_err());
        assert_eq!(ActivationId::try_from(7).map(ActivationId::get), Ok(7));
    }
}
