//! The sequence of stored states, which is the serial order of all calls, and the injected faults.

use std::collections::BTreeMap;
use std::iter::successors;
use std::ops::Range;

use gristmill::storage::{Commit, NewState, RowChange};
use gristmill_testkit::internal::{CommitOutcome, Entry, Event, Fault};

use super::account::Account;
use super::plan::Grain;
use super::trace::{ExecutionId, Moment, RequestId, State, Trace};

#[derive(Default)]
pub(super) struct Timeline {
    pub(super) attempts: Vec<StoredAttempt>,
    pub(super) faults: Vec<(Moment, Fault)>,
    pub(super) empty_records: Vec<(Moment, Grain)>,
    deletions: Vec<(Moment, Grain)>,
    snapshots: Vec<Snapshot>,
}

/// The changes of one request that a transaction has stored.
#[derive(Debug)]
pub(super) struct StoredAttempt {
    pub(super) request: RequestId,
    pub(super) changes: Vec<ExecutionId>,
    pub(super) at: Moment,
    /// The index of the snapshot that it has replaced.
    replaced: usize,
}

/// The states of all grains. Turns that share a commit have one each, with the same moment.
#[derive(Default, Clone)]
pub(super) struct Snapshot {
    since: Moment,
    states: BTreeMap<Grain, State>,
}

impl Timeline {
    pub(super) fn new(trace: &Trace, history: &[Entry]) -> Self {
        let mut timeline = Self { snapshots: vec![Snapshot::default()], ..Self::default() };
        let mut position = 0;
        for entries in history.chunk_by(are_one_transaction) {
            let at = Moment { position, time: entries[0].at };
            position += entries.len();
            for entry in entries {
                match &entry.event {
                    Event::Commit(sent, CommitOutcome::Applied | CommitOutcome::Unacknowledged) => {
                        timeline.apply(trace, &sent.commit, at);
                    }
                    Event::Fault(fault) => timeline.faults.push((at, *fault)),
                    _ => {}
                }
            }
        }
        timeline
    }

    pub(super) fn before(&self, attempt: &StoredAttempt) -> &Snapshot {
        &self.snapshots[attempt.replaced]
    }

    /// The snapshots that were current at some instant of the period.
    pub(super) fn during(&self, period: Range<Moment>) -> &[Snapshot] {
        let until = |moment| self.snapshots.partition_point(|snapshot| snapshot.since <= moment);
        self.snapshots.get(until(period.start) - 1..until(period.end)).unwrap_or_default()
    }

    /// The attempt that has produced the results of a call.
    pub(super) fn attempt_with(&self, results: &[ExecutionId]) -> Option<&StoredAttempt> {
        self.attempts.iter().find(|attempt| attempt.changes.iter().all(|change| results.contains(change)))
    }

    pub(super) fn is_deleted(&self, grain: Grain, period: Range<Moment>) -> bool {
        self.deletions.iter().any(|(at, deleted)| *deleted == grain && period.contains(at))
    }

    fn apply(&mut self, trace: &Trace, commit: &Commit, at: Moment) {
        let Some(change) = commit.state.as_ref().filter(|change| change.grain.kind == "account") else { return };
        let Ok(grain) = change.grain.identity.parse().map(Grain) else { return };
        // A grain without a record can still have answers, which its deletion removes.
        let only_removes = commit.rows.iter().all(|(_, row)| matches!(row, RowChange::Remove | RowChange::Clear));
        match &change.new {
            NewState::Record(record) => match serde_json::from_slice::<Account>(&record.data) {
                Ok(account) => self.save(trace, grain, account.state, at),
                Err(_) => self.empty_records.push((at, grain)),
            },
            NewState::Nothing if change.old.is_some() || only_removes => {
                self.deletions.push((at, grain));
                self.begin_snapshot(at);
                self.current().states.remove(&grain);
            }
            NewState::Nothing | NewState::Version(_) => {}
        }
    }

    /// A commit also stores the turns that its state is based on.
    fn save(&mut self, trace: &Trace, grain: Grain, state: State, at: Moment) {
        let stored = self.current().state_of(grain);
        let ancestors = successors(state, |change| trace[*change].found);
        let changes: Vec<_> = ancestors.take_while(|change| Some(*change) != stored).collect();
        for change in changes.into_iter().rev() {
            let request = trace[change].request;
            if let Some(attempt) = self.attempts.last_mut().filter(|last| last.at == at && last.request == request) {
                attempt.changes.push(change);
            } else {
                let replaced = self.snapshots.len() - 1;
                self.attempts.push(StoredAttempt { request, changes: vec![change], at, replaced });
                self.begin_snapshot(at);
            }
            self.current().states.insert(grain, Some(change));
        }
    }

    fn begin_snapshot(&mut self, since: Moment) {
        let states = self.current().states.clone();
        self.snapshots.push(Snapshot { since, states });
    }

    fn current(&mut self) -> &mut Snapshot {
        let last = self.snapshots.len() - 1;
        &mut self.snapshots[last]
    }
}

impl Snapshot {
    pub(super) fn state_of(&self, grain: Grain) -> State {
        self.states.get(&grain).copied().flatten()
    }
}

fn are_one_transaction(one: &Entry, next: &Entry) -> bool {
    let (Event::Commit(first, _), Event::Commit(second, _)) = (&one.event, &next.event) else { return false };
    first.is_part && second.is_part && first.sent_at == second.sent_at && one.at == next.at
}
