//! The keys of stored rows. They are part of the storage format and never change.
//!
//! | key | value |
//! | --- | --- |
//! | `Q` slot, grain, number | [`StoredCall`](crate::transaction::StoredCall): the inbox of a grain |
//! | the same, then 2 and a revision of 4 bytes | the same call after it was rewritten |
//! | `S` slot, grain, id | [`StoredCall`](crate::transaction::StoredCall): a call that a grain has scheduled, or will retry |
//! | `D` slot, time, grain, id | the order among equal times: the `S` rows of a slot by time |
//! | `A` slot, grain, method, idempotency key | [`StoredAnswer`](crate::transaction::StoredAnswer) |
//! | `R` slot, grain, id of the call | [`StoredCall`](crate::transaction::StoredCall): a dead letter |
//! | the same, then a time | a dead letter whose retry removes stored refusals |
//! | either, then a number of 4 bytes | the dead letter of a job that has recorded this many steps |
//! | `C`, grain, name of the collection, key | a message in a collection of the grain |
//! | `J`, grain, `C`, id of the call | [`StoredCall`](crate::transaction::StoredCall): a job that has not ended |
//! | `J`, grain, `F`, id of the call | its [`Failures`](crate::transaction::job::Failures), if it has any |
//! | `J`, grain, `P`, id of the call | its progress |
//! | `J`, grain, `S`, id of the call, index of 4 bytes | [`Step`](crate::transaction::job::Step): a recorded step |
//! | `J`, grain, `QC`, label | a pending cancellation of queued jobs |
//! | `J`, grain, `QQ`, id of a queue | its length, rate and pause |
//! | `J`, grain, `R`, id of the call, index of 4 bytes | a child of that job, until it has answered |
//! | `J`, grain, `T`, id of a queue, number | [`StoredCall`](crate::transaction::StoredCall): a queued job |
//! | `J`, grain, `U`, label, id of the call | where that job is queued |
//! | `I` … | an index entry |
//! | a `Q` or `S` key, then 1 | empty: an attempt marker, which only version 0.1.1 writes |
//!
//! A grain is encoded as its kind and its name. Each name ends with a zero byte, which no name contains. Numbers and
//! times have 8 bytes, big-endian; ids have 16.
//!
//! On Citus, a key also determines the shard of its row. Add a new first letter to `citus/layout.rs` in the storage
//! crate before it is released, or all its rows will be in one shard for good.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

/// The number of slots. Grains are hashed to slots, and each slot is swept by one member.
pub const SLOTS: u8 = 16;

/// What follows the grain in the `J` rows of queues and children. Version 0.1.4 loads none of them.
pub(crate) mod job_rows {
    pub(crate) const CANCELLATION: &[u8] = b"QC";
    pub(crate) const QUEUE: &[u8] = b"QQ";
    pub(crate) const CHILD: &[u8] = b"R";
    pub(crate) const QUEUED: &[u8] = b"T";
    pub(crate) const LABEL: &[u8] = b"U";
}

/// The rows whose keys begin with one letter and a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Table {
    /// Answers to calls with an idempotency key.
    Answers = b'A',
    /// The schedule by time. Its keys do not begin with the grain.
    Due = b'D',
    /// Calls that wait for their target.
    Inbox = b'Q',
    /// Calls that were rejected.
    DeadLetters = b'R',
    /// Calls that wait for a time.
    Schedule = b'S',
}

impl Table {
    /// The rows of all slots.
    #[must_use]
    pub fn all(self) -> Range<Bytes> {
        prefixed(vec![self as u8].into())
    }

    /// The rows of a slot.
    #[must_use]
    pub fn of_slot(self, slot: u8) -> Range<Bytes> {
        prefixed(vec![self as u8, slot].into())
    }

    /// The rows of a kind's grains in a slot.
    #[must_use]
    pub fn of_kind(self, slot: u8, kind: &str) -> Range<Bytes> {
        prefixed([&[self as u8, slot], kind.as_bytes(), &[0]].concat().into())
    }

