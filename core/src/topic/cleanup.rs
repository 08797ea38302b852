//! Removes what unused topics have left: their records, and the positions of their former subscribers. This module is
//! shared by the crates of Gristmill and is not a stable API.
//!
//! A topic without a record numbers its messages from 1 again, in every version. A subscriber with an old position
//! would skip those messages, so the record goes last. A topic does not know its former subscribers. A [`Cleanup`]
//! therefore searches the collections of all grains, once for many topics:
//!
//! 1. It finds the topics that have neither messages nor subscribers, and notes the versions of their records.
//! 2. It waits until the deliveries that these may have sent have expired. Only a position would recognise one.
//! 3. It removes their positions. A topic stays if a grain still considers itself subscribed, because a handler of
//!    that grain may yet store a position.
//! 4. It removes their records.
//!
//! Each commit is conditional on the noted version, which any subscription changes. So it is safe to abandon a cleanup,
//! to run several, and to apply a commit late.
//!
//! A cleanup runs every hour, and removes the topics that then stay unchanged for five minutes. A durable publication
//! is a change. A shorter `idempotency_retention` shortens both times, the second to no less than a minute. The cleanup
//! covers untyped topics too, and what earlier versions have left.
//!
//! If there are unused topics, the search reads up to about 128 rows of each grain that has collections or
//! subscriptions. The interval grows with the database, so that searches take about 1 % of the time. A restart begins a
//! new search.

#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::iter::from_fn;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::log::{Subscription, subscriber_rows};
use crate::transaction::keys::{self, RowKind};
use crate::transaction::subscription::{SubscriberKeys, parse_key, topic_name};
use crate::transaction::{NewState, RowChange, Rows, STORED_TOPIC_KIND, StateChange, Write};

/// The number of topics or rows in one request.
pub const PAGE: usize = if cfg!(test) { 2 } else { 128 };

/// The number of unused topics at which the listing pauses until they are removed.
const MAX_UNUSED: usize = if cfg!(test) { 4 } else { 100_000 };

/// The bounds of [`delay`]. The lower one is twice the deadline of a delivery.
const MIN_DELAY: Duration = Duration::from_secs(60);
const MAX_DELAY: Duration = Duration::from_secs(5 * 60);

const MAX_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// One pass over all topics. See the [module](self).
#[derive(Debug, Default)]
pub struct Cleanup {
    /// The topics that may be removed, by the name of their grain.
    unused: BTreeMap<String, UnusedTopic>,
    /// The last listed name, unless no other follows.
    last_name: Option<String>,
    /// The rows that remain to be searched.
    unsearched: Option<Range<Bytes>>,
    /// The topics that stay because a grain still considers itself subscribed, with the key of the row that says so.
    kept: BTreeMap<String, Bytes>,
}

/// What the driver does next. It may repeat a read that fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Lists a [`PAGE`] of topics after this name. A cleanup begins with `List(None)`.
    List(Option<String>),
    /// Waits for the [`delay`], on a clock that does not jump.
    Wait,
    /// Reads the first [`PAGE`] of these rows.
    Scan(Range<Bytes>),
    /// Commits each write on its own.
    Commit(Vec<Write<()>>),
}

/// The result of a [`Request`].
#[derive(Debug)]
#[allow(missing_docs)] // as in `Request`
pub enum Response {
    Listed(Vec<ListedTopic>),
    Waited,
    Scanned(Rows),
    /// With the topics whose commit is not known to be stored.
    Committed {
        failed: Vec<ClusterIdentity>,
    },
}

/// A topic that has a record.
#[derive(Debug)]
pub struct ListedTopic {
    /// The name of its grain.
    pub name: String,
    /// `None` if it has a subscriber or a message.
    pub unused: Option<UnusedTopic>,
}

/// All that is stored of an unused topic.
#[derive(Debug)]
pub struct UnusedTopic {
    /// The version of its record. It must be read before the rows.
    pub version: u64,
    /// The keys of its rows, each of which lacks its [`counterpart`].
    pub stale_rows: Vec<Bytes>,
}

/// The key of the subscriber's row without which this row of a topic is stale. `None` if it is never stale.
///
/// Version 0.1.2 deleted a grain without telling its topics.
#[must_use]
pub fn counterpart(topic: &ClusterIdentity, key: &Bytes, value: Bytes) -> Option<Bytes> {
    if topic_name(topic).is_none() || !subscriber_rows(topic).contains(key) {
        return None;
    }
    Some(SubscriberKeys::new(&Subscription::decode(value).ok()?.grain, topic).subscribed)
}

