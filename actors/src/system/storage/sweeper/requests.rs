//! Executes the requests of the machines of all slots, concurrently.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::{Request, Response, Rows, Sweep, Write};
use gristmill_messages::logging;
use gristmill_storage::{Commit, Order, StorageError};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::persistence::cleanup;
use crate::persistence::wakes::wake_swept;

/// The number of large scans and commits in flight. More would take the connections and the memory of the grains.
const MAX_LARGE_OPERATIONS: usize = 2;

/// A scan of the upkeep first asks for this number of rows, together with all others. Usually there are no more.
const PROBE_ROWS: usize = 16;

/// A small scan that takes longer has stalled, for example on a table lock. The PostgreSQL backend reports an outage
/// before that, and bisects a batch without a response only later, when each part would take a connection.
const STALL_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The number of stalled scans that are repeated at a time.
const MAX_STALLED_SCANS: usize = 2;

/// The kind of machine that has made a request.
#[derive(Clone, Copy)]
pub(super) enum MachineKind {
    Sweeper(Sweep),
    Upkeep,
}

/// The storage backend does not support transactions.
pub(super) struct NoTransactions;

pub(super) struct RequestExecutor<'a> {
    storage: &'a Store,
    cluster: &'a ClusterContext,
    large_operations: Semaphore,
    stalled_scans: Semaphore,
    is_failing: AtomicBool,
}

impl<'a> RequestExecutor<'a> {
    pub(super) fn new(cluster: &'a ClusterContext, storage: &'a Store) -> Self {
        Self {
            storage,
            cluster,
            large_operations: Semaphore::new(MAX_LARGE_OPERATIONS),
            stalled_scans: Semaphore::new(MAX_STALLED_SCANS),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Executes the requests that follow from one input. At most one of them has a response; a wake has none.
    pub(super) async fn execute(
        &self,
        requests: Vec<Request>,
        kind: MachineKind,
    ) -> Result<Option<Response>, NoTransactions> {
        let mut response = None;
        for request in requests {
            let result = match request {
                Request::Wake(grain, due) => {
                    wake_swept(self.cluster, grain, due);
                    continue;
                }
                Request::Scan(ranges, limit) => self.scan(ranges, limit, kind).await.map(Response::Scanned),
                Request::ScanIndex(scan) => {
                    let rows = self.limit_if_stalled(|| self.storage.scan_index(&scan)).await;
                    rows.map(|rows| rows.map_or(Response::NoIndex, Response::Scanned))
                }
                Request::Load(record) => self.storage.load(&record).await.map(Response::Loaded),
                Request::Commit(Write { state, rows, .. }) => {
                    let _permit = self.large_operations.acquire().await;
                    let commit = Commit::new(state, rows);
                    cleanup::commit(self.cluster.original_node(), self.storage, &commit)
                        .await
                        .map(|()| Response::Committed)
                }
            };
            response = Some(self.response_to(result)?);
        }
        Ok(response)
    }

    async fn scan(&self, ranges: Vec<Range<Bytes>>, limit: usize, kind: MachineKind) -> Result<Rows, StorageError> {
        match (kind, ranges.as_slice()) {
            // The rows of a schedule's index are tiny, whereas those of an inbox contain their messages.
            (MachineKind::Sweeper(Sweep::Schedule), _) => self.small_scan(&ranges, limit).await,
            (MachineKind::Sweeper(Sweep::Inboxes), _) if limit <= PROBE_ROWS => self.small_scan(&ranges, limit).await,
            (MachineKind::Upkeep, [range]) => {
                let probe = || self.storage.first_rows(range.clone(), limit.min(PROBE_ROWS));
                let rows = self.limit_if_stalled(probe).await?;
                if rows.len() < PROBE_ROWS { Ok(rows) } else { self.large_scan(ranges, limit).await }
            }
            (MachineKind::Sweeper(Sweep::Inboxes) | MachineKind::Upkeep, _) => self.large_scan(ranges, limit).await,
        }
    }

    async fn small_scan(&self, ranges: &[Range<Bytes>], limit: usize) -> Result<Rows, StorageError> {
        if let [Range { start, end }] = ranges {
            return self.limit_if_stalled(|| self.storage.scan(start..end, Order::Ascending, limit)).await;
        }
        self.limit_if_stalled(|| self.storage.first_rows_of_each(ranges.to_vec(), limit)).await
    }

    async fn large_scan(&self, ranges: Vec<Range<Bytes>>, limit: usize) -> Result<Rows, StorageError> {
        let _permit = self.large_operations.acquire().await;
        self.storage.first_rows_of_each(ranges, limit).await
    }

    /// Runs a scan together with those of all other slots. If it stalls, cancels it and repeats it under a permit.
    async fn limit_if_stalled<F: Future>(&self, scan: impl Fn() -> F) -> F::Output {
        if let Ok(result) = timeout(STALL_TIMEOUT, scan()).await {
            return result;
        }
        let _permit = self.stalled_scans.acquire().await;
        scan().await
    }

    fn response_to(&self, result: Result<Response, StorageError>) -> Result<Response, NoTransactions> {
        match &result {
            Err(StorageError::NoTurns) => return Err(NoTransactions),
            // It may not have reached the database.
            Ok(Response::NoIndex) => {}
            // A stale write means that a grain or another member wrote first.
            Ok(_) | Err(StorageError::StaleWriter) => self.is_failing.store(false, Ordering::Relaxed),
            Err(error) if !self.is_failing.swap(true, Ordering::Relaxed) => {
                logging::warn!(%error, "durable calls are not swept until the storage backend responds");
            }
            Err(_) => {}
        }
        Ok(result.unwrap_or(Response::Failed))
    }
}
