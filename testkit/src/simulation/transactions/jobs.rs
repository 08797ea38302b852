//! Tracks the programs and the rows of jobs, and checks the rules for them. It shares no logic with the state machines.

use std::collections::{BTreeMap, BTreeSet};

use gristmill_core::transaction::job::Step;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::{Entry, RowChange, StoredCall, Write};
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use prost::bytes::Bytes;

use super::oracle::{Checked, Oracle, number_of, rule, turns_in};
use super::storage::{Statement, Storage};

/// The grain that has jobs.
pub(super) const WORKER: usize = 1;

/// The ids of jobs begin here, so that [`number_of`] does not mistake them for other calls.
const FIRST_ID: u128 = 1 << 64;

/// A branch of a job's function, and an index in that branch. They are also the name and the number of the step.
pub(super) type StepId = (usize, usize);

/// A statement of a job's function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Step,
    Update,
    /// Waits for this many milliseconds.
    Sleep(u64),
    /// Waits for a state that recurs, with this timeout.
    Until(u64),
    /// Waits without a timeout for a change that comes after all other work has drained.
    Approval,
}

/// What a turn does to jobs.
#[derive(Debug, Clone, Copy)]
pub(super) enum JobAction {
    Send(usize),
    Cancel { label: u64 },
    Update(usize, StepId),
}

#[derive(Debug, Default)]
pub(super) struct TrackedJob {
    /// The function joins these branches.
    pub(super) branches: Vec<Vec<Operation>>,
    pub(super) label: u64,
    pub(super) fallback: Option<usize>,
    /// An attempt has reached the end of the function.
    pub(super) has_returned: bool,
    /// An operator has sent the command to discard it.
    pub(super) may_be_discarded: bool,
    is_sent: bool,
    /// The job has started, and has neither ended nor become a dead letter.
    pub(super) is_running: bool,
    is_cancelled: bool,
    begun: BTreeSet<StepId>,
    /// The turn that was stored for each update.
    updates: BTreeMap<StepId, usize>,
    /// The results of its steps.
    records: BTreeMap<StepId, Recorded>,
    /// The deadlines of its waits.
    deadlines: BTreeMap<StepId, Recorded>,
}

#[derive(Debug)]
struct Recorded {
    value: Bytes,
    /// The number of the commit.
    commit: usize,
}

#[derive(Debug, Default)]
pub(super) struct JobOracle {
    pub(super) jobs: Vec<TrackedJob>,
    /// By the number of the turn.
    pub(super) actions: BTreeMap<usize, Vec<JobAction>>,
    /// The history has planned moves, and no faults.
    pub(super) is_fault_free: bool,
    commits: usize,
    /// For each activation, the number of its last commit.
    last_commits: BTreeMap<usize, usize>,
}

pub(super) fn job_id(job: usize) -> u128 {
    FIRST_ID + job as u128
}

/// The number of the job whose id these bytes begin with.
pub(super) fn job_number(id: &[u8]) -> Option<usize> {
    usize::try_from(u128::from_be_bytes(*id.first_chunk()?).checked_sub(FIRST_ID)?).ok()
}

pub(super) fn step_id(step: &Step) -> StepId {
    (step.name.parse().unwrap_or_default(), step.number as usize)
}

