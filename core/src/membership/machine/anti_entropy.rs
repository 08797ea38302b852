//! Anti-entropy: two members find and exchange the records in which their tables differ.
//!
//! ```text
//! A, which has received a different digest         B
//!  ── Compare: the digest of each bucket of A ──▶
//!  ◀── Sync: the records of B in the buckets that differ
//!  ── Sync: what B lacks in these buckets ──────▶
//! ```
//!
//! A `Compare` without buckets only asks whether the tables are equal: see `partition`.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use gristmill_messages::MemberId;

use crate::membership::context::Context;
use crate::membership::protocol::message::Body;
use crate::membership::table::record::Record;
use crate::membership::table::{BUCKETS, TableDigest, bucket};
use crate::time::Timestamp;

/// Rate-limits table comparisons. Digests differ briefly everywhere while updates are in flight, so comparisons are
/// rare, and rarer still while this node has pending broadcasts.
#[derive(Debug, Default)]
pub(super) struct AntiEntropy {
    recent: Vec<(MemberId, Timestamp)>,
    last: Timestamp,
}

impl AntiEntropy {
    /// The limit per sync interval.
    const MAX_PER_INTERVAL: usize = 4;
    /// After this many intervals without a comparison, pending broadcasts no longer defer one.
    const MAX_DEFERRED_INTERVALS: u32 = 5;

    /// Starts a comparison with a member whose digest differs, if the rate limit allows it.
    pub(super) fn begin(&mut self, with: MemberId, cx: &mut Context) {
        let interval = cx.config.sync_interval;
        self.recent.retain(|(_, at)| cx.now.since(*at) < interval);
        let is_new =
            self.recent.iter().all(|(member, _)| *member != with) && self.recent.len() < Self::MAX_PER_INTERVAL;
        if is_new && (cx.broadcasts.is_empty() || cx.now.since(self.last) >= interval * Self::MAX_DEFERRED_INTERVALS) {
            self.recent.push((with, cx.now));
            self.last = cx.now;
            cx.stats.comparisons += 1;
            cx.send(with, Body::Compare { buckets: cx.table.digests().to_vec() });
        }
    }
}

/// Sends the records of the buckets that differ, including dead members, which the peer may believe to be alive.
pub(super) fn answer(to: MemberId, theirs: &[TableDigest], cx: &mut Context) {
    let ours = cx.table.digests().iter().zip(theirs).enumerate();
    let differing = ours.filter(|(_, (ours, theirs))| ours != theirs).map(|(number, _)| (number, Vec::new()));
    let mut held: BTreeMap<usize, Vec<Arc<Record>>> = differing.collect();
    for record in cx.table.records() {
        if let Some(bucket) = held.get_mut(&bucket(record.id())) {
            bucket.push(Arc::clone(record));
        }
    }

    let mut records = Vec::new();
    let mut complete = 0_u64;
    for (number, mut bucket) in held {
        if !records.is_empty() && records.len() + bucket.len() > max_records(cx) {
            cx.send_with(to, Body::Sync { complete }, core::mem::take(&mut records));
            complete = 0;
        }
        records.append(&mut bucket);
        complete |= 1 << number;
    }
    if complete != 0 {
        cx.send_with(to, Body::Sync { complete }, records);
    }
}

/// Sends the records that the peer lacks in the buckets that it sent in full.
pub(super) fn complete(to: MemberId, theirs: &[Arc<Record>], complete: u64, cx: &mut Context) {
    let theirs: BTreeMap<_, _> = theirs.iter().map(|record| (record.id(), record)).collect();
    let lacks = |record: &&Arc<Record>| match theirs.get(&record.id()) {
        Some(known) => *known != *record,
        None => !record.is_gone(),
    };
    let sent = |record: &&Arc<Record>| complete >> bucket(record.id()) & 1 == 1;
    let lacking: Vec<_> = cx.table.records().filter(sent).filter(lacks).cloned().collect();
    for records in lacking.chunks(max_records(cx)) {
        cx.send_with(to, Body::Sync { complete: 0 }, records.to_vec());
    }
}

/// The limit of records per message. A single bucket may exceed it.
const fn max_records(cx: &Context) -> usize {
    8 * cx.config.max_updates_per_message
}

const _: () = assert!(BUCKETS == u64::BITS as usize, "a set of buckets fits into a number");
