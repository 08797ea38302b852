//! Encodes a batch of commits as one call of a commit function.

use std::collections::{HashMap, HashSet};
use std::error::Error;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use gristmill_core::transaction::Appended;
use tokio_postgres::Row;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

use super::changes::CommitGroup;
use super::sql_commit::CommitStatements;
use super::text_array::TextArray;
use super::{Batching, share};
use crate::backend::postgres::failure::{Failure, Fault};
use crate::backend::postgres::schema::optional::OptionalObjects;
use crate::backend::postgres::sequence::{Sequence, unless_behind};
use crate::backend::postgres::snapshots::SnapshotMonitor;
use crate::backend::postgres::statement::{Access, Session, Statement, Values};
use crate::backend::postgres::user_sql::{Dialect, POSTGRES};
use crate::commit::{NewState, Record, RowChange, StateChange};

/// Larger batches would save little, and leave this process idle while the database works on them.
const MAX_COMMITS: usize = 64;
pub(in crate::backend::postgres) const MAX_BYTES: usize = 1 << 20;

/// What a row counts in addition to its key and value, since the time of a commit depends mostly on their number.
const ROW_BYTES: usize = 256;

/// A warning is the only sign that the wait for a synchronous standby was cancelled.
const COMMIT: &str = concat!(
    "SELECT gristmill_commit_2($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15),
    set_config('client_min_messages', 'warning', TRUE)",
    unless_behind!("$16")
);

const COMMIT_SMALL: &str = concat!(
    "SELECT gristmill_commit_small_1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12),
    set_config('client_min_messages', 'warning', TRUE)",
    unless_behind!("$13")
);

/// For a database that has only the function of version 0.1.1, and for a batch that changes a record twice.
const COMMIT_1: &str = concat!(
    "SELECT NULL::bigint[], set_config('client_min_messages', 'warning', TRUE), gristmill_commit_1(
        $1, $2, $3, $4, $5, $6,
        concat(
            repeat('=', cardinality($9)), repeat('+', cardinality($11)), repeat('#', cardinality($13)),
            repeat('-', cardinality($7)), repeat('0', cardinality($8))
        ),
        $9 || $11 || $13 || $7 || $8, $10 || $12 || $14
    )",
    unless_behind!("$16")
);

/// Batches commits. It ignores their SQL statements.
#[derive(Clone)]
pub(in crate::backend::postgres) struct Commits {
    pub(in crate::backend::postgres) objects: Arc<OptionalObjects>,
    pub(in crate::backend::postgres) snapshots: Arc<SnapshotMonitor>,
    pub(in crate::backend::postgres) sequence: Arc<Sequence>,
}

impl Batching for Commits {
    type Request = CommitGroup;
    type Response = Vec<Appended>;

    const ACCESS: Access = Access::Write;

    fn weight(&self, commit: &CommitGroup) -> usize {
        share(size(commit), MAX_BYTES).max(share(1, MAX_COMMITS))
    }

    async fn run(&self, commits: &[CommitGroup], session: Session<'_>) -> Result<Vec<Vec<Appended>>, Failure> {
        let rows = self.statement(commits)?.run(session).await?.rows;
        Ok(self.positions(commits, &rows))
    }
}

impl CommitStatements for Commits {
    const DIALECT: &'static Dialect = &POSTGRES;

    async fn statements(
        &self,
        commits: &[CommitGroup],
        _: Session<'_>,
    ) -> Result<(Statement, Vec<Statement>), Failure> {
        Ok((self.statement(commits)?, Vec::new()))
    }

    fn positions(&self, commits: &[CommitGroup], rows: &[Row]) -> Vec<Vec<Appended>> {
        let positions = positions(commits, rows);
        self.sequence.record(positions.iter().flatten().map(|position| position.number).max().unwrap_or(0));
        positions
    }
}

impl Commits {
    fn statement(&self, commits: &[CommitGroup]) -> Result<Statement, Failure> {
        let size = commits.iter().map(size).sum();
        if let [commit] = commits
            && self.objects.has_functions()
            && let Some(values) = self.small(commit)
        {
            return Ok(Statement::write(COMMIT_SMALL, values, size).prepared());
        }

        check_overlap(commits)?;
        let locks: Vec<_> = commits.iter().flat_map(locks_of_missing_records).collect();
        let mut values = states(commits.iter().flat_map(CommitGroup::states).chain(&locks), commits.len());
        let columns = RowColumns::of(commits);
        let prefixes = &columns.prefixes;
        let probes = (!prefixes.is_empty() && self.probes()).then(|| occur_once(prefixes));
        let expected = self.sequence.expected(prefixes.len());
        columns.append_to(&mut values);
        values.push((Box::new(probes), Type::BOOL_ARRAY));
        values.push(expected);

        let text = if self.objects.has_functions() && locks.is_empty() { COMMIT } else { COMMIT_1 };
        Ok(Statement::write(text, values, size).prepared())
    }

