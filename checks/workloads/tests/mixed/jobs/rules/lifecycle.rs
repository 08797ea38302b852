//! The rules for how a job begins, resumes and ends.

use std::time::Duration;

use gristmill::generated::simulation::{Activity, ActivityKind};
use gristmill::report::internal::Status as ListedStatus;
use gristmill_testkit::internal::Event;

use super::faults::may_lose_runner;
use super::steps::commits_of;
use crate::change::job::{Instruction, JobEffect, JobNumber, PlannedStep};
use crate::change::{Call, Change, Effect, ErrorKind, Grain};
use crate::feature::{Verdict, ensure};
use crate::followers::is_followed;
use crate::grains::Execution;
use crate::grains::job::{AttemptBegan, AttemptEnded, StepReached, WorkBegan, WorkEnded};
use crate::history::History;
use crate::history::jobs::{Status, StoredJob, Transition};
use crate::jobs::operator::{DiscardedJobs, DiscardingJobs};
use crate::operator::{Command, is_commanded};
use crate::recorder::{Moment, Observed};

pub(crate) const EXPECTED_COUNTS: &[&str] = &[
    "job: Returned",
    "job: Cancelled",
    "job: FellBack",
    "job: Deleted",
    "job: DeletedByUpdate",
    "job: Discarded",
    "job: DeadLetter to Queued",
    "job: DeadLetter to Ended",
    "job: DeletedWhenComplete",
    "job: asks again",
    RACE_WON,
    RACE_LOST,
    IDLE,
];

const RACE_WON: &str = "job: atomic call with a time limit is stored";
const RACE_LOST: &str = "job: atomic call with a time limit is not stored";
const IDLE: &str = "job: waits without an activation";

/// A wake-up after ten seconds releases a waiting job, and three sweeps of five seconds find the ledger idle.
pub(crate) const IDLE_WITHIN: Duration = Duration::from_secs(27);

/// A cancelled job is dropped "within about a second".
const DROPPED_WITHIN: Duration = Duration::from_millis(2_500);

/// A job is about to be approved.
pub(crate) struct Approving(pub(crate) JobNumber);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Returned,
    Cancelled,
    FellBack,
    Deleted,
    DeletedByUpdate,
    DeletedWhenComplete,
    Discarded,
}

/// J4.
pub(super) fn job_begins_after_its_commit(history: &History, job: &StoredJob) -> Verdict {
    for began in history.observed::<AttemptBegan>().filter(|began| began.job == job.number) {
        ensure!(job.sent_at.is_some_and(|at| at < began.at), "it is sent at {:?}, and {began:?}", job.sent_at);
    }
    Ok(())
}

pub(super) fn job_inherits_metadata(history: &History, job: &StoredJob) -> Verdict {
    for began in history.observed::<AttemptBegan>().filter(|began| began.job == job.number) {
        ensure!(began.tag == job.tag, "it has the tag {:?}, and {began:?}", job.tag);
    }
    Ok(())
}

/// J5. The same holds for a job that has ended otherwise.
pub(super) fn cancelled_job_records_nothing(history: &History, job: &StoredJob) -> Verdict {
    if let Some(at) = commit_with(history, JobEffect::Cancel(job.number))
        && job.status_before(at) == Status::Running
    {
        // An earlier turn of the same commit may have made it a dead letter.
        let is_stopped = job.transitions.iter().any(|it| it.at == at && it.to != Status::Running);
        ensure!(is_stopped, "it outlasts its cancellation at {at:?}");
    }

    let Some(&Transition { at: end, .. }) = job.end() else { return Ok(()) };
    for record in &job.records {
        ensure!(record.at < end, "it ends at {end:?}, and has {record:?}");
    }
    for began in history.observed::<WorkBegan>().filter(|began| began.step.job == job.number) {
        ensure!(began.at < end, "it ends at {end:?}, and {began:?}");
    }
    for ended in history.observed::<WorkEnded>().filter(|ended| ended.0.job == job.number) {
        let is_in_time = ended.at.time < end.time + DROPPED_WITHIN;
        let is_disturbed = history.has_faults(&(end..history.moment_at(end.time + DROPPED_WITHIN)));
        ensure!(is_in_time || is_disturbed, "it ends at {end:?}, and {ended:?}");
    }
    Ok(())
}

/// J7.
pub(super) fn job_ends_without_a_caller(history: &History, job: &StoredJob) -> Verdict {
    if job.sent_at.is_none() {
        return Ok(());
    }
    let status = job.status_before(history.settled_at());
    let holds = match status {
        Status::Ended | Status::DeadLetter => true,
        Status::Running => awaits_approval(job) && commit_with(history, JobEffect::Approve(job.number)).is_none(),
        Status::Queued => job.removed_at.is_some_and(|at| may_leave_queue(history, job, at)),
    };
    ensure!(holds, "it is still {status:?}");
    Ok(())
}

