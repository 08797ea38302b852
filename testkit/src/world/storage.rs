//! The simulated database as a node sees it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use gristmill::ClusterIdentity;
use gristmill::storage::{Commit, GrainStorage, Order, Record, Reminder, Sql, SqlRow, StorageError, StorageFuture};
use gristmill_core::transaction::{Appended, IndexScan, RowScan, Rows};
use tokio::sync::oneshot;

use super::database::Request;
use super::history::SentCommit;
use super::host::ProcessId;
use super::state::Shared;
use crate::stored::summarize;

#[derive(Debug)]
pub(super) struct SimulatedStorage {
    pub(super) shared: Shared,
    pub(super) process: ProcessId,
    pub(super) runs_sql: bool,
}

impl SimulatedStorage {
    fn sent(&self, commit: &Commit, is_part: bool) -> Arc<SentCommit> {
        let sent_at = self.shared.lock().now;
        Arc::new(SentCommit { commit: commit.clone(), summary: summarize(commit), sent_at, is_part })
    }

    fn request<T: Send + 'static>(
        &self,
        commits: Vec<Arc<SentCommit>>,
        operation: impl FnOnce(&dyn GrainStorage) -> Result<T, StorageError> + Send + 'static,
    ) -> StorageFuture<'_, T> {
        self.send(commits, false, operation)
    }

    fn send<T: Send + 'static>(
        &self,
        commits: Vec<Arc<SentCommit>>,
        is_query: bool,
        operation: impl FnOnce(&dyn GrainStorage) -> Result<T, StorageError> + Send + 'static,
    ) -> StorageFuture<'_, T> {
        Box::pin(async move {
            let (caller, response) = oneshot::channel();
            self.shared.lock().submit(Request {
                process: self.process,
                commits,
                is_query,
                execute: Box::new(|backend| Ok(Box::new(operation(backend)?))),
                caller: Some(caller),
            });
            let value = response.await.map_err(|_| StorageError::Failed("the simulation has ended".into()))??;
            let Ok(value) = value.downcast() else { unreachable!("the operation returns a `T`") };
            Ok(*value)
        })
    }
}

/// Returns the result of an operation on an in-memory backend.
pub(super) fn complete<T>(mut operation: StorageFuture<'_, T>) -> Result<T, StorageError> {
    match operation.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("an in-memory backend never waits"),
    }
}

impl GrainStorage for SimulatedStorage {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        let grain = grain.clone();
        self.request(Vec::new(), move |backend| complete(backend.load(&grain)))
    }

    /// One request, as on PostgreSQL.
    fn load_with_rows<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        scans: &'a [RowScan],
    ) -> StorageFuture<'a, (Option<Record>, Vec<Rows>)> {
        let grain = grain.clone();
        let scans = scans.to_vec();
        self.request(Vec::new(), move |backend| {
            let record = complete(backend.load(&grain))?;
            let mut pages = Vec::new();
            for RowScan { keys, limit } in scans {
                pages.push(complete(backend.scan(&keys.start..&keys.end, Order::Ascending, limit))?);
            }
            Ok((record, pages))
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(async { self.commit_and_locate(commit).await.map(drop) })
    }

    fn commit_and_locate<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, Vec<Appended>> {
        let sent = self.sent(commit, false);
        self.request(vec![Arc::clone(&sent)], move |backend| complete(backend.commit_and_locate(&sent.commit)))
    }

    fn commit_all<'a>(&'a self, commits: &'a [Commit]) -> StorageFuture<'a, ()> {
        let sent = commits.iter().map(|commit| self.sent(commit, true)).collect();
        let commits = commits.to_vec();
        self.request(sent, move |backend| complete(backend.commit_all(&commits)))
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        let keys = keys.start.to_vec()..keys.end.to_vec();
        self.request(Vec::new(), move |backend| complete(backend.scan(&keys.start..&keys.end, order, limit)))
    }

    fn scan_index<'a>(&'a self, scan: &'a IndexScan) -> StorageFuture<'a, Option<Rows>> {
        let scan = scan.clone();
        self.request(Vec::new(), move |backend| complete(backend.scan_index(&scan)))
    }

    fn names<'a>(
        &'a self,
        kind: &'a str,
        after: Option<&'a str>,
        order: Order,
        limit: usize,
    ) -> StorageFuture<'a, Vec<String>> {
        let kind = kind.to_owned();
        let after = after.map(str::to_owned);
        self.request(Vec::new(), move |backend| complete(backend.names(&kind, after.as_deref(), order, limit)))
    }

    fn stored_kinds(&self) -> StorageFuture<'_, BTreeSet<String>> {
        self.request(Vec::new(), |backend| complete(backend.stored_kinds()))
    }

    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        let grain = grain.clone();
        self.request(Vec::new(), move |backend| complete(backend.reminders(&grain)))
    }

    fn replace_reminder<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<Reminder>,
    ) -> StorageFuture<'a, ()> {
        let grain = grain.clone();
        let method = method.to_owned();
        self.request(Vec::new(), move |backend| complete(backend.replace_reminder(&grain, &method, old, new)))
    }

    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        self.request(Vec::new(), move |backend| complete(backend.due_reminders(now, again, limit)))
    }

    fn fingerprint(&self) -> StorageFuture<'_, Option<String>> {
        // A world has one database.
        Box::pin(async { Ok(Some("world".into())) })
    }

    fn locks_missing_records(&self) -> bool {
        true
    }

    fn runs_sql(&self) -> bool {
        self.runs_sql
    }

    fn select<'a>(&'a self, sql: &'a Sql) -> StorageFuture<'a, Vec<SqlRow>> {
        let sql = sql.clone();
        self.send(Vec::new(), true, move |backend| complete(backend.select(&sql)))
    }
}
