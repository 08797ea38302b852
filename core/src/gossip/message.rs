use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use gristmill_messages::{MemberId, StableHasher, number};
use prost::{DecodeError, Message, Name};

use super::{HEARTBEAT, SETTINGS, STORAGE, TOPOLOGY};
use crate::member::text;

text! {
    /// The name of a value that members have.
    GossipKey
}

impl GossipKey {
    /// Bytes of a key, at most; the same on all members. Checked where it is set.
    pub const MAX_BYTES: usize = 250;

    /// Whether it is one of the cluster's own, which no user may write.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        matches!(self.as_str(), HEARTBEAT | TOPOLOGY | STORAGE | SETTINGS)
    }
}

/// An encoded message and its type.
#[derive(Clone, PartialEq, Eq)]
pub struct GossipValue {
    /// The full name, as `package.Name`.
    pub type_name: String,
    /// The message, encoded.
    pub data: Bytes,
}

impl GossipValue {
    /// Bytes of name and message together, at most; the same on all members.
    pub const MAX_BYTES: usize = 64 * 1024;

    /// Encodes a message.
    #[must_use]
    pub fn of<M: Message + Name>(message: &M) -> Self {
        Self { type_name: M::full_name(), data: message.encode_to_vec().into() }
    }

    /// Decodes it, when it is an `M`.
    ///
    /// # Errors
    /// It is called an `M` and is none: the writer's fault.
    pub fn decode<M: Message + Name + Default>(&self) -> Option<Result<M, DecodeError>> {
        (self.type_name == M::full_name()).then(|| M::decode(self.data.clone()))
    }

    /// Of name and message together.
    pub(super) const fn bytes(&self) -> usize {
        self.type_name.len().saturating_add(self.data.len())
    }
}

impl fmt::Debug for GossipValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({} bytes)", self.type_name, self.data.len())
    }
}

number! {
    /// Counts the writes of one member, over all its keys.
    Sequence
}
number! {
    /// Names one delta of one sender.
    DeltaId
}
number! {
    /// Equal on all members that hold the same values.
    StateDigest
}

impl StateDigest {
    /// With one more entry, by its hash. A sum does not depend on the order.
    pub(super) const fn plus(self, entry: u64) -> Self {
        Self(self.0.wrapping_add(entry))
    }

    /// Without this entry.
    pub(super) const fn minus(self, entry: u64) -> Self {
        Self(self.0.wrapping_sub(entry))
    }
}

/// One write of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipEntry {
    /// The writer.
    pub member: MemberId,
    /// Under this key.
    pub key: GossipKey,
    /// The number of the write.
    pub sequence: Sequence,
    /// The value, or `None` after its removal.
    pub value: Option<GossipValue>,
}

impl GossipEntry {
    /// Field tags, lengths and numbers around one value, and the member's id.
    const OVERHEAD: usize = 128;

    /// Never less than its bytes on the wire.
    pub(super) fn wire_bytes(&self) -> usize {
        let value = self.value.as_ref().map_or(0, GossipValue::bytes);
        Self::OVERHEAD.saturating_add(self.key.as_str().len()).saturating_add(value)
    }

    /// FNV-1a 64 of all of it, mixed (the 64-bit finalizer of MurmurHash3), because such hashes are added up.
    pub(super) fn stable_hash(&self) -> u64 {
        let hasher = StableHasher::new().u128(self.member.bits()).field(self.key.as_str().as_bytes());
        let hasher = hasher.u64(self.sequence.get());
        let hash = match &self.value {
            Some(value) => hasher.field(value.type_name.as_bytes()).field(&value.data).finish(),
            None => hasher.finish(),
        };
        let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        let hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        hash ^ (hash >> 33)
    }
}

/// The entries that a peer lacks, as far as the sender knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delta {
    /// Its sender.
    pub from: MemberId,
    /// Named by the acknowledgement.
    pub id: DeltaId,
    /// Of all that the sender holds.
    pub digest: StateDigest,
    /// The receiver shall send everything again.
    pub full_state_wanted: bool,
    /// In any order; may be empty.
    pub entries: Vec<GossipEntry>,
}

impl Delta {
    /// Everything but the entries, at most.
    pub(super) const HEADER_BYTES: usize = 128;
    /// The greatest entry in a message of its own.
    pub const MIN_BYTES: usize =
        Self::HEADER_BYTES + GossipEntry::OVERHEAD + GossipKey::MAX_BYTES + GossipValue::MAX_BYTES;
}

/// The answer to a [`Delta`] that was merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeltaAck {
    /// Of the delta.
    pub id: DeltaId,
    /// Of all that the receiver holds after the merge.
    pub digest: StateDigest,
    /// The digests differ although neither side has anything to send: the receiver shall send everything again.
    pub full_state_wanted: bool,
}
