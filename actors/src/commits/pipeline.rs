use std::collections::{BTreeMap, HashSet, VecDeque};
use std::mem::take;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use crate::storage::{Commit, NewState, Record, RowChange, Sql, StateChange};

/// Turns that may wait for a commit.
pub(super) const TURNS: usize = 10_000;

/// Bytes of rows that may wait for a commit. One turn may add more.
pub(super) const BYTES: usize = 16 * 1024 * 1024;

/// What a turn has changed.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) state: Option<NewData>,
    pub(crate) rows: Vec<(Bytes, RowChange)>,
    pub(crate) sql: Vec<Sql>,
    /// The grain needs a record even if it has saved no state: see [`Record::without_state`].
    pub(crate) needs_record: bool,
    /// Grains that have to look for stored calls afterwards.
    pub(crate) wakes: Vec<ClusterIdentity>,
}

/// The state that a turn leaves.
#[derive(Debug, Clone)]
pub(crate) enum NewData {
    Saved { schema: u32, data: Bytes },
    Cleared,
}

/// Without its version: the commit gives it one.
impl From<Option<Record>> for NewData {
    fn from(record: Option<Record>) -> Self {
        record.map_or(Self::Cleared, |Record { schema, data, .. }| Self::Saved { schema, data })
    }
}

/// Turns of one activation that have ended and are not known to be stored, in their order. `C` is whoever waits for the
/// end of one.
///
/// One commit is under way at a time. The turns that end meanwhile form the next one, so that a busy grain waits
/// neither for the disk nor for the network. A turn with SQL has a commit of its own, which the database may refuse.
///
/// Invariant: whoever waits is handed out only when its own turn and all earlier ones are stored, or as one that has
/// failed.
#[derive(Debug)]
pub(crate) struct Pipeline<C> {
    /// Of the stored state, once what is under way is stored. None: the grain has read nothing.
    version: Option<Option<u64>>,
    // Boxed, since most grains are idle.
    under_way: Option<Box<Batch<C>>>,
    next: VecDeque<Batch<C>>,
    /// A commit has failed. What ran on top of it must not be stored either.
    is_void: bool,
}

#[derive(Debug)]
struct Batch<C> {
    state: Option<NewData>,
    rows: BTreeMap<Bytes, RowChange>,
    /// Rows that get a number. Several may have the same key.
    appended: Vec<(Bytes, RowChange)>,
    sql: Vec<Sql>,
    needs_record: bool,
    /// Of the rows.
    bytes: usize,
    wakes: HashSet<ClusterIdentity>,
    waiting: Vec<C>,
}

/// What is known after a commit.
#[derive(Debug)]
pub(crate) struct Settled<C> {
    pub(crate) waiting: Vec<C>,
    pub(crate) wakes: HashSet<ClusterIdentity>,
}

impl<C> Default for Pipeline<C> {
    fn default() -> Self {
        Self { version: None, under_way: None, next: VecDeque::new(), is_void: false }
    }
}

impl<C> Default for Batch<C> {
    fn default() -> Self {
        let (rows, appended) = (BTreeMap::new(), Vec::new());
        Self {
            state: None,
            rows,
            appended,
            sql: Vec::new(),
            needs_record: false,
            bytes: 0,
            wakes: HashSet::new(),
            waiting: Vec::new(),
        }
    }
}

impl<C> Pipeline<C> {
    /// The version of the grain's record, or that there is none, once that is known.
    pub(crate) const fn known_version(&self) -> Option<Option<u64>> {
        self.version
    }

    pub(crate) fn set_version(&mut self, version: Option<u64>) {
        self.version = Some(version);
    }

    /// Whether so much waits that the grain has to wait, too.
    pub(crate) fn is_full(&self) -> bool {
        // Turns that only read join the commit that is under way.
        let turns = self.batches().map(|batch| batch.waiting.len()).sum::<usize>();
        turns >= TURNS || self.next.back().is_some_and(|next| next.bytes >= BYTES)
    }

    fn batches(&self) -> impl Iterator<Item = &Batch<C>> {
        self.under_way.as_deref().into_iter().chain(&self.next)
    }

