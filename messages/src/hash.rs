use core::fmt;
use core::hash::Hasher;

/// 64-bit FNV-1a. Unlike `core::hash::Hash`, it gives the same value on every member, platform and version.
pub struct StableHasher(fnv::FnvHasher);

impl StableHasher {
    /// Creates a hasher with the FNV offset basis.
    #[must_use]
    pub fn new() -> Self {
        Self(fnv::FnvHasher::default())
    }

    /// Adds one number, big-endian.
    #[must_use]
    pub fn u64(mut self, value: u64) -> Self {
        self.0.write(&value.to_be_bytes());
        self
    }

    /// Adds one number, big-endian.
    #[must_use]
    pub fn u128(mut self, value: u128) -> Self {
        self.0.write(&value.to_be_bytes());
        self
    }

    /// Adds a field of variable length: its length, then its bytes.
    #[must_use]
    pub fn field(self, bytes: &[u8]) -> Self {
        let mut this = self.u64(bytes.len() as u64);
        this.0.write(bytes);
        this
    }

    /// The finalizer of SplitMix64: a bijection in which each input bit flips each output bit half of the time. FNV
    /// alone maps similar inputs to similar hashes.
    #[must_use]
    pub const fn mix(mut hash: u64) -> u64 {
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^ (hash >> 31)
    }

    /// The hash of the input so far.
    #[must_use]
    pub fn finish(&self) -> u64 {
        self.0.finish()
    }
}

impl fmt::Debug for StableHasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StableHasher({:016x})", self.finish())
    }
}

impl Default for StableHasher {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_values_never_change() {
        assert_eq!(StableHasher::new().finish(), 0xcbf2_9ce4_8422_2325);
        assert_eq!(StableHasher::new().field(b"a").field(b"bc").finish(), 0xe6b0_607a_8812_0c30);
    }

    #[test]
    fn field_boundaries_affect_the_hash() {
        let one = StableHasher::new().field(b"a.b").field(b"c").finish();
        let other = StableHasher::new().field(b"a").field(b"b.c").finish();
        assert_ne!(one, other);
    }
}
