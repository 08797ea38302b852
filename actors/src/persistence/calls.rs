//! Lists durable calls for operators, and retries or removes them.

use std::fmt;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{Due, DurableCallStatus, Entry, MAX_DEATHS};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::{from_hex, hex, wall_clock};
use gristmill_storage::{Commit, RowChange, StorageError};

use super::notify::wake;
use crate::node::context::ClusterContext;

/// The number of rows that are read at a time, and of calls that `refused_calls` returns.
const PAGE: usize = 1_000;

/// A query for the durable calls that have a status: see [`ClusterContext::durable_calls`].
#[derive(Debug, Clone)]
#[must_use = "it reads nothing until `page` is awaited"]
pub struct DurableCalls {
    cluster: ClusterContext,
    status: DurableCallStatus,
    cursor: String,
}

/// Some of the calls of a [`DurableCalls`] query.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DurableCallPage {
    /// In no particular order.
    pub calls: Vec<DurableCall>,
    /// The cursor for [`DurableCalls::after`]; `None` on the last page. It fits into a URL and is valid on any member.
    pub next: Option<String>,
}

/// A call that a [`Turn`](crate::Turn) has sent and that has not been handled, as it was when it was listed.
#[derive(Clone)]
pub struct DurableCall {
    entry: Entry,
    status: DurableCallStatus,
    cluster: ClusterContext,
}

/// A dead letter: a call that a [`Turn`](crate::Turn) has sent, and its grain has refused. It is kept until it is
/// removed. [`DurableCall`] shows more of it.
#[derive(Debug, Clone)]
pub struct RefusedCall(DurableCall);

impl ClusterContext {
    /// Lists the durable calls of the whole cluster that have a status, to inspect, retry or remove them. It reads the
    /// storage, so it needs a node that has one.
    ///
    /// ```
    /// use gristmill::{ClusterContext, DurableCallStatus, StorageError};
    ///
    /// async fn retry_payments(cluster: &ClusterContext) -> Result<(), StorageError> {
    ///     let mut next = Some(String::new());
    ///     while let Some(cursor) = next {
    ///         let page = cluster.durable_calls(DurableCallStatus::Failing).after(cursor).page(100).await?;
    ///         for call in page.calls.iter().filter(|call| call.method() == "pay") {
    ///             println!("{} after {} attempts: {:?}", call.target(), call.attempts(), call.last_error());
    ///             call.run_now().await?;
    ///         }
    ///         next = page.next;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn durable_calls(&self, status: DurableCallStatus) -> DurableCalls {
        DurableCalls { cluster: self.clone(), status, cursor: String::new() }
    }

    /// The dead letters of the whole cluster: the calls of [turns](crate::Turn) that were refused and had no
    /// [fallback](crate::Sent::or). Returns the first 1,000; [`durable_calls`](Self::durable_calls) lists all.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn refused_calls(&self) -> Result<Vec<RefusedCall>, StorageError> {
        let page = self.durable_calls(DurableCallStatus::Refused).page(PAGE).await?;
        Ok(page.calls.into_iter().map(RefusedCall).collect())
    }
}

impl DurableCalls {
    /// Continues after the page that had this [`next`](DurableCallPage::next). An empty text stands for the first page.
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.cursor = cursor.into();
        self
    }

    /// The first calls, up to `limit`, which is taken as at least 1. Calls that are waiting, failing or scheduled are
    /// stored together, so finding few of one status may take reading all of them.
    ///
    /// # Errors
    /// [`StorageError::Invalid`] if the cursor is none; else see [`StorageError`].
    pub async fn page(&self, limit: usize) -> Result<DurableCallPage, StorageError> {
        let (Self { cluster, status, cursor }, limit, now) = (self, limit.max(1), wall_clock());
        let storage = cluster.storage().ok_or(StorageError::NoStorage)?;
        let first = from_hex(cursor).ok_or_else(|| StorageError::Invalid("the cursor is not that of a page".into()))?;
        let tables: &[_] = match status {
            DurableCallStatus::Refused => &[Table::DeadLetters],
            DurableCallStatus::Scheduled => &[Table::Schedule],
            _ => &[Table::Inbox, Table::Schedule],
        };
        let (first, mut calls) = (Bytes::from(first), Vec::new());
        for Range { start, end } in tables.iter().map(|table| table.all()) {
            let mut next = Some(start.max(first.clone())).filter(|start| *start < end);
            while let Some(start) = next {
                let rows = storage.first_rows(start..end.clone(), PAGE).await?;
                next = rows.get(PAGE - 1).map(|(last, _)| keys::after(last));
                for entry in Entry::all(rows).filter(|entry| entry.status(now) == *status) {
                    if calls.len() == limit {
                        return Ok(DurableCallPage { calls, next: Some(hex(&entry.key)) });
                    }
                    calls.push(DurableCall { entry, status: *status, cluster: cluster.clone() });
                }
            }
        }
        Ok(DurableCallPage { calls, next: None })
    }
}

impl DurableCall {
    /// What it is waiting for.
    #[must_use]
    pub const fn status(&self) -> DurableCallStatus {
        self.status
    }

    /// The id of the call, which is [`Turn::id`](crate::Turn::id) in each of its attempts.
    #[must_use]
    pub fn id(&self) -> String {
        hex(&self.entry.call.id)
    }