/// J8.
pub(super) fn ended_job_leaves_no_rows(_: &History, job: &StoredJob) -> Verdict {
    for transition in job.transitions.iter().filter(|it| [it.from, it.to].contains(&Status::Ended)) {
        ensure!(transition.rows == 0, "{transition:?}");
    }
    Ok(())
}

/// J9.
pub(super) fn job_has_one_outcome(history: &History, job: &StoredJob) -> Verdict {
    for transition in job.transitions.iter().filter(|it| it.from != it.to) {
        history.count(format!("job: {:?} to {:?}", transition.from, transition.to));
        let is_dead = job.plan.fallback.is_none() && has_ended(history, job, Some(ErrorKind::Refusal), transition.at);
        ensure!(transition.to != Status::DeadLetter || is_dead, "{transition:?} has no cause");
    }

    let Some(end) = job.end() else { return Ok(()) };
    let outcome = outcome(history, job, end).ok_or_else(|| format!("{end:?} has no cause"))?;
    history.count(format!("job: {outcome:?}"));

    let targets_other = job.plan.fallback.as_ref().is_some_and(|fallback| fallback.target != job.plan.target);
    let expected = match outcome {
        Outcome::FellBack => vec![end.at],
        Outcome::Deleted if targets_other => vec![end.at],
        _ => Vec::new(),
    };
    ensure!(job.fallbacks == expected, "it is {outcome:?}, with fallbacks {:?}", job.fallbacks);
    Ok(())
}

/// It then takes effect once.
pub(super) fn fallback_of_job_has_a_cause(history: &History, job: &StoredJob) -> Verdict {
    let Some(Call { target, change }) = &job.plan.fallback else { return Ok(()) };
    let commits = commits_of(history, change);
    let Some(&sent_at) = job.fallbacks.first() else {
        ensure!(commits.is_empty(), "its fallback was not sent, and is committed at {commits:?}");
        return Ok(());
    };
    let removed_at = history.last_stored(change.id).and_then(|stored| stored.removed);
    let is_deleted = removed_at.is_some_and(|at| history.is_deleted_at(*target, at));
    let may_be_lost = is_deleted || is_commanded(history, Command::Discard, change.id);
    ensure!(commits.len() == 1 || commits.is_empty() && may_be_lost, "its fallback is committed at {commits:?}");

    if has_ended(history, job, Some(ErrorKind::Refusal), sent_at) {
        return Ok(());
    }
    ensure!(history.is_deleted_at(job.plan.target, sent_at), "its fallback is sent at {sent_at:?}");

    let completed_at = completed_at(history, job).filter(|at| *at < sent_at);
    ensure!(completed_at.is_none(), "it is complete at {completed_at:?}, but falls back at {sent_at:?}");
    Ok(())
}

/// J11.
pub(super) fn last_call_excludes_the_fallback(history: &History, job: &StoredJob) -> Verdict {
    let [steps] = &job.plan.program.branches[..] else { return Ok(()) };
    let Some(PlannedStep { instruction, error: None }) = steps.last() else { return Ok(()) };
    // The deletion of a target removes its reply or its revocation.
    let all_commits = instruction.calls().iter().flat_map(|call| commits_of(history, &call.change));
    let Some(last) = all_commits.chain(job.fallbacks.iter().copied()).max() else { return Ok(()) };
    let mut calls = instruction.calls().iter();
    let Some(call) = calls.find(|call| !history.is_deleted_during(call.target, &(..=last))) else { return Ok(()) };
    let commits = commits_of(history, &call.change);
    if matches!(instruction, Instruction::Atomic { limit: Some(_), .. }) {
        history.count(if commits.is_empty() { RACE_LOST } else { RACE_WON });
    }
    ensure!(
        commits.is_empty() || job.fallbacks.is_empty(),
        "its last call is committed at {commits:?}, and it falls back at {:?}",
        job.fallbacks
    );
    Ok(())
}

/// J10.
pub(super) fn waiting_job_lets_its_grain_deactivate(history: &History, job: &StoredJob) -> Verdict {
    let Some(approving) = history.observed::<Approving>().find(|it| it.0 == job.number) else { return Ok(()) };
    let now = approving.at;
    if is_followed(history, job.plan.target) {
        return Ok(());
    }

    let last = history.events.iter().rfind(|event| event.at < now && uses(event, job.plan.target)).unwrap();
    if history.is_deactivated(job.plan.target, &(last.at..now)) {
        history.count(IDLE);
        return Ok(());
    }

    let is_recent = now.time < last.at.time + IDLE_WITHIN;
    let is_disturbed = history.faults_during(&(last.at..now)).any(may_lose_runner);
    ensure!(is_recent || is_disturbed, "its grain is idle from {:?}, and still active at {now:?}", last.at);
    Ok(())
}

