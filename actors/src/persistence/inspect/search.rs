//! Finds the stored grains of an erasure, and the calls to them.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::try_join_all;
use gristmill_core::transaction::Entry;
use gristmill_core::transaction::erasure::Selection;
use gristmill_core::transaction::inspection::{Command, Listed};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Order, StorageError};

use super::error::InspectError;
use crate::call::schema::inspection::{ErasureScope, Source, StoragePage, StorageSearch};
use crate::node::Work;
use crate::node::context::ClusterContext;
use crate::node::store::Store;

/// The number of names or scheduled calls that one request reads.
const PAGE: usize = 500;

/// The number of rows that one request reads from a range. They may be large, and all belong to one grain.
const RANGE_PAGE: usize = 64;

/// The number of ranges that one request reads. Most are empty.
const RANGE_BATCH: usize = 16;

impl ErasureScope {
    pub(crate) fn selection(&self) -> Selection {
        Selection::new(self.kinds.clone(), self.first_part.as_deref())
    }
}

impl StorageSearch {
    pub(super) async fn answer(self, cluster: &ClusterContext, storage: &Store) -> Result<StoragePage, InspectError> {
        let source = Source::try_from(self.source).map_err(|_| InspectError::older_version())?;
        let work = Work::background(Work::NO_KIND, Work::ERASURE).read();
        let _permit = cluster.current_node().admission.acquire(work, 0).await;

        let search = Search { storage, selection: self.scope.selection(), cursor: self.cursor };
        let kind = self.scope.kinds.first().map_or("", String::as_str);
        Ok(match source {
            Source::Records => search.records(kind).await,
            Source::OtherSchedules => search.other_schedules().await,
            Source::Inboxes => search.rows(search.selection.inboxes()).await,
            Source::OtherRows => search.rows(search.selection.other_rows()).await,
            Source::RecordsAndReminders => search.records_and_reminders(kind).await,
        }?)
    }
}

struct Search<'a> {
    storage: &'a Store,
    selection: Selection,
    /// The last name of the previous page, or the first key of this one.
    cursor: Bytes,
}

impl Search<'_> {
    /// Reads all names of the kind. In the backend's collation, those with one prefix need not be adjacent.
    async fn records(&self, kind: &str) -> Result<StoragePage, StorageError> {
        let after = str::from_utf8(&self.cursor).ok().filter(|name| !name.is_empty());
        let names = self.storage.names(kind, after, Order::Ascending, PAGE).await?;
        Ok(self.page_of(names.into_iter().map(|name| ClusterIdentity::new(kind, name)).collect()))
    }

    /// A custom backend may lack this list, or sort it differently, so it cannot replace that of the records.
    async fn records_and_reminders(&self, kind: &str) -> Result<StoragePage, StorageError> {
        let after = ClusterIdentity::new(kind, String::from_utf8_lossy(&self.cursor));
        match self.storage.grains(Some(&after), PAGE).await {
            Err(StorageError::NoList) => self.records(kind).await,
            grains => Ok(self.page_of(grains?.into_iter().take_while(|grain| grain.kind == kind).collect())),
        }
    }

    fn page_of(&self, mut grains: Vec<ClusterIdentity>) -> StoragePage {
        let next = grains.get(PAGE - 1).map(|last| last.identity.clone().into());
        grains.retain(|grain| self.selection.contains(grain));
        StoragePage { grains, cancellations: Vec::new(), next }
    }

    /// A scheduled call is stored with its sender, which may be any grain.
    async fn other_schedules(&self) -> Result<StoragePage, StorageError> {
        let rows = self.storage.first_rows(self.rest_of(&Table::Schedule.all()), PAGE).await?;
        let next = rows.get(PAGE - 1).map(|(last, _)| keys::after(last));
        let with_target = |entry| Some((self.selection.target_from_outside(&entry)?, entry));
        let (grains, calls): (_, Vec<_>) = Entry::all(rows).filter_map(with_target).unzip();
        Ok(StoragePage { grains, cancellations: cancellations(&calls), next })
    }

    async fn rows(&self, mut ranges: Vec<Range<Bytes>>) -> Result<StoragePage, StorageError> {
        ranges.retain(|range| range.end > self.cursor);
        let is_long = ranges.first().is_some_and(|first| first.start < self.cursor);
        let width = if is_long { 1 } else { RANGE_BATCH };
        let scans = ranges.iter().take(width).map(|range| self.storage.first_rows(self.rest_of(range), RANGE_PAGE));

        let mut next = ranges.get(width).map(|range| range.start.clone());
        let mut rows = Vec::new();
        for page in try_join_all(scans).await? {
            let rest = page.get(RANGE_PAGE - 1).map(|(last, _)| keys::after_grain(last));
            rows.extend(page);
            if rest.is_some() {
                next = rest;
                break;
            }
        }

        let mut grains: Vec<_> = rows.iter().filter_map(|(key, _)| Some(keys::classify(key)?.0)).collect();
        grains.dedup();
        rows.retain(|(key, _)| Table::Inbox.has(key));
        let is_from_inside = |entry: &Entry| entry.call.sender.as_ref().is_some_and(|it| self.selection.contains(it));
        let calls: Vec<_> = Entry::all(rows).filter(is_from_inside).collect();
        Ok(StoragePage { grains, cancellations: cancellations(&calls), next })
    }

    fn rest_of(&self, range: &Range<Bytes>) -> Range<Bytes> {
        range.start.clone().max(self.cursor.clone())..range.end.clone()
    }
}

/// One command for each grain that stores some of the calls.
fn cancellations(calls: &[Entry]) -> Vec<Command> {
    let command = |calls: &[Entry]| Command { calls: calls.iter().map(Listed::for_erasure).collect(), discards: true };
    calls.chunk_by(|one, other| one.holder() == other.holder()).map(command).collect()
}
