//! What the database has held for the dispatchers, and the steps that their jobs have run.

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill::storage::NewState;
use gristmill_testkit::internal::ProcessId;

use super::{DELETABLE, Deleting, Discarded, Discarding, Planned};
use crate::grains::dispatcher::{Dispatcher, Entry, Queue, StepBegan, StepEnded, Task};
use crate::history::History;
use crate::recorder::{Moment, Observed};

pub(super) struct Log<'a> {
    pub(super) history: &'a History,
    /// Each with the commit that has added it, in the order of the database.
    pub(super) entries: Vec<StoredEntry>,
    pub(super) steps: Vec<Step<'a>>,
}

#[derive(Debug)]
pub(super) struct StoredEntry {
    pub(super) at: Moment,
    pub(super) dispatcher: String,
    pub(super) entry: Entry,
}

#[derive(Debug)]
pub(super) struct Step<'a> {
    pub(super) task: &'a Task,
    pub(super) process: ProcessId,
    pub(super) began: Moment,
    pub(super) wall_time: Duration,
    pub(super) ended: Option<Moment>,
}

impl<'a> Log<'a> {
    pub(super) fn read(history: &'a History) -> Self {
        let step = |step: &Observed<StepBegan>| Step {
            task: &history.observed::<Planned>().find(|planned| planned.0.id == step.task).unwrap().0,
            process: step.process.unwrap(),
            began: step.at,
            wall_time: step.wall_time,
            ended: history.observed::<StepEnded>().find(|ended| ended.is_of(step)).map(|ended| ended.at),
        };
        Self { history, entries: stored_entries(history), steps: history.observed().map(step).collect() }
    }

    pub(super) fn tasks(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.history.observed::<Planned>().map(|planned| &planned.0)
    }

    pub(super) fn parent_of(&self, task: &Task) -> Option<&'a Task> {
        self.tasks().find(|parent| parent.children().iter().any(|child| child.id == task.id))
    }

    pub(super) fn all(&self, entry: Entry) -> impl Iterator<Item = &StoredEntry> {
        self.entries.iter().filter(move |stored| stored.entry == entry)
    }

    /// The place of its first occurrence among the entries.
    pub(super) fn position(&self, entry: &Entry) -> Option<usize> {
        self.entries.iter().position(|stored| stored.entry == *entry)
    }

    /// The cancellation of its batch, if that has followed the task. A child has no name.
    pub(super) fn cancellation_of(&self, task: &Task) -> Option<(usize, Moment)> {
        let sent = self.position(&Entry::Sent(task.id))?;
        let cancelled = self.position(&Entry::Cancelled(task.batch)).filter(|cancelled| sent < *cancelled)?;
        Some((cancelled, self.entries[cancelled].at))
    }

    /// Whether an operation has asked for the deletion of its grain by then.
    pub(super) fn may_be_deleted(&self, task: &Task, by: Moment) -> bool {
        task.dispatcher == DELETABLE && self.history.observed::<Deleting>().any(|deleting| deleting.at < by)
    }

    /// Whether an operator has asked for the discard of its queue by then. A later task is spared only once that
    /// command has succeeded at its first attempt.
    pub(super) fn may_be_discarded(&self, task: &Task, by: Moment) -> bool {
        let sent = self.all(Entry::Sent(task.id)).next().map(|sent| sent.at);
        let is_earlier = |command: &Discarding| {
            let mut replies = self.history.observed::<Discarded>().filter(|reply| reply.0.started == command.started);
            replies.any(|reply| Some(reply.at) < sent && !self.history.has_failures(&(command.started..reply.at)))
        };
        let mut commands = self.history.observed::<Discarding>().filter(|it| it.dispatcher == task.dispatcher);
        task.queue == Queue::Operated && commands.any(|command| command.at < by && !is_earlier(command))
    }

    /// Whether the workload may have ended it by then, or its parent.
    pub(super) fn may_be_ended(&self, task: &Task, by: Moment) -> bool {
        let is_done = |task: &Task| self.all(Entry::Done(task.id)).any(|done| done.at < by);
        self.cancellation_of(task).is_some_and(|(_, at)| at < by)
            || self.may_be_deleted(task, by)
            || self.may_be_discarded(task, by)
            || self.parent_of(task).is_some_and(|parent| is_done(parent) || self.may_be_ended(parent, by))
    }
}

fn stored_entries(history: &History) -> Vec<StoredEntry> {
    let mut lengths = BTreeMap::new();
    let mut entries = Vec::new();
    for commit in &history.commits {
        let Some(change) = commit.sent.commit.state.as_ref().filter(|it| it.grain.kind == "dispatcher") else {
            continue;
        };
        let length = lengths.entry(&change.grain.identity).or_insert(0);
        let state = match &change.new {
            NewState::Record(record) if !record.data.is_empty() => serde_json::from_slice(&record.data).unwrap(),
            NewState::Record(_) | NewState::Nothing => Dispatcher::default(),
            NewState::Version(_) => continue,
        };
        for entry in state.entries.iter().skip(*length).cloned() {
            entries.push(StoredEntry { at: commit.at, dispatcher: change.grain.identity.clone(), entry });
        }
        *length = state.entries.len();
    }
    entries
}
