//! What the rules judge: the observations of a run, its commits in the database's order, and what is stored at its end.

mod activations;
mod calls;
mod commits;
mod events;
mod faults;
pub(crate) mod jobs;
mod members;
mod processes;
mod rows;
mod separation;
mod successions;

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::{Deref, Range, RangeBounds};

use gristmill::storage::Order;
use gristmill_core::transaction::keys::Table;
use gristmill_testkit::internal::{Entry, Event, Internals as _, Unfinished};

pub(crate) use self::activations::Activation;
pub(crate) use self::calls::StoredChange;
pub(crate) use self::commits::{AppliedCommit, CommonState, StoredState};
use self::jobs::StoredJob;
pub(crate) use self::members::{begins_a_shutdown, started_member};
pub(crate) use self::rows::RowVersion;
pub(crate) use self::successions::Succession;
use crate::caller::{Deactivated, Deactivating, Deleting, Mode, Returned, Sent};
use crate::change::{ChangeId, ExecutionId, Grain};
use crate::counts::Counts;
use crate::grains::Execution;
use crate::recorder::{Moment, Observations, Observed, Recorder};
use crate::setup::Setup;

pub(crate) struct History {
    pub(crate) setup: Setup,
    /// What was left when the cluster had settled, before any further call.
    pub(crate) unfinished: Unfinished,
    /// The simulation's own history.
    pub(crate) events: Vec<Observed<Event>>,
    pub(crate) activations: Vec<Activation>,
    pub(crate) commits: Vec<AppliedCommit>,
    pub(crate) rows: Vec<RowVersion>,
    /// Each write of a change as a durable call.
    pub(crate) stored_calls: Vec<StoredChange>,
    pub(crate) jobs: Vec<StoredJob>,
    states: Vec<StoredState>,
    /// By their id.
    executions: Vec<Observed<Execution>>,
    commit_order: Vec<(Moment, ExecutionId)>,
    committed: BTreeMap<ExecutionId, Moment>,
    observations: Observations,
    counts: Counts,
}

/// The cluster has settled, and the final operations are about to call its grains.
#[derive(Debug)]
pub(crate) struct Settled;

/// An execution that the database has committed.
#[derive(Clone, Copy)]
pub(crate) struct Committed<'a> {
    pub(crate) at: Moment,
    pub(crate) execution: &'a Observed<Execution>,
}

impl History {
    pub(crate) async fn read(recorder: &Recorder, setup: Setup, unfinished: Unfinished) -> Self {
        let all_keys = [0].as_slice()..[u8::MAX].as_slice();
        let remaining_rows = match recorder.world.database() {
            Some(database) => database.scan(all_keys, Order::Ascending, i32::MAX as usize).await.unwrap(),
            None => Vec::new(),
        };

        let events: Vec<_> = recorder.world.history_from(0).into_iter().enumerate().map(observed_event).collect();
        let commits: Vec<_> = events.iter().filter_map(AppliedCommit::of).collect();
        let states: Vec<_> = commits.iter().filter_map(AppliedCommit::state).collect();
        let rows = rows::all_versions(&commits, &remaining_rows);
        let stored_calls = rows.iter().filter_map(StoredChange::of).collect();

        let committed = commits::committed_executions(&commits, &states);
        let mut commit_order: Vec<_> = committed.iter().map(|(id, at)| (*at, *id)).collect();
        commit_order.sort();

        let observations = recorder.observations();
        let history = Self {
            setup,
            unfinished,
            activations: activations::all_activations(&events),
            committed,
            commit_order,
            stored_calls,
            executions: observations.of_type().cloned().collect(),
            events,
            commits,
            rows,
            states,
            observations,
            jobs: Vec::new(),
            counts: recorder.counts.clone(),
        };
        Self { jobs: jobs::all_jobs(&history), ..history }
    }

    /// The recorded values of a type, in order.
    pub(crate) fn observed<T: Any>(&self) -> impl DoubleEndedIterator<Item = &Observed<T>> + Clone {
        self.observations.of_type()
    }