    /// The rows of a grain.
    #[must_use]
    pub fn of_grain(self, grain: &ClusterIdentity) -> Range<Bytes> {
        prefixed(self.key(grain, &[]))
    }

    /// The key of a grain's row.
    #[must_use]
    pub fn key(self, grain: &ClusterIdentity, rest: &[&[u8]]) -> Bytes {
        self.key_in(slot(grain), grain, rest)
    }

    /// The same in any slot.
    pub(crate) fn key_in(self, slot: u8, grain: &ClusterIdentity, rest: &[&[u8]]) -> Bytes {
        with_grain(&[self as u8, slot], grain, rest)
    }

    /// Whether the key is in this table.
    #[must_use]
    pub fn has(self, key: &[u8]) -> bool {
        key.first() == Some(&(self as u8))
    }
}

/// What a row of a grain holds: see [`classify`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the table of this module describes them")]
pub enum RowKind<'a> {
    Inbox,
    Schedule,
    Answer {
        method: &'a str,
    },
    DeadLetter,
    Collection {
        name: &'a str,
    },
    /// A row of the collection without a name, in which a subscriber keeps its topics.
    Subscription,
    Job,
    JobFailures,
    JobProgress,
    JobStep,
    /// The row of a queue, or of a cancellation.
    JobQueue,
    JobChild,
    QueuedJob,
    QueuedJobLabel,
}

/// The slot of a grain.
#[must_use]
pub fn slot(grain: &ClusterIdentity) -> u8 {
    u8::try_from(grain.stable_hash() % u64::from(SLOTS)).unwrap_or_default()
}

/// The prefix of the keys of a collection.
#[must_use]
pub fn collection(grain: &ClusterIdentity, name: &str) -> Bytes {
    with_grain(b"C", grain, &[name.as_bytes(), &[0]])
}

/// The rows of all collections of a grain.
#[must_use]
pub fn collections(grain: &ClusterIdentity) -> Range<Bytes> {
    prefixed(with_grain(b"C", grain, &[]))
}

/// The rows of the collections of all grains.
#[must_use]
pub fn all_collections() -> Range<Bytes> {
    prefixed(Bytes::from_static(b"C"))
}

/// The rows of a grain's jobs that begin with these bytes.
#[must_use]
pub fn jobs(grain: &ClusterIdentity, rest: &[&[u8]]) -> Bytes {
    with_grain(b"J", grain, rest)
}

pub(crate) fn is_job_row(key: &[u8]) -> bool {
    key.starts_with(b"J")
}

/// The rows of the jobs of all grains.
#[must_use]
pub fn all_jobs() -> Range<Bytes> {
    prefixed(Bytes::from_static(b"J"))
}

/// The key of a job's recorded step.
#[must_use]
pub fn step(grain: &ClusterIdentity, job: &[u8], index: u32) -> Bytes {
    jobs(grain, &[b"S", job, &index.to_be_bytes()])
}

/// The calls of a grain's queued jobs.
#[must_use]
pub fn queued_jobs(grain: &ClusterIdentity) -> Range<Bytes> {
    prefixed(jobs(grain, &[job_rows::QUEUED]))
}

