//! Encodes a batch of commits as statements for one part each.
//!
//! The commit functions of a single server cannot be used: Citus would send their statements to all shards. The
//! `COMMIT` is pipelined, so each statement has to fail by itself if a precondition does not hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use gristmill_core::transaction::Appended;
use tokio::time::Instant;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::barrier::await_user_tables;
use super::dialect::{CITUS, WITHOUT_SQL};
use super::layout::{Place, TablePart, lock_with, with_pinned_shard};
use super::numbers;
use super::placement::Placement;
use super::shared_queue::SharedQueue;
use crate::backend::postgres::batch::changes::CommitGroup;
use crate::backend::postgres::batch::commit::{Bytea, MAX_BYTES, check_overlap, size, states};
use crate::backend::postgres::batch::sql_commit::CommitStatements;
use crate::backend::postgres::batch::{Batching, share};
use crate::backend::postgres::compartment::{Compartment, Workers};
use crate::backend::postgres::database::Database;
use crate::backend::postgres::failure::{Failure, Fault};
use crate::backend::postgres::sequence::Sequence;
use crate::backend::postgres::statement::{Access, Session, Statement, Values};
use crate::backend::postgres::user_sql::{Dialect, Transaction};
use crate::backend::postgres::worker_pool::WorkerPool;
use crate::commit::{NewState, Record, RowChange, StateChange};
use crate::sync::lock;

/// More than on a single server, because Citus has to plan every statement.
const MAX_COMMITS: usize = 256;

/// The number of rows in one `INSERT`, whose number of values is limited.
const ROWS_PER_INSERT: usize = 1_024;

/// A larger `INSERT` has a multiple of this number of rows, because `pg_stat_statements` has an entry for each length.
const ROWS_PER_STEP: usize = 32;

/// The `statement_timeout` with which a transaction begins.
const TIMEOUT_SECONDS: usize = 2;

/// The shard must not move away from its locks.
const LOCK: &str = concat!(with_pinned_shard!(), lock_with!("pg_advisory_xact_lock_shared"));

/// A worker that coordinates a commit never hides its own changes, and would keep their locks for as long as another
/// worker hangs. So this locks only in a session that Citus has opened. The name of the setting is a column, or the
/// coordinating worker would evaluate the condition.
const LOCK_IF_FORWARDED: &str = concat!(
    with_pinned_shard!(),
    lock_with!("pg_advisory_xact_lock_shared"),
    ", unnest('{application_name}'::text[]) AS setting WHERE starts_with(current_setting(setting), 'citus')"
);

/// Left to itself, Citus commits each server separately if the only other change is to an ordinary table, or is on a
/// worker on which the transaction has read another shard before. An insert that it cannot route, even of no rows,
/// makes it use two phases.
const USE_TWO_PHASES: &str = "INSERT INTO gristmill_rows SELECT '', '', part FROM unnest('{}'::int[]) AS part";

const UPDATE_STATES: &str = "WITH done AS (
        UPDATE gristmill_state SET version = new, schema_version = COALESCE(s, schema_version), data = COALESCE(d, data)
        FROM unnest($1, $2, $3, $4, $5, $6) AS given (k, i, old, new, s, d)
        WHERE part = $7 AND kind = k AND identity = i AND version = old RETURNING 1
    ) SELECT (CASE WHEN count(*) = cardinality($1) THEN '0' ELSE 'stale writer' END)::int FROM done";

const DELETE_STATES: &str = "WITH done AS (
        DELETE FROM gristmill_state USING unnest($1, $2, $3, $4, $5, $6) AS given (k, i, old)
        WHERE part = $7 AND kind = k AND identity = i AND version = old RETURNING 1
    ) SELECT (CASE WHEN count(*) = cardinality($1) THEN '0' ELSE 'stale writer' END)::int FROM done";

/// A commit that expects no record inserts one and deletes it, because a `SELECT` would miss a hidden one.
const DELETE_PLACEHOLDERS: &str = "DELETE FROM gristmill_state USING unnest($1, $2, $3, $4, $5, $6) AS given (k, i)
    WHERE part = $7 AND kind = k AND identity = i";

const REMOVE_ROWS: &str = "WITH done AS (DELETE FROM gristmill_rows WHERE key = ANY ($1) AND part = $2 RETURNING 1)
    SELECT (CASE WHEN count(*) = cardinality($1) THEN '0' ELSE 'stale writer' END)::int FROM done";

