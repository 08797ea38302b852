//! Lists durable calls for operators, and retries or removes them.

use std::fmt;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill_core::transaction::inspection::{Command, Filter, Item, Listed, Refusal};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{Due, DurableCallStatus, Entry};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::StorageError;
use gristmill_storage::internal::{from_hex, hex};

use super::change::change;
use super::effects::wake;
use crate::node::context::ClusterContext;
use crate::runtime::boxed::BoxFuture;
use crate::runtime::clock::wall_clock;

/// The maximum number of rows that are read at a time, and of calls that `refused_calls` returns.
const SCAN_BATCH: usize = 1_000;

/// A query for the durable calls with a given status: see [`ClusterContext::durable_calls`].
#[derive(Debug, Clone)]
#[must_use = "a query does nothing until `page` is awaited"]
pub struct DurableCalls {
    cluster: ClusterContext,
    status: DurableCallStatus,
    cursor: String,
}

/// One page of the results of a [`DurableCalls`] query.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DurableCallPage {
    /// The calls, in no particular order.
    pub calls: Vec<DurableCall>,
    /// The cursor for [`DurableCalls::after`]; `None` on the last page. It is URL-safe and valid on any member.
    pub next: Option<String>,
}

/// A snapshot of a call that a [`Turn`](crate::Turn) has sent and that has not been handled yet.
#[derive(Clone)]
pub struct DurableCall {
    entry: Entry,
    item: Item,
    status: DurableCallStatus,
    cluster: ClusterContext,
}

/// A dead letter: a call that a [`Turn`](crate::Turn) sent, and that ended with a refusal or a final failure. It is
/// kept until it is resent or removed. [`DurableCall`] has more details.
#[doc(alias("dead letter", "DeadLetter"))]
#[derive(Debug, Clone)]
pub struct RefusedCall(DurableCall);

impl ClusterContext {
    /// Lists the cluster's durable calls with the given status, so that you can inspect, retry or remove them. This
    /// node must have a storage backend.
    ///
    /// ```
    /// use gristmill::ClusterContext;
    /// use gristmill::durable::DurableCallStatus;
    /// use gristmill::storage::StorageError;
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

    /// Returns the cluster's first 1,000 dead letters: durable calls that ended with a refusal or a final failure, and
    /// had no [fallback](crate::Sent::or). Use [`durable_calls`](Self::durable_calls) to list all of them.
    ///
    /// # Errors
    /// See [`StorageError`].
    #[doc(alias = "dead_letters")]
    pub async fn refused_calls(&self) -> Result<Vec<RefusedCall>, StorageError> {
        let page = self.durable_calls(DurableCallStatus::Refused).page(SCAN_BATCH).await?;
        Ok(page.calls.into_iter().map(RefusedCall).collect())
    }
}

impl DurableCalls {
    /// Continues from a page's [`next`](DurableCallPage::next) cursor. An empty string selects the first page.
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.cursor = cursor.into();
        self
    }

    /// Returns up to `limit` calls; a limit of 0 is treated as 1. Waiting, failing and scheduled calls are stored
    /// together, so a query for a rare status may have to scan all of them.
    ///
    /// # Errors
    /// [`StorageError::Invalid`] if the cursor is invalid; otherwise see [`StorageError`].
    pub async fn page(&self, limit: usize) -> Result<DurableCallPage, StorageError> {
        self.page_boxed(limit).await
    }

    #[inline(never)]
    fn page_boxed(&self, limit: usize) -> BoxFuture<'_, Result<DurableCallPage, StorageError>> {
        Box::pin(async move {
            let Self { cluster, status, cursor } = self;
            let limit = limit.max(1);
            let now = wall_clock();
            let storage = cluster.storage().ok_or(StorageError::NoStorage)?;
            let first = from_hex(cursor)
                .ok_or_else(|| StorageError::Invalid("the cursor is not the `next` of a page".into()))?;
            let first = Bytes::from(first);
            let tables: &[_] = match status {
                DurableCallStatus::Refused => &[Table::DeadLetters],
                DurableCallStatus::Scheduled => &[Table::Schedule],
                _ => &[Table::Inbox, Table::Schedule],
            };

            let mut calls = Vec::new();
            let mut batch = limit.saturating_add(1).min(SCAN_BATCH);
            for Range { start, end } in tables.iter().map(|table| table.all()) {
                let mut next = Some(start.max(first.clone())).filter(|start| *start < end);
                while let Some(start) = next {
                    let rows = storage.first_rows(start..end.clone(), batch).await?;
                    next = rows.get(batch - 1).map(|(last, _)| keys::after(last));
                    batch = (4 * batch).min(SCAN_BATCH);
                    for entry in Entry::all(rows).filter(|entry| entry.status(now) == *status) {
                        if calls.len() == limit {
                            return Ok(DurableCallPage { calls, next: Some(hex(&entry.key)) });
                        }
                        let item = Item::of_entry(&entry, now);
                        calls.push(DurableCall { entry, item, status: *status, cluster: cluster.clone() });
                    }
                }
            }
            Ok(DurableCallPage { calls, next: None })
        })
    }
}

impl DurableCall {
    /// The status of the call.
    #[must_use]
    pub const fn status(&self) -> DurableCallStatus {
        self.status
    }

    /// The id of the call, which is [`Turn::id`](crate::Turn::id) in each of its attempts.
    #[must_use]
    pub fn id(&self) -> String {
        hex(&self.entry.call.id)
    }

    /// The grain that receives the call.
    #[must_use]
    pub fn target(&self) -> ClusterIdentity {
        self.item.grain.clone()
    }

