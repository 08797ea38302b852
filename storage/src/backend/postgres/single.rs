//! States and rows in ordinary tables of one server.

mod contended;

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use futures_util::TryFutureExt as _;
use gristmill_core::transaction::{Appended, IndexScan, RowScan, Rows};
use gristmill_messages::ClusterIdentity;
use tokio_postgres::types::Type;

use self::contended::compare_and_set;
use super::batch::changes::CommitGroup;
use super::batch::commit::Commits;
use super::batch::index_scan::IndexScans;
use super::batch::load::{self, Load, Loads};
use super::batch::scan::{self, Scans};
use super::batch::sql_commit::SqlCommits;
use super::batch::{Batcher, Batching as _};
use super::database::{Database, Scope};
use super::failure::{Failure, Fault};
use super::planner::{Planner, queries};
use super::schema::optional::OptionalObjects;
use super::sequence::Sequence;
use super::sharing::SqlTransactions;
use super::snapshots::SnapshotMonitor;
use super::statement::{Session, Statement};
use super::{number, schema, text};
use crate::commit::{Commit, NewState, Order, Record, StateChange};
use crate::error::StorageError;
use crate::grain_storage::StorageFuture;

pub(super) struct Single {
    database: Arc<Database>,
    pub(super) planner: Arc<Planner>,
    commits: Arc<Batcher<Commits>>,
    /// Separate from `commits`, so that the application's statements delay no commit without any.
    sql_commits: Arc<Batcher<SqlCommits<Commits>>>,
    loads: Arc<Batcher<Loads>>,
    scans: Arc<Batcher<Scans>>,
    index_scans: Arc<Batcher<IndexScans>>,
    objects: Arc<OptionalObjects>,
    snapshots: Arc<SnapshotMonitor>,
    /// False if the database predates `gristmill_rows` and this role may not create the table.
    pub(super) has_rows: bool,
}

impl Single {
    /// Creates what is missing of the tables, as far as that is allowed.
    pub(super) async fn open(
        database: &Arc<Database>,
        planner: &Arc<Planner>,
        sequence: &Arc<Sequence>,
    ) -> Result<Self, StorageError> {
        let has_rows = schema::prepare(database).await?;
        let objects = Arc::new(OptionalObjects::new(Arc::clone(planner)));
        if has_rows {
            objects.create(database).await?;
            schema::send::create(database).await?;
        }
        let snapshots = Arc::new(SnapshotMonitor::new(Arc::clone(database)));
        let commits = Commits {
            objects: Arc::clone(&objects),
            snapshots: Arc::clone(&snapshots),
            sequence: Arc::clone(sequence),
        };
        Ok(Self {
            sql_commits: Batcher::new(SqlCommits::new(commits.clone()), database),
            commits: Batcher::new(commits, database),
            loads: Batcher::new(Loads(Arc::clone(&objects)), database),
            scans: Batcher::new(Scans(Arc::clone(&objects)), database),
            index_scans: Batcher::new(IndexScans, database),
            database: Arc::clone(database),
            planner: Arc::clone(planner),
            objects,
            snapshots,
            has_rows,
        })
    }