    /// Returns the values for `COMMIT_SMALL`, if the commit has that form.
    fn small(&self, commit: &CommitGroup) -> Option<Values> {
        let StateChange { grain, old, new } = commit.only_state()?;
        let old = (*old)?;
        let (version, record) = parts(new);

        let mut removed = None;
        let mut added = None;
        let mut appended = None;
        for (key, change) in commit.rows() {
            let is_first = match change {
                RowChange::Remove => removed.replace(key).is_none(),
                RowChange::Add(value) => added.replace((key, value)).is_none(),
                RowChange::Append(value) => appended.replace((key, value)).is_none(),
                RowChange::Set(_) | RowChange::Clear => false,
            };
            if !is_first {
                return None;
            }
        }

        let bytea = |bytes: Option<&Bytes>| (Box::new(bytes.cloned().map(Bytea)) as _, Type::BYTEA);
        let (added, added_value) = added.unzip();
        let (prefix, appended_value) = appended.unzip();
        Some(vec![
            (Box::new(grain.kind.clone()), Type::TEXT),
            (Box::new(grain.identity.clone()), Type::TEXT),
            (Box::new(old.cast_signed()), Type::INT8),
            (Box::new(version?), Type::INT8),
            (Box::new(record.map(|record| record.schema.cast_signed())), Type::INT4),
            bytea(record.map(|record| &record.data)),
            bytea(removed),
            bytea(added),
            bytea(added_value),
            bytea(prefix),
            bytea(appended_value),
            (Box::new(prefix.is_some() && self.probes()), Type::BOOL),
            self.sequence.expected(prefix.iter().len()),
        ])
    }

    /// Returns whether to check if an appended row is the first. While an old snapshot is open, that would visit
    /// every row that its inbox has had since.
    fn probes(&self) -> bool {
        !self.snapshots.is_old()
    }
}

/// The row changes of a batch, as the array parameters of [`COMMIT`].
#[derive(Default)]
struct RowColumns {
    removed: Vec<Bytea>,
    cleared: Vec<Bytea>,
    set: Vec<Bytea>,
    set_values: Vec<Bytea>,
    added: Vec<Bytea>,
    added_values: Vec<Bytea>,
    prefixes: Vec<Bytea>,
    appended_values: Vec<Bytea>,
}

impl RowColumns {
    fn of(commits: &[CommitGroup]) -> Self {
        let mut columns = Self::default();
        for (key, change) in commits.iter().flat_map(CommitGroup::rows) {
            let key = Bytea(key.clone());
            match change {
                RowChange::Remove => columns.removed.push(key),
                RowChange::Clear => columns.cleared.push(key),
                RowChange::Set(value) => {
                    columns.set.push(key);
                    columns.set_values.push(Bytea(value.clone()));
                }
                RowChange::Add(value) => {
                    columns.added.push(key);
                    columns.added_values.push(Bytea(value.clone()));
                }
                RowChange::Append(value) => {
                    columns.prefixes.push(key);
                    columns.appended_values.push(Bytea(value.clone()));
                }
            }
        }
        columns
    }

    /// An empty array is sent as `NULL`.
    fn append_to(self, values: &mut Values) {
        let Self { removed, cleared, set, set_values, added, added_values, prefixes, appended_values } = self;
        let columns = [removed, cleared, set, set_values, added, added_values, prefixes, appended_values];
        values.extend(columns.map(|column| {
            let array = (!column.is_empty()).then_some(column);
            (Box::new(array) as _, Type::BYTEA_ARRAY)
        }));
    }
}

/// PostgreSQL does not lock a missing row, which would allow write skew between atomic calls. Inserting and deleting
/// the record makes a concurrent insertion wait for the transaction.
fn locks_of_missing_records(commit: &CommitGroup) -> impl Iterator<Item = StateChange> {
    let states = commit.states().filter(|_| commit.only_state().is_none());
    states.filter(|state| state.old.is_none() && state.new == NewState::Nothing).flat_map(|state| {
        let placeholder = NewState::Record(Record { version: 0, schema: 0, data: Bytes::new() });
        [StateChange { new: placeholder, ..state.clone() }, StateChange { old: Some(0), ..state.clone() }]
    })
}

