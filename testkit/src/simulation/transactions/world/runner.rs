//! Runs one attempt of a job and sends its requests, as `Job` and the runner of `gristmill` do.

use std::mem::take;

use gristmill_core::transaction::job::{JobId, Journal, Message, Position, Request, Runner, Step};
use prost::bytes::Bytes;
use rand::RngExt as _;

use super::World;
use crate::simulation::transactions::Defect;
use crate::simulation::transactions::host::{
    Await, Branch, Deadline, Failure, Future, Output, QueuedRequest, Run, RunPhase, Sending,
};
use crate::simulation::transactions::jobs::{Operation, StepId, decode, encode, job_number};
use crate::simulation::transactions::oracle::DAY;
use crate::simulation::transactions::reads::State;

/// The pause after the grain or its storage could not be reached.
const RETRY_DELAY: u64 = 1_000;

impl World {
    pub(super) fn start_attempt(&mut self, cell: usize, id: JobId, position: Position) -> Run {
        let job = job_number(&id).unwrap_or_default();
        self.check(self.jobs.oracle.starts(job));
        let branches = self.jobs.oracle.jobs[job].branches.iter().map(|_| Branch::default()).collect();
        let phase = if position.steps > 0 && !self.has(Defect::NoReplay) {
            RunPhase::Loading(self.load_journal(cell, &id, position.steps))
        } else {
            RunPhase::Running
        };
        Run { id, job, phase, position, branches, ..Run::default() }
    }

    /// Runs an attempt until it has to wait.
    pub(super) fn run_attempt(&mut self, cell: usize, me: Runner, run: &mut Run) {
        while run.phase != RunPhase::Ended {
            match self.run_function(cell, me, run) {
                Some(phase) => run.phase = phase,
                None if self.send_requests(cell, me, run).is_some() => {}
                None => return,
            }
        }
    }

    /// Returns `None` if the function has to wait.
    fn run_function(&mut self, cell: usize, me: Runner, run: &mut Run) -> Option<RunPhase> {
        let end = match run.phase {
            RunPhase::Loading(load) => {
                let Output::Rows(Some(rows)) = self.output(load)? else {
                    return Some(RunPhase::Ending(self.sleep(cell, RETRY_DELAY)));
                };
                if rows.len() == run.position.steps as usize {
                    run.journal = Journal::new(rows).unwrap_or_default();
                    return Some(RunPhase::Running);
                }
                Some(Request::Rejected("its steps were deleted".into()))
            }
            RunPhase::Running => {
                for branch in 0..run.branches.len() {
                    while let Some(next) = self.run_branch(cell, me, run, branch) {
                        self.log(|| format!("cell {cell}, job {}, branch {branch}: {next:?}", run.job));
                        run.branches[branch].at = next;
                    }
                }
                if run.branches.iter().all(|branch| branch.at == Await::Done) {
                    self.jobs.oracle.jobs[run.job].has_returned = true;
                    Some(Request::Returned(()))
                } else if run.is_halted && !run.is_busy() {
                    run.failure.take()
                } else {
                    return None;
                }
            }
            RunPhase::Ending(last) if self.is_ready(last) => None,
            RunPhase::Ending(_) | RunPhase::Ended => return None,
        };
        Some(end.map_or(RunPhase::Ended, |end| RunPhase::Ending(self.request(run, end, None))))
    }

