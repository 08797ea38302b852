//! A backend that counts the records, rows and reminders that are read and written.
//!
//! It leaves out the polls of a member, which depend on the time that passes: the library's own records, and the
//! scans of the sweeper's task. Counts and `load_many` keep their defaults, which read each row.

use std::mem::take;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use gristmill::storage::MemoryStorage;
use gristmill::{ClusterIdentity, Commit, GrainStorage, Kind, Order, Record, Reminder, StorageFuture, Timing};
use gristmill_core::transaction::keys::Table;
use gristmill_testkit::TestCluster;
use tokio::task;

const LIBRARY_KIND: &str = "gristmill";

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cost {
    pub(super) reads: usize,
    pub(super) rows_read: usize,
    pub(super) commits: usize,
    pub(super) rows_written: usize,
}

#[derive(Debug, Default, Clone)]
pub(super) struct Meter {
    backend: MemoryStorage,
    cost: Arc<Mutex<Cost>>,
    sweeper: Arc<Mutex<Option<task::Id>>>,
}

impl Meter {
    pub(super) async fn member(&self, kinds: impl IntoIterator<Item = Kind>) -> TestCluster {
        let storage = self.clone();
        let builder = kinds.into_iter().fold(TestCluster::builder().timing(Timing::lan()), |it, kind| it.kind(kind));
        builder.configure(move |config| config.storage(storage.clone())).start().await
    }

    pub(super) fn take(&self) -> Cost {
        take(&mut self.cost.lock().unwrap())
    }

    /// Deducts the rows that each pass of `erase_all` reads by design (decision 80): all scheduled calls, and the names
    /// of the kind, once for records and once for reminders.
    pub(super) async fn deduct_erasure_passes(&self, kind: &str, passes: usize) {
        const ALL: usize = 10_000;

        let Range { start, end } = Table::Schedule.all();
        let calls = self.backend.scan(&*start..&*end, Order::Ascending, ALL).await.unwrap();
        let names = self.backend.names(kind, None, Order::Ascending, ALL).await.unwrap();
        let mut cost = self.cost.lock().unwrap();
        cost.rows_read = cost.rows_read.checked_sub(passes * (calls.len() + 2 * names.len())).unwrap();
    }

    fn count_read(&self, rows: usize) {
        let mut cost = self.cost.lock().unwrap();
        cost.reads += 1;
        cost.rows_read += rows;
    }

    fn count_commit(&self, rows: usize) {
        let mut cost = self.cost.lock().unwrap();
        cost.commits += 1;
        cost.rows_written += rows;
    }

    fn counted<'a, T: 'a>(&'a self, read: StorageFuture<'a, Vec<T>>) -> StorageFuture<'a, Vec<T>> {
        Box::pin(read.inspect_ok(|rows| self.count_read(rows.len())))
    }
}

impl GrainStorage for Meter {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        if grain.kind != LIBRARY_KIND {
            self.count_read(1);
        } else if grain.identity.starts_with("upkeep/schedule/") {
            *self.sweeper.lock().unwrap() = task::try_id();
        }
        self.backend.load(grain)
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        let scan = self.backend.scan(keys, order, limit);
        if *self.sweeper.lock().unwrap() == task::try_id() { scan } else { self.counted(scan) }
    }

    fn names<'a>(
        &'a self,
        kind: &'a str,
        after: Option<&'a str>,
        order: Order,
        limit: usize,
    ) -> StorageFuture<'a, Vec<String>> {
        let names = self.backend.names(kind, after, order, limit);
        if kind == LIBRARY_KIND { names } else { self.counted(names) }
    }

    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        self.counted(self.backend.grains(after, limit))
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        if commit.state.as_ref().is_none_or(|state| state.grain.kind != LIBRARY_KIND) {
            self.count_commit(rows_of(commit));
        }
        self.backend.commit(commit)
    }

    fn commit_all<'a>(&'a self, commits: &'a [Commit]) -> StorageFuture<'a, ()> {
        self.count_commit(commits.iter().map(rows_of).sum());
        self.backend.commit_all(commits)
    }

    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        self.counted(self.backend.reminders(grain))
    }

    fn replace_reminder<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<Reminder>,
    ) -> StorageFuture<'a, ()> {
        self.count_commit(1);
        self.backend.replace_reminder(grain, method, old, new)
    }

    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        let due = self.backend.due_reminders(now, again, limit);
        Box::pin(due.inspect_ok(|due| self.cost.lock().unwrap().rows_read += due.len()))
    }
}

fn rows_of(commit: &Commit) -> usize {
    usize::from(commit.state.is_some()) + commit.rows.len()
}