/// Distributes the result of the function among the commits.
fn positions(commits: &[CommitGroup], rows: &[Row]) -> Vec<Vec<Appended>> {
    let numbers: Option<Vec<i64>> = rows.first().and_then(|row| row.get(0));
    let position = |number: i64| Appended { number: number.unsigned_abs(), is_first: number > 0 };
    let mut positions = numbers.into_iter().flatten().map(position);
    let appends =
        |commit: &CommitGroup| commit.rows().iter().filter(|(_, it)| matches!(it, RowChange::Append(_))).count();
    commits.iter().map(|commit| positions.by_ref().take(appends(commit)).collect()).collect()
}

pub(in crate::backend::postgres) fn size(commit: &CommitGroup) -> usize {
    let rows = commit.rows().iter().map(|(key, change)| ROW_BYTES + key.len() + change.value_len());
    let records = commit.states().filter_map(|state| parts(&state.new).1).map(|record| record.data.len());
    records.sum::<usize>() + rows.sum::<usize>()
}

/// An inbox that gets several calls at once is busy, so that a probe would be wasted.
fn occur_once(prefixes: &[Bytea]) -> Vec<bool> {
    let mut is_once = HashMap::with_capacity(prefixes.len());
    for prefix in prefixes {
        is_once.entry(&prefix.0).and_modify(|it| *it = false).or_insert(true);
    }
    prefixes.iter().map(|prefix| is_once.get(&prefix.0) == Some(&true)).collect()
}

/// Fails if two commits change the same record or row, so that they have to be sent separately.
pub(in crate::backend::postgres) fn check_overlap(commits: &[CommitGroup]) -> Result<(), Failure> {
    if commits.len() < 2 {
        return Ok(());
    }
    let mut grains = HashSet::with_capacity(commits.len());
    let mut keys = HashSet::with_capacity(2 * commits.len());
    let mut rows = commits.iter().flat_map(CommitGroup::rows);
    let repeats_grain = commits.iter().flat_map(CommitGroup::states).any(|state| !grains.insert(&state.grain));
    if repeats_grain || rows.any(|(key, change)| !matches!(change, RowChange::Append(_)) && !keys.insert(key)) {
        let fault = Fault::Retryable("two commits of a batch change the same row".into());
        return Err(Failure { fault, closes_connection: false });
    }
    Ok(())
}

/// Returns the new version and the new record, each if there is one.
const fn parts(new: &NewState) -> (Option<i64>, Option<&Record>) {
    match new {
        NewState::Record(record) => (Some(record.version.cast_signed()), Some(record)),
        NewState::Version(version) => (Some(version.cast_signed()), None),
        NewState::Nothing => (None, None),
    }
}

/// Returns arrays of the kinds, names, old and new versions, schemas and data.
pub(in crate::backend::postgres) fn states<'a>(
    changes: impl Iterator<Item = &'a StateChange>,
    capacity: usize,
) -> Values {
    let mut kinds = TextArray::with_capacity(capacity);
    let mut identities = TextArray::with_capacity(capacity);
    let mut old = Vec::with_capacity(capacity);
    let mut new = Vec::with_capacity(capacity);
    let mut schemas = Vec::with_capacity(capacity);
    let mut data = Vec::with_capacity(capacity);
    for state in changes {
        let (version, record) = parts(&state.new);
        kinds.push(&state.grain.kind);
        identities.push(&state.grain.identity);
        old.push(state.old.map(u64::cast_signed));
        new.push(version);
        schemas.push(record.map(|record| record.schema.cast_signed()));
        data.push(record.map(|record| Bytea(record.data.clone())));
    }
    vec![
        (Box::new(kinds), Type::TEXT_ARRAY),
        (Box::new(identities), Type::TEXT_ARRAY),
        (Box::new(old), Type::INT8_ARRAY),
        (Box::new(new), Type::INT8_ARRAY),
        (Box::new(schemas), Type::INT4_ARRAY),
        (Box::new(data), Type::BYTEA_ARRAY),
    ]
}

/// Sends [`Bytes`] without copying them first.
#[derive(Debug)]
pub(in crate::backend::postgres) struct Bytea(pub(in crate::backend::postgres) Bytes);

impl ToSql for Bytea {
    fn to_sql(&self, sent_as: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        (&*self.0).to_sql(sent_as, out)
    }

    fn accepts(sent_as: &Type) -> bool {
        *sent_as == Type::BYTEA
    }

    to_sql_checked!();
}
