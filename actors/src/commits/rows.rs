//! The rows of the storage, and how their keys sort.
//!
//! | key | value |
//! | --- | --- |
//! | `Q` slot, grain, number | [`StoredCall`]: the queue of a grain |
//! | the same, then 1 | nothing: an activation has begun with this call, which may be deadly |
//! | `S` slot, grain, hash of the call | [`StoredCall`]: the schedule of a grain |
//! | `D` slot, time, grain, hash of the call | nothing: what is due next in a slot |
//! | `A` slot, grain, method, key | [`StoredAnswer`] to a call with a key |
//! | `R` slot, grain, id of the call | [`StoredCall`] that was refused and set aside |
//! | `C`, grain, name of the collection, key | a message in the [`Rows`](crate::Rows) of a grain |
//! | `I` … | an entry of an [index](crate::index) |
//!
//! Grains are in 16 slots, by their hash. A name ends with a zero byte, which no name has. Numbers have 8 bytes, the
//! most significant one first.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use gristmill_messages::{ClusterIdentity, StableHasher};
use prost::Message;

use super::Changes;
use crate::storage::{RowChange, StorageError};

/// Parts of the work to look for what is due.
pub(crate) const SLOTS: u8 = 16;

/// A call that is stored until it was handled.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StoredCall {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, tag = "3")]
    pub(crate) method: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) message: Bytes,
    /// 16 bytes. It stays the same, however often the call is tried.
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) id: Bytes,
    /// When it was sent, in milliseconds since 1970, as all times here.
    #[prost(uint64, tag = "6")]
    pub(crate) sent: u64,
    /// The time for which it was sent; 0: at once.
    #[prost(uint64, tag = "7")]
    pub(crate) due: u64,
    /// How often it has failed.
    #[prost(uint32, tag = "8")]
    pub(crate) failures: u32,
    /// How often the process has ended with it.
    #[prost(uint32, tag = "9")]
    pub(crate) deaths: u32,
    /// Sent if this call is refused.
    #[prost(message, optional, boxed, tag = "10")]
    pub(crate) or: Option<Box<StoredCall>>,
    /// Why it was refused.
    #[prost(string, tag = "11")]
    pub(crate) refusal: String,
    #[prost(uint64, tag = "12")]
    pub(crate) refused: u64,
    /// When it is handled, or tried again.
    #[prost(uint64, tag = "13")]
    pub(crate) next: u64,
    /// Of the span that has sent it; may be empty.
    #[prost(string, tag = "14")]
    pub(crate) traceparent: String,
}

impl StoredCall {
    pub(crate) fn new(grain: &ClusterIdentity, method: &str, message: Bytes) -> Self {
        let id = Bytes::copy_from_slice(&rand::random::<u128>().to_be_bytes());
        let (kind, name, method) = (grain.kind.clone(), grain.identity.clone(), method.into());
        Self { kind, name, method, message, id, ..Self::default() }
    }

    pub(crate) fn read(row: Bytes) -> Result<Self, StorageError> {
        Self::decode(row).map_err(StorageError::Malformed)
    }

    pub(crate) fn target(&self) -> ClusterIdentity {
        ClusterIdentity::new(&*self.kind, &*self.name)
    }

    /// Adds it to the queue of its target.
    pub(crate) fn append(self, changes: &mut Changes) {
        let target = self.target();
        changes.rows.push((queue(&target), RowChange::Append(self.encode_to_vec().into())));
        changes.wakes.push(target);
    }

    /// The same for each call of the same method of the same grain with the same message.
    pub(crate) fn hash(&self) -> [u8; 16] {
        let half = |salt| {
            let [kind, name, method] = [&self.kind, &self.name, &self.method].map(String::as_bytes);
            let hash = StableHasher::new().u64(salt).field(kind).field(name).field(method).field(&self.message);
            StableHasher::mix(hash.finish())
        };
        (u128::from(half(1)) << 64 | u128::from(half(2))).to_be_bytes()
    }
}

pub(crate) fn slot(grain: &ClusterIdentity) -> u8 {
    u8::try_from(grain.stable_hash() % u64::from(SLOTS)).unwrap_or_default()
}

fn key(tag: u8, slot: u8) -> Vec<u8> {
    vec![tag, slot]
}

trait Key {
    fn name(self, name: &str) -> Self;
    fn grain(self, grain: &ClusterIdentity) -> Self;
    fn number(self, number: u64) -> Self;
    fn bytes(self, bytes: &[u8]) -> Self;
}

impl Key for Vec<u8> {
    fn name(self, name: &str) -> Self {
        self.bytes(name.as_bytes()).bytes(&[0])
    }

    fn grain(self, grain: &ClusterIdentity) -> Self {
        self.name(&grain.kind).name(&grain.identity)
    }

