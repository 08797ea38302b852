//! States and rows in distributed tables of Citus. Reminders and the sequence stay on the coordinator.
//!
//! Each statement names one [part](layout), so that Citus routes it to one worker without splitting it.
//!
//! # Visibility
//!
//! A commit on several workers has two phases, and becomes visible on each one separately. If a worker fails between
//! the phases, the commit is acknowledged, but that worker has an in-doubt prepared transaction: the commit is *hidden*
//! there until Citus recovers it. Meanwhile a load would return the old state, and a later durable call would overtake
//! a hidden one. A prepared transaction keeps its locks, even across a crash, so:
//!
//! - A commit that may have two phases first takes a *shared* advisory lock for each grain and index that it changes,
//!   on the worker that stores it.
//! - A read of one grain or index holds that lock *exclusively*, and so waits for all such commits.
//! - Any other read passes a [barrier] first, unless it is a poll of a slot: the next one finds what it misses.
//! - A commit that clears a row, or expects no record, first inserts it, and so waits for a hidden insert.
//! - A commit with statements of the application passes the barrier too, since those read the application's tables.
//!
//! All locks are taken in one order, before any row is changed, so they cannot deadlock.
//!
//! # Statements on a worker
//!
//! A member may send the library's commits, loads and scans to a [worker](direct), which then coordinates them. The
//! rules above still hold. The locks are on the worker that stores the part, whichever node asks for them. A worker
//! commits its own changes without preparing them, and so needs no locks for them. It does so only once all others are
//! prepared, so the barrier finds those.

mod barrier;
mod commit;
mod dialect;
mod direct;
mod layout;
mod numbers;
mod placement;
mod read;
pub(super) mod setup;
mod shard_map;
mod shared_queue;

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::try_join_all;
use gristmill_core::transaction::{Appended, IndexScan, Rows};
use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use self::barrier::Barrier;
use self::commit::Commits;
use self::dialect::CITUS;
use self::direct::Direct;
use self::layout::{PerPart, Place, TablePart};
use self::placement::Placement;
pub(super) use self::read::load_without_lock;
use self::read::{Answers, Loads, Scans};
use super::batch::changes::CommitGroup;
use super::batch::scan;
use super::batch::sql_commit::SqlCommits;
use super::batch::{Batcher, Batching as _};
use super::connect::Connector;
use super::database::Database;
use super::failure::Failure;
use super::planner::Planner;
use super::sequence::Sequence;
use super::sharing::SqlTransactions;
use super::statement::Session;
use super::{index, schema, user_sql};
use crate::backend::listing::{COUNT_ROWS, counted};
use crate::commit::{Commit, Order, Record};
use crate::error::StorageError;
use crate::sql::{Sql, SqlRow};
use crate::sync::lock;

pub(super) struct Citus {
    database: Arc<Database>,
    /// The commits that change one part, and so have one phase. Atomic calls rarely do, and use `commits`.
    local_commits: PerPart<Arc<Batcher<Commits>>>,
    commits: Arc<Batcher<Commits>>,
    sql_commits: Arc<Batcher<SqlCommits<Commits>>>,
    loads: PerPart<Arc<Batcher<Loads<false>>>>,
    locking_loads: PerPart<Arc<Batcher<Loads<true>>>>,
    ascending: PerPart<Arc<Batcher<Scans>>>,
    descending: PerPart<Arc<Batcher<Scans>>>,
    answers: PerPart<Arc<Batcher<Answers>>>,
    barrier: Arc<Batcher<Barrier>>,
    placement: Arc<Placement>,
}

impl Citus {
    /// With a connector for the `workers`, most statements bypass the coordinator.
    pub(super) async fn open(
        database: &Arc<Database>,
        sequence: &Arc<Sequence>,
        workers: Option<Connector>,
    ) -> Result<Self, StorageError> {
        let direct = match workers {
            Some(connector) => {
                let schema = schema::in_use(database).await?.unwrap_or_default();
                Some(Direct::new(database, connector, schema))
            }
            None => None,
        };
        let placement = Placement::start(database, direct).await?;
        let shared_queue = Arc::default();
        let commits = || Commits {
            coordinator: Arc::clone(database),
            sequence: Arc::clone(sequence),
            placement: Arc::clone(&placement),
            shared_queue: Arc::clone(&shared_queue),
        };
        let scans = |part, order| Scans { part, order, placement: Arc::clone(&placement) };
        Ok(Self {
            database: Arc::clone(database),
            local_commits: PerPart::new(|_| Batcher::new(commits(), database)),
            commits: Batcher::new(commits(), database),
            sql_commits: Batcher::new(SqlCommits::new(commits()), database),
            loads: PerPart::new(|part| Batcher::new(Loads { part, placement: Arc::clone(&placement) }, database)),
            locking_loads: PerPart::new(|part| {
                Batcher::new(Loads { part, placement: Arc::clone(&placement) }, database)
            }),
            ascending: PerPart::new(|part| Batcher::new(scans(part, Order::Ascending), database)),
            descending: PerPart::new(|part| Batcher::new(scans(part, Order::Descending), database)),
            answers: PerPart::new(|part| Batcher::new(Answers { part, placement: Arc::clone(&placement) }, database)),
            barrier: Batcher::new(Barrier, database),
            placement,
        })
    }