const CLEAR_ROWS: &str = "DELETE FROM gristmill_rows WHERE key = ANY ($1) AND part = $2";

const OVERWRITE: &str = " ON CONFLICT (key, part) DO UPDATE SET value = excluded.value";

/// A `DELETE` ignores a row whose insert is hidden, but an `INSERT` of the same key waits for it.
const AWAIT_INSERT: &str = " ON CONFLICT DO NOTHING";

/// Batches commits. It ignores their SQL statements.
pub(super) struct Commits {
    pub(super) coordinator: Arc<Database>,
    pub(super) sequence: Arc<Sequence>,
    pub(super) placement: Arc<Placement>,
    pub(super) shared_queue: Arc<Mutex<SharedQueue>>,
}

/// What a batch changes in one part.
#[derive(Default)]
struct Changes<'a> {
    locks: BTreeSet<i32>,
    updated: Vec<&'a StateChange>,
    deleted: Vec<&'a StateChange>,
    absent: Vec<&'a StateChange>,
    inserted: Vec<Values>,
    removed: Vec<Bytea>,
    /// The cleared rows that a hidden commit may have inserted.
    awaited: Vec<Values>,
    cleared: Vec<Bytea>,
    added: Vec<Values>,
    set: Vec<Values>,
}

/// The statements of a transaction, in the order in which they run.
///
/// All states precede all rows, so that a commit that has waited for an index build sees the entries of that build.
#[derive(Default)]
struct Stages {
    locks: Vec<Statement>,
    records: Vec<Statement>,
    rows: Vec<Statement>,
}

impl Batching for Commits {
    type Request = CommitGroup;
    type Response = Vec<Appended>;

    const ACCESS: Access = Access::Write;

    fn weight(&self, commit: &CommitGroup) -> usize {
        share(size(commit), MAX_BYTES).max(share(1, MAX_COMMITS))
    }

    fn compartment(&self, commit: &CommitGroup) -> Compartment {
        let user_tables = (!commit.sql().is_empty()).then(|| self.placement.of_user_tables());
        Compartment::on(parts(commit).map(|part| self.placement.of_part(part)).chain(user_tables).collect())
    }

    /// Atomic calls need too many different sets of workers to fill a batch for each.
    fn shared_workers(&self, commit: &CommitGroup) -> Option<Workers> {
        let needed = commit.has_several_states().then(|| self.compartment(commit).workers)?;
        lock(&self.shared_queue).workers(needed, Instant::now())
    }

    /// The worker of the first record, or else of the first row.
    fn worker(&self, commit: &CommitGroup) -> Option<Arc<WorkerPool>> {
        self.placement.pool_of(parts(commit).next()?)
    }

    async fn run(&self, commits: &[CommitGroup], session: Session<'_>) -> Result<Vec<Vec<Appended>>, Failure> {
        let (first, rest) = self.statements(commits, session).await?;
        let transaction = Transaction {
            dialect: &WITHOUT_SQL,
            first,
            rest,
            statements: &[],
            schema_check: None,
            changes_session: false,
        };
        let result = transaction.run(session, &mut Vec::new()).await;
        self.record_health(commits, result.as_ref().err());
        Ok(self.positions(commits, &result?))
    }
}

impl Commits {
    fn record_health(&self, commits: &[CommitGroup], failure: Option<&Failure>) {
        let workers = commits.iter().map(|commit| self.compartment(commit).workers).collect();
        match failure.map(|failure| &failure.fault) {
            None => lock(&self.shared_queue).record_success(workers, Instant::now()),
            Some(Fault::Rejected(_)) => {}
            // A single commit may keep retrying a lock, which delays no other.
            Some(_) if commits.len() == 1 => {}
            Some(_) => lock(&self.shared_queue).record_failure(workers),
        }
    }
}

impl CommitStatements for Commits {
    const DIALECT: &'static Dialect = &CITUS;

