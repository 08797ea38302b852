//! Batched loads and scans of one part, under the locks of their grains.

use std::collections::BTreeSet;
use std::sync::Arc;

use gristmill_core::transaction::Rows;
use gristmill_messages::ClusterIdentity;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::layout::{Place, TablePart, lock_with, on_worker_of, with_pinned_shard};
use super::placement::Placement;
use crate::backend::postgres::batch::load::{self, MAX_LOADS};
use crate::backend::postgres::batch::scan::{self, MAX_SCANS, Scan};
use crate::backend::postgres::batch::{Batching, share};
use crate::backend::postgres::compartment::Compartment;
use crate::backend::postgres::failure::{Failure, with_timeout};
use crate::backend::postgres::key_and_value;
use crate::backend::postgres::silence::{declare_locks, transaction_settings};
use crate::backend::postgres::statement::{Access, Session, Statement, TRANSFER_TIMEOUT};
use crate::backend::postgres::worker_pool::WorkerPool;
use crate::commit::{Order, Record};

/// The read needs a snapshot from after the lock, so it is a statement of its own, at this isolation level.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

/// Citus forwards the whole text once for each setting after `propagate_set_commands`.
const SETTINGS: &str = "SET LOCAL citus.select_opens_transaction_block = on;
    SET LOCAL citus.propagate_set_commands = 'local'; SET LOCAL lock_timeout = '200ms'; SET LOCAL jit = off";

const LOCK: &str = concat!(lock_with!("pg_advisory_xact_lock"), " WHERE ", on_worker_of!("$2"));

/// A worker learns of a shard move in a second phase, and would read the old copy until then. The coordinator is never
/// behind. It does not pin, so that it can read while a move blocks writes.
const PIN_AND_LOCK: &str = concat!(with_pinned_shard!(), lock_with!("pg_advisory_xact_lock"));

const LOAD: &str = "SELECT version, schema_version, data, number
    FROM unnest($1, $2) WITH ORDINALITY AS asked (k, i, number),
    LATERAL (SELECT * FROM gristmill_state WHERE part = $3 AND kind = k AND identity = i LIMIT 1) AS found";

/// Also waits for commits of one phase, which take no advisory lock.
const LOCKING_LOAD: &str = "SELECT version, schema_version, data, number
    FROM unnest($1, $2) WITH ORDINALITY AS asked (k, i, number),
    LATERAL (SELECT * FROM gristmill_state WHERE part = $3 AND kind = k AND identity = i FOR SHARE) AS found";

const FIRST_ROWS: &str = "SELECT number, key, value
    FROM unnest($1, $2, $3) WITH ORDINALITY AS scans (first, behind, most, number), LATERAL (
        SELECT key, value FROM gristmill_rows WHERE part = $4 AND key >= first AND key < behind ORDER BY key LIMIT most
    ) AS page";

const LAST_ROWS: &str = "SELECT number, key, value
    FROM unnest($1, $2, $3) WITH ORDINALITY AS scans (first, behind, most, number), LATERAL (
        SELECT key, value FROM gristmill_rows WHERE part = $4 AND key >= first AND key < behind
        ORDER BY key DESC LIMIT most
    ) AS page";

pub(super) struct Loads<const LOCKS_ROWS: bool> {
    pub(super) part: TablePart,
    pub(super) placement: Arc<Placement>,
}

pub(super) struct Scans {
    pub(super) part: TablePart,
    pub(super) order: Order,
    pub(super) placement: Arc<Placement>,
}

/// Scans of the stored replies by time. A later scan finds what one misses, so they take no lock.
pub(super) struct Answers {
    pub(super) part: TablePart,
    pub(super) placement: Arc<Placement>,
}

impl<const LOCKS_ROWS: bool> Batching for Loads<LOCKS_ROWS> {
    type Request = ClusterIdentity;
    type Response = Option<Record>;

    const ACCESS: Access = if LOCKS_ROWS { Access::IdempotentWrite } else { Access::Read };

    fn weight(&self, _: &ClusterIdentity) -> usize {
        share(1, MAX_LOADS)
    }

    fn compartment(&self, _: &ClusterIdentity) -> Compartment {
        Compartment::on(self.placement.of_part(self.part))
    }

    fn worker(&self, _: &ClusterIdentity) -> Option<Arc<WorkerPool>> {
        self.placement.pool_of(self.part)
    }