    pub(super) async fn refresh_placement(&self) -> Result<(), StorageError> {
        self.placement.refresh().await
    }

    /// See [`Placement::check`].
    pub(super) async fn check_placement(&self) -> Result<Vec<String>, StorageError> {
        self.placement.check().await
    }

    pub(super) async fn load(&self, grain: &ClusterIdentity) -> Result<Option<Record>, StorageError> {
        self.loads.get(Place::of_grain(grain).part).run(grain.clone()).await
    }

    /// See [`GrainStorage::load_many`](crate::GrainStorage::load_many).
    pub(super) async fn load_many(&self, kind: &str, names: &[String]) -> Result<Vec<Option<Record>>, StorageError> {
        let grains = names.iter().map(|name| ClusterIdentity::new(kind, name));
        try_join_all(grains.map(|grain| self.locking_loads.get(Place::of_grain(&grain).part).run(grain))).await
    }

    pub(super) async fn commit(
        &self,
        commit: CommitGroup,
        sql_transactions: SqlTransactions,
    ) -> Result<Vec<Appended>, StorageError> {
        if commit.has_several_states() && commit.sql().is_empty() {
            let _in_flight = lock(&self.commits.batching.shared_queue).begin_call(Instant::now());
            return self.commits.run(commit).await;
        }
        if let Some(part) = commit::only_part(&commit) {
            return self.local_commits.get(part).run(commit).await;
        }
        if commit.sql().is_empty() {
            return self.commits.run(commit).await;
        }
        match sql_transactions {
            SqlTransactions::Shared => self.sql_commits.run(commit).await,
            SqlTransactions::Separate => self.sql_commits.run_alone(commit).await,
        }
    }

    /// Runs a commit without SQL statements on a given connection.
    pub(super) async fn commit_on(&self, commit: &Commit, session: Session<'_>) -> Result<(), Failure> {
        self.commits.batching.run(&[commit.clone().into()], session).await.map(drop)
    }

    pub(super) async fn scan(&self, keys: Range<&[u8]>, order: Order, limit: usize) -> Result<Rows, StorageError> {
        let place = Place::of_range(keys.clone());
        if place.is_none_or(|place| place.lock.is_none() && !layout::is_poll(keys.clone())) {
            self.await_visibility().await?;
        }
        let Some(Place { part, .. }) = place else {
            return scan::alone(&self.database, &Planner::default(), keys, order, limit).await;
        };
        let scans = if order == Order::Ascending { &self.ascending } else { &self.descending };
        scans.get(part).run(scan::Scan::new(keys, limit)).await
    }

    /// The index of the inboxes is not needed without a horizon.
    pub(super) async fn scan_index(&self, scan: &IndexScan) -> Result<Option<Rows>, StorageError> {
        let IndexScan::Answers { slot, times, limit } = scan else { return Ok(None) };
        let statement = index::answers_of_part(TablePart::of_slot(*slot).value(), *slot, times, *limit);
        self.answers.get(TablePart::of_slot(*slot)).run(statement).await.map(Some)
    }

    pub(super) async fn count_rows(&self, keys: Range<&[u8]>) -> Result<u64, StorageError> {
        let bind = |sql: Sql| sql.bind(keys.start).bind(keys.end);
        let Some(Place { part, lock: Some(_) }) = Place::of_range(keys.clone()) else {
            return counted(self.select(&bind(Sql::new(COUNT_ROWS))).await);
        };
        // A count may take long, so it waits for the lock but does not keep it.
        self.scan(keys.clone(), Order::Ascending, 0).await?;
        let sql = bind(Sql::new(format!("{COUNT_ROWS} AND part = {}", part.value())));
        counted(user_sql::select(&self.database, &CITUS, &sql).await)
    }

    pub(super) async fn select(&self, sql: &Sql) -> Result<Vec<SqlRow>, StorageError> {
        self.await_visibility().await?;
        user_sql::select(&self.database, &CITUS, sql).await
    }

    /// Returns once every commit that is visible on any worker, or acknowledged, is visible on all of them.
    pub(super) async fn await_visibility(&self) -> Result<(), StorageError> {
        self.barrier.run(()).await
    }
}