    /// The changes of rows that are not known to be stored, the oldest first.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &BTreeMap<Bytes, RowChange>> {
        self.batches().map(|batch| &batch.rows)
    }

    /// Adds a turn. Returns `waits` if there is nothing to wait for.
    pub(crate) fn end_turn(&mut self, changes: Changes, waits: C) -> Option<C> {
        let Changes { state, rows, sql, needs_record, wakes } = changes;
        if state.is_none() && rows.is_empty() && sql.is_empty() {
            let Some(last) = self.next.back_mut().or(self.under_way.as_deref_mut()) else { return Some(waits) };
            last.waiting.push(waits);
            return None;
        }
        let mut next = self.next.pop_back_if(|last| last.sql.is_empty() && sql.is_empty()).unwrap_or_default();
        next.sql = sql;
        next.needs_record = (next.needs_record || needs_record) && !matches!(state, Some(NewData::Cleared));
        next.state = state.or(next.state.take());
        for (key, change) in rows {
            next.bytes += key.len() + change.len();
            if matches!(change, RowChange::Append(_)) {
                next.appended.push((key, change));
            } else {
                next.rows.insert(key, change);
            }
        }
        next.wakes.extend(wakes);
        next.waiting.push(waits);
        self.next.push_back(next);
        None
    }

    /// The next commit, unless one is under way. It leaves the stored state with this `version`.
    pub(crate) fn next_commit(&mut self, grain: &ClusterIdentity, version: u64) -> Option<Commit> {
        if self.under_way.is_some() || self.is_void {
            return None;
        }
        let mut batch = Box::new(self.next.pop_front()?);
        self.next.shrink_to_fit();
        let state = self.version.map(|old| {
            let new = match (batch.state.take(), old) {
                (Some(NewData::Saved { schema, data }), _) => NewState::Record(Record { version, schema, data }),
                // With a new version an older activation cannot store anything any more.
                (None, Some(_)) => NewState::Version(version),
                _ if batch.needs_record => NewState::Record(Record::without_state(version)),
                (Some(NewData::Cleared), _) | (None, None) => NewState::Nothing,
            };
            self.version = Some((new != NewState::Nothing).then_some(version));
            StateChange { grain: grain.clone(), old, new }
        });
        let rows = batch.rows.clone().into_iter().chain(take(&mut batch.appended)).collect();
        let sql = take(&mut batch.sql);
        self.under_way = Some(batch);
        Some(Commit { state, rows, sql })
    }

    /// All that wait for the commit that is under way.
    pub(crate) fn under_way(&self) -> impl Iterator<Item = &C> {
        self.under_way.iter().flat_map(|batch| &batch.waiting)
    }

    /// All that wait.
    pub(crate) fn waiting(&mut self) -> impl Iterator<Item = &mut C> {
        self.under_way.as_deref_mut().into_iter().chain(&mut self.next).flat_map(|batch| &mut batch.waiting)
    }

    /// The commit is stored.
    pub(crate) fn stored(&mut self) -> Settled<C> {
        let Batch { waiting, wakes, .. } = *self.under_way.take().unwrap_or_default();
        Settled { waiting, wakes }
    }

    /// The commit is not stored, or that is not known: returns all that wait.
    pub(crate) fn failed(&mut self) -> Settled<C> {
        self.is_void = true;
        let batches = self.under_way.take().map(|batch| *batch).into_iter().chain(take(&mut self.next));
        Settled { waiting: batches.flat_map(|batch| batch.waiting).collect(), wakes: HashSet::new() }
    }

    /// The database has refused the SQL of this commit. Returns all that wait for it, first its turn. Later commits go
    /// on, since they have no turn that has run on top of it.
    pub(crate) fn refused(&mut self, commit: &Commit) -> Vec<C> {
        self.version = commit.state.as_ref().map(|state| state.old);
        self.under_way.take().unwrap_or_default().waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grain() -> ClusterIdentity {
        ClusterIdentity::new("account", "alice")
    }

    fn saved(data: &'static [u8]) -> Changes {
        Changes { state: Some(NewData::Saved { schema: 1, data: data.into() }), ..Changes::default() }
    }

    fn replaces(old: Option<u64>, new: NewState) -> Commit {
        Commit::new(Some(StateChange { grain: grain(), old, new }), vec![])
    }

    fn record(version: u64, data: &'static [u8]) -> NewState {
        NewState::Record(Record { version, schema: 1, data: data.into() })
    }

    #[test]
    fn turns_that_end_during_a_commit_form_the_next_one() {
        let mut pipeline = Pipeline::default();
        pipeline.set_version(None);
        assert_eq!(pipeline.end_turn(saved(b"a"), 1), None);
        assert_eq!(pipeline.next_commit(&grain(), 10), Some(replaces(None, record(10, b"a"))));
        assert_eq!(pipeline.end_turn(saved(b"b"), 2), None);
        assert_eq!(pipeline.end_turn(saved(b"c"), 3), None);
        assert_eq!(pipeline.next_commit(&grain(), 11), None, "one is under way");
        assert_eq!(pipeline.stored().waiting, [1]);
        assert_eq!(pipeline.next_commit(&grain(), 11), Some(replaces(Some(10), record(11, b"c"))));
        assert_eq!(pipeline.stored().waiting, [2, 3]);
        assert_eq!(pipeline.next_commit(&grain(), 12), None);
    }

    #[test]
    fn a_turn_that_only_reads_waits_for_those_before() {
        let mut pipeline = Pipeline::default();
        assert_eq!(pipeline.end_turn(Changes::default(), 1), Some(1));
        assert_eq!(pipeline.end_turn(saved(b"a"), 2), None);
        assert_eq!(pipeline.end_turn(Changes::default(), 3), None);
        assert!(pipeline.next_commit(&grain(), 10).is_some());
        assert_eq!(pipeline.end_turn(Changes::default(), 4), None);
        assert_eq!(pipeline.stored().waiting, [2, 3, 4]);
        assert_eq!(pipeline.end_turn(Changes::default(), 5), Some(5));
    }

    #[test]
    fn each_commit_gives_the_state_a_new_version() {
        let mut pipeline = Pipeline::default();
        pipeline.set_version(Some(7));
        let row = (Bytes::from_static(b"row"), RowChange::Remove);
        pipeline.end_turn(Changes { rows: vec![row.clone()], ..Changes::default() }, 1);
        let mut commit = replaces(Some(7), NewState::Version(8));
        commit.rows.push(row);
        assert_eq!(pipeline.next_commit(&grain(), 8), Some(commit));
        pipeline.stored();
        pipeline.end_turn(Changes { state: Some(NewData::Cleared), ..Changes::default() }, 2);
        assert_eq!(pipeline.next_commit(&grain(), 9), Some(replaces(Some(8), NewState::Nothing)));
        pipeline.stored();
        pipeline.end_turn(saved(b"a"), 3);
        assert_eq!(pipeline.next_commit(&grain(), 10), Some(replaces(None, record(10, b"a"))));
    }

    #[test]
    fn turns_that_only_read_fill_it_too() {
        let mut pipeline = Pipeline::default();
        pipeline.end_turn(saved(b"a"), 0);
        assert!(pipeline.next_commit(&grain(), 10).is_some() && !pipeline.is_full());
        (1..TURNS).for_each(|turn| assert_eq!(pipeline.end_turn(Changes::default(), turn), None));
        assert!(pipeline.is_full());
    }

    #[test]
    fn sql_has_a_commit_of_its_own() {
        let (mut pipeline, sql) = (Pipeline::default(), vec![Sql::new("DELETE FROM lots")]);
        pipeline.set_version(None);
        pipeline.end_turn(saved(b"a"), 1);
        pipeline.end_turn(Changes { sql: sql.clone(), ..saved(b"b") }, 2);
        pipeline.end_turn(saved(b"c"), 3);
        assert_eq!(pipeline.next_commit(&grain(), 10), Some(replaces(None, record(10, b"a"))));
        assert_eq!(pipeline.stored().waiting, [1]);
        let commit = pipeline.next_commit(&grain(), 11).unwrap();
        assert_eq!(commit, Commit { sql, ..replaces(Some(10), record(11, b"b")) });
        assert_eq!(pipeline.refused(&commit), [2]);
        assert_eq!(pipeline.known_version(), Some(Some(10)));
    }

    #[test]
    fn nothing_is_stored_on_top_of_a_failure() {
        let mut pipeline = Pipeline::default();
        pipeline.end_turn(saved(b"a"), 1);
        assert!(pipeline.next_commit(&grain(), 10).is_some());
        pipeline.end_turn(saved(b"b"), 2);
        assert_eq!(pipeline.failed().waiting, [1, 2]);
        pipeline.end_turn(saved(b"c"), 3);
        assert_eq!(pipeline.next_commit(&grain(), 11), None);
    }
}
