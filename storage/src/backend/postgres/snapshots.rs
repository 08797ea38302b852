//! Detects an old snapshot, such as that of `pg_dump`, and tracks the horizon of appended rows while there is one.
//!
//! PostgreSQL cannot remove a row that was deleted after the oldest snapshot was taken, and each scan of its range has
//! to visit it. To skip such a range, a reader must know that no commit in flight will append to it. `nextval` locks
//! its sequence until the end of the transaction, so all numbers up to the current one are final once the transactions
//! that now hold this lock have ended.
//!
//! Both are sampled in the background, and only while someone asks for them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_messages::logging;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_postgres::Row;

use super::database::{Database, Scope};
use super::statement::Statement;
use crate::sync::lock;

/// The interval between samples of the oldest snapshot. One that is found twice may count as old.
const INTERVAL: Duration = Duration::from_secs(1);

/// For how long polls ask for no sample after two have found that the server runs no transactions.
const QUIET_INTERVAL: Duration = Duration::from_secs(3);

/// The interval after a failure, which may be due to a missing privilege.
const FAILURE_INTERVAL: Duration = Duration::from_secs(60);

/// The interval between samples of the horizon while nothing is appended.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);

/// The number of later transactions or appended rows that make a snapshot old.
const MIN_AGE: u64 = 256;

/// Standbys and replication slots retain rows of all databases. Autovacuum, which has no user, retains none.
const OLDEST: &str =
    "SELECT COALESCE(pg_sequence_last_value('gristmill_appended'), 0), oldest::text, age(oldest) FROM (
        SELECT backend_xmin FROM pg_stat_activity
        WHERE usesysid IS NOT NULL AND COALESCE(datname = current_database(), TRUE)
        UNION ALL SELECT xmin FROM pg_replication_slots
    ) AS snapshots (oldest) WHERE oldest IS NOT NULL ORDER BY 3 DESC LIMIT 1";

/// The reference to `last` makes the server read the sequence before the locks. In databases that were copied
/// from one template, the sequence has the same OID. The locks of a prepared transaction have no `pid`.
const APPENDING: &str = "SELECT last, ARRAY(
        SELECT virtualtransaction FROM pg_locks
        WHERE relation = 'gristmill_appended'::regclass AND mode = 'RowExclusiveLock'
            AND pid IS DISTINCT FROM pg_backend_pid()
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND last >= 0
    ) FROM (SELECT COALESCE(pg_sequence_last_value('gristmill_appended'), 0) OFFSET 0) AS sequence (last)";

pub(super) struct SnapshotMonitor {
    database: Arc<Database>,
    state: Mutex<MonitorState>,
}

#[derive(Default)]
struct MonitorState {
    oldest: Option<OldestSnapshot>,
    /// `Some` while that snapshot is old.
    horizon: Option<Horizon>,
    /// When the next sample of each kind is due. One in flight sets a distant time.
    next_oldest: Option<Instant>,
    next_horizon: Option<Instant>,
    /// Until then, only a commit asks for a sample.
    quiet_until: Option<Instant>,
}

struct OldestSnapshot {
    xmin: String,
    /// The last number of the sequence when the snapshot was first seen.
    sequence: u64,
}

#[derive(Debug, Default)]
struct Horizon {
    /// All numbers up to this one are final.
    settled: u64,
    /// The next value of `settled`.
    next: u64,
    /// The transactions that have to end first.
    awaited: Vec<String>,
}

impl SnapshotMonitor {
    pub(super) fn new(database: Arc<Database>) -> Self {
        Self { database, state: Mutex::default() }
    }

    /// Returns whether an old snapshot was found.
    pub(super) fn is_old(self: &Arc<Self>) -> bool {
        let mut state = lock(&self.state);
        let is_due = take_due(&mut state.next_oldest);
        let is_old = state.horizon.is_some();
        drop(state);
        if is_due {
            spawn(Arc::clone(self).sample_oldest());
        }
        is_old
    }

    /// See [`GrainStorage::append_horizon`](crate::GrainStorage::append_horizon).
    pub(super) fn horizon(self: &Arc<Self>) -> Option<u64> {
        let is_quiet = lock(&self.state).quiet_until.is_some_and(|until| Instant::now() < until);
        if is_quiet || !self.is_old() {
            return None;
        }
        let mut state = lock(&self.state);
        let settled = state.horizon.as_ref()?.settled;
        let is_due = take_due(&mut state.next_horizon);
        drop(state);
        if is_due {
            spawn(Arc::clone(self).sample_horizon());
        }
        Some(settled)
    }