/// How long a topic must stay unchanged. `retention` is that of idempotency keys, which also bounds late duplicates.
#[must_use]
pub fn delay(retention: Duration) -> Duration {
    retention.clamp(MIN_DELAY, MAX_DELAY)
}

/// The time between two cleanups, if the requests of the first have taken `busy`. They use at most 1 % of the time.
#[must_use]
pub fn interval(retention: Duration, busy: Duration) -> Duration {
    retention.min(MAX_INTERVAL).max(busy.saturating_mul(100))
}

impl Cleanup {
    /// Skips the topics that the previous cleanup has [kept](Self::into_kept). Pass those whose row still exists.
    #[must_use]
    pub fn keeping(kept: BTreeMap<String, Bytes>) -> Self {
        Self { kept, ..Self::default() }
    }

    /// The topics that stay only because of a subscriber's row, with its key.
    #[must_use]
    pub fn into_kept(self) -> BTreeMap<String, Bytes> {
        self.kept
    }

    /// Returns the next request, or `None` at the end.
    pub fn handle(&mut self, response: Response) -> Option<Request> {
        match response {
            Response::Listed(topics) => return self.note_unused(topics),
            Response::Waited => self.unsearched = Some(keys::all_collections()),
            Response::Scanned(rows) => {
                self.advance(&rows);
                let writes = self.remove_positions(rows);
                if !writes.is_empty() {
                    return Some(Request::Commit(writes));
                }
            }
            Response::Committed { failed } => {
                for topic in failed {
                    self.unused.remove(&topic.identity);
                }
            }
        }
        if self.unused.is_empty() {
            return self.list_more();
        }
        Some(self.unsearched.clone().map_or_else(|| self.remove_records(), Request::Scan))
    }

    fn note_unused(&mut self, topics: Vec<ListedTopic>) -> Option<Request> {
        self.last_name = topics.get(PAGE - 1).map(|topic| topic.name.clone());
        let candidates = topics.into_iter().filter(|topic| !self.kept.contains_key(&topic.name));
        self.unused.extend(candidates.filter_map(|topic| Some((topic.name, topic.unused?))));
        let is_complete = self.last_name.is_none() || self.unused.len() >= MAX_UNUSED;
        if is_complete && !self.unused.is_empty() { Some(Request::Wait) } else { self.list_more() }
    }

    fn list_more(&mut self) -> Option<Request> {
        self.last_name.take().map(|name| Request::List(Some(name)))
    }

    /// The subscriptions of a grain precede its collections, so the rest of those is skipped.
    fn advance(&mut self, rows: &Rows) {
        self.unsearched = rows.get(PAGE - 1).map(|(last, _)| {
            let start = match keys::classify(last) {
                Some((grain, RowKind::Collection { .. })) => keys::collections(&grain).end,
                _ => keys::after(last),
            };
            start..keys::all_collections().end
        });
    }

    fn remove_positions(&mut self, rows: Rows) -> Vec<Write<()>> {
        let mut positions = BTreeMap::<_, Vec<_>>::new();
        for (key, _) in rows {
            let Some((grain, topic)) = parse_key(&key) else { continue };
            if key == SubscriberKeys::new(&grain, &topic).subscribed {
                if let Some((name, _)) = self.unused.remove_entry(&topic.identity) {
                    self.kept.insert(name, key);
                }
            } else {
                positions.entry(topic.identity).or_default().push(key);
            }
        }
        let remove = |(name, rows)| {
            let version = self.unused.get(&name)?.version;
            Some(removal(name, version, NewState::Version(version), rows))
        };
        positions.into_iter().filter_map(remove).collect()
    }

    fn remove_records(&mut self) -> Request {
        let topics = from_fn(|| self.unused.pop_first()).take(PAGE);
        let writes = topics.map(|(name, topic)| removal(name, topic.version, NewState::Nothing, topic.stale_rows));
        Request::Commit(writes.collect())
    }
}

fn removal(name: String, version: u64, new: NewState, rows: Vec<Bytes>) -> Write<()> {
    let rows = rows.into_iter().map(|key| (key, RowChange::Clear)).collect();
    let grain = ClusterIdentity::new(STORED_TOPIC_KIND, name);
    Write { state: Some(StateChange { grain, old: Some(version), new }), ..Write::of_rows(rows) }
}
