//! What the rules judge: the observations of a run, its commits in the database's order, and what is stored at its end.

mod commits;

use std::any::Any;
use std::collections::BTreeMap;

use gristmill::storage::Order;
use gristmill_core::transaction::keys::Table;
use gristmill_core::transaction::{Entry as CallEntry, Rows, StoredCall};
use gristmill_testkit::internal::{Entry, Event, Internals as _, Unfinished};

pub(crate) use self::commits::{AppliedCommit, StoredState};
use crate::change::{ChangeId, ExecutionId, Grain};
use crate::counts::Counts;
use crate::grains::Execution;
use crate::known_faults::KnownFault;
use crate::recorder::{Moment, Observations, Observed, Recorder};
use crate::setup::Setup;

pub(crate) struct History {
    pub(crate) setup: Setup,
    /// What was left when the cluster had settled, before any further call.
    pub(crate) unfinished: Unfinished,
    /// The simulation's own history.
    pub(crate) events: Vec<Observed<Event>>,
    pub(crate) commits: Vec<AppliedCommit>,
    /// All rows at the end.
    pub(crate) rows: Rows,
    pub(crate) dead_letters: Vec<StoredCall>,
    states: Vec<StoredState>,
    committed: BTreeMap<ExecutionId, Moment>,
    observations: Observations,
    counts: Counts,
}

impl History {
    pub(crate) async fn read(recorder: &Recorder, setup: Setup, unfinished: Unfinished) -> Self {
        let database = recorder.world.database().unwrap();
        let all_keys = [0].as_slice()..[u8::MAX].as_slice();
        let rows = database.scan(all_keys, Order::Ascending, i32::MAX as usize).await.unwrap();
        let dead_letters = rows.iter().filter(|(key, _)| Table::DeadLetters.has(key)).cloned().collect();

        let events: Vec<_> = recorder.world.history_from(0).into_iter().enumerate().map(observed_event).collect();
        let commits: Vec<_> = events.iter().filter_map(AppliedCommit::of).collect();
        let states: Vec<_> = commits.iter().filter_map(AppliedCommit::state).collect();
        Self {
            setup,
            unfinished,
            committed: commits::committed_executions(&commits, &states),
            dead_letters: CallEntry::all(dead_letters).map(|entry| entry.call).collect(),
            events,
            commits,
            rows,
            states,
            observations: recorder.observations(),
            counts: recorder.counts.clone(),
        }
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

    pub(crate) fn is_deleted_after(&self, grain: Grain, moment: Moment) -> bool {
        self.deletions(grain).any(|deletion| deletion >= moment)
    }

    pub(crate) fn execution(&self, id: ExecutionId) -> &Observed<Execution> {
        self.observed().nth(id.0 as usize).unwrap()
    }

    pub(crate) fn executions_of(&self, change: ChangeId) -> impl Iterator<Item = &Observed<Execution>> {
        self.observed::<Execution>().filter(move |execution| execution.change.id == change)
    }

    pub(crate) fn committed_at(&self, execution: ExecutionId) -> Option<Moment> {
        self.committed.get(&execution).copied()
    }

    pub(crate) fn count(&self, name: impl Into<String>) {
        self.counts.add(name);
    }

    /// Returns whether an exception of the documentation applies, and counts it. Call it only where a rule is
    /// otherwise violated.
    pub(crate) fn permits(&self, quotation: &str, applies: bool) -> bool {
        if applies {
            self.count(format!("exception: {quotation}"));
        }
        applies
    }

    /// Like [`permits`](Self::permits), for a known fault.
    pub(crate) fn tolerates(&self, fault: KnownFault, applies: bool) -> bool {
        if applies {
            self.count(format!("known fault: {fault:?}"));
        }
        applies
    }
}

fn observed_event((position, entry): (usize, Entry)) -> Observed<Event> {
    Observed { at: Moment::of_entry(position, &entry), process: entry.process, value: entry.event }
}
