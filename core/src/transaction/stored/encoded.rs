//! A durable call as an application binds it to the SQL function `gristmill_send_encoded`.
//!
//! | bytes | contents |
//! | --- | --- |
//! | 4 | `GMC`, and the version 1 |
//! | 4 | the length of the whole |
//! | 2 | the length of the target |
//! | 2 | the length of the key; 0 without one |
//! | | the target: its slot, kind and name, as in a row's key |
//! | | the key: the method, a zero byte, and the caller's key |
//! | | the [`StoredCall`], without its id and its time |
//!
//! Lengths are big-endian. A database keeps its functions across upgrades and rollbacks, so this layout never changes.
//! The SQL is in the storage crate's `postgres/schema/send.rs`.

use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message as _;

use super::commit::RowChange;
use super::format::{MAX_KEY_BYTES, StoredAnswer, StoredCall, encoded};
use super::keys::Table;

/// The reserved method of the `A` rows that hold the keys of such calls.
pub const SENT: &str = "gristmill/sent";

const MAGIC: &[u8; 4] = b"GMC\x01";
const HEADER_BYTES: usize = 12;

/// Encodes a call with a valid target and size. The SQL function rejects a key that is too long.
#[must_use]
pub fn encode(call: &StoredCall, key: Option<&str>) -> Vec<u8> {
    let target = Table::Inbox.key(&call.target(), &[]).slice(1..);
    let mut key = key.map(|key| [call.method.as_bytes(), &[0], key.as_bytes()].concat()).unwrap_or_default();
    key.truncate(u16::MAX.into());
    let call = StoredCall { id: Bytes::new(), sent: 0, ..call.clone() }.encode_to_vec();

    let length = (HEADER_BYTES + target.len() + key.len() + call.len()) as u32;
    let target_length = target.len() as u16;
    let key_length = key.len() as u16;
    let header = [&MAGIC[..], &length.to_be_bytes(), &target_length.to_be_bytes(), &key_length.to_be_bytes()];
    [&header.concat()[..], &target, &key, &call].concat()
}

/// The changes that the SQL function makes, for the test kit. They fail if the key has been used.
///
/// `None` if the function would raise an error.
#[must_use]
pub fn changes(bytes: &[u8], id: u128, now: u64) -> Option<Vec<(Bytes, RowChange)>> {
    let (length, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (target_length, rest) = rest.split_first_chunk()?;
    let (key_length, rest) = rest.split_first_chunk()?;
    let (target, rest) = rest.split_at_checked(u16::from_be_bytes(*target_length).into())?;
    let (key, call) = rest.split_at_checked(u16::from_be_bytes(*key_length).into())?;
    if u32::from_be_bytes(*length) as usize != bytes.len() || key.len() > MAX_KEY_BYTES + 1 {
        return None;
    }

    let mut changes = Vec::new();
    if !key.is_empty() {
        let row = [&[Table::Answers as u8], target, SENT.as_bytes(), &[0], key].concat();
        let answer = StoredAnswer { answered: now, ..StoredAnswer::default() };
        changes.push((row.into(), RowChange::Add(encoded(&answer))));
    }
    let id = Bytes::copy_from_slice(&id.to_be_bytes());
    let call = StoredCall { id, sent: now, ..StoredCall::decode(call).ok()? };
    changes.push(([&[Table::Inbox as u8], target].concat().into(), RowChange::Append(encoded(&call))));
    Some(changes)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use gristmill_messages::ClusterIdentity;

    use super::*;

    fn call() -> StoredCall {
        StoredCall::new(&ClusterIdentity::new("a", "b"), "m", Bytes::from_static(b"{}"), 7)
    }

    #[test]
    fn layout_never_changes() {
        let golden = b"GMC\x01\0\0\0\x21\0\x05\0\x03\x0ca\0b\0m\0k\x0a\x01a\x12\x01b\x1a\x01m\x22\x02{}";
        assert_eq!(
            encode(&call(), Some("k")).escape_ascii().collect::<Vec<_>>(),
            Vec::from_iter(golden.escape_ascii())
        );
    }

    #[test]
    fn changes_store_the_key_and_append_the_call() {
        let grain = call().target();
        let answer = encoded(&StoredAnswer { answered: 5, ..StoredAnswer::default() });
        let key = (Table::Answers.key(&grain, &[b"gristmill/sent\0m\0"]), RowChange::Add(answer));
        let append = (Table::Inbox.key(&grain, &[]), RowChange::Append(encoded(&StoredCall { sent: 5, ..call() })));
        assert_eq!(changes(&encode(&call(), Some("")), 7, 5), Some(vec![key, append.clone()]));
        assert_eq!(changes(&encode(&call(), None), 7, 5), Some(vec![append]));
    }

    #[test]
    fn key_and_method_have_the_limit_of_an_idempotency_key() {
        let is_accepted = |length| changes(&encode(&call(), Some(&"k".repeat(length))), 7, 5).is_some();
        assert_eq!([999, 1_000, 65_536].map(is_accepted), [true, false, false]);
    }
}