    /// Returns `None` if the branch has to wait.
    fn run_branch(&mut self, cell: usize, me: Runner, run: &mut Run, branch: usize) -> Option<Await> {
        let Branch { index, deadline, at, .. } = run.branches[branch];
        let Some(&operation) = self.jobs.oracle.jobs[run.job].branches[branch].get(index) else {
            return (at != Await::Done).then_some(Await::Done);
        };
        Some(match at {
            Await::Next => self.begin_operation(cell, run, branch, operation),
            Await::Checking(read) => match self.snapshot_of(cell, read)? {
                Some(state) => self.check_claim(cell, me, run, branch, operation, state),
                None => run.halt(None),
            },
            Await::Claiming(claim) => match self.output(claim)? {
                Output::Accepted(Some(_)) => Await::Checking(self.read_snapshot(cell)),
                _ => run.halt(None),
            },
            Await::Working(work) => {
                self.output(work)?;
                self.end_work(run, branch, work)
            }
            Await::Recording(request) => {
                let Output::Accepted(Some(updated)) = self.output(request)? else { return Some(run.halt(None)) };
                let step = &mut run.branches[branch].step;
                let value = if operation == Operation::Update { updated } else { take(&mut step.value) };
                if take(&mut step.is_deadline) {
                    self.begin_wait(cell, &mut run.branches[branch], Some(value))
                } else {
                    self.end_operation(run, branch, &value)
                }
            }
            Await::Reading(read) => match self.snapshot_of(cell, read)? {
                Some(state) => self.check_condition(cell, run, branch, operation, state, read),
                None => run.halt(None),
            },
            Await::Waiting(_, read)
                if read.is_some_and(|read| self.is_ready(read))
                    || deadline.is_some_and(|deadline| self.is_ready(deadline.timer)) =>
            {
                Await::Reading(self.read_snapshot(cell))
            }
            Await::Waiting(seen, None) if self.has_changed(cell, seen.revision) => {
                Await::Waiting(seen, Some(self.read_snapshot(cell)))
            }
            Await::Waiting(..) | Await::Halted | Await::Done => return None,
        })
    }

    fn begin_operation(&mut self, cell: usize, run: &mut Run, branch: usize, operation: Operation) -> Await {
        let step = run.journal.next(&branch.to_string());
        if let Some(value) = run.journal.take(&step) {
            return self.end_operation(run, branch, &value);
        }
        run.branches[branch].step = step.clone();
        match operation {
            Operation::Step | Operation::Update if run.is_halted => Await::Halted,
            Operation::Step | Operation::Update => Await::Checking(self.read_snapshot(cell)),
            Operation::Sleep(_) | Operation::Until(_) | Operation::Approval => {
                let deadline = run.journal.take(&Step { is_deadline: true, ..step });
                self.begin_wait(cell, &mut run.branches[branch], deadline)
            }
        }
    }

    fn end_operation(&mut self, run: &mut Run, branch: usize, value: &Bytes) -> Await {
        // After an update whose outcome is unknown, the position is in doubt. But then no further step begins.
        if !run.is_halted {
            self.check(self.jobs.oracle.returns(run.job, (branch, run.branches[branch].index), value));
        }
        run.branches[branch].index += 1;
        Await::Next
    }

    /// Begins a step or an update if the stored `state` shows the claim of this runner, and otherwise claims the job.
    fn check_claim(
        &mut self,
        cell: usize,
        me: Runner,
        run: &mut Run,
        branch: usize,
        operation: Operation,
        state: State,
    ) -> Await {
        let jobs = &self.jobs.tables[state.jobs];
        if run.is_halted || jobs.get(&run.id).is_none() {
            return run.halt(None);
        }

        let is_claimed = jobs.is_claimed(&run.id, me);
        let step = (branch, run.branches[branch].index);
        if is_claimed && operation == Operation::Update {
            let update = Request::Update(run.branches[branch].step.clone());
            Await::Recording(self.request(run, update, Some(step)))
        } else if is_claimed || self.has(Defect::NoClaim) && operation == Operation::Step {
            self.begin_work(cell, run.job, step)
        } else {
            Await::Claiming(self.request(run, Request::Claim(()), None))
        }
    }

    fn begin_work(&mut self, cell: usize, job: usize, step: StepId) -> Await {
        let checked = self.jobs.oracle.begins(job, step, cell, self.cells[cell].has_overlapped);
        self.check(checked);
        // Some steps outlast the silence after which a runner loses its jobs.
        let longest = [10, 10, 10, 1_500, 1_500, 15_000][self.random.random_range(0..6)];
        let takes = self.random.random_range(0..longest);
        Await::Working(self.sleep(cell, takes))
    }

    fn end_work(&mut self, run: &mut Run, branch: usize, work: Future) -> Await {
        if !self.happens(self.faults.step) {
            self.record(run, branch, encode(work as u64))
        } else if self.random.random_bool(0.4) {
            run.halt(Some(Request::Failed("on purpose".into())))
        } else {
            run.halt(Some(Request::Rejected("on purpose".into())))
        }
    }

