use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use gristmill::{
    ClusterIdentity, Commit, GrainStorage, Order, Record, Reminder, Sql, SqlRow, StorageError, StorageFuture,
};
use gristmill_core::transaction::{Appended, IndexScan, RowScan, Rows};

use super::Wire;

const CRASHED: &str = "the node has crashed";

/// A storage backend as one node reaches it: requests and responses both pass the node's [`Wire`].
#[derive(Debug)]
pub(crate) struct WiredStorage {
    backend: Arc<dyn GrainStorage>,
    wire: Arc<Wire>,
}

impl WiredStorage {
    pub(crate) fn new(backend: Arc<dyn GrainStorage>, wire: Arc<Wire>) -> Self {
        Self { backend, wire }
    }

    /// Takes a closure, because a backend may start its work when the method is called, not when it is awaited.
    fn run<'a, T: Send + 'a>(
        &'a self,
        call: impl FnOnce() -> StorageFuture<'a, T> + Send + 'a,
    ) -> StorageFuture<'a, T> {
        Box::pin(async move {
            self.wire.pass().await.map_err(|_| StorageError::Unavailable(CRASHED.into()))?;
            let response = call().await;
            self.wire.pass().await.map_err(|_| StorageError::Failed(CRASHED.into()))?;
            response
        })
    }
}

macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $name<'a>(&'a self, $($argument: $type),*) -> StorageFuture<'a, $output> {
            self.run(move || self.backend.$name($($argument),*))
        }
    )*};
}

#[warn(clippy::missing_trait_methods, reason = "a default would hide the backend's own method")]
impl GrainStorage for WiredStorage {
    forward! {
        fn load(grain: &'a ClusterIdentity) -> Option<Record>;
        fn load_with_rows(grain: &'a ClusterIdentity, scans: &'a [RowScan]) -> (Option<Record>, Vec<Rows>);
        fn load_many(kind: &'a str, names: &'a [String]) -> Vec<Option<Record>>;
        fn replace(grain: &'a ClusterIdentity, old: Option<u64>, new: Option<Record>) -> ();
        fn commit(commit: &'a Commit) -> ();
        fn commit_all(commits: &'a [Commit]) -> ();
        fn commit_and_locate(commit: &'a Commit) -> Vec<Appended>;
        fn commit_owned(commit: Commit) -> Vec<Appended>;
        fn scan(keys: Range<&'a [u8]>, order: Order, limit: usize) -> Rows;
        fn scan_index(scan: &'a IndexScan) -> Option<Rows>;
        fn count_rows(keys: Range<&'a [u8]>) -> u64;
        fn names(kind: &'a str, after: Option<&'a str>, order: Order, limit: usize) -> Vec<String>;
        fn count_names(kind: &'a str) -> u64;
        fn stored_kinds() -> BTreeSet<String>;
        fn grains(after: Option<&'a ClusterIdentity>, limit: usize) -> Vec<ClusterIdentity>;
        fn reminders(grain: &'a ClusterIdentity) -> Vec<Reminder>;
        fn replace_reminder(grain: &'a ClusterIdentity, method: &'a str, old: Option<u64>, new: Option<Reminder>) -> ();
        fn due_reminders(now: u64, again: u64, limit: usize) -> Vec<(ClusterIdentity, Reminder)>;
        fn select(sql: &'a Sql) -> Vec<SqlRow>;
        fn appended(at_least: u64) -> u64;
        fn check_configuration() -> Vec<String>;
    }

    fn fingerprint(&self) -> StorageFuture<'_, Option<String>> {
        self.backend.fingerprint()
    }

    fn locks_missing_records(&self) -> bool {
        self.backend.locks_missing_records()
    }

    fn runs_sql(&self) -> bool {
        self.backend.runs_sql()
    }

    fn append_horizon(&self) -> Option<u64> {
        self.backend.append_horizon()
    }

    fn set_cluster_size(&self, members: usize) {
        self.backend.set_cluster_size(members);
    }

    fn has_control_connection(&self) -> bool {
        self.backend.has_control_connection()
    }

    fn connection_usage(&self) -> Option<(usize, usize)> {
        self.backend.connection_usage()
    }
}
