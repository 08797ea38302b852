//! Reads what one grain has stored. The reads are not one snapshot.

use std::ops::Range;

use bytes::Bytes;
use gristmill_core::transaction::inspection::Excerpt;
use gristmill_core::transaction::job::queue_call_id;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::StorageError;
use gristmill_storage::internal::has_state;
use prost::Message;

use super::list::{MAX_PAGE_BYTES, MAX_VALUE_BYTES};
use crate::node::store::Store;

const MAX_COLLECTIONS: usize = 50;

/// A request for the data of a grain.
#[derive(Clone, PartialEq, Message)]
pub struct GrainQuery {
    /// The grain.
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    /// The number of rows of each collection. With 0, only the size of the state is returned, too.
    #[prost(uint32, tag = "2")]
    pub rows: u32,
    /// Selects one collection.
    #[prost(string, optional, tag = "3")]
    pub collection: Option<String>,
    /// The key after which its rows begin.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub after: Option<Bytes>,
}

/// The stored data of a grain.
#[derive(Clone, PartialEq, Message)]
pub struct GrainData {
    /// Its state, if it has one.
    #[prost(message, optional, tag = "1")]
    pub state: Option<Excerpt>,
    /// The schema version of that.
    #[prost(uint32, tag = "2")]
    pub schema: u32,
    /// Its first collections, by name.
    #[prost(message, repeated, tag = "3")]
    pub collections: Vec<CollectionData>,
    /// The number of calls in its inbox.
    #[prost(uint64, tag = "4")]
    pub waiting: u64,
    /// The number of calls in its schedule, including failing ones.
    #[prost(uint64, tag = "5")]
    pub scheduled: u64,
    /// The number of its dead letters.
    #[prost(uint64, tag = "6")]
    pub refused: u64,
    /// The number of its open and queued jobs.
    #[prost(uint64, tag = "7")]
    pub jobs: u64,
    /// The number of replies that are stored under idempotency keys.
    #[prost(uint64, tag = "8")]
    pub replies: u64,
    /// The number of its reminders.
    #[prost(uint64, tag = "9")]
    pub reminders: u64,
    /// It has subscribed to a typed topic at some time.
    #[prost(bool, tag = "10")]
    pub has_subscriptions: bool,
    /// It has collections besides those that are listed.
    #[prost(bool, tag = "11")]
    pub has_more_collections: bool,
}

/// A page of a collection.
#[derive(Clone, PartialEq, Message)]
pub struct CollectionData {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The number of all its rows.
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// The rows of this page.
    #[prost(message, repeated, tag = "3")]
    pub rows: Vec<RowData>,
    /// More rows follow.
    #[prost(bool, tag = "4")]
    pub has_more: bool,
}

/// A row of a collection.
#[derive(Clone, PartialEq, Message)]
pub struct RowData {
    /// Its key within the collection.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Its value.
    #[prost(message, required, tag = "2")]
    pub value: Excerpt,
}

impl GrainQuery {
    pub(super) async fn answer(self, storage: &Store) -> Result<GrainData, StorageError> {
        let grain = &self.grain;
        let count = async |keys: Range<Bytes>| or_default(storage.count_rows(&keys.start..&keys.end).await);
        let (record, mut collections, reminders, waiting, scheduled, refused, jobs, replies, subscriptions) = tokio::try_join!(
            storage.load(grain),
            async { or_default(self.collections(storage).await) },
            async { or_default(storage.reminders(grain).await) },
            count(Table::Inbox.of_grain(grain)),
            count(Table::Schedule.of_grain(grain)),
            count(Table::DeadLetters.of_grain(grain)),
            count(keys::prefixed(keys::jobs(grain, &[b"C"]))),
            count(Table::Answers.of_grain(grain)),
            count(subscription_rows(grain)),
        )?;
        let queued = count(keys::queued_jobs(grain)).await?;
        let queue_calls = count(keys::prefixed(Table::Schedule.key(grain, &[&queue_call_id()]))).await?;
        let record = record.filter(has_state);
        let limit = if self.rows > 0 { MAX_PAGE_BYTES } else { 0 };
        let has_more_collections = collections.len() > MAX_COLLECTIONS;
        collections.truncate(MAX_COLLECTIONS);
        Ok(GrainData {
            schema: record.as_ref().map_or(0, |record| record.schema),
            state: record.map(|record| Excerpt::new(&record.data, limit)),
            collections,
            waiting,
            // One of these is the wake-up of the jobs, and another that of the queues.
            scheduled: scheduled.saturating_sub((jobs + queue_calls).min(1) + queue_calls),
            refused,
            jobs: jobs + queued,
            replies,
            reminders: reminders.len() as u64,
            has_subscriptions: subscriptions > 0,
            has_more_collections,
        })
    }

    async fn collections(&self, storage: &Store) -> Result<Vec<CollectionData>, StorageError> {
        let mut all = Vec::new();
        let mut bytes = 0;
        if let Some(name) = &self.collection {
            return Ok(vec![self.page(storage, name.clone(), &mut bytes).await?]);
        }
        let rows = keys::collections(&self.grain);
        let mut start = subscription_rows(&self.grain).end;
        while all.len() <= MAX_COLLECTIONS
            && let Some((key, _)) = storage.first_rows(start..rows.end.clone(), 1).await?.pop()
        {
            let name = key.get(rows.start.len()..).unwrap_or_default().split(|byte| *byte == 0).next();
            let name = String::from_utf8_lossy(name.unwrap_or_default()).into_owned();
            start = keys::behind(&keys::collection(&self.grain, &name));
            all.push(self.page(storage, name, &mut bytes).await?);
        }
        Ok(all)
    }

    /// `bytes` is the size of the response so far. Beyond the limit, a page has only one row.
    async fn page(&self, storage: &Store, name: String, bytes: &mut usize) -> Result<CollectionData, StorageError> {
        let all = keys::prefixed(keys::collection(&self.grain, &name));
        let limit = self.rows as usize;
        let start = self.after.as_ref().map_or(all.start.clone(), |key| keys::after(&[&all.start[..], key].concat()));
        let (count, found) = tokio::try_join!(
            storage.count_rows(&all.start..&all.end),
            storage.first_rows(start..all.end.clone(), limit + 1)
        )?;
        let mut rows = Vec::new();
        for (key, value) in found.iter().take(limit) {
            if *bytes > MAX_PAGE_BYTES && !rows.is_empty() {
                break;
            }
            let row = RowData { key: key.slice(all.start.len()..), value: Excerpt::new(value, MAX_VALUE_BYTES) };
            *bytes += row.encoded_len();
            rows.push(row);
        }
        Ok(CollectionData { name, count, has_more: found.len() > rows.len(), rows })
    }
}

/// A subscriber keeps its positions in the collection without a name.
fn subscription_rows(grain: &ClusterIdentity) -> Range<Bytes> {
    keys::prefixed(keys::collection(grain, ""))
}

/// Not every storage backend supports reminders and transactions.
fn or_default<T: Default>(read: Result<T, StorageError>) -> Result<T, StorageError> {
    if matches!(read, Err(StorageError::NoReminders | StorageError::NoTurns)) { Ok(T::default()) } else { read }
}