/// The number of a queued job, from the key of its call.
pub(crate) fn queued_number(key: &[u8]) -> u64 {
    key.last_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// The id of a queued job's queue, from the key of its call.
pub(crate) fn queued_queue(key: &[u8]) -> &[u8] {
    key.last_chunk::<24>().map_or(&[], |id_and_number| &id_and_number[..16])
}

/// The key by which a queued job is found from its label.
#[must_use]
pub fn queued_label(grain: &ClusterIdentity, label: &[u8], job: &[u8]) -> Bytes {
    jobs(grain, &[job_rows::LABEL, label, job])
}

/// The `D` key that lists an `S` key at a time.
#[must_use]
pub fn due(scheduled: &[u8], time: u64) -> Bytes {
    let slot = scheduled.get(1..2).unwrap_or_default();
    let rest = scheduled.get(2..).unwrap_or_default();
    [&[Table::Due as u8], slot, &time.to_be_bytes(), rest].concat().into()
}

/// The time and the `S` key in a `D` key.
#[must_use]
pub fn parse_due(key: &[u8]) -> Option<(u64, Bytes)> {
    let ([_, slot], rest) = key.split_first_chunk()?;
    let (time, rest) = rest.split_first_chunk()?;
    Some((u64::from_be_bytes(*time), [&[Table::Schedule as u8, *slot], rest].concat().into()))
}

/// The `D` rows of a slot up to and including a time.
#[must_use]
pub fn due_until(slot: u8, time: u64) -> Range<Bytes> {
    let start = Bytes::from(vec![Table::Due as u8, slot]);
    let end = due(&start, time.saturating_add(1));
    start..end
}

/// Splits a key of a [`Table`] other than `Due` into the grain and the rest. `None` if the grain is invalid.
#[must_use]
pub fn parse(key: &[u8]) -> Option<(ClusterIdentity, &[u8])> {
    split_grain(key.get(2..)?)
}

/// The start of a key that all grains of its kind share in its table and slot. [`parse`] has returned `grain` for it.
pub(crate) fn kind_prefix(key: &Bytes, grain: &ClusterIdentity) -> Bytes {
    key.slice(..key.len().min(2 + grain.kind.len() + 1))
}

/// The grain of a row, and what the row holds. `None` for a `D` row, an index entry or an invalid key.
#[must_use]
pub fn classify(key: &[u8]) -> Option<(ClusterIdentity, RowKind<'_>)> {
    let (letter, after_letter) = key.split_first()?;
    let (grain, rest) = if matches!(letter, b'C' | b'J') { split_grain(after_letter)? } else { parse(key)? };
    let name = || str::from_utf8(rest.split(|byte| *byte == 0).next()?).ok();
    let kind = match (letter, rest.first()) {
        (b'Q', _) => RowKind::Inbox,
        (b'S', _) => RowKind::Schedule,
        (b'A', _) => RowKind::Answer { method: name()? },
        (b'R', _) => RowKind::DeadLetter,
        (b'C', Some(0)) => RowKind::Subscription,
        (b'C', _) => RowKind::Collection { name: name()? },
        (b'J', Some(b'C')) => RowKind::Job,
        (b'J', Some(b'F')) => RowKind::JobFailures,
        (b'J', Some(b'P')) => RowKind::JobProgress,
        (b'J', Some(b'Q')) => RowKind::JobQueue,
        (b'J', Some(b'R')) => RowKind::JobChild,
        (b'J', Some(b'S')) => RowKind::JobStep,
        (b'J', Some(b'T')) => RowKind::QueuedJob,
        (b'J', Some(b'U')) => RowKind::QueuedJobLabel,
        _ => return None,
    };
    Some((grain, kind))
}

/// The first key after the adjacent rows of this row's grain, or after this row if its key is invalid.
#[must_use]
pub fn after_grain(key: &[u8]) -> Bytes {
    let split = if let [b'C' | b'J', rest @ ..] = key { split_grain(rest) } else { parse(key) };
    split.and_then(|(_, rest)| key.strip_suffix(rest)).map_or_else(|| after(key), behind)
}

fn split_grain(bytes: &[u8]) -> Option<(ClusterIdentity, &[u8])> {
    let mut parts = bytes.splitn(3, |byte| *byte == 0);
    let kind = str::from_utf8(parts.next()?).ok()?;
    let name = str::from_utf8(parts.next()?).ok()?;
    let grain = ClusterIdentity::new(kind, name);
    grain.validate().ok()?;
    Some((grain, parts.next()?))
}

/// Splits the key of a row in an inbox into the prefix of that inbox and the sequence number.
#[must_use]
pub fn parse_inbox(key: &[u8]) -> Option<(&[u8], u64)> {
    let rest = key.get(2..)?.splitn(3, |byte| *byte == 0).nth(2)?;
    Some((key.get(..key.len() - rest.len())?, u64::from_be_bytes(*rest.first_chunk()?)))
}

/// The id under which a series with this id schedules its runs, and the reverse.
#[must_use]
pub fn paired_id(id: [u8; 16]) -> [u8; 16] {
    id.map(|byte| !byte)
}

/// Like [`paired_id`], for an `S` key.
pub(crate) fn paired(key: &[u8]) -> Bytes {
    key.split_last_chunk().map(|(prefix, id)| [prefix, &paired_id(*id)].concat().into()).unwrap_or_default()
}

/// The key to which a call of an inbox moves when it is rewritten. It keeps its position, and no key is used twice.
pub(crate) fn next_revision(key: &[u8]) -> Bytes {
    let (call, revision) = match (parse(key), key.split_last_chunk::<5>()) {
        (Some((_, rest)), Some((call, [2, revision @ ..]))) if rest.len() == 13 => {
            (call, u32::from_be_bytes(*revision))
        }
        _ => (key, 0),
    };
    [call, &[2], &revision.wrapping_add(1).to_be_bytes()].concat().into()
}

/// The key of the attempt marker that version 0.1.1 writes after a call.
#[must_use]
pub fn marker(call: &[u8]) -> Bytes {
    [call, &[1]].concat().into()
}

/// The range of a call and its marker.
#[must_use]
pub fn with_marker(call: &Bytes) -> Range<Bytes> {
    call.clone()..after(&marker(call))
}

/// The first key after this one.
#[must_use]
pub fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// The range that contains only this key.
#[must_use]
pub fn only(key: Bytes) -> Range<Bytes> {
    let end = after(&key);
    key..end
}

/// The first key after all keys with this prefix, which begins with a letter.
#[must_use]
pub fn behind(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while end.pop_if(|last| *last == u8::MAX).is_some() {}
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// All keys with this prefix.
#[must_use]
pub fn prefixed(prefix: Bytes) -> Range<Bytes> {
    let end = behind(&prefix);
    prefix..end
}

fn with_grain(start: &[u8], grain: &ClusterIdentity, rest: &[&[u8]]) -> Bytes {
    let first = [start, grain.kind.as_bytes(), &[0], grain.identity.as_bytes(), &[0]];
    let mut key = Vec::with_capacity(first.iter().chain(rest).map(|part| part.len()).sum());
    for part in first.iter().chain(rest) {
        key.extend_from_slice(part);
    }
    key.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alice() -> ClusterIdentity {
        ClusterIdentity::new("account", "älice")
    }

    #[test]
    fn collection_keys_never_change() {
        assert_eq!(collection(&ClusterIdentity::new("lot", "vase"), "bids"), "Clot\0vase\0bids\0");
    }

    #[test]
    fn range_of_a_grain_has_all_its_keys_and_no_others() {
        let range = Table::Schedule.of_grain(&alice());
        assert!([[0; 16], [0xff; 16]].iter().all(|id| range.contains(&Table::Schedule.key(&alice(), &[id]))));
        let longer = ClusterIdentity::new("account", "älice\u{1}");
        assert!(!range.contains(&with_grain(&range.start[..2], &longer, &[])));
    }

    #[test]
    fn due_keys_sort_by_time_and_parse() {
        let scheduled = Table::Schedule.key(&alice(), &[&[0; 16]]);
        let times = [1, 255, 256, u64::MAX];
        let keys = times.map(|time| due(&scheduled, time));
        assert!(keys.is_sorted());
        assert_eq!(keys.each_ref().map(|key| parse_due(key).unwrap()), times.map(|time| (time, scheduled.clone())));
        assert_eq!(keys.map(|key| due_until(slot(&alice()), 255).contains(&key)), [true, true, false, false]);
        assert_eq!(parse(&scheduled), Some((alice(), &[0; 16][..])));
    }

    #[test]
    fn revisions_keep_the_position_in_the_inbox() {
        // The number ends like a revision.
        let [first, next] =
            [0x02_0000_0001_u64, 0x02_0000_0002].map(|n| Table::Inbox.key(&alice(), &[&n.to_be_bytes()]));
        let second = next_revision(&first);
        let third = next_revision(&next_revision(&first));
        assert_eq!(second.len(), third.len());
        assert!([marker(&first), second, third, next].is_sorted_by(|one, other| one < other));
    }
}
