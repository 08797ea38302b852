//! Follows each job through the commits of a run. It shares no logic with the library's table of jobs.

use std::collections::BTreeSet;

use bytes::Bytes;
use gristmill::storage::RowChange;
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::job::Step;
use gristmill_core::transaction::keys::{self, Table};
use prost::Message as _;

use super::{AppliedCommit, History, RowVersion};
use crate::change::job::{JobEffect, JobNumber, PlannedJob, StepId};
use crate::change::{Effect, Grain};
use crate::grains::Execution;
use crate::recorder::Moment;

/// A job that a turn has sent, whether or not that was committed.
pub(crate) struct StoredJob {
    pub(crate) number: JobNumber,
    pub(crate) plan: PlannedJob,
    pub(crate) sender: Grain,
    pub(crate) tag: Option<u32>,
    pub(crate) sent_at: Option<Moment>,
    /// The commit that has removed its call from the last table, or has sent it without storing it.
    pub(crate) removed_at: Option<Moment>,
    /// The first commit that has stored a failure.
    pub(crate) failed_at: Option<Moment>,
    /// One for each commit that has changed its rows.
    pub(crate) transitions: Vec<Transition>,
    pub(crate) records: Vec<Record>,
    /// The commits that have sent its fallback.
    pub(crate) fallbacks: Vec<Moment>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    /// In an inbox or a schedule, unless it was removed from there.
    Queued,
    Running,
    DeadLetter,
    Ended,
}

#[derive(Debug)]
pub(crate) struct Transition {
    pub(crate) at: Moment,
    pub(crate) from: Status,
    pub(crate) to: Status,
    /// The number of rows that it leaves.
    pub(crate) rows: usize,
}

#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) at: Moment,
    pub(crate) step: Step,
}

/// A row of any table that holds the call of a job.
struct CallRow {
    call: StoredCall,
    removed: Option<Moment>,
}

/// The prefixes of the keys of one job.
struct JobKeys {
    call: Bytes,
    steps: Bytes,
    dead_letter: Bytes,
    failures: Bytes,
    progress: Bytes,
}

pub(super) fn all_jobs(history: &History) -> Vec<StoredJob> {
    let calls: Vec<_> = history.rows.iter().filter_map(CallRow::of).collect();
    let sent = sent_calls(history);

    let mut jobs = Vec::new();
    for execution in history.observed::<Execution>() {
        for effect in &execution.change.effects {
            if let Effect::Job(JobEffect::Start(plan)) = effect {
                jobs.push(StoredJob::new(plan, execution, history.committed_at(execution.id)));
            }
        }
    }

    for job in &mut jobs {
        let rows: Vec<_> = calls.iter().filter(|row| job.number.is_in(&row.call.message)).collect();
        let Some(CallRow { call, .. }) = rows.first() else { continue };
        job.removed_at = rows.last().and_then(|row| row.removed);
        job.follow(&call.id, &history.commits);

        let is_fallback = |id: &Bytes| call.or.as_ref().is_some_and(|fallback| fallback.id == id);
        job.fallbacks = sent.iter().filter(|(id, _)| is_fallback(id)).map(|(_, at)| *at).collect();
    }
    jobs
}

impl StoredJob {
    pub(crate) fn status_before(&self, moment: Moment) -> Status {
        self.transitions.iter().rfind(|it| it.at < moment).map_or(Status::Queued, |it| it.to)
    }

    pub(crate) fn end(&self) -> Option<&Transition> {
        self.transitions.iter().find(|transition| transition.to == Status::Ended)
    }

    /// The first record of a step's result.
    pub(crate) fn record(&self, id: StepId) -> Option<&Record> {
        let matches = |step: &Step| step.number as usize == id.index && !step.is_deadline && step.name == id.name();
        self.records.iter().find(|record| matches(&record.step))
    }

    fn new(plan: &PlannedJob, sender: &Execution, sent_at: Option<Moment>) -> Self {
        Self {
            number: plan.program.number,
            plan: plan.clone(),
            sender: sender.grain,
            tag: sender.change.tag,
            sent_at,
            removed_at: sent_at,
            failed_at: None,
            transitions: Vec::new(),
            records: Vec::new(),
            fallbacks: Vec::new(),
        }
    }

    fn follow(&mut self, id: &Bytes, commits: &[AppliedCommit]) {
        let keys = JobKeys::new(self.plan.target, id);
        let mut rows = BTreeSet::new();
        for commit in commits {
            let changes: Vec<_> = commit.sent.commit.rows.iter().filter(|(key, _)| keys.contains(key)).collect();
            if changes.is_empty() {
                continue;
            }
            for (key, change) in changes {
                let (RowChange::Add(value) | RowChange::Set(value)) = change else {
                    rows.remove(key);
                    continue;
                };
                rows.insert(key.clone());
                if key.starts_with(&keys.steps) {
                    self.records.push(Record { at: commit.at, step: Step::decode(value.clone()).unwrap() });
                } else if key == &keys.failures {
                    self.failed_at.get_or_insert(commit.at);
                }
            }
            let is_retried = commit.calls(Table::Inbox).any(|call| call.id == id);
            let to = if is_retried { Status::Queued } else { keys.status(&rows) };
            let from = self.status_before(commit.at);
            self.transitions.push(Transition { at: commit.at, from, to, rows: rows.len() });
        }
    }
}

impl CallRow {
    fn of(row: &RowVersion) -> Option<Self> {
        let call = StoredCall::decode(row.value.clone()).ok()?;
        call.job.is_some().then_some(Self { call, removed: row.removed })
    }
}

impl JobKeys {
    fn new(ledger: Grain, id: &[u8]) -> Self {
        let grain = ledger.identity();
        let [call, steps, failures, progress] = [b"C", b"S", b"F", b"P"].map(|row| keys::jobs(&grain, &[row, id]));
        Self { call, steps, dead_letter: Table::DeadLetters.key(&grain, &[id]), failures, progress }
    }

    fn contains(&self, key: &[u8]) -> bool {
        [&self.call, &self.steps, &self.dead_letter, &self.failures, &self.progress]
            .into_iter()
            .any(|own| key.starts_with(own))
    }

    fn status(&self, rows: &BTreeSet<Bytes>) -> Status {
        if rows.contains(&self.call) {
            Status::Running
        } else if rows.iter().any(|key| key.starts_with(&self.dead_letter)) {
            Status::DeadLetter
        } else {
            Status::Ended
        }
    }
}

/// The id and the commit of each call that was appended to an inbox.
fn sent_calls(history: &History) -> Vec<(Bytes, Moment)> {
    let mut sent = Vec::new();
    for commit in &history.commits {
        for (_, change) in &commit.sent.commit.rows {
            if let RowChange::Append(row) = change {
                sent.push((StoredCall::decode(row.clone()).unwrap().id, commit.at));
            }
        }
    }
    sent
}
