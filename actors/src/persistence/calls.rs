//! Lists durable calls for operators, and retries or removes them.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{CallStatus, Due, Entry, MAX_DEATHS};
use gristmill_messages::ClusterIdentity;

use super::store::{scan, wake};
use crate::ClusterContext;
use crate::storage::{Commit, RowChange, StorageError, wall_clock};

/// The number of rows that are read at a time, and of calls that `refused_calls` returns.
const PAGE: usize = 1_000;

/// A call that a [`Turn`](crate::Turn) has sent and that has not been handled: see
/// [`ClusterContext::durable_calls`]. It shows the call as it was when it was listed.
#[derive(Debug, Clone)]
pub struct DurableCall {
    entry: Entry,
    status: CallStatus,
    cluster: ClusterContext,
}

/// A dead letter: a call that a [`Turn`](crate::Turn) has sent, and its grain has refused. It is kept until it is
/// removed. [`DurableCall`] shows more of it.
#[derive(Debug, Clone)]
pub struct RefusedCall(DurableCall);

impl ClusterContext {
    /// Lists the durable calls of the whole cluster that have a status, `limit` at most. For the next page, pass the
    /// last call as `after`. The calls of one grain are adjacent; there is no other order.
    ///
    /// It reads the storage, so a client without one cannot call it. Calls that are waiting, failing or scheduled are
    /// stored together: finding few of one status may take reading all of them.
    ///
    /// ```
    /// use gristmill::{CallStatus, ClusterContext, StorageError};
    ///
    /// async fn retry_payments(cluster: &ClusterContext) -> Result<(), StorageError> {
    ///     let mut last = None;
    ///     loop {
    ///         let mut calls = cluster.durable_calls(CallStatus::Failing, last.as_ref(), 100).await?;
    ///         for call in calls.iter().filter(|call| call.method() == "pay") {
    ///             println!("{} after {} attempts: {:?}", call.grain(), call.attempts(), call.last_error());
    ///             call.retry().await?;
    ///         }
    ///         last = calls.pop();
    ///         if last.is_none() {
    ///             return Ok(());
    ///         }
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn durable_calls(
        &self,
        status: CallStatus,
        after: Option<&DurableCall>,
        limit: usize,
    ) -> Result<Vec<DurableCall>, StorageError> {
        let (storage, now) = (self.storage().ok_or(StorageError::NoStorage)?, wall_clock());
        let tables: &[_] = match status {
            CallStatus::Refused => &[Table::DeadLetters],
            CallStatus::Scheduled => &[Table::Schedule],
            _ => &[Table::Inbox, Table::Schedule],
        };
        let (first, mut calls) = (after.map(|call| keys::after(&call.entry.key)).unwrap_or_default(), Vec::new());
        for Range { start, end } in tables.iter().map(|table| table.all()) {
            let mut next = Some(start.max(first.clone())).filter(|start| *start < end);
            while let Some(start) = next.filter(|_| calls.len() < limit) {
                let rows = scan(&*storage, start..end.clone(), PAGE).await?;
                next = rows.get(PAGE - 1).map(|(last, _)| keys::after(last));
                let found = Entry::all(rows).filter(|entry| entry.status(now) == status).take(limit - calls.len());
                calls.extend(found.map(|entry| DurableCall { entry, status, cluster: self.clone() }));
            }
        }
        Ok(calls)
    }

    /// The dead letters of the whole cluster: the calls of [turns](crate::Turn) that were refused and had no
    /// [fallback](crate::Sent::or). Returns the first 1,000; [`durable_calls`](Self::durable_calls) lists all.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn refused_calls(&self) -> Result<Vec<RefusedCall>, StorageError> {
        Ok(self.durable_calls(CallStatus::Refused, None, PAGE).await?.into_iter().map(RefusedCall).collect())
    }
}

impl DurableCall {
    /// What it is waiting for.
    #[must_use]
    pub const fn status(&self) -> CallStatus {
        self.status
    }

    /// The grain that is called.
    #[must_use]
    pub fn grain(&self) -> ClusterIdentity {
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
    pub fn sent(&self) -> SystemTime {
        time(self.entry.call.sent)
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
        let was_rejected = matches!(self.status, CallStatus::Refused) && call.deaths < MAX_DEATHS;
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

    /// Lets it run now instead of at its time or after its backoff. A refused call is sent again, behind the calls that
    /// wait for its grain.
    ///
    /// # Errors
    /// [`StorageError::StaleWriter`] if it was handled or has changed since it was listed; else see [`StorageError`].
    pub async fn retry(&self) -> Result<(), StorageError> {
        self.change(|entry| entry.retry(wall_clock())).await?;
        wake(self.cluster.clone(), self.grain(), &Due::default()).await;
        Ok(())
    }

    /// Discards it, without sending its [fallback](crate::Sent::or). If it is running, that turn is not stored.
    ///
    /// # Errors
    /// As [`retry`](Self::retry).
    pub async fn remove(&self) -> Result<(), StorageError> {
        self.change(Entry::discard).await
    }

    async fn change(&self, rows: impl FnOnce(&Entry) -> Vec<(Bytes, RowChange)>) -> Result<(), StorageError> {
        let (storage, key) = (self.cluster.storage().ok_or(StorageError::NoStorage)?, &self.entry.key);
        // A commit only checks keys, and the key of a call that was refused or scheduled again may be the same.
        let stored = scan(&*storage, key.clone()..keys::after(&keys::marker(key)), 2).await?;
        let entry = Entry::all(stored).find(|entry| entry.call == self.entry.call).ok_or(StorageError::StaleWriter)?;
        let rows = rows(&entry);
        if rows.is_empty() { Ok(()) } else { storage.commit(&Commit::new(None, rows)).await }
    }
}

impl RefusedCall {
    /// The grain that has refused it.
    #[must_use]
    pub fn grain(&self) -> ClusterIdentity {
        self.0.grain()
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
        self.0.retry().await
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
