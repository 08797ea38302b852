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
    /// The key of a gossip value.
    GossipKey
}

impl GossipKey {
    /// The maximum length of a key in bytes, the same on all members. Checked when a value is set.
    pub const MAX_BYTES: usize = 250;

    /// Whether the key is reserved for the cluster. Users may not write reserved keys.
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
    /// The maximum combined size of type name and message in bytes, the same on all members.
    pub const MAX_BYTES: usize = 64 * 1024;

    /// Encodes a message.
    #[must_use]
    pub fn of<M: Message + Name>(message: &M) -> Self {
        Self { type_name: M::full_name(), data: message.encode_to_vec().into() }
    }

    /// Decodes the message; `None` if its type is not `M`.
    ///
    /// # Errors
    /// The writer labelled the data as an `M`, but it does not decode as one.
    pub fn decode<M: Message + Name + Default>(&self) -> Option<Result<M, DecodeError>> {
        (self.type_name == M::full_name()).then(|| M::decode(self.data.clone()))
    }

    /// The combined size of type name and message.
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
    /// A member's write counter, shared by all its keys.
    Sequence
}
number! {
    /// The id of a delta, unique per sender.
    DeltaId
}
number! {
    /// A digest of the gossip state, equal on all members that hold the same values.
    StateDigest
}

impl StateDigest {
    /// Adds the hash of an entry. The sum is independent of order.
    pub(super) const fn plus(self, entry: u64) -> Self {
        Self(self.0.wrapping_add(entry))
    }

    /// Removes the hash of an entry.
    pub(super) const fn minus(self, entry: u64) -> Self {
        Self(self.0.wrapping_sub(entry))
    }
}

/// One write of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipEntry {
    /// The writer.
    pub member: MemberId,
    /// The key.
    pub key: GossipKey,
    /// The sequence number of the write.
    pub sequence: Sequence,
    /// The value, or `None` after its removal.
    pub value: Option<GossipValue>,
}

impl GossipEntry {
    /// The bytes reserved per entry for field tags, lengths, numbers and the member id.
    const OVERHEAD: usize = 128;

    /// An upper bound of the encoded size.
    pub(super) fn wire_bytes(&self) -> usize {
        let value = self.value.as_ref().map_or(0, GossipValue::bytes);
        Self::OVERHEAD.saturating_add(self.key.as_str().len()).saturating_add(value)
    }

    /// FNV-1a 64 of all fields, mixed with the 64-bit finalizer of MurmurHash3 because these hashes are summed.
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
    /// Echoed in the acknowledgement.
    pub id: DeltaId,
    /// The digest of the sender's state.
    pub digest: StateDigest,
    /// Asks the receiver to resend its full state.
    pub full_state_wanted: bool,
    /// The entries, in any order. May be empty.
    pub entries: Vec<GossipEntry>,
}

impl Delta {
    /// The maximum size of a delta without its entries.
    pub(super) const HEADER_BYTES: usize = 128;
    /// The size of a delta with a single entry of the maximum size.
    pub const MIN_BYTES: usize =
        Self::HEADER_BYTES + GossipEntry::OVERHEAD + GossipKey::MAX_BYTES + GossipValue::MAX_BYTES;
}

/// The answer to a [`Delta`] that was merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeltaAck {
    /// The id of the delta.
    pub id: DeltaId,
    /// The digest of the receiver's state after the merge.
    pub digest: StateDigest,
    /// Asks the delta's sender to resend its full state, because the digests differ although neither side has anything
    /// to send.
    pub full_state_wanted: bool,
}
