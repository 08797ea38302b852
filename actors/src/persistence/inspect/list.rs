//! Finds the durable calls and jobs that match a filter.
//!
//! A call that is scheduled for another grain is stored with its sender, so a filter by target finds it last, by a
//! search. The waits of a job come from its records, so the loser of a race is listed until the job's next record.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use gristmill_core::topic::log::messages_after;
use gristmill_core::transaction::inspection::{Filter, Item};
use gristmill_core::transaction::job::{Jobs, MAX_STEPS, Records};
use gristmill_core::transaction::subscription::DeferredMessage;
use gristmill_core::transaction::{Entry, keys};
use prost::Message;
use tokio::time::Instant;

use super::error::InspectError;
use super::jobs::add_waits;
use crate::node::store::Store;
use crate::runtime::clock::wall_clock;

/// A search stops after it has read this many rows, or after [`MAX_TIME`].
const MAX_ROWS: usize = 5_000;

const MAX_TIME: Duration = Duration::from_secs(1);

/// The number of rows that are read at a time from a range that has turned out to be long.
const PAGE: usize = 1_000;

/// The number of ranges, or of grains with jobs, that are read concurrently.
const CONCURRENT_READS: usize = 16;

/// Reading the jobs of a grain counts as this many rows.
const ROWS_PER_GRAIN: usize = 20;

/// A larger page is only counted, so it lacks the waits of its jobs.
const MAX_PAGE_WITH_WAITS: u32 = 500;

/// How far a list of several jobs searches for waits that the last record does not name.
const WAIT_SEARCH_DEPTH: u32 = 16;

/// The size of one message or row in a response.
pub(super) const MAX_VALUE_BYTES: usize = 64 * 1024;

/// A page ends once its values have this size.
pub(super) const MAX_PAGE_BYTES: usize = 1024 * 1024;

/// A request for a page of durable calls and jobs.
#[derive(Clone, PartialEq, Message)]
pub struct CallQuery {
    /// The calls to list.
    #[prost(message, required, tag = "1")]
    pub filter: Filter,
    /// The [`next`](CallPage::next) of the previous page; empty for the first.
    #[prost(bytes = "bytes", tag = "2")]
    pub after: Bytes,
    /// The size of the page.
    #[prost(uint32, tag = "3")]
    pub limit: u32,
    /// Includes messages and metadata.
    #[prost(bool, tag = "4")]
    pub with_data: bool,
}

/// A page, which may be short or empty although it is not the last.
#[derive(Clone, PartialEq, Message)]
pub struct CallPage {
    /// The calls and jobs.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<Item>,
    /// `None` on the last page.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub next: Option<Bytes>,
}

/// Where a search continues.
#[derive(Clone, PartialEq, Message)]
struct Cursor {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    /// If the key is that of a wake-up, the first job of its grain that remains.
    #[prost(bytes = "bytes", tag = "2")]
    job: Bytes,
}

/// A call with its row, or a job with the wake-up of its grain.
pub(super) struct Match {
    pub(super) item: Item,
    pub(super) entry: Entry,
}

impl CallQuery {
    pub(super) async fn answer(self, storage: &Store) -> Result<CallPage, InspectError> {
        let (mut matches, mut next) = search(storage, &self.filter, self.after.clone(), self.limit as usize).await?;
        self.add_waits(storage, &mut matches).await?;
        let mut items = Vec::new();
        let mut bytes = 0;
        for mut found in matches {
            if bytes > MAX_PAGE_BYTES {
                next = Some(found.cursor());
                break;
            }
            let item = &mut found.item;
            match item.message.as_mut().filter(|_| self.with_data) {
                Some(message) => message.data.truncate(MAX_VALUE_BYTES),
                None => {
                    item.message = None;
                    item.metadata.clear();
                }
            }
            bytes += item.encoded_len();
            items.push(found.item);
        }
        Ok(CallPage { items, next })
    }

    async fn add_waits(&self, storage: &Store, matches: &mut [Match]) -> Result<(), InspectError> {
        let depth = if self.filter.id.is_some() { MAX_STEPS } else { WAIT_SEARCH_DEPTH };
        for chunk in matches.chunks_mut(CONCURRENT_READS) {
            let mut reads = Vec::new();
            for job in chunk.iter_mut().filter(|it| it.entry.is_wake_up() && it.is_started_job()) {
                if self.limit <= MAX_PAGE_WITH_WAITS {
                    reads.push(add_waits(storage, &mut job.item, depth));
                } else {
                    job.item.add_waits(&Records::default(), wall_clock());
                }
            }
            try_join_all(reads).await?;
        }
        Ok(())
    }
}

impl Match {
    /// Whether this is a job that has started. Only its grain can change it.
    fn is_started_job(&self) -> bool {
        self.item.id != self.entry.call.id
    }