    /// The grain that sent the call. `None` if a member of version 0.1.1 stored it.
    #[must_use]
    pub const fn sender(&self) -> Option<&ClusterIdentity> {
        self.entry.call.sender.as_ref()
    }

    /// The method that is called. For the message of a topic, this is its handler.
    #[must_use]
    pub fn method(&self) -> &str {
        &self.item.method
    }

    /// The encoded message.
    #[must_use]
    pub const fn message(&self) -> &Bytes {
        match &self.item.message {
            Some(message) => &message.data,
            None => &self.entry.call.message,
        }
    }

    /// The rule of a [recurring call](crate::Turn::every), as text for people. `None` for its runs and other calls.
    /// [`run_now`](Self::run_now) sends its next run early, and [`remove`](Self::remove) ends the series. While it is
    /// due or failing, it is the call `+every` of its sender, which cannot be removed.
    #[must_use]
    pub fn recurrence(&self) -> Option<&str> {
        self.item.recurrence.as_deref()
    }

    /// The time at which the call was sent, by the sender's clock. Failed attempts do not change it.
    #[must_use]
    pub fn sent_at(&self) -> SystemTime {
        time(self.item.sent)
    }

    /// The time at which the call became a dead letter, if it is one.
    #[must_use]
    pub fn refused_at(&self) -> Option<SystemTime> {
        (self.status == DurableCallStatus::Refused).then(|| time(self.entry.call.refused))
    }

    /// The time for which the call is scheduled, or the time of its next retry. `None` if it has neither.
    #[must_use]
    pub fn next_attempt(&self) -> Option<SystemTime> {
        self.entry.next_attempt().map(time)
    }

    /// The number of attempts in which the method failed or refused the call, or the process crashed while running it.
    /// Attempts that a storage failure prevented or lost do not count.
    #[must_use]
    pub const fn attempts(&self) -> u32 {
        self.entry.attempts()
    }

    /// The error of the last attempt. `None` if there was no attempt, or a member of version 0.1.1 made it.
    #[must_use]
    pub fn last_error(&self) -> Option<&str> {
        self.entry.last_error()
    }

    /// Retries a failing call without waiting for its backoff, or resends a dead letter to the end of its grain's
    /// inbox. A scheduled call runs early, but [`Turn::due`](crate::Turn::due) still returns its original due time.
    ///
    /// If the grain that has scheduled the call is busy or has no state, this waits for a turn of that grain.
    ///
    /// The stored refusals at which the call has stopped are removed, so that it asks again.
    ///
    /// # Errors
    /// [`StorageError::StaleWriter`] if the call has been handled or has changed since it was listed: list it again.
    /// [`StorageError::Invalid`] for the dead letter of a topic's `unsubscribe`, which could end a later subscription.
    /// Otherwise see [`StorageError`].
    #[doc(alias = "retry")]
    pub async fn run_now(&self) -> Result<(), StorageError> {
        self.run_now_boxed().await
    }

    #[inline(never)]
    fn run_now_boxed(&self) -> BoxFuture<'_, Result<(), StorageError>> {
        Box::pin(async move {
            self.item.check_retry().map_err(invalid)?;
            self.execute(Command { calls: vec![Listed::new(&self.entry)], discards: false }).await?;
            wake(self.cluster.clone(), self.target(), &Due::default()).await;
            Ok(())
        })
    }

    /// Discards the call without sending its [fallback](crate::Sent::or). If its grain has already read the call, the
    /// grain's commit fails: the other callers in that commit receive `ABORTED`.
    ///
    /// # Errors
    /// As for [`run_now`](Self::run_now). [`StorageError::Invalid`] for a call on which other work depends: `+job`,
    /// which resumes the jobs of its grain, and a topic's `resume`, `subscribe` and `unsubscribe`.
    pub async fn remove(&self) -> Result<(), StorageError> {
        // The program may be looping over all calls, so this one does not count as selected by its id.
        self.item.check_discard(&Filter::default()).map_err(invalid)?;
        self.execute(Command { calls: vec![Listed::new(&self.entry)], discards: true }).await
    }

    #[inline(never)]
    fn execute(&self, command: Command) -> BoxFuture<'_, Result<(), StorageError>> {
        Box::pin(async move {
            let mut count = 0;
            change(&self.cluster, &command, &mut count).await?;
            if count == 0 { Err(StorageError::StaleWriter) } else { Ok(()) }
        })
    }
}

/// Omits the message, which may be confidential.
impl fmt::Debug for DurableCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableCall")
            .field("id", &self.id())
            .field("status", &self.status)
            .field("target", &self.target())
            .field("method", &self.method())
            .field("attempts", &self.attempts())
            .finish_non_exhaustive()
    }
}

impl RefusedCall {
    /// The target of the call.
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

    /// The error that made the call a dead letter.
    #[must_use]
    pub fn refusal(&self) -> &str {
        &self.0.entry.call.refusal
    }

    /// The time at which the call became a dead letter.
    #[must_use]
    pub fn refused(&self) -> SystemTime {
        time(self.0.entry.call.refused)
    }

    /// Resends the call, to the end of its grain's inbox.
    ///
    /// # Errors
    /// [`StorageError::StaleWriter`] if it has been resent or removed in the meantime; otherwise see [`StorageError`].
    #[doc(alias("resend", "redrive"))]
    pub async fn send_again(self) -> Result<(), StorageError> {
        self.0.run_now().await
    }

    /// Discards the dead letter.
    ///
    /// # Errors
    /// As for [`send_again`](Self::send_again).
    pub async fn remove(self) -> Result<(), StorageError> {
        self.0.remove().await
    }
}

fn invalid(refusal: Refusal) -> StorageError {
    StorageError::Invalid(refusal.to_string())
}

fn time(milliseconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(milliseconds)
}