    async fn sample_oldest(self: Arc<Self>) {
        let sample = self.read(OLDEST).await;
        let mut state = lock(&self.state);
        state.next_oldest = Some(Instant::now() + if sample.is_some() { INTERVAL } else { FAILURE_INTERVAL });
        let is_quiet = sample.as_ref().is_some_and(|(last, row)| state.is_unchanged(row.get(1), row.get(2), *last));
        state.quiet_until = is_quiet.then(|| Instant::now() + QUIET_INTERVAL);
        let is_old = sample.is_some_and(|(last, row)| state.found(row.get(1), row.get(2), last));
        if is_old != state.horizon.is_some() {
            state.horizon = is_old.then(Horizon::default);
            if is_old {
                logging::info!("an old snapshot in PostgreSQL retains deleted rows, so maintenance is deferred");
            } else {
                logging::info!("the old snapshot in PostgreSQL has ended");
            }
        }
    }

    async fn sample_horizon(self: Arc<Self>) {
        let began = Instant::now();
        let sample = self.read(APPENDING).await;
        let mut state = lock(&self.state);
        let pause = match (sample, &mut state.horizon) {
            // Reading `pg_locks` is not free, so it takes at most half of the time.
            (Some((last, row)), Some(horizon)) => {
                if horizon.sampled(last, row.get(1)) {
                    began.elapsed()
                } else {
                    IDLE_INTERVAL
                }
            }
            (Some(_), None) => Duration::ZERO,
            (None, _) => INTERVAL,
        };
        state.next_horizon = Some(Instant::now() + pause);
    }

    /// Returns the last sequence number, and the row that begins with it.
    async fn read(&self, text: &'static str) -> Option<(u64, Row)> {
        let result = self.database.execute(Scope::Local, Statement::read(text, Vec::new()).prepared()).await;
        let row = match result {
            Ok(mut output) => output.rows.pop()?,
            Err(error) => {
                logging::debug!(%error, "failed to check for old snapshots");
                return None;
            }
        };
        Some((row.get::<_, i64>(0).cast_unsigned(), row))
    }
}

impl MonitorState {
    /// Whether nothing has happened since the oldest snapshot was first seen. It is then that of the sample itself.
    fn is_unchanged(&self, xmin: &str, age: i32, last: u64) -> bool {
        age == 0 && self.oldest.as_ref().is_some_and(|known| known.xmin == xmin && known.sequence == last)
    }

    /// Records the oldest snapshot, and returns whether it is old.
    fn found(&mut self, xmin: String, age: i32, last: u64) -> bool {
        match &self.oldest {
            Some(known) if known.xmin == xmin => {
                last.saturating_sub(known.sequence).max(age.unsigned_abs().into()) >= MIN_AGE
            }
            _ => {
                self.oldest = Some(OldestSnapshot { xmin, sequence: last });
                false
            }
        }
    }
}

impl Horizon {
    /// Handles the last sequence number and the transactions that may be using it or lower ones. Returns whether the
    /// horizon is moving.
    fn sampled(&mut self, last: u64, running: Vec<String>) -> bool {
        let before = self.settled;
        self.awaited.retain(|transaction| running.contains(transaction));
        if self.awaited.is_empty() {
            self.settled = if running.is_empty() { last } else { last.min(self.next) };
            self.next = last;
            self.awaited = running;
        }
        last != before
    }
}

/// Returns whether a sample is due, and if so postpones the next one until this one must have ended.
fn take_due(next: &mut Option<Instant>) -> bool {
    let now = Instant::now();
    let is_due = next.is_none_or(|next| next <= now);
    if is_due {
        *next = Some(now + 2 * FAILURE_INTERVAL);
    }
    is_due
}

fn spawn(sample: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn(sample.boxed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn horizon_waits_for_the_transactions_before_it() {
        let mut horizon = Horizon::default();
        for (last, running, settled) in [
            (5, &["a"][..], 0),
            (7, &["a", "b"], 0),
            (9, &["b", "c"], 5),
            (12, &["c"], 5),
            (14, &["d"], 9),
            (14, &[], 14),
        ] {
            horizon.sampled(last, running.iter().map(ToString::to_string).collect());
            assert_eq!(horizon.settled, settled, "at {last}");
        }
    }
}
