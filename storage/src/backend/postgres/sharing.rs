//! Decides which application statements may share a transaction with those of other turns.
//!
//! A statement shares one only if it cannot observe where the transaction begins and ends. That depends on its [text],
//! and on the objects that it may reach according to the [catalog]. In case of doubt it runs alone.
//!
//! The result is cached, so a migration can outdate it. A shared transaction therefore ends with a [`SchemaCheck`],
//! which rolls it back if one of those objects has changed. By then the statements hold locks on their tables, which
//! keep further migrations out until the commit.
//!
//! Every word of a statement is looked up, so a column with the name of such a table or function counts too. The lookup
//! covers only the schemas in `search_path` and those that the statement names, so other tenants do not slow it down.
//! The check visits every partition of a table, which adds latency, unless the table's comment allows sharing.

mod catalog;
mod text;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::join_all;
use gristmill_messages::logging;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Error, Statement as Prepared};

use self::catalog::Dependencies;
use self::text::Names;
use super::failure::{Failure, Fault};
use super::statement::{Session, Statement};
use crate::sql::Sql;
use crate::sync::lock;

/// How long a verdict is cached. A statement shares transactions again this long after its trigger was dropped.
const VERDICT_LIFETIME: Duration = Duration::from_secs(60);

const MAX_VERDICTS: usize = 4_096;

/// Whether commits with the application's statements may share a database transaction.
#[derive(Clone, Copy)]
pub(super) enum SqlTransactions {
    Shared,
    Separate,
}

/// The verdicts on recent statements. Those that differ only in their literals have the same one.
#[derive(Default)]
pub(super) struct Sharing {
    verdicts: Mutex<HashMap<Names, Cached>>,
}

/// The last statement of a shared transaction.
pub(super) struct SchemaCheck<'a> {
    sharing: &'a Sharing,
    statement: Statement,
    prepared: Option<Prepared>,
}

struct Cached {
    verdict: Verdict,
    expires: Instant,
}

#[derive(Clone)]
enum Verdict {
    Alone,
    Shared(Arc<Dependencies>),
}

impl Sharing {
    /// Returns whether the statement is known to need a transaction of its own.
    pub(super) fn runs_alone(&self, sql: &Sql) -> bool {
        Names::of(sql).is_none_or(|names| matches!(self.cached(&names), Some(Verdict::Alone)))
    }

    /// Returns the check that these statements need in order to share a transaction. Call it before that begins.
    ///
    /// # Errors
    /// Returns a retryable failure if one of them [runs alone](Self::runs_alone).
    pub(super) async fn admit(&self, statements: &[&Sql], session: Session<'_>) -> Result<SchemaCheck<'_>, Failure> {
        let distinct: Option<BTreeSet<_>> = statements.iter().map(|sql| Names::of(sql)).collect();
        let distinct = distinct.ok_or_else(not_shared)?;
        let verdicts = join_all(distinct.into_iter().map(|names| self.verdict(names, session))).await;
        let verdicts: Vec<_> = verdicts.into_iter().collect::<Result<_, _>>()?;

        let mut all = Dependencies::default();
        for verdict in verdicts {
            let Verdict::Shared(dependencies) = verdict else { return Err(not_shared()) };
            all.add(&dependencies);
        }
        let statement = all.check();
        let prepared = if session.is_direct() { statement.prepare(session).await? } else { None };
        Ok(SchemaCheck { sharing: self, statement, prepared })
    }

    fn cached(&self, names: &Names) -> Option<Verdict> {
        let verdicts = lock(&self.verdicts);
        verdicts.get(names).filter(|cached| Instant::now() < cached.expires).map(|cached| cached.verdict.clone())
    }

    async fn verdict(&self, names: Names, session: Session<'_>) -> Result<Verdict, Failure> {
        if let Some(verdict) = self.cached(&names) {
            return Ok(verdict);
        }
        // Boxed, so that this rare path does not enlarge the future of every batch.
        let verdict = match Box::pin(Dependencies::of(&names, session)).await {
            Ok(Some(dependencies)) => Verdict::Shared(Arc::new(dependencies)),
            Ok(None) => Verdict::Alone,
            Err(Failure { fault: Fault::Rejected(error), .. }) => {
                logging::warn!(%error, "the system catalog is not readable, so turns with SQL share no transactions");
                Verdict::Alone
            }
            Err(failure) => return Err(failure.before_changes()),
        };
        let mut verdicts = lock(&self.verdicts);
        if verdicts.len() >= MAX_VERDICTS {
            verdicts.clear();
        }
        verdicts.insert(names, Cached { verdict: verdict.clone(), expires: Instant::now() + VERDICT_LIFETIME });
        Ok(verdict)
    }
}

impl SchemaCheck<'_> {
    /// Sends the check when the future is first polled. If it fails, the server aborts the transaction.
    pub(super) async fn run(&self, session: Session<'_>) -> Result<(), Error> {
        let rows = async { self.statement.send(session, self.prepared.clone()).await?.try_collect::<Vec<_>>().await };
        let Err(error) = rows.await else { return Ok(()) };
        if error.code() == Some(&SqlState::INVALID_TEXT_REPRESENTATION) {
            lock(&self.sharing.verdicts).clear();
        }
        Err(error)
    }
}

fn not_shared() -> Failure {
    Failure { fault: Fault::Retryable("a statement needs a transaction of its own".into()), closes_connection: false }
}