fn outcome(history: &History, job: &StoredJob, end: &Transition) -> Option<Outcome> {
    if history.deletions(job.plan.target).any(|at| at == end.at) {
        let is_deleting = |change: &Change| change.deletes() && commits_of(history, change) == [end.at];
        let is_own = job
            .plan
            .program
            .steps()
            .any(|(_, step)| matches!(&step.instruction, Instruction::Update(change) if is_deleting(change)));
        if is_own {
            Some(Outcome::DeletedByUpdate)
        } else if commit_with(history, JobEffect::Cancel(job.number)) == Some(end.at) {
            Some(Outcome::Cancelled)
        } else if job.fallbacks.is_empty() && has_performed_all_steps(history, job, end.at) {
            Some(Outcome::DeletedWhenComplete)
        } else {
            Some(Outcome::Deleted)
        }
    } else if job.fallbacks.contains(&end.at) {
        Some(Outcome::FellBack)
    } else if commit_with(history, JobEffect::Cancel(job.number)) == Some(end.at) {
        Some(Outcome::Cancelled)
    } else if has_ended(history, job, None, end.at) {
        Some(Outcome::Returned)
    } else {
        may_be_discarded(history, job, end.from, end.at).then_some(Outcome::Discarded)
    }
}

/// Whether the function has ended in this way.
fn has_ended(history: &History, job: &StoredJob, error: Option<ErrorKind>, before: Moment) -> bool {
    history.observed::<AttemptEnded>().any(|ended| ended.job == job.number && ended.error == error && ended.at < before)
}

/// Whether each step has had its effect, even if it is not recorded. A wait has none.
fn has_performed_all_steps(history: &History, job: &StoredJob, until: Moment) -> bool {
    job.plan.program.steps().all(|(step, planned)| {
        let is_performed = match &planned.instruction {
            Instruction::Work(_) => history.observed::<WorkEnded>().any(|ended| ended.0 == step && ended.at < until),
            Instruction::Call(_) | Instruction::Atomic { .. } => {
                planned.instruction.calls().iter().any(|call| {
                    history.observed::<Execution>().any(|it| it.change.id == call.change.id && it.at < until)
                })
            }
            Instruction::Update(_) => false,
            _ => history.observed::<StepReached>().any(|reached| reached.step == step),
        };
        is_performed || job.record(step).is_some()
    })
}

/// The commit of the last of all its steps, unless the function fails all the same.
fn completed_at(history: &History, job: &StoredJob) -> Option<Moment> {
    let mut commits = Vec::new();
    for (step, planned) in job.plan.program.steps() {
        commits.push(match &planned.instruction {
            // It has no record if its commit also ends the job.
            Instruction::Update(change) => history.commits_of(change.id).next()?.at,
            _ => job.record(step)?.at,
        });
    }
    let last = commits.into_iter().max()?;

    let attempt = history.observed::<AttemptBegan>().rfind(|began| began.job == job.number && began.at < last)?;
    let mut ends = history.observed::<AttemptEnded>().filter(|ended| ended.job == job.number && ended.at > attempt.at);
    ends.all(|ended| ended.error.is_none()).then_some(last)
}

/// Whether a commit has a reason to remove a job that has not begun.
fn may_leave_queue(history: &History, job: &StoredJob, commit: Moment) -> bool {
    history.is_deleted_at(job.plan.target, commit)
        || job.plan.delay.is_some() && history.is_deleted_at(job.sender, commit)
        || commit_with(history, JobEffect::Cancel(job.number)) == Some(commit)
        || may_be_discarded(history, job, Status::Queued, commit)
}

fn may_be_discarded(history: &History, job: &StoredJob, status: Status, commit: Moment) -> bool {
    let is_listed_as = |listed| match (listed, status) {
        (ListedStatus::Refused, _) => status == Status::DeadLetter,
        (ListedStatus::Failing, Status::Running) => job.failed_at.is_some_and(|at| at < commit),
        _ => status != Status::DeadLetter,
    };
    let mut commands = history.observed::<DiscardingJobs>().filter(|it| it.ledger == job.plan.target && it.at < commit);
    commands.any(|command| is_listed_as(command.status) && may_find(history, command, job))
}

/// A request that was repeated may still run after the reply.
fn may_find(history: &History, command: &Observed<DiscardingJobs>, job: &StoredJob) -> bool {
    let reply = history.observed::<DiscardedJobs>().find(|reply| reply.started == command.started);
    reply.is_none_or(|reply| job.sent_at < Some(reply.at) || history.loses_a_peer(&(command.at..reply.at)))
}

fn commit_with(history: &History, effect: JobEffect) -> Option<Moment> {
    let effect = Effect::Job(effect);
    let mut executions = history.observed::<Execution>().filter(|it| it.change.effects.contains(&effect));
    executions.find_map(|execution| history.committed_at(execution.id))
}

fn uses(event: &Event, ledger: Grain) -> bool {
    let Event::Activity(Activity { grain, kind }) = event else { return false };
    let is_end = matches!(kind, ActivityKind::Deactivated { .. } | ActivityKind::JobEnded { .. });
    !is_end && Grain::of(grain) == Some(ledger)
}

fn awaits_approval(job: &StoredJob) -> bool {
    job.plan.program.steps().any(|(_, step)| step.instruction == Instruction::AwaitApproval)
}