    /// Each state that the database has held for a grain, in order.
    pub(crate) fn states(&self, grain: Grain) -> impl DoubleEndedIterator<Item = &StoredState> + Clone {
        self.states.iter().filter(move |state| state.grain == grain)
    }

    pub(crate) fn deletions(&self, grain: Grain) -> impl DoubleEndedIterator<Item = Moment> + Clone {
        self.states(grain).filter(|state| state.data.is_none()).map(|state| state.at)
    }

    /// The logs that the database has held for a grain during a period.
    pub(crate) fn logs(&self, grain: Grain, from: Moment, to: Moment) -> Vec<&[ExecutionId]> {
        let first = self.states(grain).rfind(|state| state.at <= from).map_or(&[][..], |state| &state.log);
        let later = self.states(grain).filter(|state| from < state.at && state.at <= to);
        [first].into_iter().chain(later.map(|state| state.log.as_slice())).collect()
    }

    /// The logs that `oldest` and each later turn have left, if they were stored by then. They are more than the
    /// database has held, because one commit can store several turns.
    pub(crate) fn snapshots(&self, grain: Grain, oldest: Option<ExecutionId>, by: Moment) -> Vec<&[ExecutionId]> {
        let since = oldest.and_then(|oldest| self.committed_at(oldest));
        let mut snapshots: Vec<&[ExecutionId]> = vec![&[]];
        for state in self.states(grain).take_while(|state| state.at <= by) {
            let previous_length = snapshots.last().unwrap().len();
            // A deletion shortens the log, and a commit without an execution keeps it.
            let first_length = state.log.len().min(previous_length + 1);
            for length in first_length..=state.log.len() {
                let snapshot = &state.log[..length];
                let is_earlier_commit = Some(state.at) < since;
                let is_up_to_oldest = Some(state.at) == since && snapshot.last().copied() <= oldest;
                if is_earlier_commit || is_up_to_oldest {
                    snapshots.clear();
                }
                snapshots.push(snapshot);
            }
        }
        snapshots
    }

    /// The newest execution of a grain whose reply a caller had received by then.
    pub(crate) fn last_answered(&self, grain: Grain, by: Moment) -> Option<ExecutionId> {
        let replies = self.observed::<Returned>().filter(|returned| returned.target == grain && returned.at < by);
        let answered = replies.flat_map(|returned| &returned.result).copied();
        answered.max_by_key(|id| (self.committed_at(*id), *id))
    }

    /// The deletion of a grain that has calls but no record looks like a check of its version. Such a commit counts if
    /// an operation has asked for a deletion.
    pub(crate) fn is_deleted_during(&self, grain: Grain, period: &impl RangeBounds<Moment>) -> bool {
        let commits = self.commits.iter().filter(|commit| period.contains(&commit.at));
        let mut candidates = commits.filter(|commit| commit.leaves_no_record(grain));
        candidates.any(|commit| commit.deleted_grain().is_some() || self.is_deletion_requested(grain, commit.at))
    }

    pub(crate) fn is_deleted_at(&self, grain: Grain, commit: Moment) -> bool {
        self.is_deleted_during(grain, &(commit..=commit))
    }

    pub(crate) fn is_deletion_requested(&self, grain: Grain, by: Moment) -> bool {
        self.observed::<Deleting>().any(|deleting| deleting.0 == grain && deleting.at < by)
    }

    /// A request that has failed, or was repeated, may arrive at any later time.
    pub(crate) fn is_deactivation_requested(&self, grain: Grain, period: &Range<Moment>) -> bool {
        self.observed::<Deactivating>().filter(|it| it.grain == grain && it.at < period.end).any(|request| {
            let reply = self.observed::<Deactivated>().find(|reply| reply.started == request.started);
            reply.is_none_or(|reply| reply.at > period.start || self.loses_a_peer(&(request.at..reply.at)))
        })
    }

