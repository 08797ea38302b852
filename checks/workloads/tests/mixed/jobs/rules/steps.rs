//! The rules for steps, updates, calls and waits.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use gristmill::monitoring::{ClusterEvent, Operation};
use gristmill_core::transaction::job::Step;
use gristmill_testkit::internal::{Event, Fault, Host};

use super::faults::{is_local, may_lose_runner};
use crate::change::job::{Instruction, StepId};
use crate::change::{Call, Change};
use crate::feature::{Verdict, ensure};
use crate::grains::job::{AttemptEnded, PatchSkipped, StepReached, StepResult, StepReturned, WorkBegan};
use crate::history::History;
use crate::history::jobs::{Record, Status, StoredJob};
use crate::jobs::operator::{RetryingJobs, WakingJob, WokenJob};
use crate::recorder::{Moment, Observed};

/// What the only host of a kind leaves to steps, of the simulation's grace period of eight seconds.
const GRACE_PERIOD: Duration = Duration::from_millis(5_500);

/// What is left to steps of the two seconds that the workload gives a drain.
const DRAIN_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// A member that has aborted a step exits within its grace period. It normally rejoins sooner than that.
const LEAVES_WITHIN: Duration = Duration::from_secs(8);

/// Faults that are shorter in total, with a second for each to recover, cannot hide ten seconds of heartbeats.
const SHORT_FAULTS: Duration = Duration::from_secs(6);

/// J1.
pub(super) fn recorded_step_never_begins_again(history: &History, job: &StoredJob) -> Verdict {
    for began in work_of(history, job) {
        let record = job.record(began.step);
        ensure!(record.is_none_or(|record| began.at < record.at), "{began:?} follows {record:?}");
    }
    Ok(())
}

/// J2. Each attempt continues with that result, after its commit.
pub(super) fn step_has_one_result(history: &History, job: &StoredJob) -> Verdict {
    let mut recorded = BTreeSet::new();
    for Record { at, step } in &job.records {
        let is_first = recorded.insert((&step.name, step.number, step.is_deadline));
        let mut ids = job
            .plan
            .program
            .steps()
            .map(|(id, _)| id)
            .filter(|id| id.name() == step.name && id.index == step.number as usize);
        let may_repeat = ids.any(|id| may_ask_again(history, job, id, *at)) || is_reversal(job, step, *at);
        let is_moved = step.is_deadline && may_be_woken(history, job, *at);
        ensure!(is_first || may_repeat || is_moved, "{step:?} is recorded again at {at:?}");
    }

    for returned in results_of(history, job) {
        for earlier in results_of(history, job).filter(|it| it.step == returned.step && it.at < returned.at) {
            let is_void = matches!(earlier.result, StepResult::Refused(_))
                && may_ask_again(history, job, returned.step, returned.at);
            ensure!(returned.result == earlier.result || is_void, "{returned:?} differs from {earlier:?}");
        }

        // The commit that ends a job may also be the one that has accepted the result.
        let record = job.record(returned.step);
        let stored_at = record.map(|record| record.at).or(job.end().map(|end| end.at));
        ensure!(stored_at.is_some_and(|at| at < returned.at), "{returned:?} precedes its commit");

        let is_stored = match returned.result {
            StepResult::Worked(value) => record.is_none_or(|record| record.step.value == value.to_string()),
            StepResult::Committed(execution) => history.committed_at(execution).is_some_and(|at| at < returned.at),
            StepResult::Refused(_) | StepResult::TimedOut(_) | StepResult::Approved => true,
        };
        ensure!(is_stored, "{returned:?} is not what was stored: {record:?}");
    }
    Ok(())
}

pub(super) fn step_has_its_own_key(history: &History, job: &StoredJob) -> Verdict {
    for one in work_of(history, job) {
        for other in history.observed::<WorkBegan>() {
            ensure!((one.step == other.step) == (one.key == other.key), "{one:?} and {other:?}");
        }
    }
    Ok(())
}

/// J3. Its record is in the same commit.
pub(super) fn update_is_committed_once(history: &History, job: &StoredJob) -> Verdict {
    for (step, planned) in job.plan.program.steps() {
        let Instruction::Update(change) = &planned.instruction else { continue };
        let commits = commits_of(history, change);
        let record = job.record(step);
        let holds = match record {
            Some(record) => commits == [record.at],
            None => commits.is_empty() || job.end().is_some_and(|end| commits == [end.at]),
        };
        ensure!(holds, "{step:?} has the commits {commits:?}, and {record:?}");
    }
    Ok(())
}