    async fn run(&self, grains: &[ClusterIdentity], session: Session<'_>) -> Result<Vec<Option<Record>>, Failure> {
        let statement = Statement::read(if LOCKS_ROWS { LOCKING_LOAD } else { LOAD }, load::values(grains));
        let locks = grains.iter().filter_map(|grain| Place::of_grain(grain).lock).collect();
        Ok(load::records(grains.len(), &read(self.part, locks, statement, session).await?))
    }
}

impl Batching for Scans {
    type Request = Scan;
    type Response = Rows;

    const ACCESS: Access = Access::Read;

    fn weight(&self, _: &Scan) -> usize {
        share(1, MAX_SCANS)
    }

    fn compartment(&self, _: &Scan) -> Compartment {
        Compartment::on(self.placement.of_part(self.part))
    }

    fn worker(&self, _: &Scan) -> Option<Arc<WorkerPool>> {
        self.placement.pool_of(self.part)
    }

    async fn run(&self, scans: &[Scan], session: Session<'_>) -> Result<Vec<Rows>, Failure> {
        let Self { part, order, .. } = *self;
        let statement =
            Statement::read(if order == Order::Ascending { FIRST_ROWS } else { LAST_ROWS }, scan::values(scans));
        let locks =
            scans.iter().filter_map(|Scan { keys, .. }| Place::of_range(&keys.start..&keys.end)?.lock).collect();
        let mut pages = scan::pages(scans.len(), &read(part, locks, statement, session).await?);
        if order == Order::Descending {
            for page in &mut pages {
                page.reverse();
            }
        }
        Ok(pages)
    }
}

impl Batching for Answers {
    type Request = Statement;
    type Response = Rows;

    const ACCESS: Access = Access::Read;

    /// The largest weight that is still queued, and so reaches the worker.
    fn weight(&self, _: &Statement) -> usize {
        share(1, 2)
    }

    fn compartment(&self, _: &Statement) -> Compartment {
        Compartment::on(self.placement.of_part(self.part))
    }

    fn worker(&self, _: &Statement) -> Option<Arc<WorkerPool>> {
        self.placement.pool_of(self.part)
    }

    async fn run(&self, scans: &[Statement], session: Session<'_>) -> Result<Vec<Rows>, Failure> {
        let mut pages = Vec::new();
        for scan in scans {
            pages.push(scan.run(session).await?.rows.iter().map(key_and_value).collect());
        }
        Ok(pages)
    }
}

/// Loads a record that only commits of one phase change. Those are never hidden, so it need not wait for the commits
/// of the grains that share its lock.
pub(in crate::backend::postgres) async fn load_without_lock(
    grain: &ClusterIdentity,
    session: Session<'_>,
) -> Result<Option<Record>, Failure> {
    let statement = Statement::read(LOAD, load::values(std::slice::from_ref(grain)));
    let rows = read(Place::of_grain(grain).part, BTreeSet::new(), statement, session).await?;
    Ok(rows.first().and_then(load::record))
}

/// Runs a statement whose last value is the part. The whole transaction is pipelined, so that no lock is held while
/// this process stalls.
async fn read(
    part: TablePart,
    locks: BTreeSet<i32>,
    mut read: Statement,
    session: Session<'_>,
) -> Result<Vec<Row>, Failure> {
    read.values.push(part.parameter());
    if locks.is_empty() && !session.is_worker {
        return Ok(read.run(session).await?.rows);
    }

    let lock = if session.is_worker { PIN_AND_LOCK } else { LOCK };
    let lock = Statement::read(lock, vec![(Box::new(Vec::from_iter(locks)), Type::INT4_ARRAY), part.parameter()]);
    let comment = &declare_locks(session.comment);
    let session = Session { comment, ..session };
    let settings = format!("{}; {SETTINGS}", transaction_settings(Statement::timeout(0)));
    let execute = async |text: &str| {
        let done = session.client.batch_execute(&format!("{}{text}", session.comment)).await;
        done.map_err(Failure::without_changes)
    };
    let end = async { with_timeout(TRANSFER_TIMEOUT, execute("COMMIT")).await? };
    // After an error of the lock, the read fails too, and may be polled first. Its error only says that.
    let locked_read = async {
        let (locked, output) = tokio::join!(biased; lock.run(session), read.run(session));
        locked.and(output)
    };
    // See `Dialect::forwards_settings`.
    let ((), (), output, ()) = tokio::try_join!(biased; execute(BEGIN), execute(&settings), locked_read, end)?;
    Ok(output.rows)
}