    pub(crate) fn settled_at(&self) -> Moment {
        self.observed::<Settled>().next().unwrap().at
    }

    pub(crate) fn execution(&self, id: ExecutionId) -> &Observed<Execution> {
        &self.executions[id.0 as usize]
    }

    pub(crate) fn executions_of(&self, change: ChangeId) -> impl Iterator<Item = &Observed<Execution>> {
        self.executions.iter().filter(move |execution| execution.change.id == change)
    }

    /// Without an `on_activate` that precedes the activation.
    pub(crate) fn executions_in(&self, activation: &Activation) -> impl Iterator<Item = &Observed<Execution>> {
        let own =
            self.executions.iter().filter(|it| it.grain == activation.grain && it.process == Some(activation.process));
        own.filter(|execution| activation.contains(execution.at))
    }

    /// Whether it handles a direct call that needs no commit.
    pub(crate) fn may_stay_in_memory(&self, execution: &Execution) -> bool {
        matches!(execution.grain, Grain::Tracker | Grain::Batcher | Grain::Till | Grain::Room | Grain::Lobby)
            && !execution.change.has_durable_effect()
            && self.observed::<Sent>().any(|sent| sent.change == execution.change.id && sent.mode != Mode::Keyed)
    }

    pub(crate) fn is_acknowledged(&self, execution: ExecutionId) -> bool {
        self.observed::<Returned>().any(|returned| returned.result == Ok(execution))
    }

    pub(crate) fn committed_at(&self, execution: ExecutionId) -> Option<Moment> {
        self.committed.get(&execution).copied()
    }

    /// In the database's order.
    pub(crate) fn committed(&self) -> impl Iterator<Item = Committed<'_>> {
        self.commit_order.iter().map(|&(at, id)| Committed { at, execution: self.execution(id) })
    }

    pub(crate) fn commits_of(&self, change: ChangeId) -> impl Iterator<Item = Committed<'_>> {
        self.executions_of(change)
            .filter_map(|execution| Some(Committed { at: self.committed_at(execution.id)?, execution }))
    }

    pub(crate) fn first_stored(&self, change: ChangeId, table: Table) -> Option<Moment> {
        self.stored_calls.iter().find(|stored| stored.change.id == change && stored.table == table).map(|it| it.at)
    }

    pub(crate) fn last_stored(&self, change: ChangeId) -> Option<&StoredChange> {
        self.stored_calls.iter().rfind(|stored| stored.change.id == change)
    }

    /// The calls that are still stored at the end.
    pub(crate) fn remaining_calls(&self) -> impl Iterator<Item = &StoredChange> {
        self.stored_calls.iter().filter(|stored| stored.removed.is_none())
    }

    pub(crate) fn count(&self, name: impl Into<String>) {
        self.counts.add(name);
    }

    /// Returns whether an exception of the documentation applies, and counts it. Call it only where a rule is
    /// otherwise violated. The quotation only labels the count, and may be from the book of an earlier release.
    pub(crate) fn permits(&self, quotation: &str, applies: bool) -> bool {
        if applies {
            self.count(format!("exception: {quotation}"));
        }
        applies
    }
}

impl Committed<'_> {
    /// One commit can store several executions.
    pub(crate) fn is_before(&self, other: &Self) -> bool {
        (self.at, self.id) < (other.at, other.id)
    }
}

impl Deref for Committed<'_> {
    type Target = Execution;

    fn deref(&self) -> &Execution {
        self.execution
    }
}

/// Each item with each later one.
pub(crate) fn ordered_pairs<T>(items: &[T]) -> impl Iterator<Item = (&T, &T)> {
    items.iter().enumerate().flat_map(|(index, first)| items[index + 1..].iter().map(move |second| (first, second)))
}

fn observed_event((position, entry): (usize, Entry)) -> Observed<Event> {
    Observed { at: Moment::of_entry(position, &entry), process: entry.process, value: entry.event }
}
