//! Transactions whose connection was closed without an answer, and that may still be running on the server.
//!
//! Closing a connection does not end a wait for a lock, and nothing may end the wait of a commit for a synchronous
//! standby: cancelled, it would become visible without being replicated. So an abandoned transaction keeps its share of
//! the connection limit until `pg_stat_activity` no longer shows it. It is found there by the comment before its
//! statements, which also works behind a pooler.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::connections::Permits;
use super::failure::{Failure, in_time};
use super::statement::Statement;
use crate::sync::lock;

/// The time between two checks of the server.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A session that waits for this process, whose packets were lost, ignores a cancellation.
const STOP: &str = "CASE
    WHEN wait_event_type = 'Client' THEN pg_terminate_backend(pid)
    WHEN wait_event_type = 'Lock' OR NOT writes THEN pg_cancel_backend(pid)
END";

pub(super) struct Abandoned {
    /// The beginning of all comments of this process.
    prefix: String,
    next_number: AtomicU64,
    state: Mutex<State>,
}

/// Identifies one transaction on the server.
pub(super) struct Tag {
    number: u64,
    /// Goes before each statement.
    pub(super) comment: String,
}

#[derive(Default)]
struct State {
    entries: Vec<Entry>,
    /// None if there is nothing to check.
    next_check: Option<Instant>,
    /// Whether a task makes sure that checks happen.
    is_monitored: bool,
}

struct Entry {
    number: u64,
    permits: Permits,
    /// Whether a check has found it running.
    is_confirmed: bool,
}

impl Abandoned {
    pub(super) fn new() -> Self {
        let prefix = format!("/* gristmill {:08x} ", rand::random::<u32>());
        Self { prefix, next_number: AtomicU64::new(0), state: Mutex::default() }
    }

    pub(super) fn tag(&self) -> Tag {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        Tag { number, comment: format!("{}{number} */ ", self.prefix) }
    }

    /// Returns whether the caller has to start a task that runs checks until [`needs_monitor`](Self::needs_monitor)
    /// returns false.
    pub(super) fn add(&self, tag: &Tag, permits: Permits) -> bool {
        let mut state = lock(&self.state);
        state.entries.push(Entry { number: tag.number, permits, is_confirmed: false });
        state.next_check = Some(Instant::now());
        !std::mem::replace(&mut state.is_monitored, true)
    }

    pub(super) fn needs_monitor(&self) -> bool {
        let mut state = lock(&self.state);
        state.is_monitored = !state.entries.is_empty();
        state.is_monitored
    }

    /// The number of abandoned transactions that write.
    pub(super) fn writers(&self) -> usize {
        lock(&self.state).entries.iter().filter(|entry| entry.permits.writes()).count()
    }

    /// Frees a connection for a check when all are held, as after the network has dropped them silently. A transaction
    /// that is known to run keeps its own, and a read gives way before a write.
    pub(super) fn make_room(&self) {
        let mut state = lock(&self.state);
        let unconfirmed = state.entries.iter_mut().filter(|entry| !entry.is_confirmed && entry.permits.has_slot());
        if let Some(entry) = unconfirmed.min_by_key(|entry| entry.permits.writes()) {
            entry.permits.release_slot();
        }
    }

    /// If a check is due, forgets the transactions that have ended, and stops those that can be stopped safely.
    ///
    /// # Errors
    /// The connection has failed.
    pub(super) async fn check(&self, client: &Client, tag: &Tag) -> Result<(), Failure> {
        let Some(asked) = self.take_due() else { return Ok(()) };
        let values: Vec<_> = asked.iter().map(|(number, writes)| format!("({number}, {writes})")).collect();
        let select = async |what: &str| {
            // After SET ROLE the statements of the login role would be hidden.
            let text = format!(
                "{}SET LOCAL ROLE NONE; SELECT {what} FROM (VALUES {}) AS abandoned (number, writes)
                JOIN pg_stat_activity ON state <> 'idle' AND starts_with(query, '{}' || number || ' ')",
                tag.comment,
                values.join(", "),
                self.prefix
            );
            match in_time(Statement::limit(0), client.simple_query(&text)).await? {
                Ok(found) => Ok(found),
                // Members warn of this. To wait for the privilege would stop all writes for good.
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
        let mut state = lock(&self.state);
        state.entries.retain_mut(|entry| {
            let runs = running.contains(&entry.number);
            entry.is_confirmed |= runs;
            runs || asked.iter().all(|(number, _)| *number != entry.number)
        });
        if state.entries.is_empty() {
            state.next_check = None;
        }
        Ok(())
    }

    /// If a check is due, returns the number of each abandoned transaction and whether it writes.
    fn take_due(&self) -> Option<Vec<(u64, bool)>> {
        let mut state = lock(&self.state);
        let next = state.next_check.as_mut().filter(|next| **next <= Instant::now())?;
        *next = Instant::now() + CHECK_INTERVAL;
        Some(state.entries.iter().map(|entry| (entry.number, entry.permits.writes())).collect())
    }
}