    /// The cursor from which a search finds this one first.
    pub(super) fn cursor(&self) -> Bytes {
        let job = if self.is_started_job() { self.item.id.clone() } else { Bytes::new() };
        Cursor { key: self.entry.key.clone(), job }.encode_to_vec().into()
    }
}

/// Returns up to `limit` matches, and a cursor unless the search has reached its end.
pub(super) async fn search(
    storage: &Store,
    filter: &Filter,
    after: Bytes,
    limit: usize,
) -> Result<(Vec<Match>, Option<Bytes>), InspectError> {
    let invalid = || InspectError::Invalid("`after` is not the `next` of a page with this filter".into());
    let from = Cursor::decode(after).map_err(|_| invalid())?;
    let ranges = filter.ranges(&from.key).ok_or_else(invalid)?;
    let limit = limit.max(1);
    let deadline = Instant::now() + MAX_TIME;

    let mut scan = RangeScan { ranges: ranges.into(), rows_read: 0, is_long: false };
    let mut matches = Vec::<Match>::new();
    while !scan.ranges.is_empty() {
        let entries = scan.next_entries(storage, limit).await?;
        let mut chunks = entries.chunks(CONCURRENT_READS).peekable();
        while let Some(chunk) = chunks.next() {
            scan.rows_read += ROWS_PER_GRAIN * chunk.iter().filter(|entry| filter.needs_jobs_of(entry)).count();
            let found = try_join_all(chunk.iter().map(|entry| matches_of(storage, filter, entry, &from))).await?;
            matches.extend(found.into_iter().flatten());

            if filter.id.is_some() && !matches.is_empty() {
                return Ok((matches, None));
            }
            if let Some(next) = matches.get(limit).map(Match::cursor) {
                matches.truncate(limit);
                return Ok((matches, Some(next)));
            }
            if let Some(next) = chunks.peek().and_then(|chunk| chunk.first())
                && (scan.rows_read > MAX_ROWS + PAGE || Instant::now() > deadline)
            {
                return Ok((matches, Some(cursor_at(&next.key))));
            }
        }
        if let Some(Range { start, .. }) = scan.ranges.front()
            && (scan.rows_read >= MAX_ROWS || Instant::now() > deadline)
        {
            return Ok((matches, Some(cursor_at(start))));
        }
    }
    Ok((matches, None))
}

/// The rows that a search has yet to read.
struct RangeScan {
    ranges: VecDeque<Range<Bytes>>,
    rows_read: usize,
    /// The first range has filled its last page.
    is_long: bool,
}

impl RangeScan {
    /// Reads the next calls in order, for a search that wants `limit` matches.
    async fn next_entries(&mut self, storage: &Store, limit: usize) -> Result<Vec<Entry>, InspectError> {
        // A filter by kind has a range for each slot, and most of them may be empty.
        let width = if self.is_long { 1 } else { CONCURRENT_READS };
        let page = if self.is_long { PAGE } else { (limit + 1).min(PAGE) };
        let scans = self.ranges.iter().take(width).map(|range| storage.first_rows(range.clone(), page));

        let mut entries = Vec::new();
        for rows in try_join_all(scans).await? {
            let rest = rows.get(page - 1).map(|(last, _)| keys::after(last));
            self.rows_read += rows.len();
            self.is_long = rest.is_some();
            entries.extend(Entry::all(rows));
            if let Some(range) = self.ranges.pop_front()
                && let Some(start) = rest
            {
                self.ranges.push_front(start..range.end);
                break;
            }
        }
        Ok(entries)
    }
}

fn cursor_at(key: &Bytes) -> Bytes {
    Cursor { key: key.clone(), job: Bytes::new() }.encode_to_vec().into()
}

async fn matches_of(
    storage: &Store,
    filter: &Filter,
    entry: &Entry,
    from: &Cursor,
) -> Result<Vec<Match>, InspectError> {
    let first_job = Some(&from.job).filter(|job| !job.is_empty() && from.key == entry.key);
    let mut items = Vec::from_iter(Item::of_call(entry, wall_clock()).filter(|_| first_job.is_none()));
    if filter.needs_jobs_of(entry) {
        let grain = entry.call.target();
        let (range, limit) = Jobs::rows(&grain);
        // A grain with a damaged row cannot activate, so its wake-up is listed as overdue.
        let jobs = Jobs::load(&grain, storage.first_rows(range, limit).await?).unwrap_or_default();
        items.extend(Item::of_jobs(&jobs).into_iter().filter(|job| first_job.is_none_or(|first| job.id >= *first)));
    }
    items.retain(|item| filter.matches(item));
    if let [item] = &mut *items
        && let Some(message) = DeferredMessage::of(&entry.call)
    {
        let topic = storage.load(&message.topic).await?;
        item.behind = topic.and_then(|record| messages_after(record.data, message.number));
    }
    Ok(items.into_iter().map(|item| Match { item, entry: entry.clone() }).collect())
}
