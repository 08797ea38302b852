//! The job of a ledger: it runs a [`Program`], and records what it observes.

use std::future::pending;
use std::panic::resume_unwind;
use std::time::{Duration, SystemTime};

use futures_util::future::try_join_all;
use gristmill::durable::{Job, StepContext, StepError};
use gristmill::{CallError, Turn};
use gristmill_storage::internal::since_1970;
use gristmill_testkit::internal::{Action, Fault, Host, Internals as _};
use tokio::time::sleep;

use super::{Ledger, LedgerClient};
use crate::change::job::{Instruction, JobEffect, JobNumber, Program, StepId, Work};
use crate::change::{Call, Change, ErrorKind, ExecutionId};
use crate::grains::client::{TAG, request};
use crate::recorder::Recorder;

#[derive(Debug)]
pub(crate) struct AttemptBegan {
    pub(crate) job: JobNumber,
    pub(crate) tag: Option<u32>,
}

/// The function has returned or panicked.
#[derive(Debug)]
pub(crate) struct AttemptEnded {
    pub(crate) job: JobNumber,
    /// The step that precedes the error.
    pub(crate) after: Option<StepId>,
    pub(crate) error: Option<ErrorKind>,
}

#[derive(Debug)]
pub(crate) struct WorkBegan {
    pub(crate) step: StepId,
    pub(crate) key: String,
    pub(crate) duration: Duration,
    pub(crate) fails: bool,
    pub(crate) clock: SystemTime,
}

#[derive(Debug)]
pub(crate) struct WorkEnded(pub(crate) StepId);

/// The patch before this step has not applied.
#[derive(Debug)]
pub(crate) struct PatchSkipped(pub(crate) StepId);

#[derive(Debug)]
pub(crate) struct StepReached {
    pub(crate) step: StepId,
    pub(crate) clock: SystemTime,
}

#[derive(Debug)]
pub(crate) struct StepReturned {
    pub(crate) step: StepId,
    pub(crate) result: StepResult,
    pub(crate) clock: SystemTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepResult {
    /// A number that differs each time the work runs.
    Worked(usize),
    /// The result of an update or a call, or what a wait has seen.
    Committed(ExecutionId),
    Refused(ExecutionId),
    TimedOut(Duration),
    Approved,
}

#[derive(Debug, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[error("the job refuses")]
pub(crate) struct JobRefused;

struct ApprovalSeen(JobNumber);

struct Attempt<'a> {
    job: &'a Job<Ledger>,
    recorder: &'a Recorder,
    program: &'a Program,
}

pub(super) fn perform(ledger: &mut Ledger, turn: &Turn<Ledger>, effect: &JobEffect) {
    match effect {
        JobEffect::Start(job) => {
            let name = format!("{:?}", job.program.number);
            let call = LedgerClient::new(turn.cluster(), job.target.name()).run(job.program.clone());
            let sent = match job.delay {
                Some(delay) => turn.after(delay).named(&name).send(call),
                None => turn.send(call.named(&name)),
            };
            if let Some(Call { target, change }) = &job.fallback {
                sent.or(request(turn.cluster(), *target, change));
            }
        }
        JobEffect::Cancel(number) => turn.cancel_named(&format!("{number:?}")),
        JobEffect::Approve(number) => ledger.approvals.push(*number),
    }
}

pub(super) async fn run(
    job: &Job<Ledger>,
    recorder: &Recorder,
    program: &Program,
) -> Result<(), CallError<JobRefused>> {
    let attempt = Attempt { job, recorder, program };
    if job.__is_dry_run() {
        try_join_all((0..program.branches.len()).map(|branch| attempt.replay_branch(branch))).await?;
        return Ok(());
    }

    recorder.record_and_note(AttemptBegan { job: program.number, tag: job.metadata(TAG) });
    try_join_all((0..program.branches.len()).map(|branch| attempt.run_branch(branch))).await?;
    recorder.record_and_note(AttemptEnded { job: program.number, after: None, error: None });
    Ok(())
}

fn update(ledger: &mut Ledger, turn: &Turn<Ledger>, recorder: &Recorder, change: Change) -> ExecutionId {
    let execution = ledger.execute(turn, recorder, change);
    if execution.error.is_some() {
        resume_unwind(Box::new("as planned"));
    }
    execution.id
}

/// The clock that a wait uses. While a member catches up with its timers, that of the world is ahead of it.
fn member_clock() -> SystemTime {
    SystemTime::UNIX_EPOCH + since_1970()
}