    async fn statements(
        &self,
        commits: &[CommitGroup],
        session: Session<'_>,
    ) -> Result<(Statement, Vec<Statement>), Failure> {
        check_overlap(commits)?;
        if commits.iter().any(|commit| !commit.sql().is_empty()) {
            await_user_tables(session).await.map_err(before_commit)?;
        }
        let rows = commits.iter().flat_map(CommitGroup::rows);
        let numbers = match rows.filter(|(_, change)| matches!(change, RowChange::Append(_))).count() {
            0 => Vec::new(),
            count => numbers::draw(count, &self.sequence, &self.coordinator, session).await.map_err(before_commit)?,
        };
        let lock = if session.is_worker { LOCK_IF_FORWARDED } else { LOCK };
        let mut statements = encode(commits, numbers, lock).into_iter();
        // A commit may be empty.
        let mut first = statements.next().unwrap_or_else(|| Statement::write("SELECT", Vec::new(), 0));
        first.size = commits.iter().map(size).sum();
        Ok((first, statements.collect()))
    }

    /// Returns no positions, so that a receiver always reads its inbox, under its lock.
    fn positions(&self, commits: &[CommitGroup], _: &[Row]) -> Vec<Vec<Appended>> {
        vec![Vec::new(); commits.len()]
    }
}

/// Returns the part of a commit that changes nothing else.
pub(super) fn only_part(commit: &CommitGroup) -> Option<TablePart> {
    let mut parts = parts(commit);
    let first = parts.next().unwrap_or_default();
    (commit.sql().is_empty() && parts.all(|part| part == first)).then_some(first)
}

fn parts(commit: &CommitGroup) -> impl Iterator<Item = TablePart> {
    let states = commit.states().map(|state| Place::of_grain(&state.grain).part);
    states.chain(commit.rows().iter().map(|(key, _)| Place::of_key(key).part))
}

/// Reclassifies the failure of a statement that precedes the transaction.
fn before_commit(failure: Failure) -> Failure {
    match failure.fault {
        Fault::UnknownOutcome(_) => failure.before_changes(),
        _ => failure,
    }
}

/// `numbers` are those of the appended rows, and `lock` is the statement that takes the locks of a part.
fn encode(commits: &[CommitGroup], numbers: Vec<i64>, lock: &'static str) -> Vec<Statement> {
    let parts = changes_by_part(commits, numbers);
    let has_two_phases = parts.len() > 1 || commits.iter().any(|commit| !commit.sql().is_empty());
    let mut stages = Stages::default();
    for (part, changes) in parts {
        changes.encode(part, lock, &mut stages);
    }

    // The timeout of a large commit grows like that of its response, except for the application's statements.
    let mebibytes = commits.iter().map(size).sum::<usize>() >> 20;
    let set_timeout = |seconds| Statement::write(format!("SET LOCAL statement_timeout = '{seconds}s'"), Vec::new(), 0);

    let mut statements = Vec::new();
    if mebibytes > 0 {
        statements.push(set_timeout(TIMEOUT_SECONDS + mebibytes));
    }
    if has_two_phases {
        statements.extend(stages.locks);
    }
    statements.extend(stages.records);
    statements.extend(stages.rows);
    if has_two_phases {
        statements.push(Statement::write(USE_TWO_PHASES, Vec::new(), 0));
    }
    if mebibytes > 0 {
        statements.push(set_timeout(TIMEOUT_SECONDS));
    }
    statements
}

fn changes_by_part(commits: &[CommitGroup], numbers: Vec<i64>) -> BTreeMap<TablePart, Changes<'_>> {
    let mut parts = BTreeMap::<TablePart, Changes<'_>>::new();
    let mut numbers = numbers.into_iter();
    for commit in commits {
        for state in commit.states() {
            let Place { part, lock } = Place::of_grain(&state.grain);
            parts.entry(part).or_default().add_state(state, lock);
        }
        for (key, change) in commit.rows() {
            let key: Bytes = match change {
                RowChange::Append(_) => [key, &numbers.next().unwrap_or_default().to_be_bytes()[..]].concat().into(),
                _ => key.clone(),
            };
            let place = Place::of_key(&key);
            let awaits_insert = *change == RowChange::Clear && !is_fenced(&key, place.part, commit);
            parts.entry(place.part).or_default().add_row(key, change, place.lock, awaits_insert);
        }
    }
    parts
}

/// Returns whether the commit fails anyway if its grain has inserted this row in a hidden commit. That is so if the
/// grain's version is in the same part, and therefore hidden too. It is not so for an index, or for a row that a topic
/// writes for its subscriber.
fn is_fenced(key: &[u8], part: TablePart, commit: &CommitGroup) -> bool {
    let mut versioned = commit.states().filter(|state| state.old.is_some());
    !key.starts_with(b"I") && versioned.any(|state| Place::of_grain(&state.grain).part == part)
}

