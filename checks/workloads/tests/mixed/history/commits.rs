//! Reads the commits that the database has applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use gristmill::storage::{NewState, RowChange};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::Table;
use gristmill_testkit::internal::{CommitOutcome, Event, SentCommit};
use prost::Message as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::change::{ExecutionId, Grain};
use crate::grains::{Receipt, TallyLog};
use crate::recorder::{Moment, Observed};

pub(crate) struct AppliedCommit {
    pub(crate) at: Moment,
    pub(crate) sent: Arc<SentCommit>,
}

/// What a commit has made of a grain's record.
pub(crate) struct StoredState {
    pub(crate) at: Moment,
    pub(crate) grain: Grain,
    /// `None` after a deletion.
    pub(crate) data: Option<Bytes>,
    pub(crate) log: Vec<ExecutionId>,
}

/// The field that all struct grains have.
#[derive(Default, Deserialize)]
pub(crate) struct CommonState {
    pub(crate) log: Vec<ExecutionId>,
}

impl AppliedCommit {
    pub(super) fn of(event: &Observed<Event>) -> Option<Self> {
        let Event::Commit(sent, outcome) = &event.value else { return None };
        let is_applied = matches!(outcome, CommitOutcome::Applied | CommitOutcome::Unacknowledged);
        is_applied.then(|| Self { at: event.at, sent: Arc::clone(sent) })
    }

    /// The calls that it writes to a table.
    pub(crate) fn calls(&self, table: Table) -> impl Iterator<Item = StoredCall> {
        self.sent.commit.rows.iter().filter(move |(key, _)| table.has(key)).filter_map(|(_, change)| match change {
            RowChange::Add(row) | RowChange::Append(row) | RowChange::Set(row) => StoredCall::decode(row.clone()).ok(),
            RowChange::Remove | RowChange::Clear => None,
        })
    }

    /// The grain whose record it removes.
    pub(crate) fn deleted_grain(&self) -> Option<Grain> {
        let change = self.sent.commit.state.as_ref()?;
        Grain::of(&change.grain).filter(|_| change.old.is_some() && change.new == NewState::Nothing)
    }

    pub(crate) fn leaves_no_record(&self, grain: Grain) -> bool {
        // A condition on a grain without a record deletes nothing.
        let change = self.sent.commit.state.as_ref().filter(|_| !self.sent.is_part);
        change.is_some_and(|change| change.new == NewState::Nothing && Grain::of(&change.grain) == Some(grain))
    }

    pub(super) fn state(&self) -> Option<StoredState> {
        let change = self.sent.commit.state.as_ref()?;
        let grain = Grain::of(&change.grain)?;
        let data = match &change.new {
            NewState::Record(record) => Some(record.data.clone()),
            NewState::Nothing if change.old.is_some() => None,
            NewState::Nothing | NewState::Version(_) => return None,
        };

        let mut state = StoredState { at: self.at, grain, data, log: Vec::new() };
        state.log = match grain {
            Grain::Tally => TallyLog::decode(state.data.clone().unwrap_or_default()).unwrap().entries(),
            _ => state.decode::<CommonState>().log,
        };
        Some(state)
    }
}

impl StoredState {
    /// The state of a struct grain.
    pub(crate) fn decode<T: DeserializeOwned + Default>(&self) -> T {
        let json = self.data.as_ref().filter(|data| !data.is_empty());
        json.map(|json| serde_json::from_slice(json).unwrap()).unwrap_or_default()
    }
}

/// An execution is committed when it first appears in a stored log, or when its receipt is stored.
pub(super) fn committed_executions(commits: &[AppliedCommit], states: &[StoredState]) -> BTreeMap<ExecutionId, Moment> {
    let mut committed = BTreeMap::new();
    for state in states {
        for execution in &state.log {
            committed.entry(*execution).or_insert(state.at);
        }
    }
    for commit in commits {
        for call in commit.calls(Table::Inbox).filter(|call| call.method == "receipt") {
            let Receipt { execution } = serde_json::from_slice(&call.message).unwrap();
            committed.entry(execution).or_insert(commit.at);
        }
    }
    committed
}
