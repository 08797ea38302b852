//! What a job does, and what a turn of a ledger does to jobs.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Call, Change, ErrorKind, Grain};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum JobEffect {
    Start(PlannedJob),
    Cancel(JobNumber),
    Approve(JobNumber),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlannedJob {
    pub(crate) program: Program,
    pub(crate) target: Grain,
    pub(crate) fallback: Option<Call>,
    /// Makes it a scheduled call.
    pub(crate) delay: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct JobNumber(pub(crate) u32);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Program {
    pub(crate) number: JobNumber,
    /// They run concurrently.
    pub(crate) branches: Vec<Vec<PlannedStep>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlannedStep {
    pub(crate) instruction: Instruction,
    /// It ends the first attempt that completes the step.
    pub(crate) error: Option<ErrorKind>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Instruction {
    Work(Work),
    /// It takes no time, and its only error is a panic.
    Update(Change),
    Call(Call),
    /// With a time limit, it races with a sleep, and the job refuses if that wins.
    Atomic {
        parts: Vec<Call>,
        limit: Option<Duration>,
    },
    Sleep(Duration),
    /// Waits for a state that recurs, with this timeout.
    AwaitState(Duration),
    /// Waits without a timeout. The member crashes when the job first sees the approval.
    AwaitApproval,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Work {
    pub(crate) duration: Duration,
    /// How often it fails before it succeeds.
    pub(crate) failures: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StepId {
    pub(crate) job: JobNumber,
    pub(crate) branch: usize,
    pub(crate) index: usize,
}

impl JobNumber {
    /// Whether these are the stored arguments of this job.
    pub(crate) fn is_in(self, arguments: &[u8]) -> bool {
        arguments.starts_with(format!(r#"{{"program":{{"number":{},"#, self.0).as_bytes())
    }
}

impl Program {
    pub(crate) fn steps(&self) -> impl Iterator<Item = (StepId, &PlannedStep)> + Send {
        let mut all = Vec::new();
        for (branch, steps) in self.branches.iter().enumerate() {
            all.extend((0..).map(|index| StepId { job: self.number, branch, index }).zip(steps));
        }
        all.into_iter()
    }
}

impl Instruction {
    /// The call of the step, or the parts of its atomic call.
    pub(crate) fn calls(&self) -> &[Call] {
        match self {
            Self::Call(call) => std::slice::from_ref(call),
            Self::Atomic { parts, .. } => parts,
            _ => &[],
        }
    }

    pub(crate) const fn then(self, error: ErrorKind) -> PlannedStep {
        PlannedStep { instruction: self, error: Some(error) }
    }
}

impl From<Instruction> for PlannedStep {
    fn from(instruction: Instruction) -> Self {
        Self { instruction, error: None }
    }
}

impl StepId {
    /// The steps of a branch share a name, so that the library numbers them.
    pub(crate) fn name(self) -> String {
        format!("{:?}/{}", self.job, self.branch)
    }
}

impl fmt::Debug for JobNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "j{}", self.0)
    }
}
