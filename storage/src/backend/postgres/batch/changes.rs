//! The requests of a batch of commits. Bisection never splits one, so each is applied atomically.

use bytes::Bytes;

use crate::commit::{Commit, RowChange, StateChange};
use crate::sql::Sql;

/// One commit, or all those of an atomic call.
pub(in crate::backend::postgres) struct CommitGroup {
    /// Separate from the others, so that a single commit needs no allocation.
    first_state: Option<StateChange>,
    other_states: Vec<StateChange>,
    rows: Vec<(Bytes, RowChange)>,
    sql: Vec<Sql>,
}

impl CommitGroup {
    /// Rows and statements keep the order of the commits. Records are sorted, so that groups lock them in one order.
    pub(in crate::backend::postgres) fn of_all(commits: &[Commit]) -> Self {
        let mut states: Vec<_> = commits.iter().filter_map(|commit| commit.state.as_ref()).collect();
        states.sort_unstable_by_key(|state| (&state.grain.kind, &state.grain.identity));
        let mut states = states.into_iter().cloned();
        Self {
            first_state: states.next(),
            other_states: states.collect(),
            rows: commits.iter().flat_map(|commit| &commit.rows).cloned().collect(),
            sql: commits.iter().flat_map(|commit| &commit.sql).cloned().collect(),
        }
    }

    pub(in crate::backend::postgres) fn states(&self) -> impl Iterator<Item = &StateChange> {
        self.first_state.iter().chain(&self.other_states)
    }

    pub(in crate::backend::postgres) fn rows(&self) -> &[(Bytes, RowChange)] {
        &self.rows
    }

    pub(in crate::backend::postgres) fn sql(&self) -> &[Sql] {
        &self.sql
    }

    pub(in crate::backend::postgres) const fn has_several_states(&self) -> bool {
        !self.other_states.is_empty()
    }

    /// `None` unless it changes exactly one record.
    pub(super) fn only_state(&self) -> Option<&StateChange> {
        self.first_state.as_ref().filter(|_| self.other_states.is_empty())
    }
}

impl From<Commit> for CommitGroup {
    fn from(Commit { state, rows, sql }: Commit) -> Self {
        Self { first_state: state, other_states: Vec::new(), rows, sql }
    }
}