    fn number(mut self, number: u64) -> Self {
        self.put_u64(number);
        self
    }

    fn bytes(mut self, bytes: &[u8]) -> Self {
        self.extend_from_slice(bytes);
        self
    }
}

/// Where the calls of a grain are appended.
pub(crate) fn queue(grain: &ClusterIdentity) -> Bytes {
    key(b'Q', slot(grain)).grain(grain).into()
}

/// How the keys of a grain's collection begin.
pub(crate) fn collection(grain: &ClusterIdentity, name: &str) -> Bytes {
    vec![b'C'].grain(grain).name(name).into()
}

pub(crate) fn collections(grain: &ClusterIdentity) -> Range<Bytes> {
    let start = Bytes::from(vec![b'C'].grain(grain));
    start.clone()..end_of(&start)
}

/// The queue of a grain, its schedule, and the calls that it has refused.
pub(crate) fn calls_of(grain: &ClusterIdentity) -> [Range<Bytes>; 3] {
    [b'Q', b'S', b'R']
        .map(|tag| Bytes::from(key(tag, slot(grain)).grain(grain)))
        .map(|start| start.clone()..end_of(&start))
}

/// The mark behind a call in a queue.
pub(crate) fn mark(call: &[u8]) -> Bytes {
    call.to_vec().bytes(&[1]).into()
}

pub(crate) fn queues(slot: u8) -> Range<Bytes> {
    key(b'Q', slot).into()..key(b'Q', slot + 1).into()
}

pub(crate) fn scheduled(owner: &ClusterIdentity, hash: &[u8]) -> Bytes {
    key(b'S', slot(owner)).grain(owner).bytes(hash).into()
}

pub(crate) fn due(owner: &ClusterIdentity, time: u64, hash: &[u8]) -> Bytes {
    key(b'D', slot(owner)).number(time).grain(owner).bytes(hash).into()
}

/// What is due in a slot before this time.
pub(crate) fn due_until(slot: u8, time: u64) -> Range<Bytes> {
    key(b'D', slot).into()..key(b'D', slot).number(time).into()
}

/// The grain, the time and the hash of the call in a key of [`due`].
pub(crate) fn parse_due(key: &[u8]) -> Option<(ClusterIdentity, u64, [u8; 16])> {
    let (time, rest) = key.get(2..)?.split_first_chunk()?;
    let (names, hash) = rest.split_last_chunk()?;
    let mut names = names.split(|byte| *byte == 0).map(str::from_utf8);
    let (kind, name) = (names.next()?.ok()?, names.next()?.ok()?);
    Some((ClusterIdentity::new(kind, name), u64::from_be_bytes(*time), *hash))
}

pub(crate) fn answer(grain: &ClusterIdentity, method: &str, name: &str) -> Bytes {
    key(b'A', slot(grain)).grain(grain).name(method).bytes(name.as_bytes()).into()
}

pub(crate) fn answers(slot: u8) -> Range<Bytes> {
    key(b'A', slot).into()..key(b'A', slot + 1).into()
}

pub(crate) fn refused(call: &StoredCall) -> Bytes {
    let target = call.target();
    key(b'R', slot(&target)).grain(&target).bytes(&call.id).into()
}

/// All that were refused, in all slots.
pub(crate) fn all_refused() -> Range<Bytes> {
    Bytes::from_static(b"R")..Bytes::from_static(b"S")
}

/// The end of the range of a [`queue`].
pub(crate) fn end_of(queue: &[u8]) -> Bytes {
    queue.to_vec().bytes(&[u8::MAX]).into()
}

/// The end of the range that has only this key.
pub(crate) fn after(key: &[u8]) -> Bytes {
    key.to_vec().bytes(&[0]).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_a_collection_never_change() {
        assert_eq!(collection(&ClusterIdentity::new("lot", "vase"), "bids"), "Clot\0vase\0bids\0");
    }

    #[test]
    fn a_queue_has_only_the_calls_of_its_grain() {
        let (one, other) = (ClusterIdentity::new("a", "b"), ClusterIdentity::new("a", "bc"));
        let (one, other) = (queue(&one), queue(&other));
        assert!(!other.get(2..).unwrap().starts_with(one.get(2..).unwrap()));
    }

    #[test]
    fn what_is_due_sorts_by_time() {
        let (grain, hash) = (ClusterIdentity::new("account", "älice"), [0; 16]);
        let keys = [1, 255, 256, u64::MAX].map(|time| due(&grain, time, &hash));
        assert!(keys.is_sorted());
        assert_eq!(keys.each_ref().map(|key| parse_due(key).unwrap().1), [1, 255, 256, u64::MAX]);
        assert_eq!(parse_due(&keys[0]), Some((grain, 1, hash)));
    }
}
