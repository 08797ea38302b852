//! Tracks transactions whose connection was closed without a response, and that may still be running on the server.
//!
//! Closing a connection does not interrupt a lock wait. A commit that is waiting for a synchronous standby must not be
//! interrupted at all, because it would become visible without being replicated. An abandoned transaction therefore
//! counts against the connection limit until it disappears from `pg_stat_activity`. It is identified there by a comment
//! in front of its statements, which also works behind a pooler.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::error::SqlState;

use super::permits::Permits;
use crate::backend::postgres::failure::{Failure, with_timeout};
use crate::backend::postgres::statement::{Session, Statement};
use crate::sync::lock;

/// The interval between checks of `pg_stat_activity`.
pub(in crate::backend::postgres) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Stops a session if that is safe. One that is waiting for lost packets from this process ignores a cancellation, so
/// it is terminated.
const STOP: &str = "CASE
    WHEN wait_event_type = 'Client' THEN pg_terminate_backend(pid)
    WHEN wait_event_type = 'Lock' OR NOT writes THEN pg_cancel_backend(pid)
END";

pub(in crate::backend::postgres) struct AbandonedTransactions {
    /// The prefix shared by all tags of this process.
    prefix: String,
    next_number: AtomicU64,
    state: Mutex<AbandonedState>,
}

/// Identifies the transactions of a connection on the server. A connection is closed when it abandons one.
pub(in crate::backend::postgres) struct Tag {
    number: u64,
    /// The SQL comment to put in front of each statement.
    pub(in crate::backend::postgres) comment: String,
}

#[derive(Default)]
struct AbandonedState {
    entries: Vec<AbandonedEntry>,
    /// `None` if there is nothing to check.
    next_check: Option<Instant>,
    /// Set while a monitor task is running.
    is_monitored: bool,
}

struct AbandonedEntry {
    number: u64,
    permits: Permits,
    /// Set once a check has found the transaction running.
    is_confirmed: bool,
}

/// An entry as it was when a check began.
struct CheckedEntry {
    number: u64,
    writes: bool,
}

impl AbandonedTransactions {
    pub(in crate::backend::postgres) fn new() -> Self {
        let prefix = format!("/* gristmill {:08x} ", rand::random::<u32>());
        Self { prefix, next_number: AtomicU64::new(0), state: Mutex::default() }
    }

    pub(in crate::backend::postgres) fn tag(&self) -> Tag {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        Tag { number, comment: format!("{}{number} */ ", self.prefix) }
    }

    /// Registers an abandoned transaction. Returns `true` if the caller must start a task that runs checks until
    /// [`needs_monitor`](Self::needs_monitor) returns `false`.
    pub(in crate::backend::postgres) fn add(&self, (tag, permits): (Tag, Permits)) -> bool {
        let mut state = lock(&self.state);
        state.entries.push(AbandonedEntry { number: tag.number, permits, is_confirmed: false });
        state.next_check = Some(Instant::now());
        !std::mem::replace(&mut state.is_monitored, true)
    }

    pub(in crate::backend::postgres) fn needs_monitor(&self) -> bool {
        let mut state = lock(&self.state);
        state.is_monitored = !state.entries.is_empty();
        state.is_monitored
    }

    pub(in crate::backend::postgres) fn is_empty(&self) -> bool {
        lock(&self.state).entries.is_empty()
    }

    /// Returns the number of abandoned write transactions.
    pub(in crate::backend::postgres) fn writers(&self) -> usize {
        lock(&self.state).entries.iter().filter(|entry| entry.permits.writes()).count()
    }

    /// Returns the number of abandoned transactions that only read.
    pub(in crate::backend::postgres) fn readers(&self) -> usize {
        lock(&self.state).entries.iter().filter(|entry| !entry.permits.writes()).count()
    }

    /// Frees a connection slot for a check when all are held, for example after the network has silently dropped every
    /// connection. A transaction that is known to be running keeps its slot, and reads lose theirs before writes.
    pub(in crate::backend::postgres) fn free_slot(&self) {
        let mut state = lock(&self.state);
        let unconfirmed = state.entries.iter_mut().filter(|entry| !entry.is_confirmed && entry.permits.has_slot());
        if let Some(entry) = unconfirmed.min_by_key(|entry| entry.permits.writes()) {
            entry.permits.release_slot();
        }
    }

    /// If a check is due, forgets the transactions that have ended, and stops those that can be stopped safely.
    ///
    /// # Errors
    /// Fails if the connection fails.
    pub(in crate::backend::postgres) async fn check(&self, session: Session<'_>) -> Result<(), Failure> {
        let Some(pending) = self.take_due() else { return Ok(()) };
        let values: Vec<_> =
            pending.iter().map(|CheckedEntry { number, writes }| format!("({number}, {writes})")).collect();
        let select = async |what: &str| {
            // After SET ROLE the statements of the login role would be hidden. See `declare_timeout` for the `;`.
            let text = format!(
                "{}; SET LOCAL ROLE NONE; SELECT {what} FROM (VALUES {}) AS abandoned (number, writes)
                JOIN pg_stat_activity ON state <> 'idle' AND starts_with(query, '{}' || number || ' ')",
                session.comment,
                values.join(", "),
                self.prefix
            );
            match with_timeout(Statement::timeout(0), session.client.simple_query(&text)).await? {
                Ok(found) => Ok(found),
                // Members warn about this. Waiting for the privilege would block all writes indefinitely.
                Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Ok(Vec::new()),
                Err(error) => Err(Failure::from(error)),
            }
        };

        let number = |message: &SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => row.get(0)?.parse::<u64>().ok(),
            _ => None,
        };
        let running: Vec<_> = select("number").await?.iter().filter_map(number).collect();
        if !running.is_empty() {
            select(STOP).await?;
        }
        self.remove_ended(&pending, &running);
        Ok(())
    }

    /// Entries that were added during the check remain.
    fn remove_ended(&self, checked: &[CheckedEntry], running: &[u64]) {
        let mut state = lock(&self.state);
        state.entries.retain_mut(|entry| {
            let runs = running.contains(&entry.number);
            entry.is_confirmed |= runs;
            runs || checked.iter().all(|checked| checked.number != entry.number)
        });
        if state.entries.is_empty() {
            state.next_check = None;
        }
    }

    /// If a check is due, returns the number of each abandoned transaction and whether it writes.
    fn take_due(&self) -> Option<Vec<CheckedEntry>> {
        let mut state = lock(&self.state);
        let next = state.next_check.as_mut().filter(|next| **next <= Instant::now())?;
        *next = Instant::now() + CHECK_INTERVAL;

        let entries = state.entries.iter();
        Some(entries.map(|entry| CheckedEntry { number: entry.number, writes: entry.permits.writes() }).collect())
    }
}