pub(super) fn call_of_job_is_committed_once(history: &History, job: &StoredJob) -> Verdict {
    for (step, planned) in job.plan.program.steps() {
        let calls = planned.instruction.calls();
        let Some(first) = calls.first() else { continue };
        let commits = commits_of(history, &first.change);
        for pair in commits.windows(2) {
            // A deletion removes the stored replies.
            let is_deleted = |call: &Call| history.deletions(call.target).any(|at| (pair[0]..pair[1]).contains(&at));
            ensure!(calls.iter().all(is_deleted), "{step:?} has the commits {pair:?}");
        }
        for part in &calls[1..] {
            let own = commits_of(history, &part.change);
            let is_whole = own.iter().map(|at| at.time).eq(commits.iter().map(|at| at.time));
            ensure!(is_whole, "the parts of {step:?} have the commits {commits:?} and {own:?}");
        }
    }
    Ok(())
}

pub(super) fn wait_does_not_end_early(history: &History, job: &StoredJob) -> Verdict {
    for returned in results_of(history, job).filter(|it| !may_be_woken(history, job, it.at)) {
        let StepResult::TimedOut(duration) = returned.result else { continue };
        let reached = history.observed::<StepReached>().find(|reached| reached.step == returned.step).unwrap();
        let offset = history.clock_offset(&(reached.at..returned.at));
        ensure!(returned.clock + offset >= reached.clock + duration, "{reached:?}, {returned:?}");
    }
    Ok(())
}

/// J6.
pub(super) fn planned_move_repeats_no_step(history: &History, job: &StoredJob) -> Verdict {
    for first in work_of(history, job).filter(|first| !first.fails) {
        if let Some(second) = work_of(history, job).find(|other| other.step == first.step && other.at > first.at) {
            ensure!(may_be_repeated(history, job, first, second), "{first:?} is repeated at {:?}", second.at);
        }
    }
    Ok(())
}

/// J13.
pub(super) fn patch_applies_to_a_new_job(history: &History, job: &StoredJob) -> Verdict {
    let skipped = history.observed::<PatchSkipped>().find(|skipped| skipped.0.job == job.number);
    ensure!(skipped.is_none(), "{skipped:?}");
    Ok(())
}

/// J14. The same commit may end the job.
pub(super) fn wake_is_stored_before_its_reply(history: &History, job: &StoredJob) -> Verdict {
    for woken in history.observed::<WokenJob>().filter(|woken| woken.0 == job.number) {
        let moved = job.records.iter().filter(|record| record.step.is_deadline).nth(1);
        let stored_at = moved.map(|record| record.at).or(job.end().map(|end| end.at));
        ensure!(stored_at.is_some_and(|at| at < woken.at), "the wake at {:?} is not stored", woken.at);
    }
    Ok(())
}

/// J12.
pub(super) fn retry_repeats_a_refused_call(history: &History, job: &StoredJob) -> Verdict {
    let Some(retry) = job.transitions.iter().find(|it| it.from == Status::DeadLetter && it.to == Status::Queued) else {
        return Ok(());
    };
    let Some(last) = results_of(history, job).filter(|it| it.at < retry.at).last() else { return Ok(()) };
    if job.plan.program.branches.len() == 1
        && matches!(last.result, StepResult::Refused(_))
        && let Some(next) = results_of(history, job).find(|it| it.at > retry.at && it.step == last.step)
    {
        ensure!(next.result != last.result, "{next:?} replays the refusal after {retry:?}");
        history.count("job: asks again");
    }
    Ok(())
}

pub(super) fn commits_of(history: &History, change: &Change) -> Vec<Moment> {
    let mut commits: Vec<_> = history.commits_of(change.id).map(|commit| commit.at).collect();
    commits.sort();
    commits
}

/// Whether the step is a call that was refused, and an operator has retried the jobs of its grain.
fn may_ask_again(history: &History, job: &StoredJob, step: StepId, by: Moment) -> bool {
    results_of(history, job).any(|it| it.step == step && it.at < by && matches!(it.result, StepResult::Refused(_)))
        && history.observed::<RetryingJobs>().any(|retry| retry.0 == job.plan.target && retry.at < by)
}