impl<'a> Changes<'a> {
    fn add_state(&mut self, state @ StateChange { grain, old, new }: &'a StateChange, lock: Option<i32>) {
        self.locks.extend(lock);
        let mut insert = |record: &Record| {
            self.inserted.push(vec![
                (Box::new(grain.kind.clone()), Type::TEXT),
                (Box::new(grain.identity.clone()), Type::TEXT),
                (Box::new(record.version.cast_signed()), Type::INT8),
                (Box::new(record.schema.cast_signed()), Type::INT4),
                (Box::new(Bytea(record.data.clone())), Type::BYTEA),
            ]);
        };
        match (old, new) {
            (None, NewState::Record(record)) => insert(record),
            (None, NewState::Nothing) => {
                insert(&Record { version: 0, schema: 0, data: Bytes::new() });
                self.absent.push(state);
            }
            (Some(_), NewState::Nothing) => self.deleted.push(state),
            (_, NewState::Record(_) | NewState::Version(_)) => self.updated.push(state),
        }
    }

    fn add_row(&mut self, key: Bytes, change: &RowChange, lock: Option<i32>, awaits_insert: bool) {
        self.locks.extend(lock);
        let row = |key, value: &Bytes| -> Values {
            vec![(Box::new(Bytea(key)), Type::BYTEA), (Box::new(Bytea(value.clone())), Type::BYTEA)]
        };
        match change {
            RowChange::Remove => self.removed.push(Bytea(key)),
            RowChange::Clear => {
                if awaits_insert {
                    self.awaited.push(row(key.clone(), &Bytes::new()));
                }
                self.cleared.push(Bytea(key));
            }
            RowChange::Add(value) | RowChange::Append(value) => self.added.push(row(key, value)),
            RowChange::Set(value) => self.set.push(row(key, value)),
        }
    }

    fn encode(self, part: TablePart, lock: &'static str, Stages { locks, records, rows }: &mut Stages) {
        let statement = |text, mut values: Values| {
            values.push(part.parameter());
            Statement::write(text, values, 0)
        };
        if !self.locks.is_empty() {
            locks.push(statement(lock, vec![(Box::new(Vec::from_iter(self.locks)), Type::INT4_ARRAY)]));
        }

        for (text, changes) in [(UPDATE_STATES, self.updated), (DELETE_STATES, self.deleted)] {
            if !changes.is_empty() {
                records.push(statement(text, states(changes.iter().copied(), changes.len())));
            }
        }
        records.extend(inserts("gristmill_state", self.inserted, part, ""));
        if !self.absent.is_empty() {
            records.push(statement(DELETE_PLACEHOLDERS, states(self.absent.iter().copied(), self.absent.len())));
        }

        rows.extend(inserts("gristmill_rows", self.awaited, part, AWAIT_INSERT));
        for (text, keys) in [(REMOVE_ROWS, self.removed), (CLEAR_ROWS, self.cleared)] {
            if !keys.is_empty() {
                rows.push(statement(text, vec![(Box::new(keys), Type::BYTEA_ARRAY)]));
            }
        }
        rows.extend(inserts("gristmill_rows", self.added, part, ""));
        rows.extend(inserts("gristmill_rows", self.set, part, OVERWRITE));
    }
}

/// Citus routes an insert only if it has a list of values. The part is the last column.
fn inserts(table: &str, mut rows: Vec<Values>, part: TablePart, ending: &str) -> Vec<Statement> {
    let insert = |rows: &mut [Values]| {
        let mut tuples = Vec::new();
        let mut values = Values::new();
        for row in rows {
            let numbers = String::from_iter((1..=row.len()).map(|column| format!("${}, ", values.len() + column)));
            tuples.push(format!("({numbers}{})", part.value()));
            values.append(row);
        }
        Statement::write(format!("INSERT INTO {table} VALUES {}{ending}", tuples.join(", ")), values, 0)
    };
    let rounded = rows.len() - rows.len() % ROWS_PER_STEP;
    let (steps, rest) = rows.split_at_mut(rounded);
    steps.chunks_mut(ROWS_PER_INSERT).chain(rest.chunks_mut(ROWS_PER_STEP)).map(insert).collect()
}
