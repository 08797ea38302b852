//! The state of the tasks that run the jobs of a simulated activation. Each variant is a point at which one of them
//! awaits.

use std::collections::{BTreeMap, VecDeque};

use gristmill_core::transaction::Rows;
use gristmill_core::transaction::job::{JobId, Journal, Message, Position, Request, Runner, Runners, Step};
use prost::bytes::Bytes;

use super::jobs::StepId;
use super::reads::State;

/// The number of an operation that a task has begun.
pub(super) type Future = usize;

/// The result of a [`Future`].
#[derive(Debug, Clone)]
pub(super) enum Output {
    Elapsed,
    /// `None` if the activation is ending.
    Snapshot(Option<State>),
    /// `None` if the scan has failed.
    Rows(Option<Rows>),
    /// The jobs that are lost.
    Reply(Result<Vec<JobId>, Failure>),
    /// `None` if the grain has not accepted a request, and otherwise the result of an update.
    Accepted(Option<Bytes>),
}

/// Why a message to the grain has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    NotCommitted,
    MayHaveCommitted,
    Final,
}

/// What the turns of an activation share with its supervisor. It outlives the activation.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) me: Runner,
    pub(super) runners: Runners,
    pub(super) runs: BTreeMap<JobId, Run>,
    /// The last turn has left a job claimed by this activation.
    pub(super) has_claims: bool,
    pub(super) supervisor: Supervisor,
    pub(super) sends_heartbeats: bool,
    pub(super) heartbeats: Vec<PendingHeartbeat>,
    /// When the last heartbeat was answered, or the handover began.
    pub(super) reached: u64,
    /// The grace period of a process that leaves.
    pub(super) grace: Option<Future>,
}

/// A heartbeat whose reply is outstanding.
#[derive(Debug)]
pub(super) struct PendingHeartbeat {
    pub(super) reply: Future,
    /// It has released all jobs.
    pub(super) is_last: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Supervisor {
    /// The activation has not had a job.
    Unstarted,
    /// Waits for a stored snapshot.
    Reading(Future),
    /// Has planned for the snapshot with this revision.
    Watching {
        revision: usize,
        wake_up: Option<Future>,
        timer: Option<Future>,
    },
    /// Waits until the next heartbeat is due.
    HandingOver(Future),
    Stopped,
}

/// One attempt of a job.
#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) id: JobId,
    /// Its number in the oracle.
    pub(super) job: usize,
    pub(super) phase: RunPhase,
    pub(super) position: Position,
    pub(super) journal: Journal,
    pub(super) branches: Vec<Branch>,
    pub(super) is_halted: bool,
    pub(super) failure: Option<Request>,
    pub(super) queue: VecDeque<QueuedRequest>,
    pub(super) sending: Option<Sending>,
    /// The update that is being sent, until its turn takes it.
    pub(super) closure: Option<StepId>,
    pub(super) updated: Bytes,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum RunPhase {
    Loading(Future),
    #[default]
    Running,
    /// Waits for its last request, or pauses after a failed load.
    Ending(Future),
    /// The supervisor has yet to forget it.
    Ended,
}

#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) request: Request,
    /// The step, if the request is an update.
    pub(super) closure: Option<StepId>,
    /// What the sender of the request awaits.
    pub(super) done: Future,
}

#[derive(Debug)]
pub(super) struct Sending {
    pub(super) message: Message,
    /// The reply, or the pause before the next try.
    pub(super) awaited: Future,
    /// What the sender of the request awaits.
    pub(super) done: Future,
}

#[derive(Debug, Default)]
pub(super) struct Branch {
    /// The number of operations that have returned.
    pub(super) index: usize,
    pub(super) step: Step,
    pub(super) deadline: Option<Deadline>,
    pub(super) at: Await,
}

/// The deadline of a wait.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadline {
    pub(super) end: u64,
    pub(super) timer: Future,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Await {
    #[default]
    Next,
    /// Waits for a stored snapshot, to look for the claim.
    Checking(Future),
    Claiming(Future),
    Working(Future),
    /// The request for the branch's `step`.
    Recording(Future),
    /// Waits for a stored snapshot, to evaluate a condition.
    Reading(Future),
    /// The condition is false for this state. There is a read once the state has changed.
    Waiting(State, Option<Future>),
    Halted,
    Done,
}

impl Run {
    pub(super) fn halt(&mut self, failure: Option<Request>) -> Await {
        self.is_halted = true;
        self.failure = self.failure.take().or(failure);
        Await::Halted
    }

    /// Whether a step has begun and is not recorded yet.
    pub(super) fn is_busy(&self) -> bool {
        let is_busy =
            |at| matches!(at, Await::Checking(_) | Await::Claiming(_) | Await::Working(_) | Await::Recording(_));
        self.phase == RunPhase::Running && self.branches.iter().any(|branch| is_busy(branch.at))
    }

    /// The first deadline, if the function only waits and has seen the state after this many changes.
    pub(super) fn waits_until(&self, changes: u64) -> Option<u64> {
        let end = |branch: &Branch| match (branch.at, branch.deadline) {
            (Await::Waiting(seen, _), Some(Deadline { end, .. })) if seen.changes == changes => Some(end),
            _ => None,
        };
        let first = self.branches.iter().filter(|branch| branch.at != Await::Done).map(end).min().flatten();
        first.filter(|_| self.phase == RunPhase::Running && !self.is_halted)
    }
}