pub(super) fn encode(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

pub(super) fn decode(value: &[u8]) -> u64 {
    value.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// The rows that a job has.
struct Found {
    is_running: bool,
    is_dead_letter: bool,
    any: Option<Bytes>,
}

impl Found {
    fn new(job: usize, grain: &ClusterIdentity, storage: &Storage) -> Self {
        let id = job_id(job).to_be_bytes();
        let first = |prefix| storage.scan(&keys::prefixed(prefix), 1).pop().map(|(key, _)| key);
        let [call, progress, step] = [b"C", b"P", b"S"].map(|row| first(keys::jobs(grain, &[row, &id])));
        let is_dead_letter = first(Table::DeadLetters.key(grain, &[&id])).is_some();
        Self { is_running: call.is_some(), is_dead_letter, any: call.or(progress).or(step) }
    }
}

/// What a commit does to jobs.
#[derive(Default)]
struct JobChanges {
    changed: BTreeSet<usize>,
    /// The job that it appends to an inbox.
    retried: Option<usize>,
    /// The steps that it records, each with its job.
    recorded: Vec<(usize, StepId)>,
    /// The jobs whose own update deletes the grain. They end without a fallback.
    deleting: Vec<usize>,
    /// The labels that it cancels. Their jobs may have started in the same commit.
    cancelled: Vec<u64>,
    is_deletion: bool,
}

impl JobOracle {
    /// Checks a commit just after it was applied. `cell` is the activation that waits for it.
    pub(super) fn committed(
        &mut self,
        cell: Option<usize>,
        write: &Write<Statement>,
        oracle: &mut Oracle,
        storage: &Storage,
    ) -> Checked {
        self.commits += 1;
        if let Some(cell) = cell
            && write.state.is_some()
        {
            self.last_commits.insert(cell, self.commits);
        }

        let mut changes = JobChanges::default();
        self.check_rows(write, oracle, &mut changes)?;
        for turn in turns_in(write) {
            changes.is_deletion |= oracle.turns[turn].deletes && oracle.turns[turn].grain == WORKER;
            for action in self.actions.remove(&turn).unwrap_or_default() {
                self.stored(turn, action, oracle, storage, &mut changes)?;
            }
        }

        for &(job, step) in &changes.recorded {
            self.check_update(job, step)?;
        }
        for &job in &changes.changed {
            self.check_changed(job, &changes, oracle, storage)?;
        }
        Ok(())
    }

    /// Checks the steps and the calls that a commit writes.
    fn check_rows(&mut self, write: &Write<Statement>, oracle: &mut Oracle, changes: &mut JobChanges) -> Checked {
        let grain = &oracle.grains[WORKER];
        let rows = keys::jobs(grain, &[]);
        let dead_letters = Table::DeadLetters.key(grain, &[]);
        for (key, change) in &write.rows {
            let row = key.strip_prefix(&*rows).and_then(<[u8]>::split_first);
            let job = row.map(|(_, id)| id).or_else(|| key.strip_prefix(&*dead_letters)).and_then(job_number);
            changes.changed.extend(job);
            match (row, job, change) {
                (Some((b'S', _)), Some(job), RowChange::Set(step)) => {
                    changes.recorded.push((job, self.record(job, step)?))
                }
                (_, _, RowChange::Append(call)) => {
                    let call = StoredCall::decode(call.clone()).unwrap_or_default();
                    changes.retried = changes.retried.or(job_number(&call.id));
                    self.appended(&call, oracle)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks what a commit has left of a job that it has changed.
    fn check_changed(&mut self, number: usize, changes: &JobChanges, oracle: &Oracle, storage: &Storage) -> Checked {
        let grain = &oracle.grains[WORKER];
        let found = Found::new(number, grain, storage);
        let job = &mut self.jobs[number];
        let was_running = std::mem::replace(&mut job.is_running, found.is_running);
        rule(!job.is_cancelled || !found.is_running, "J5", || format!("the cancelled job {number} remains"))?;
        if found.is_running || found.is_dead_letter || changes.retried == Some(number) {
            return Ok(());
        }

        rule(found.any.is_none(), "J8", || format!("job {number} has ended, and left {:?}", found.any))?;
        let fallback = job.fallback.map(|call| &oracle.calls[call]);
        let has_fallen_back = fallback.is_some_and(|call| call.sent.is_some());
        let is_deleted = changes.is_deletion && fallback.is_none_or(|call| call.target == WORKER);
        let is_excused =
            job.has_returned || job.may_be_discarded || changes.cancelled.contains(&job.label) || is_deleted;
        let holds = if changes.deleting.contains(&number) {
            !has_fallen_back
        } else {
            !was_running || is_excused || has_fallen_back
        };
        rule(holds, "J9", || format!("job {number} has ended: {job:?}"))
    }

    /// Checks an attempt that begins.
    pub(super) fn starts(&self, job: usize) -> Checked {
        rule(self.jobs[job].is_sent, "J4", || format!("job {job} begins before its turn is stored"))
    }

    /// Records that the work of a step begins.
    pub(super) fn begins(&mut self, number: usize, step: StepId, cell: usize, has_overlapped: bool) -> Checked {
        let job = &mut self.jobs[number];
        let is_unseen = |record: &Recorded| has_overlapped && self.last_commits.get(&cell) < Some(&record.commit);
        let holds = job.records.get(&step).is_none_or(is_unseen);
        rule(holds, "J1", || format!("cell {cell} begins the recorded step {step:?} of job {number}"))?;
        let is_first = job.begun.insert(step);
        rule(is_first || !self.is_fault_free, "J6", || format!("step {step:?} of job {number} is repeated"))
    }

    /// Checks the result with which an attempt continues after a step.
    pub(super) fn returns(&self, number: usize, step: StepId, value: &Bytes) -> Checked {
        let job = &self.jobs[number];
        // The commit that ends a job may also be the one that has accepted the result.
        let holds = job.records.get(&step).map_or(!job.is_running, |record| record.value == value);
        rule(holds, "J2", || format!("step {step:?} of job {number} returns {value:?}: {job:?}"))
    }

    /// A job that has work left. One that waits only for the approval counts if that `is_approved`.
    pub(super) fn unfinished(&self, is_approved: bool, grain: &ClusterIdentity, storage: &Storage) -> Option<String> {
        let is_blocked = |job: &TrackedJob| {
            let next = |(branch, operations): (usize, &Vec<Operation>)| {
                let index = (0..operations.len()).find(|index| !job.records.contains_key(&(branch, *index)))?;
                Some(operations[index])
            };
            let mut next = job.branches.iter().enumerate().filter_map(next).peekable();
            !is_approved && next.peek().is_some() && next.all(|operation| operation == Operation::Approval)
        };
        let queued = || {
            let rows = [Table::Inbox, Table::Schedule].map(|table| storage.scan(&table.of_grain(grain), usize::MAX));
            Entry::all(rows.concat()).find_map(|entry| entry.call.job.and(job_number(&entry.call.id)))
        };
        let job = self.jobs.iter().position(|job| job.is_running && !is_blocked(job)).or_else(queued)?;
        Some(format!("job {job}, {:?},", self.jobs[job]))
    }

    pub(super) fn has_running(&self) -> bool {
        self.jobs.iter().any(|job| job.is_running)
    }

    fn record(&mut self, number: usize, row: &Bytes) -> Result<StepId, (&'static str, String)> {
        let step = Step::decode(row.clone()).unwrap_or_default();
        let job = &mut self.jobs[number];
        let id = step_id(&step);
        rule(!job.is_cancelled, "J5", || format!("the cancelled job {number} records {step:?}"))?;
        let records = if step.is_deadline { &mut job.deadlines } else { &mut job.records };
        let first = records.insert(id, Recorded { value: step.value, commit: self.commits });
        rule(first.is_none(), "J2", || format!("step {id:?} of job {number} is recorded after {first:?}"))?;
        Ok(id)
    }

    /// The result of an update is the number of its turn.
    fn check_update(&self, number: usize, step @ (branch, index): StepId) -> Checked {
        let job = &self.jobs[number];
        let turn = job.records.get(&step).map(|record| decode(&record.value) as usize);
        let holds = job.branches[branch][index] != Operation::Update || job.updates.get(&step) == turn.as_ref();
        rule(holds, "J3", || format!("update {step:?} of job {number} is recorded without its turn"))
    }

    /// Hands the fallback of a job to the oracle of durable calls, once it is sent.
    fn appended(&self, call: &StoredCall, oracle: &mut Oracle) -> Checked {
        let is_fallback = |call: &usize| self.jobs.iter().any(|job| job.fallback == Some(*call));
        let Some(call) = number_of(call).filter(is_fallback) else { return Ok(()) };
        let was_sent = oracle.calls[call].sent.is_some();
        oracle.plant(call, None);
        rule(!was_sent, "J9", || format!("the fallback {call} is sent twice"))
    }

    fn stored(
        &mut self,
        turn: usize,
        action: JobAction,
        oracle: &Oracle,
        storage: &Storage,
        changes: &mut JobChanges,
    ) -> Checked {
        match action {
            JobAction::Send(job) => {
                self.jobs[job].is_sent = true;
                self.jobs[job].is_running = oracle.turns[turn].grain == WORKER;
                if self.jobs[job].is_running {
                    changes.changed.insert(job);
                }
            }
            JobAction::Cancel { label } => {
                changes.cancelled.push(label);
                for (number, job) in self.jobs.iter_mut().enumerate().filter(|(_, job)| job.label == label) {
                    // An earlier turn of the same commit may have rejected it.
                    if job.is_running && !Found::new(number, &oracle.grains[WORKER], storage).is_dead_letter {
                        job.is_cancelled = true;
                        changes.changed.insert(number);
                    }
                }
            }
            JobAction::Update(number, step) => {
                if oracle.turns[turn].deletes {
                    changes.deleting.push(number);
                }
                let job = &mut self.jobs[number];
                rule(!job.is_cancelled, "J5", || format!("turn {turn} is an update of the cancelled job {number}"))?;
                let first = job.updates.insert(step, turn);
                rule(first.is_none(), "J3", || format!("the turns {first:?} and {turn} were stored for one update"))?;
            }
        }
        Ok(())
    }
}
