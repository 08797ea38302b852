use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use gristmill::{
    ClusterIdentity, Commit, GrainStorage, NewState, Order, Record, Reminder, Sql, SqlRow, StateChange, StorageError,
    StorageFuture,
};
use gristmill_core::transaction::{Appended, IndexScan};

/// Wraps a storage backend for fault injection: hooks fail, delay or observe its operations.
///
/// Without hooks it forwards every call. Clones share the backend and the hooks, so a test can keep one and change the
/// hooks while its cluster runs. Members also use the backend in the background, and the hooks see that, too.
///
/// | fault | hook |
/// | --- | --- |
/// | outage | [`before`](Self::before) returns [`StorageError::Unavailable`] |
/// | lost request | `before` returns [`StorageError::Failed`] |
/// | lost response: stored, but reported as failed | [`after`](Self::after) returns `StorageError::Failed` |
/// | latency, or a hang | either hook sleeps, or never returns |
///
/// A lost response is not always an error for the grain. If the outcome of a `State::save` outside a transaction is
/// unknown, the member reads the record back, and `save` returns `Ok` if it was stored. To keep the outcome unknown,
/// fail that load too. The caller of a transaction gets the unknown outcome.
///
/// ```
/// use gristmill::storage::{GrainStorage as _, MemoryStorage, StorageError};
/// use gristmill_testkit::TestCluster;
/// use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
///
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// let storage = FaultyStorage::new(MemoryStorage::new());
/// let shared = storage.clone();
/// let cluster = TestCluster::builder().configure(move |config| config.storage(shared.clone())).start().await;
///
/// storage.before(async |operation| match operation {
///     StorageOperation::Commit(_) | StorageOperation::CommitAll(_) => {
///         Err(StorageError::Unavailable("injected".into()))
///     }
///     _ => Ok(()),
/// });
/// // Grains can now load their state, but not save it.
/// assert!(storage.replace(&("cart", "alice").into(), None, None).await.is_err());
/// storage.heal();
/// # });
/// ```
#[derive(Clone)]
pub struct FaultyStorage {
    backend: Arc<dyn GrainStorage>,
    hooks: Arc<Mutex<Hooks>>,
}

/// A call of a [`GrainStorage`] method, as the hooks of a [`FaultyStorage`] see it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum StorageOperation {
    /// [`GrainStorage::load`].
    Load(ClusterIdentity),
    /// [`GrainStorage::commit`], or [`GrainStorage::replace`] as a commit that changes only a state.
    Commit(Commit),
    /// [`GrainStorage::commit_all`], which stores an atomic call.
    CommitAll(Vec<Commit>),
    /// [`GrainStorage::scan`].
    #[non_exhaustive]
    Scan {
        /// The range of keys.
        keys: Range<Bytes>,
        /// The maximum number of rows.
        limit: usize,
    },
    /// [`GrainStorage::names`].
    #[non_exhaustive]
    Names {
        /// The kind whose grains are listed.
        kind: String,
    },
    /// Any other asynchronous method. A later version may give a method a variant of its own.
    #[non_exhaustive]
    Other {
        /// The name of the method, such as `"replace_reminder"`.
        method: &'static str,
    },
}

type Hook = Arc<dyn Fn(StorageOperation) -> StorageFuture<'static, ()> + Send + Sync>;

#[derive(Default)]
struct Hooks {
    before: Option<Hook>,
    after: Option<Hook>,
}

impl FaultyStorage {
    /// Wraps a backend, without hooks.
    #[must_use]
    pub fn new(backend: impl GrainStorage) -> Self {
        Self { backend: Arc::new(backend), hooks: Arc::default() }
    }

    /// Sets the hook that runs before each operation, replacing the previous one. If it returns an error, the operation
    /// fails with that error and does not reach the backend.
    pub fn before<F>(&self, hook: impl Fn(StorageOperation) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), StorageError>> + Send + 'static,
    {
        self.hooks().before = Some(Arc::new(move |operation| Box::pin(hook(operation))));
    }

    /// Sets the hook that runs after each operation that has succeeded, replacing the previous one. If it returns an
    /// error, the operation fails with that error although it has taken effect. For a write, return
    /// [`StorageError::Failed`]. An error such as `Unavailable` promises that nothing was stored, so the change would
    /// be applied again.
    pub fn after<F>(&self, hook: impl Fn(StorageOperation) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), StorageError>> + Send + 'static,
    {
        self.hooks().after = Some(Arc::new(move |operation| Box::pin(hook(operation))));
    }

    /// Removes both hooks. Hooks that are already running continue.
    pub fn heal(&self) {
        *self.hooks() = Hooks::default();
    }

    /// The backend without the hooks.
    pub(crate) fn backend(&self) -> &dyn GrainStorage {
        &*self.backend
    }

