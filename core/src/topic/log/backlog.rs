//! How far the subscribers of a topic are behind.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::cursor::Cursor;
use super::format::{Entry, Head};
use crate::transaction::inspection::{TopicBacklog, topic_name};
use crate::wall_time;

/// A topic whose subscribers are behind by less time than this reports nothing.
const MIN_WAIT: Duration = Duration::from_secs(2);

/// The number of messages that follow this one, given the record of its topic. `None` if that is malformed.
#[must_use]
pub fn messages_after(record: Bytes, number: u64) -> Option<u64> {
    Some(Head::decode(record).ok()?.last.saturating_sub(number))
}

/// The backlog of the slowest subscriber. `tail` has the latest messages, up to the number `last`.
pub(super) fn of_slowest<'a>(
    topic: &ClusterIdentity,
    cursors: impl Iterator<Item = &'a Cursor>,
    tail: &VecDeque<Arc<Entry>>,
    last: u64,
    now: u64,
) -> Option<Box<TopicBacklog>> {
    // A new activation assumes the same position for all subscribers, until they have answered.
    let cursor = cursors.filter(|it| it.position < last).min_by_key(|it| (it.position, !it.is_deferred()))?;
    let next = tail.binary_search_by_key(&(cursor.position + 1), |entry| entry.number).ok();
    let cached = next.and_then(|index| tail.get(index));
    let since = cached.map(|entry| entry.published).or(cursor.published).unwrap_or(now);
    if wall_time::between(since, now) < MIN_WAIT && !cursor.is_deferred() {
        return None;
    }

    Some(Box::new(TopicBacklog {
        topic: topic_name(topic)?.into(),
        subscriber: cursor.subscription.grain.clone(),
        method: cursor.subscription.method.clone(),
        count: last - cursor.position,
        since,
        waited: 0,
    }))
}