    pub(super) fn load(&self, grain: &ClusterIdentity) -> StorageFuture<'_, Option<Record>> {
        Box::pin(self.loads.run(Load::new(grain, &[])).map_ok(|(record, _)| record))
    }

    pub(super) fn load_with_rows(
        &self,
        grain: &ClusterIdentity,
        scans: &[RowScan],
    ) -> StorageFuture<'_, (Option<Record>, Vec<Rows>)> {
        Box::pin(self.loads.run(Load::new(grain, scans)))
    }

    pub(super) async fn load_many(&self, kind: &str, names: &[String]) -> Result<Vec<Option<Record>>, StorageError> {
        let grains = Vec::from_iter(names.iter().map(|name| ClusterIdentity::new(kind, name)));
        let run = |query| self.database.execute(Scope::Shards, self.planner.statement(query, load::values(&grains)));
        // A statement of its own, so that no lock is held while large states are sent.
        run(&queries::AWAIT_COMMITS).await?;
        Ok(load::records(grains.len(), &run(&queries::RECORDS).await?.rows))
    }

    /// A write first locks its row with `NOWAIT`. While another session holds that lock, the grain keeps retrying, but
    /// does not tie up a connection that other grains need.
    pub(super) fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        if self.has_rows {
            return Box::pin(async move { self.commits.run(Commit::replace(grain, old, new).into()).await.map(drop) });
        }
        Box::pin(self.replace_without_batching(grain, old, new))
    }

    /// Needs only the table of states, for a database that lacks the commit function.
    async fn replace_without_batching(
        &self,
        grain: &ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> Result<(), StorageError> {
        const INSERT: &str = "INSERT INTO gristmill_state VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING";
        const UPDATE: &str = "WITH own AS (
                SELECT FROM gristmill_state WHERE kind = $1 AND identity = $2 AND version = $6
                FOR NO KEY UPDATE NOWAIT
            )
            UPDATE gristmill_state SET version = $3, schema = $4, data = $5
            WHERE kind = $1 AND identity = $2 AND version = $6 AND EXISTS (SELECT FROM own)";
        const DELETE: &str = "WITH own AS (
                SELECT FROM gristmill_state WHERE kind = $1 AND identity = $2 AND version = $3 FOR UPDATE NOWAIT
            )
            DELETE FROM gristmill_state
            WHERE kind = $1 AND identity = $2 AND version = $3 AND EXISTS (SELECT FROM own)";

        let mut values = vec![text(&grain.kind), text(&grain.identity)];
        let Some(Record { version, schema, data }) = new else {
            return match old {
                Some(old) => {
                    values.push(number(old));
                    self.database.change(Scope::Shards, Statement::write(DELETE, values, 0)).await
                }
                None if self.load(grain).await?.is_some() => Err(StorageError::StaleWriter),
                None => Ok(()),
            };
        };

        let size = data.len();
        values.extend([
            number(version),
            (Box::new(schema.cast_signed()) as _, Type::INT4),
            (Box::new(Vec::from(data)) as _, Type::BYTEA),
        ]);
        match old {
            Some(old) => {
                values.push(number(old));
                self.database.change(Scope::Shards, Statement::write(UPDATE, values, size)).await
            }
            None => self.database.change(Scope::Shards, Statement::write(INSERT, values, size)).await,
        }
    }

    pub(super) fn commit(
        &self,
        commit: CommitGroup,
        sql_transactions: SqlTransactions,
    ) -> StorageFuture<'_, Vec<Appended>> {
        if !self.has_rows {
            return Box::pin(ready(Err(StorageError::NoTurns)));
        }
        if commit.sql().is_empty() {
            return Box::pin(self.commits.run(commit));
        }
        match sql_transactions {
            SqlTransactions::Shared => Box::pin(self.sql_commits.run(commit)),
            SqlTransactions::Separate => Box::pin(self.sql_commits.run_alone(commit)),
        }
    }

    /// Runs a commit of the control plane, which has no SQL statements, on a given connection.
    pub(super) async fn commit_on(&self, commit: &Commit, session: Session<'_>) -> Result<(), Failure> {
        match &commit.state {
            Some(StateChange { grain, old, new: NewState::Record(record) }) if commit.rows.is_empty() => {
                compare_and_set(grain, *old, record, session).await
            }
            _ => self.commits.batching.run(&[commit.clone().into()], session).await.map(drop),
        }
    }

    pub(super) fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Rows> {
        if !self.has_rows {
            return Box::pin(ready(Err(StorageError::NoTurns)));
        }
        match order {
            Order::Ascending => Box::pin(self.scans.run(scan::Scan::new(keys, limit))),
            Order::Descending => Box::pin(scan::alone(&self.database, &self.planner, keys, order, limit)),
        }
    }

    /// Returns `None` if the database does not have the index.
    pub(super) async fn scan_index(&self, scan: &IndexScan) -> Result<Option<Rows>, StorageError> {
        if !self.objects.has_indexes() || !self.objects.has_functions() {
            return Ok(None);
        }
        self.index_scans.run(scan.clone()).await.map(Some)
    }

    pub(super) fn append_horizon(&self) -> Option<u64> {
        if self.has_rows { self.snapshots.horizon() } else { None }
    }

    /// Returns warnings about missing functions and indexes, and begins to use those that have appeared.
    pub(super) async fn check(&self) -> Result<Vec<String>, StorageError> {
        if self.has_rows { self.objects.check(&self.database).await } else { Ok(Vec::new()) }
    }
}

/// Loads records on a connection that rarely writes, and so would not notice that its server has been demoted.
pub(super) async fn load_from_primary(
    planner: &Planner,
    grains: &[ClusterIdentity],
    session: Session<'_>,
) -> Result<Vec<Option<Record>>, Failure> {
    let rows = planner.statement(&queries::RECORDS, load::values(grains)).run(session).await?.rows;
    if rows.iter().any(|row| row.get("read_only")) {
        return Err(Failure { fault: Fault::Retryable("the server is read-only".into()), closes_connection: true });
    }
    Ok(load::records(grains.len(), &rows))
}
