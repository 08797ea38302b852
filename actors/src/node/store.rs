//! The wrapper through which a node accesses its storage backend.

mod control;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
#[cfg(feature = "serde")]
use gristmill_core::transaction::RowScan;
use gristmill_core::transaction::{Appended, IndexScan, Rows};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::Caller;
use gristmill_storage::{Commit, GrainStorage, Order, Record, Reminder, Sql, SqlRow, StorageError, StorageFuture};
use tokio::runtime::Handle;

pub(crate) use self::control::ControlStore;
use crate::call::Running;
use crate::call::storage_error::outage;
use crate::runtime::control::enter_unless_current;
use crate::telemetry::statistics::{Operations, StorageMonitor, StorageReport};

/// How long a read that must not wait is attempted in a known outage, which may have just ended.
const OUTAGE_READ_TIMEOUT: Duration = Duration::from_millis(50);

/// Wraps the configured [`GrainStorage`] and mirrors its methods. It passes the caller's context to the backend, by
/// default that of the running grain, measures its operations, and turns a backend panic into [`StorageError::Failed`].
#[derive(Debug, Clone)]
pub(crate) struct Store {
    shared: Arc<Shared>,
    caller: Option<Arc<Caller>>,
    /// The runtime that gets the tasks and connections of an operation, if that is not the current one.
    runtime: Option<Arc<Handle>>,
}

#[derive(Debug)]
struct Shared {
    monitor: StorageMonitor,
    backend: Arc<dyn GrainStorage>,
}

macro_rules! forward {
    ($run:ident, $counted_as:expr => $(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        pub(crate) async fn $name(&self, $($argument: $type),*) -> Result<$output, StorageError> {
            self.$run($counted_as, || self.shared.backend.$name($($argument),*)).await
        }
    )*};
}

impl Store {
    pub(crate) fn new(backend: impl GrainStorage) -> Self {
        Self::from_shared(Arc::new(backend))
    }

    fn from_shared(backend: Arc<dyn GrainStorage>) -> Self {
        Caller::set_default(Running::storage_caller);
        let shared = Shared { monitor: StorageMonitor::default(), backend };
        Self { shared: Arc::new(shared), caller: None, runtime: None }
    }

    /// For wrapping the backend before a node starts.
    pub(crate) fn backend(&self) -> Arc<dyn GrainStorage> {
        Arc::clone(&self.shared.backend)
    }

    /// The same backend, for operations on behalf of `caller`.
    pub(crate) fn on_behalf_of(&self, caller: Caller) -> Self {
        Self { shared: Arc::clone(&self.shared), caller: Some(Arc::new(caller)), runtime: self.runtime.clone() }
    }

    /// The same backend, for a task of another runtime. That one may be busy, so it must not drive a connection or a
    /// batch that grains share.
    pub(crate) fn on_runtime(&self, runtime: &Handle) -> Self {
        Self { runtime: Some(Arc::new(runtime.clone())), ..self.clone() }
    }

    pub(crate) fn runs_sql(&self) -> bool {
        self.shared.backend.runs_sql()
    }

    #[cfg(feature = "serde")]
    pub(crate) fn locks_missing_records(&self) -> bool {
        self.shared.backend.locks_missing_records()
    }

    /// `None` if the backend has no fingerprint, or cannot tell it in time.
    pub(crate) async fn fingerprint(&self, limit: Duration) -> Option<String> {
        tokio::time::timeout(limit, self.shared.backend.fingerprint()).await.ok()?.ok()?
    }

    pub(crate) fn has_control_connection(&self) -> bool {
        self.shared.backend.has_control_connection()
    }

    pub(crate) fn append_horizon(&self) -> Option<u64> {
        self.shared.backend.append_horizon()
    }

    pub(crate) fn set_cluster_size(&self, members: usize) {
        self.shared.backend.set_cluster_size(members);
    }

    pub(crate) fn monitor(&self) -> &StorageMonitor {
        &self.shared.monitor
    }

    /// The size of the backend's pool, or 0.
    pub(crate) fn connections(&self) -> usize {
        self.shared.backend.connection_usage().map_or(0, |(_, limit)| limit)
    }

    pub(crate) fn report(&self) -> StorageReport {
        self.monitor().report(self.shared.backend.connection_usage())
    }

    forward! {
        read, Self::reads =>
        fn load(grain: &ClusterIdentity) -> Option<Record>;
        fn load_many(kind: &str, names: &[String]) -> Vec<Option<Record>>;
        fn scan(keys: Range<&[u8]>, order: Order, limit: usize) -> Rows;
        fn count_rows(keys: Range<&[u8]>) -> u64;
        fn names(kind: &str, after: Option<&str>, order: Order, limit: usize) -> Vec<String>;
        fn count_names(kind: &str) -> u64;
        fn grains(after: Option<&ClusterIdentity>, limit: usize) -> Vec<ClusterIdentity>;
        fn select(sql: &Sql) -> Vec<SqlRow>;
        fn reminders(grain: &ClusterIdentity) -> Vec<Reminder>;
    }

