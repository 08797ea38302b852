//! Keeps the sequence that orders durable calls ahead of the numbers in use.
//!
//! Logical replication, or a restore of single tables, copies the calls but not the sequence. A backend therefore
//! compares the two when it connects. A pooler can hide a later switch of servers, so each commit that draws numbers
//! also checks that the sequence has reached the highest number that this backend has seen.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use gristmill_core::transaction::keys::Table;
use gristmill_messages::logging;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use super::database::{Database, Scope};
use super::planner::{Planner, queries};
use super::{bytes, number};
use crate::backend::listing::inbox_and_number;
use crate::error::StorageError;
use crate::sync::lock;

/// A `WHERE` clause that fails if the sequence is behind a parameter from [`Sequence::expected`]. Without a function,
/// an invalid cast is the way to raise an error. It counts as transient, and so leads to a repair and a retry.
macro_rules! unless_behind {
    ($expected:literal) => {
        concat!(
            concat!(" WHERE (CASE WHEN ", $expected, " = 0 THEN 'true'"),
            concat!(" WHEN pg_sequence_last_value('gristmill_appended') >= ", $expected, " THEN 'true'"),
            " ELSE 'the sequence gristmill_appended is behind' END)::boolean"
        )
    };
}
pub(super) use unless_behind;

/// Returns no row if the sequence is missing, or the user may not read it.
const FIND: &str = "SELECT COALESCE(pg_sequence_last_value(oid), 0) AS last,
        has_sequence_privilege(oid, 'USAGE, UPDATE') AS may_draw, has_sequence_privilege(oid, 'UPDATE') AS may_set,
        quote_literal(relnamespace::regnamespace || '.gristmill_appended') AS name
    FROM pg_class WHERE oid = to_regclass('gristmill_appended')
        AND has_sequence_privilege(to_regclass('gristmill_appended'), 'USAGE, SELECT')";

const SCAN_BATCH: u64 = 5_000;

const DRAW: &str = "SELECT max(nextval('gristmill_appended')) FROM generate_series(1, $1)";
const DRAW_BATCH: u64 = 50_000;

/// The most numbers that a user without `UPDATE` draws, which takes a few seconds.
const MAX_DRAWN: u64 = 10_000_000;

/// `setval` must not undo what others do meanwhile. The lock excludes other repairs, and the margin their commits.
const SET: &str = "SELECT CASE WHEN nextval('gristmill_appended') < $1 - $2 THEN setval('gristmill_appended', $1)
    ELSE currval('gristmill_appended') END FROM pg_advisory_xact_lock(7263528713)";

#[derive(Default)]
pub(super) struct Sequence {
    planner: Arc<Planner>,
    /// The highest number that is known to have been drawn.
    highest: AtomicU64,
    is_readable: AtomicBool,
    /// `highest` includes the stored calls.
    is_scanned: AtomicBool,
    /// Set while only the owner can advance the sequence.
    remedy: Mutex<Option<String>>,
}

impl Sequence {
    pub(super) fn new(planner: Arc<Planner>) -> Self {
        Self { planner, ..Self::default() }
    }

    pub(super) fn record(&self, drawn: u64) {
        self.highest.fetch_max(drawn, Ordering::Relaxed);
    }

    /// Returns the parameter of `unless_behind!` for a statement that draws `count` numbers.
    pub(super) fn expected(&self, count: usize) -> (Box<dyn ToSql + Sync + Send>, Type) {
        let is_checked = count > 0 && self.is_readable.load(Ordering::Relaxed);
        number(if is_checked { self.highest.load(Ordering::Relaxed) } else { 0 })
    }

    /// Fails with [`StorageError::Invalid`] if the last repair lacked a privilege.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        lock(&self.remedy).clone().map_or(Ok(()), |remedy| Err(StorageError::Invalid(remedy)))
    }

    /// Advances the sequence if it is behind, and the user may do so.
    pub(super) async fn repair(&self, database: &Arc<Database>) -> Result<(), StorageError> {
        // Numbers that are drawn after the sequence was read must not count.
        let known = self.highest.load(Ordering::Relaxed);
        let found = database.read(Scope::Local, FIND, Vec::new()).await?.pop();
        self.is_readable.store(found.is_some(), Ordering::Relaxed);
        let Some(found) = found else { return Ok(()) };
        self.record(last(&found));

        let is_behind = last(&found) < known;
        if !self.is_scanned.load(Ordering::Relaxed) || is_behind && self.check().is_ok() {
            self.record(highest_stored(database, &self.planner).await?);
            self.is_scanned.store(true, Ordering::Relaxed);
        } else if !is_behind {
            *lock(&self.remedy) = None;
            return Ok(());
        }
        let remedy = advance(database, self.highest.load(Ordering::Relaxed)).await?;
        *lock(&self.remedy) = remedy;
        Ok(())
    }
}

fn last(row: &Row) -> u64 {
    row.get::<_, i64>(0).try_into().unwrap_or(0)
}

/// Reads the inboxes backwards. Each page skips the rest of the inbox in which the one before has ended.
async fn highest_stored(database: &Arc<Database>, planner: &Planner) -> Result<u64, StorageError> {
    let inboxes = Table::Inbox.all();
    let mut end = inboxes.end.to_vec();
    let mut highest = 0;
    loop {
        let values = vec![bytes(&inboxes.start), bytes(&end), number(SCAN_BATCH)];
        let page = database.execute(Scope::Shards, planner.statement(&queries::LAST_KEYS, values)).await?.rows;
        for row in &page {
            let key: &[u8] = row.get(0);
            let (inbox, stored) = inbox_and_number(key);
            highest = highest.max(stored);
            inbox.clone_into(&mut end);
        }
        if (page.len() as u64) < SCAN_BATCH {
            return Ok(highest);
        }
    }
}

/// Advances the sequence to at least `target`. Returns the remedy if the user may not.
async fn advance(database: &Arc<Database>, target: u64) -> Result<Option<String>, StorageError> {
    let found = database.read(Scope::Local, FIND, Vec::new()).await?.pop();
    let Some(found) = found.filter(|found| last(found) < target) else { return Ok(None) };
    let name: &str = found.get("name");
    let remedy = format!(
        "the sequence gristmill_appended is behind, as after logical replication or a restore, which would reorder \
         durable calls. As the owner, run: SELECT setval({name}, GREATEST({target}, nextval({name})))"
    );
    if !found.get::<_, bool>("may_draw") {
        return Ok(Some(remedy));
    }
    // A sequence that was restarted has no last value, wherever it stands.
    let mut reached = database.read_and_lock(Scope::Local, DRAW, vec![number(1)]).await?.first().map_or(0, last);
    while reached < target {
        let missing = target - reached;
        let rows = if missing > DRAW_BATCH && found.get("may_set") {
            database.read_and_lock(Scope::Local, SET, vec![number(target), number(DRAW_BATCH)]).await?
        } else if missing <= MAX_DRAWN {
            database.read_and_lock(Scope::Local, DRAW, vec![number(missing.min(DRAW_BATCH))]).await?
        } else {
            return Ok(Some(remedy));
        };
        reached = rows.first().map_or(0, last);
    }
    logging::warn!(reached, "advanced the sequence gristmill_appended, which was behind the numbers in use");
    Ok(None)
}