    fn begin_wait(&mut self, cell: usize, branch: &mut Branch, deadline: Option<Bytes>) -> Await {
        let now = self.clock(self.cells[cell].process);
        let end = deadline.map(|end| decode(&end));
        branch.deadline = end.map(|end| Deadline { end, timer: self.sleep(cell, end.saturating_sub(now)) });
        Await::Reading(self.read_snapshot(cell))
    }

    /// Evaluates a wait on the `state` that `read` has found. Records its result, or its deadline if it has none yet.
    fn check_condition(
        &mut self,
        cell: usize,
        run: &mut Run,
        branch: usize,
        operation: Operation,
        state: State,
        read: Future,
    ) -> Await {
        let (is_met, timeout) = match operation {
            Operation::Sleep(duration) => (false, duration),
            Operation::Until(timeout) => (state.count % 8 == 7, timeout),
            _ => (self.jobs.approval.is_some_and(|count| state.count > count), 1_000 * DAY),
        };
        let now = self.clock(self.cells[cell].process);
        let deadline = run.branches[branch].deadline;
        let is_over = is_met || deadline.is_some_and(|deadline| deadline.end <= now);
        if deadline.is_some() && !is_over {
            return Await::Waiting(state, None);
        }
        if run.is_halted {
            return Await::Halted;
        }

        run.branches[branch].step.is_deadline = !is_over;
        let value = if is_over { read as u64 } else { now + timeout + 1 };
        self.record(run, branch, encode(value))
    }

    fn record(&mut self, run: &mut Run, branch: usize, value: Bytes) -> Await {
        run.branches[branch].step.value = value;
        let request = Request::Record(run.branches[branch].step.clone());
        Await::Recording(self.request(run, request, None))
    }

    fn request(&mut self, run: &mut Run, request: Request, closure: Option<StepId>) -> Future {
        let done = self.pending();
        run.queue.push_back(QueuedRequest { request, closure, done });
        done
    }

    /// Sends the requests one at a time. Returns `None` if it has to wait.
    fn send_requests(&mut self, cell: usize, me: Runner, run: &mut Run) -> Option<()> {
        if let Some(sending) = &run.sending {
            let output = self.output(sending.awaited)?;
            let sending = run.sending.take()?;
            self.continue_sending(cell, run, sending, output);
            return Some(());
        }

        let QueuedRequest { request, closure, done } = run.queue.pop_front()?;
        let message = Message {
            runner: me,
            job: run.id.clone(),
            position: run.position,
            request: Some(request),
            ..Message::default()
        };
        run.closure = closure;
        run.sending = Some(Sending { awaited: self.send_message(cell, &message), message, done });
        Some(())
    }

    /// Handles the reply to a request, or the end of the pause before its next try.
    fn continue_sending(&mut self, cell: usize, run: &mut Run, Sending { message, done, .. }: Sending, output: Output) {
        let is_update = matches!(message.request, Some(Request::Update(_)));
        let is_step = is_update || matches!(message.request, Some(Request::Record(_)));
        let has_run = is_update && run.closure.is_none();
        match output {
            Output::Reply(Ok(lost)) if lost.is_empty() => {
                if is_step {
                    run.position = Position { steps: message.position.steps + 1, failures: 0 };
                }
                self.complete(done, Output::Accepted(Some(take(&mut run.updated))));
            }
            Output::Reply(Ok(_)) if !is_update => run.phase = RunPhase::Ended,
            Output::Reply(Ok(_)) if !has_run => self.give_up(run, done, None),
            Output::Reply(Ok(_) | Err(Failure::NotCommitted)) if has_run => {
                self.give_up(run, done, Some(Request::Failed("undone".into())));
            }
            Output::Reply(Err(Failure::Final)) if has_run => {
                self.give_up(run, done, Some(Request::Rejected("rejected".into())));
            }
            output => {
                let awaited = match output {
                    Output::Elapsed => self.send_message(cell, &message),
                    _ => self.sleep(cell, RETRY_DELAY),
                };
                run.sending = Some(Sending { message, awaited, done });
            }
        }
    }

    /// Halts the attempt, because the grain has not accepted its request.
    fn give_up(&mut self, run: &mut Run, done: Future, failure: Option<Request>) {
        run.halt(failure);
        self.complete(done, Output::Accepted(None));
    }
}
