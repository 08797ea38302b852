use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, StableHasher};
use prost::Message as _;
use tokio::sync::oneshot;

use super::pipeline::BYTES;
use super::queue::{Queue, failed};
use super::{Changes, NewData, StoredAnswer, StoredCall, Waiting, rows};
use crate::call::{GrainError, Reply};
use crate::metrics::Metrics;
use crate::storage::{Record, RowChange, Sql};

/// Calls that one turn may send.
pub(super) const CALLS: usize = 1_000;

/// Changes of rows, and statements, that one turn may make.
pub(super) const CHANGES: usize = 10_000;

/// A turn that is stored as a whole, while it runs.
#[derive(Default)]
pub(crate) struct Whole {
    cause: Option<Cause>,
    state: Option<NewData>,
    calls: Vec<Outgoing>,
    /// Of the grain's collections, and its entries in indexes.
    rows: BTreeMap<Bytes, RowChange>,
    sql: Vec<Sql>,
    /// How many changes of collections and statements it has, and their bytes.
    size: (usize, usize),
    /// The state in memory has changed.
    is_dirty: bool,
    /// Why nothing of it can be stored.
    problem: Option<GrainError>,
    id: Option<Bytes>,
}

/// What has begun it, apart from an ordinary call.
pub(super) enum Cause {
    /// A stored call, which has this place in the schedule if it fails. The commit that handles it makes these changes,
    /// too. The sender is dropped when it is known whether they are stored.
    Stored { call: Box<StoredCall>, place: Bytes, rows: Vec<(Bytes, RowChange)>, _handled: oneshot::Sender<()> },
    /// A call with a key: the row of its answer, and the hash of its message.
    Keyed { row: Bytes, hash: u64 },
}

/// What a turn does with a call that is stored.
pub(crate) enum Outgoing {
    Now(StoredCall),
    /// At the time when it is due.
    Later(StoredCall),
    /// Forgets the call with this hash.
    Cancel([u8; 16]),
}

impl Whole {
    pub(super) fn new(cause: Option<Cause>) -> Self {
        Self { cause, ..Self::default() }
    }

    /// The state in memory is about to change.
    pub(crate) const fn begin_change(&mut self) {
        self.is_dirty = true;
    }

    pub(crate) fn save(&mut self, state: NewData, entries: Vec<(Bytes, RowChange)>) {
        self.state = Some(state);
        self.rows.extend(entries);
    }

    pub(crate) fn change_row(&mut self, key: Bytes, change: RowChange) -> Result<(), GrainError> {
        self.grow(key.len() + change.len())?;
        if matches!((&self.state, &change), (Some(NewData::Cleared), RowChange::Set(_))) {
            self.state = Some(Some(Record::without_state(0)).into());
        }
        self.rows.insert(key, change);
        Ok(())
    }

    pub(crate) fn execute(&mut self, sql: Sql) -> Result<(), GrainError> {
        self.grow(sql.size())?;
        self.sql.push(sql);
        Ok(())
    }

    fn grow(&mut self, by: usize) -> Result<(), GrainError> {
        let (changes, bytes) = &mut self.size;
        (*changes, *bytes) = (*changes + 1, *bytes + by);
        if *changes > CHANGES || *bytes > BYTES {
            let problem = format!("a turn has at most {CHANGES} rows and statements, of {BYTES} bytes: use several");
            return Err(GrainError::internal(problem));
        }
        Ok(())
    }

    pub(super) const fn rows(&self) -> &BTreeMap<Bytes, RowChange> {
        &self.rows
    }

    pub(super) const fn has_sql(&self) -> bool {
        !self.sql.is_empty()
    }

    /// Adds a call, and returns its place.
    pub(crate) fn push(&mut self, call: Outgoing) -> Result<usize, GrainError> {
        if self.calls.len() >= CALLS {
            return Err(GrainError::internal(format!("a turn sends at most {CALLS} calls")));
        }
        self.calls.push(call);
        Ok(self.calls.len() - 1)
    }