    /// The grain that is called.
    #[must_use]
    pub fn target(&self) -> ClusterIdentity {
        self.entry.call.target()
    }

    /// The grain that has sent it. None if a member of version 0.1.1 has stored the call.
    #[must_use]
    pub const fn sender(&self) -> Option<&ClusterIdentity> {
        self.entry.call.sender.as_ref()
    }

    /// The method that is called.
    #[must_use]
    pub fn method(&self) -> &str {
        &self.entry.call.method
    }

    /// The encoded message.
    #[must_use]
    pub const fn message(&self) -> &Bytes {
        &self.entry.call.message
    }

    /// When it was sent, by the clock of its sender. Failed attempts do not change this.
    #[must_use]
    pub fn sent_at(&self) -> SystemTime {
        time(self.entry.call.sent)
    }

    /// When it became a dead letter.
    #[must_use]
    pub fn refused_at(&self) -> Option<SystemTime> {
        (self.status == DurableCallStatus::Refused).then(|| time(self.entry.call.refused))
    }

    /// The time for which it is scheduled, or of its next retry. None if it waits for no time.
    #[must_use]
    pub fn next_attempt(&self) -> Option<SystemTime> {
        let next = if Table::Schedule.has(&self.entry.key) { self.entry.call.next } else { 0 };
        Some(next.max(self.entry.call.paused_until)).filter(|next| *next > 0).map(time)
    }

    /// How often its method has failed or refused it, or a process has died while running it. Attempts that the storage
    /// has prevented or lost do not count.
    #[must_use]
    pub const fn attempts(&self) -> u32 {
        let call = &self.entry.call;
        let was_rejected = matches!(self.status, DurableCallStatus::Refused) && call.deaths < MAX_DEATHS;
        call.failures.saturating_add(call.deaths).saturating_add(was_rejected as u32)
    }

    /// The error of the last attempt. None if there was none, or a member of version 0.1.1 has made it.
    #[must_use]
    pub fn last_error(&self) -> Option<&str> {
        [&self.entry.call.refusal, &self.entry.call.last_error]
            .into_iter()
            .map(String::as_str)
            .find(|it| !it.is_empty())
    }

    /// Retries a failing call without waiting for its backoff, or sends a refused one again, behind the calls that wait
    /// for its grain. A scheduled call runs before its time, which [`Turn::due`](crate::Turn::due) still returns.
    ///
    /// # Errors
    /// [`StorageError::StaleWriter`] if it was handled or has changed since it was listed: list it again. Else see
    /// [`StorageError`].
    #[doc(alias = "retry")]
    pub async fn run_now(&self) -> Result<(), StorageError> {
        self.change(|entry| entry.retry(wall_clock())).await?;
        wake(self.cluster.clone(), self.target(), &Due::default()).await;
        Ok(())
    }

    /// Discards it, without sending its [fallback](crate::Sent::or). If its grain has already read it, that
    /// commit fails: the activation ends, and the other callers of the commit get `ABORTED`.
    ///
    /// # Errors
    /// As [`run_now`](Self::run_now).
    pub async fn remove(&self) -> Result<(), StorageError> {
        self.change(Entry::discard).await
    }

    async fn change(&self, rows: impl FnOnce(&Entry) -> Vec<(Bytes, RowChange)>) -> Result<(), StorageError> {
        let (storage, key) = (self.cluster.storage().ok_or(StorageError::NoStorage)?, &self.entry.key);
        // A commit only checks keys, and the key of a call that was refused or scheduled again may be the same.
        let stored = storage.first_rows(keys::with_marker(key), 2).await?;
        let entry = Entry::all(stored).find(|entry| entry.call == self.entry.call).ok_or(StorageError::StaleWriter)?;
        let rows = rows(&entry);
        if rows.is_empty() { Ok(()) } else { storage.commit(&Commit::new(None, rows)).await }
    }
}

/// Leaves out the message, which may be confidential.
impl fmt::Debug for DurableCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut call = f.debug_struct("DurableCall");
        call.field("id", &self.id()).field("status", &self.status).field("target", &self.target());
        call.field("method", &self.method()).field("attempts", &self.attempts()).finish_non_exhaustive()
    }
}

impl RefusedCall {
    /// The grain that has refused it.
    #[must_use]
    pub fn grain(&self) -> ClusterIdentity {
        self.0.target()
    }

    /// The method that was called.
    #[must_use]
    pub fn method(&self) -> &str {
        self.0.method()
    }

    /// The encoded message.
    #[must_use]
    pub const fn message(&self) -> &Bytes {
        self.0.message()
    }

    /// What the grain has answered.
    #[must_use]
    pub fn refusal(&self) -> &str {
        &self.0.entry.call.refusal
    }

    /// When that was.
    #[must_use]
    pub fn refused(&self) -> SystemTime {
        time(self.0.entry.call.refused)
    }

    /// Sends it to its grain once more, behind the calls that wait there.
    ///
    /// # Errors
    /// [`StorageError::StaleWriter`] if it was sent or removed meanwhile; else see [`StorageError`].
    pub async fn send_again(self) -> Result<(), StorageError> {
        self.0.run_now().await
    }

    /// Forgets it.
    ///
    /// # Errors
    /// As [`send_again`](Self::send_again).
    pub async fn remove(self) -> Result<(), StorageError> {
        self.0.remove().await
    }
}

fn time(milliseconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(milliseconds)
}
