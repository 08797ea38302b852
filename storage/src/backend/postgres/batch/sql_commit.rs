//! Batches commits that have application statements.
//!
//! The statements of a batch run one after the other, and one that fails makes the others run again. So the size of a
//! batch follows the recent cost of its statements: those that are slow, wait for locks or often fail run alone.
//! Different statements share a batch only after each has been fast.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use gristmill_core::transaction::Appended;
use tokio_postgres::Row;

use super::changes::CommitGroup;
use super::queue::BATCH_WEIGHT;
use super::{Batching, share};
use crate::backend::postgres::compartment::{Compartment, Fingerprint};
use crate::backend::postgres::failure::{Failure, Fault};
use crate::backend::postgres::sharing::Sharing;
use crate::backend::postgres::statement::{Access, Session, Statement};
use crate::backend::postgres::user_sql::{self, Dialect, session};
use crate::error::StorageError;
use crate::sql::Sql;
use crate::sync::lock;

/// The total cost of the statements of a batch, in microseconds.
const MAX_COST: usize = 50_000;

/// The minimum cost of a statement, so that a batch has at most 50.
const MIN_COST: usize = MAX_COST / 50;

/// The cost from which a statement is batched only with itself.
const MAX_FAST_COST: usize = 5_000;

const MAX_BYTES: usize = 1 << 20;

/// The cost of a constraint violation. A statement runs alone if more than a quarter of its executions have one.
const VIOLATION_COST: Duration = Duration::from_millis(100);

/// The cost of any other failure. The statement runs alone until it has succeeded a few times.
const FAILURE_COST: Duration = Duration::from_millis(500);

/// The number of statements whose costs are remembered.
const MAX_STATEMENTS: usize = 4_096;

/// Batches commits, and can leave its statements to a transaction that has others too.
pub(in crate::backend::postgres) trait CommitStatements:
    Batching<Request = CommitGroup>
{
    const DIALECT: &'static Dialect;

    /// Returns the first and the further statements for everything but the application's SQL.
    fn statements(
        &self,
        commits: &[CommitGroup],
        session: Session<'_>,
    ) -> impl Future<Output = Result<(Statement, Vec<Statement>), Failure>> + Send;

    /// Returns the result of each commit, given the rows of the first statement.
    fn positions(&self, commits: &[CommitGroup], rows: &[Row]) -> Vec<Vec<Appended>>;
}

pub(in crate::backend::postgres) struct SqlCommits<C> {
    commits: C,
    sharing: Sharing,
    costs: Mutex<HashMap<Fingerprint, Cost>>,
}

#[derive(Default)]
struct Cost {
    /// A moving average in microseconds.
    average: usize,
    is_fast: bool,
}

impl<C> SqlCommits<C> {
    pub(in crate::backend::postgres) fn new(commits: C) -> Self {
        Self { commits, sharing: Sharing::default(), costs: Mutex::default() }
    }

    fn record<'a>(&self, samples: impl Iterator<Item = (&'a Sql, Duration)>) {
        let mut costs = lock(&self.costs);
        if costs.len() >= MAX_STATEMENTS {
            costs.clear();
        }
        for (sql, time) in samples {
            let cost = costs.entry(Fingerprint::of(sql)).or_default();
            let time = time.min(FAILURE_COST).as_micros() as usize;
            cost.average = (15 * cost.average + time) / 16;
            cost.is_fast = cost.average.max(time) < MAX_FAST_COST;
        }
    }

    /// Separates the statements of a failed transaction, since any of them may be waiting for a lock.
    fn separate(&self, statements: &[&Sql]) {
        let mut costs = lock(&self.costs);
        for sql in statements {
            costs.entry(Fingerprint::of(sql)).or_default().is_fast = false;
        }
    }
}

impl<C: CommitStatements> Batching for SqlCommits<C> {
    type Request = CommitGroup;
    type Response = Vec<Appended>;

    const ACCESS: Access = Access::Write;

    fn weight(&self, commit: &CommitGroup) -> usize {
        if commit.sql().iter().any(|sql| session::outlasts_transaction(sql) || self.sharing.runs_alone(sql)) {
            return BATCH_WEIGHT;
        }
        let costs = lock(&self.costs);
        let cost = |sql: &Sql| costs.get(&Fingerprint::of(sql)).map_or(0, |cost| cost.average).max(MIN_COST);
        let cost = commit.sql().iter().map(cost).sum();
        let bytes = commit.sql().iter().map(Sql::size).sum();
        self.commits.weight(commit).max(share(cost, MAX_COST)).max(share(bytes, MAX_BYTES))
    }

    fn compartment(&self, commit: &CommitGroup) -> Compartment {
        Compartment { sql: Some(Fingerprint::of_all(commit.sql())), ..self.commits.compartment(commit) }
    }

    fn has_fast_sql(&self, commit: &CommitGroup) -> bool {
        commit.sql().iter().map(Fingerprint::of).all(|sql| lock(&self.costs).get(&sql).is_some_and(|cost| cost.is_fast))
    }

    fn changes_session(commits: &[CommitGroup]) -> bool {
        // Such a commit is never part of a larger batch.
        matches!(commits, [commit] if commit.sql().iter().any(session::outlasts_transaction))
    }

    async fn run(&self, commits: &[CommitGroup], session: Session<'_>) -> Result<Vec<Vec<Appended>>, Failure> {
        let statements: Vec<_> = commits.iter().flat_map(CommitGroup::sql).collect();
        let schema_check = if commits.len() > 1 { Some(self.sharing.admit(&statements, session).await?) } else { None };
        let (first, rest) = self.commits.statements(commits, session).await?;
        let transaction = user_sql::Transaction {
            dialect: C::DIALECT,
            first,
            rest,
            statements: &statements,
            schema_check,
            changes_session: Self::changes_session(commits),
        };
        let mut times = Vec::with_capacity(statements.len());
        let result = transaction.run(session, &mut times).await;

        // A failure counts once bisection has isolated it. Before that, it may be due to the shorter timeout of a
        // batch.
        if let Err(Failure { fault, .. }) = &result
            && commits.len() == 1
            && let Some(last) = times.last_mut()
        {
            let is_violation = matches!(fault, Fault::Rejected(StorageError::Constraint { .. }));
            *last = if is_violation { VIOLATION_COST } else { FAILURE_COST };
        }
        self.record(statements.iter().copied().zip(times));
        if result.is_err() {
            self.separate(&statements);
        }
        Ok(self.commits.positions(commits, &result?))
    }
}