    /// Sends a call if the one at this place is refused.
    pub(crate) fn instead(&mut self, place: usize, or: StoredCall) {
        if let Some(Outgoing::Now(call) | Outgoing::Later(call)) = self.calls.get_mut(place) {
            call.or = Some(Box::new(or));
        }
    }

    /// It cannot be stored.
    pub(crate) fn refuse(&mut self, problem: GrainError) {
        self.problem.get_or_insert(problem);
    }

    /// The stored call that it handles, if it does.
    pub(crate) fn stored_call(&self) -> Option<&StoredCall> {
        if let Some(Cause::Stored { call, .. }) = &self.cause { Some(call) } else { None }
    }

    /// 16 bytes by which others recognise it when it is tried again.
    pub(crate) fn id(&mut self) -> Bytes {
        let id = self.id.get_or_insert_with(|| match &self.cause {
            Some(Cause::Stored { call, .. }) => call.id.clone(),
            Some(Cause::Keyed { row, .. }) => {
                let half = |salt| StableHasher::mix(StableHasher::new().u64(salt).field(row).finish());
                Bytes::copy_from_slice(&(u128::from(half(1)) << 64 | u128::from(half(2))).to_be_bytes())
            }
            None => Bytes::copy_from_slice(&rand::random::<u128>().to_be_bytes()),
        });
        id.clone()
    }

    /// Whether it fails, and has changed the state in memory.
    pub(super) const fn is_undone(&self, answer: &Result<Reply, GrainError>) -> bool {
        self.is_dirty && (answer.is_err() || self.problem.is_some())
    }

    /// What it changes with this answer. One that has failed changes nothing but what becomes of its call.
    pub(super) fn end(
        self,
        grain: &Arc<ClusterIdentity>,
        metrics: &Metrics,
        queue: &mut Queue,
        waiting: &mut Waiting,
    ) -> Changes {
        let mut changes = Changes::default();
        if let Some(problem) = self.problem {
            waiting.answer = Err(problem);
        }
        if let Some(Cause::Stored { rows, place, .. }) = &self.cause {
            // What the turn itself changes in the same rows comes later, and counts.
            changes.rows.clone_from(rows);
            queue.set_time(place, None);
        }
        if waiting.answer.is_ok() {
            (changes.state, changes.sql, changes.needs_record) = (self.state, self.sql, self.size.0 > 0);
            changes.rows.extend(self.rows);
            self.calls.into_iter().for_each(|call| call.store(grain, queue, &mut changes));
        }
        match &self.cause {
            None => {}
            Some(Cause::Keyed { row, hash }) => {
                if let Some(answer) = StoredAnswer::new(&waiting.answer, *hash) {
                    changes.rows.push((row.clone(), RowChange::Add(answer.encode_to_vec().into())));
                }
                waiting.key = Some(row.clone());
            }
            Some(Cause::Stored { call, place, .. }) => {
                if let Err(error) = &waiting.answer {
                    failed(StoredCall::clone(call), place, error, metrics, &mut changes);
                }
            }
        }
        waiting.cause = self.cause.map(Box::new);
        changes
    }
}

impl Outgoing {
    fn store(self, sender: &ClusterIdentity, queue: &mut Queue, changes: &mut Changes) {
        let (hash, call) = match self {
            Self::Now(call) => return call.append(changes),
            Self::Later(call) => (call.hash(), Some(call)),
            Self::Cancel(hash) => (hash, None),
        };
        let (row, time) = (rows::scheduled(sender, &hash), call.as_ref().map(|call| call.next));
        let old = queue.set_time(&hash, time);
        changes.rows.extend(old.map(|old| (rows::due(sender, old, &hash), RowChange::Clear)));
        queue.change(&row);
        changes.rows.extend(time.map(|time| (rows::due(sender, time, &hash), RowChange::Set(Bytes::new()))));
        let change = call.map_or(RowChange::Clear, |call| RowChange::Set(call.encode_to_vec().into()));
        // One that was tried before may have a mark.
        changes.rows.push((rows::mark(&row), RowChange::Clear));
        changes.rows.push((row, change));
    }
}