impl Attempt<'_> {
    async fn run_branch(&self, branch: usize) -> Result<(), CallError<JobRefused>> {
        for (step, planned) in self.program.steps().filter(|(step, _)| step.branch == branch) {
            self.recorder.record(StepReached { step, clock: member_clock() });
            let result = self.run_step(step, &planned.instruction).await.inspect_err(|JobRefused| {
                self.recorder.record_and_note(AttemptEnded {
                    job: step.job,
                    after: None,
                    error: Some(ErrorKind::Refusal),
                });
            })?;
            self.recorder.record(StepReturned { step, result, clock: member_clock() });
            if let Some(error) = planned.error {
                self.fail_once(step, error)?;
            }
        }
        Ok(())
    }

    /// The dry run of a deletion is no attempt, and also gets results that are not recorded.
    async fn replay_branch(&self, branch: usize) -> Result<(), JobRefused> {
        for (step, planned) in self.program.steps().filter(|(step, _)| step.branch == branch) {
            self.run_step(step, &planned.instruction).await?;
        }
        Ok(())
    }

    async fn run_step(&self, step: StepId, instruction: &Instruction) -> Result<StepResult, JobRefused> {
        let job = self.job;
        let name = &step.name();
        if step.job.0.is_multiple_of(3) && !job.patched(name) && !job.__is_dry_run() {
            self.recorder.record(PatchSkipped(step));
        }
        Ok(match instruction.clone() {
            Instruction::Work(work) => {
                StepResult::Worked(job.step(name, |context| self.work(step, work, context)).await)
            }
            Instruction::Update(change) => {
                let recorder = self.recorder.clone();
                StepResult::Committed(
                    job.update(name, move |ledger, turn| update(ledger, turn, &recorder, change)).await,
                )
            }
            Instruction::Call(Call { target, change }) => {
                let reply = job.call(name, request(job.cluster(), target, &change)).await;
                reply.map_or_else(|refused| StepResult::Refused(refused.0), StepResult::Committed)
            }
            Instruction::Atomic { parts, limit } => self.call_atomically(name, &parts, limit).await?,
            Instruction::Sleep(duration) => {
                job.sleep(name, duration).await;
                StepResult::TimedOut(duration)
            }
            Instruction::AwaitState(timeout) => {
                let condition = |ledger: &Ledger| ledger.log.last().copied().filter(|last| last.0.is_multiple_of(3));
                job.until(name, timeout, condition).await.map_or(StepResult::TimedOut(timeout), StepResult::Committed)
            }
            Instruction::AwaitApproval => {
                let condition = |ledger: &Ledger| ledger.approvals.contains(&step.job).then(|| self.crash_once());
                job.until(name, Duration::MAX, condition).await;
                StepResult::Approved
            }
        })
    }

    async fn call_atomically(
        &self,
        name: &str,
        parts: &[Call],
        limit: Option<Duration>,
    ) -> Result<StepResult, JobRefused> {
        let job = self.job;
        let parts: Vec<_> = parts.iter().map(|part| request(job.cluster(), part.target, &part.change)).collect();
        let expiry = async {
            match limit {
                Some(limit) => job.sleep(&format!("limit of {name}"), limit).await,
                None => pending().await,
            }
        };
        let reply = tokio::select! {
            biased;
            reply = job.atomically(name, parts) => reply,
            () = expiry => return Err(JobRefused),
        };
        Ok(reply.map_or_else(|refused| StepResult::Refused(refused.0), |results| StepResult::Committed(results[0])))
    }

    async fn work(&self, step: StepId, work: Work, context: StepContext) -> Result<usize, StepError> {
        let Work { duration, failures } = work;
        let fails = context.failures < failures;
        let result = self.recorder.recorded::<WorkBegan>(|_| true);
        self.recorder.record(WorkBegan { step, key: context.key, duration, fails, clock: self.recorder.world.now() });
        sleep(duration).await;
        self.recorder.record(WorkEnded(step));
        if fails { Err("as planned".into()) } else { Ok(result) }
    }

    fn fail_once(&self, step: StepId, error: ErrorKind) -> Result<(), CallError<JobRefused>> {
        if self.recorder.recorded(|ended: &AttemptEnded| ended.after == Some(step)) > 0 {
            return Ok(());
        }
        self.recorder.record_and_note(AttemptEnded { job: step.job, after: Some(step), error: Some(error) });
        match error {
            ErrorKind::Refusal => Err(JobRefused.into()),
            ErrorKind::Failure => Err(CallError::failed("as planned").into()),
            ErrorKind::Panic => resume_unwind(Box::new("as planned")),
        }
    }

    /// Random faults end long before an approval, and would hardly fall between its commit and the job's next one.
    fn crash_once(&self) {
        let job = self.program.number;
        let is_first = self.recorder.recorded(|seen: &ApprovalSeen| seen.0 == job) == 0;
        if is_first && let Some(Host::Member(member)) = self.recorder.world.process().map(|process| process.host) {
            self.recorder.record(ApprovalSeen(job));
            self.recorder.world.inject(Fault::new(Action::Crash, member, Duration::from_millis(200)));
        }
    }
}