    #[cfg(feature = "serde")]
    forward! {
        read, Self::reads =>
        fn load_with_rows(grain: &ClusterIdentity, scans: &[RowScan]) -> (Option<Record>, Vec<Rows>);
    }

    #[cfg(feature = "serde")]
    forward! {
        run, Self::writes =>
        fn commit_all(commits: &[Commit]) -> ();
    }

    forward! {
        run, Self::writes =>
        fn replace(grain: &ClusterIdentity, old: Option<u64>, new: Option<Record>) -> ();
        fn commit(commit: &Commit) -> ();
        fn commit_and_locate(commit: &Commit) -> Vec<Appended>;
        fn replace_reminder(grain: &ClusterIdentity, method: &str, old: Option<u64>, new: Option<Reminder>) -> ();
    }

    // These may succeed without reaching the database, or without writing to it, and would hide an outage.
    forward! {
        run, |_| None =>
        fn scan_index(scan: &IndexScan) -> Option<Rows>;
        fn due_reminders(now: u64, again: u64, limit: usize) -> Vec<(ClusterIdentity, Reminder)>;
        fn check_configuration() -> Vec<String>;
        fn stored_kinds() -> BTreeSet<String>;
    }

    /// Like [`commit_and_locate`](Self::commit_and_locate) on behalf of `caller`, without a copy of the commit.
    pub(crate) fn commit_owned(
        &self,
        caller: Caller,
        commit: impl FnOnce() -> Commit,
    ) -> impl Future<Output = Result<Vec<Appended>, StorageError>> {
        self.run_for(Some(caller), Self::writes, || self.shared.backend.commit_owned(commit()))
    }

    /// The first rows of a range.
    pub(crate) async fn first_rows(&self, keys: Range<Bytes>, limit: usize) -> Result<Rows, StorageError> {
        self.scan(&keys.start..&keys.end, Order::Ascending, limit).await
    }

    /// The first rows of each range. The ranges are read concurrently.
    pub(crate) async fn first_rows_of_each(
        &self,
        mut ranges: Vec<Range<Bytes>>,
        limit: usize,
    ) -> Result<Rows, StorageError> {
        if ranges.len() == 1 {
            return self.first_rows(ranges.remove(0), limit).await;
        }
        Ok(try_join_all(ranges.into_iter().map(|keys| self.first_rows(keys, limit))).await?.concat())
    }

    fn reads(&self) -> Option<&Operations> {
        Some(&self.monitor().reads)
    }

    fn writes(&self) -> Option<&Operations> {
        Some(&self.monitor().writes)
    }

    /// Like [`run`](Self::run), but gives up in an outage if the turn [must not wait](Running::fails_in_outage).
    async fn read<'a, T: Send + 'a>(
        &'a self,
        counted_as: fn(&Self) -> Option<&Operations>,
        begin: impl FnOnce() -> StorageFuture<'a, T>,
    ) -> Result<T, StorageError> {
        let must_not_wait = Running::fails_in_outage();
        self.run(counted_as, || if must_not_wait { Box::pin(self.until_outage(begin())) } else { begin() }).await
    }

    async fn until_outage<T>(&self, mut read: StorageFuture<'_, T>) -> Result<T, StorageError> {
        loop {
            match tokio::time::timeout(OUTAGE_READ_TIMEOUT, &mut read).await {
                Ok(result) => return result,
                Err(_) if self.monitor().is_down() => return Err(outage()),
                Err(_) => {}
            }
        }
    }

    fn run<'a, T>(
        &self,
        counted_as: fn(&Self) -> Option<&Operations>,
        begin: impl FnOnce() -> StorageFuture<'a, T>,
    ) -> impl Future<Output = Result<T, StorageError>> {
        self.run_for(self.caller.as_deref().cloned(), counted_as, begin)
    }

    /// Takes a closure because a backend may read its caller, or panic, before it returns its future.
    async fn run_for<'a, T>(
        &self,
        caller: Option<Caller>,
        counted_as: fn(&Self) -> Option<&Operations>,
        begin: impl FnOnce() -> StorageFuture<'a, T>,
    ) -> Result<T, StorageError> {
        // Successes on the reserved connection would hide a failure of all others.
        let is_reserved = caller.as_ref().is_some_and(|it| it.is_control_plane && self.has_control_connection());
        let measured = counted_as(self).filter(|_| !is_reserved).map(Operations::begin);
        let operation = async {
            let enter = || self.runtime.as_deref().and_then(enter_unless_current);
            let mut operation = {
                let _runtime = enter();
                begin()
            };
            poll_fn(|context| {
                let _runtime = enter();
                operation.as_mut().poll(context)
            })
            .await
        };
        let operation = AssertUnwindSafe(operation).catch_unwind();
        let result = match caller {
            Some(caller) => caller.scope(operation).await,
            None => operation.await,
        };
        let result = result.unwrap_or_else(|_| Err(StorageError::Failed("the storage backend panicked".into())));
        if let Some(measured) = measured {
            measured.end(result.as_ref().err());
        }
        result
    }
}