fn may_be_repeated(
    history: &History,
    job: &StoredJob,
    first: &Observed<WorkBegan>,
    second: &Observed<WorkBegan>,
) -> bool {
    let mut ends = history.observed::<AttemptEnded>().filter(|ended| ended.job == first.step.job);
    let has_returned = ends.any(|ended| (first.at..second.at).contains(&ended.at));

    let disturbed = disturbed_time(history, job, &(first.at..second.at));
    let leaving = first.at..history.moment_at(second.at.time + LEAVES_WITHIN + disturbed);
    let later = || history.events.iter().filter(|event| leaving.contains(&event.at) && event.process == first.process);
    let has_rejoined = later().any(|event| matches!(event.value, Event::Cluster(ClusterEvent::Rejoined { .. })));
    let has_left = has_rejoined || later().any(|event| matches!(event.value, Event::Ended));
    let drain = later()
        .find(|event| matches!(event.value, Event::Cluster(ClusterEvent::Ordered { operation: Operation::Drain, .. })));
    let grace_period = if has_rejoined || drain.is_some() { DRAIN_GRACE_PERIOD } else { GRACE_PERIOD };
    // A later fault, or a slow successor, can delay the rejoin of a drained member.
    let outlasts_a_drain = drain.is_some_and(|drain| {
        let end_of_steps = drain.at.time + DRAIN_GRACE_PERIOD;
        end_of_steps < second.at.time && end_of_steps < first.at.time + first.duration
    });
    let outlasts_grace_period = has_left && first.duration > grace_period || outlasts_a_drain;

    let has_peers = history.events.iter().filter_map(|event| event.process).any(|it| it.host == Host::Member(1));
    let have_all_left = has_peers && history.events_during(&(first.at..second.at)).any(leaves_no_host);

    let has_jumped = second.clock > first.clock + (second.at.time - first.at.time);

    history.permits("Concurrent steps finish first, unless the function has returned or panicked", has_returned)
        || history.permits("the steps have its grace period", outlasts_grace_period)
        || history.permits("when all hosts stop at the same moment", has_left && have_all_left)
        || history.permits("A step that is aborted is repeated", has_left && !disturbed.is_zero())
        || history.permits("cannot reach the grain for 10 s", disturbed > SHORT_FAULTS || has_jumped)
}

/// The loss of any member counts: it may be the grain's next owner, or take the majority or the leases with it.
fn disturbed_time(history: &History, job: &StoredJob, period: &Range<Moment>) -> Duration {
    let hosts: BTreeSet<_> = history.hosts(job.plan.target, period.end).map(|process| process.host).collect();
    let affects_job = |fault: Fault| !is_local(fault) || hosts.contains(&Host::Member(fault.member));
    let faults = history.faults_during(period).filter(|fault| may_lose_runner(*fault) && affects_job(*fault));
    faults.map(|fault| fault.duration + Duration::from_secs(1)).sum()
}

fn leaves_no_host(event: &Event) -> bool {
    let Event::Cluster(ClusterEvent::TopologyUpdated(update)) = event else { return false };
    !update.topology.members().iter().any(|member| member.kinds.contains("ledger"))
}

fn work_of<'a>(history: &'a History, job: &StoredJob) -> impl Iterator<Item = &'a Observed<WorkBegan>> {
    history.observed::<WorkBegan>().filter(|began| began.step.job == job.number)
}

fn results_of<'a>(history: &'a History, job: &StoredJob) -> impl Iterator<Item = &'a Observed<StepReturned>> {
    history.observed::<StepReturned>().filter(|returned| returned.step.job == job.number)
}

/// Whether this record repeats that of a time limit, directly after the success of a concurrent call. A job cannot
/// tell a wait in another branch from the call's own limit.
fn is_reversal(job: &StoredJob, limit: &Step, at: Moment) -> bool {
    let mut earlier = job.records.iter().rev().filter(|record| record.at < at).map(|record| &record.step);
    let (Some(call), Some(first)) = (earlier.next(), earlier.next()) else { return false };
    let is_same = first.name == limit.name && first.ends_wait() && first.value == limit.value;
    let mut calls = job.plan.program.steps().filter(|(_, planned)| !planned.instruction.calls().is_empty());
    let is_call = calls.any(|(id, _)| id.name() == call.name && id.index == call.number as usize);
    // The steps of a branch have the same name.
    is_same && is_call && limit.name != call.name && !call.has_error()
}

fn may_be_woken(history: &History, job: &StoredJob, at: Moment) -> bool {
    history.observed::<WakingJob>().any(|waking| waking.0 == job.number && waking.at < at)
}