    fn hooks(&self) -> MutexGuard<'_, Hooks> {
        self.hooks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a closure, because a backend may start its work when the method is called, not when it is awaited.
    fn run<'a, T: Send + 'a>(
        &'a self,
        operation: StorageOperation,
        call: impl FnOnce(&'a dyn GrainStorage) -> StorageFuture<'a, T> + Send + 'a,
    ) -> StorageFuture<'a, T> {
        Box::pin(async move {
            let before = self.hooks().before.clone();
            if let Some(hook) = before {
                hook(operation.clone()).await?;
            }
            let result = call(&*self.backend).await?;
            let after = self.hooks().after.clone();
            if let Some(hook) = after {
                hook(operation).await?;
            }
            Ok(result)
        })
    }
}

// `load_with_rows` keeps its default, so that the hooks see a load and each scan.
impl GrainStorage for FaultyStorage {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        self.run(StorageOperation::Load(grain.clone()), |backend| backend.load(grain))
    }

    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        let state =
            StateChange { grain: grain.clone(), old, new: new.clone().map_or(NewState::Nothing, NewState::Record) };
        self.run(StorageOperation::Commit(Commit::new(Some(state), Vec::new())), move |backend| {
            backend.replace(grain, old, new)
        })
    }

    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        self.run(StorageOperation::Other { method: "reminders" }, |backend| backend.reminders(grain))
    }

    fn replace_reminder<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<Reminder>,
    ) -> StorageFuture<'a, ()> {
        let operation = StorageOperation::Other { method: "replace_reminder" };
        self.run(operation, move |backend| backend.replace_reminder(grain, method, old, new))
    }

    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        self.run(StorageOperation::Other { method: "due_reminders" }, move |backend| {
            backend.due_reminders(now, again, limit)
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        self.run(StorageOperation::Commit(commit.clone()), |backend| backend.commit(commit))
    }

    fn commit_all<'a>(&'a self, commits: &'a [Commit]) -> StorageFuture<'a, ()> {
        self.run(StorageOperation::CommitAll(commits.to_vec()), |backend| backend.commit_all(commits))
    }

    fn commit_and_locate<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, Vec<Appended>> {
        self.run(StorageOperation::Commit(commit.clone()), |backend| backend.commit_and_locate(commit))
    }

    fn scan_index<'a>(&'a self, scan: &'a IndexScan) -> StorageFuture<'a, Option<Vec<(Bytes, Bytes)>>> {
        self.run(StorageOperation::Other { method: "scan_index" }, |backend| backend.scan_index(scan))
    }

    fn append_horizon(&self) -> Option<u64> {
        self.backend.append_horizon()
    }

    fn set_cluster_size(&self, members: usize) {
        self.backend.set_cluster_size(members);
    }

    fn connection_usage(&self) -> Option<(usize, usize)> {
        self.backend.connection_usage()
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        let range = Bytes::copy_from_slice(keys.start)..Bytes::copy_from_slice(keys.end);
        self.run(StorageOperation::Scan { keys: range, limit }, move |backend| backend.scan(keys, order, limit))
    }

    fn count_rows<'a>(&'a self, keys: Range<&'a [u8]>) -> StorageFuture<'a, u64> {
        self.run(StorageOperation::Other { method: "count_rows" }, |backend| backend.count_rows(keys))
    }

    fn names<'a>(
        &'a self,
        kind: &'a str,
        after: Option<&'a str>,
        order: Order,
        limit: usize,
    ) -> StorageFuture<'a, Vec<String>> {
        self.run(StorageOperation::Names { kind: kind.into() }, move |backend| backend.names(kind, after, order, limit))
    }

    fn count_names<'a>(&'a self, kind: &'a str) -> StorageFuture<'a, u64> {
        self.run(StorageOperation::Other { method: "count_names" }, |backend| backend.count_names(kind))
    }

    fn load_many<'a>(&'a self, kind: &'a str, names: &'a [String]) -> StorageFuture<'a, Vec<Option<Record>>> {
        self.run(StorageOperation::Other { method: "load_many" }, |backend| backend.load_many(kind, names))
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

    fn select<'a>(&'a self, sql: &'a Sql) -> StorageFuture<'a, Vec<SqlRow>> {
        self.run(StorageOperation::Other { method: "select" }, |backend| backend.select(sql))
    }

    fn check_configuration(&self) -> StorageFuture<'_, Vec<String>> {
        self.run(StorageOperation::Other { method: "check_configuration" }, GrainStorage::check_configuration)
    }

    fn appended(&self, at_least: u64) -> StorageFuture<'_, u64> {
        self.run(StorageOperation::Other { method: "appended" }, move |backend| backend.appended(at_least))
    }

    fn stored_kinds(&self) -> StorageFuture<'_, BTreeSet<String>> {
        self.run(StorageOperation::Other { method: "stored_kinds" }, GrainStorage::stored_kinds)
    }

    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        self.run(StorageOperation::Other { method: "grains" }, move |backend| backend.grains(after, limit))
    }
}

impl fmt::Debug for FaultyStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FaultyStorage").field(&self.backend).finish()
    }
}
