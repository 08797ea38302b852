//! `docs/semantics/atomic.md`.

use gristmill::CallError;

use super::{AtomicCall, AtomicReturned, AtomicSent};
use crate::change::{ErrorKind, ExecutionId, Grain};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::Refused;
use crate::history::{AppliedCommit, History};
use crate::recorder::{Moment, Observed};

pub(super) const RULES: &[Rule] = rules![
    atomic_call_is_stored_whole,
    atomic_call_has_one_outcome,
    atomic_error_says_what_may_have_happened,
    atomic_read_sees_one_instant,
    no_grain_stays_blocked_by_a_part,
];

fn atomic_call_is_stored_whole(history: &History) -> Verdict {
    for call in history.observed::<AtomicCall>() {
        let commits = commits_of(history, call);
        for (grain, change) in &call.changes {
            let own: Vec<_> =
                history.commits_of(change.id).map(|commit| end_of_transaction(history, commit.at)).collect();
            ensure!(own == commits, "{grain:?} commits at {own:?} instead of {commits:?} in {call:?}");
            if !own.is_empty() && matches!(grain, Grain::Tracker | Grain::Session) {
                history.count(format!("atomic: stored with {grain:?}"));
            }
            if own.iter().any(|at| history.is_deleted_during(*grain, &(..*at))) {
                history.count("atomic: stored with a deleted grain");
            }
            if history.executions_of(change.id).count() > 1 {
                history.count("atomic: repeated");
            }
        }
    }
    Ok(())
}

fn atomic_call_has_one_outcome(history: &History) -> Verdict {
    for call in history.observed::<AtomicCall>() {
        let mut outcomes: Vec<_> = commits_of(history, call).into_iter().map(Ok).collect();
        for returned in returns_of(history, call) {
            match &returned.result {
                Ok((executions, _)) => check_executions(history, call, executions, returned.at)?,
                Err(CallError::Refused(Refused(execution))) if !outcomes.contains(&Err(*execution)) => {
                    let refusal = history.execution(*execution);
                    let is_own = call.changes.iter().any(|(_, change)| change.id == refusal.change.id);
                    ensure!(is_own && refusal.error == Some(ErrorKind::Refusal), "{returned:?} has {refusal:?}");
                    history.count("atomic: refused");
                    outcomes.push(Err(*execution));
                }
                Err(_) => {}
            }
        }
        if outcomes.len() > 1 {
            let is_deleted = |grain| history.is_deleted_during(grain, &(call.started..));
            let first = call.grains().min_by_key(|grain| (grain.identity().kind, grain.name())).unwrap();
            // The commits come first.
            let is_refused_first = |outcome: &Result<Moment, ExecutionId>| {
                outcome.is_err_and(|refusal| outcomes[0].ok().is_none_or(|at| history.execution(refusal).at < at))
            };
            let may_lose_refusal = is_deleted(first) && outcomes[1..].iter().all(is_refused_first);
            let may_repeat = call.grains().all(is_deleted);
            ensure!(
                history.permits(
                    "A refusal is stored in the grain that is visited first",
                    call.has_key && may_lose_refusal
                ) || history.permits("all its grains are deleted", call.has_key && may_repeat),
                "{call:?} has {outcomes:?}"
            );
        }
    }
    Ok(())
}

fn check_executions(history: &History, call: &AtomicCall, executions: &[ExecutionId], by: Moment) -> Verdict {
    for ((grain, change), id) in call.changes.iter().zip(executions) {
        let execution = history.execution(*id);
        let is_stored = history.committed_at(*id).is_some_and(|at| at < by);
        ensure!(
            execution.change.id == change.id && execution.grain == *grain && is_stored,
            "{call:?} returns {execution:?}"
        );
        history.count("atomic: stored");
    }
    Ok(())
}

/// The errors of all duplicates of a call together cover its commits.
fn atomic_error_says_what_may_have_happened(history: &History) -> Verdict {
    for call in history.observed::<AtomicCall>().filter(|call| !call.changes.is_empty()) {
        let duplicates = history.observed::<AtomicSent>().filter(|sent| sent.0 == call.number).count();
        let errors: Vec<_> = returns_of(history, call).filter_map(|returned| returned.result.as_ref().err()).collect();
        if errors.iter().any(|error| error.may_have_committed()) {
            history.count("atomic: unknown outcome");
        } else if errors.len() == duplicates {
            history.count("atomic: undone");
            ensure!(commits_of(history, call).is_empty(), "{call:?} is committed despite {errors:?}");
        }
    }
    Ok(())
}

/// In a call with a change, that is the instant of its commit.
fn atomic_read_sees_one_instant(history: &History) -> Verdict {
    for call in history.observed::<AtomicCall>().filter(|call| !call.reads.is_empty()) {
        for returned in returns_of(history, call) {
            let Ok((_, logs)) = &returned.result else { continue };
            let instants = if call.changes.is_empty() {
                let during = history.commits.iter().filter(|commit| (call.started..returned.at).contains(&commit.at));
                during.map(|commit| end_of_transaction(history, commit.at)).chain([call.started]).collect()
            } else {
                commits_of(history, call)
            };
            let is_seen = |at| call.reads.iter().zip(logs).all(|(grain, log)| history.logs(*grain, at, at)[0] == log);
            ensure!(instants.into_iter().any(is_seen), "{returned:?} matches no instant of {call:?}");
            history.count("atomic: read");
        }
    }
    Ok(())
}

fn no_grain_stays_blocked_by_a_part(history: &History) -> Verdict {
    let last = history.observed::<AtomicReturned>().next_back().unwrap();
    ensure!(last.result.is_ok(), "after the recovery, {last:?}");
    Ok(())
}

fn returns_of<'a>(history: &'a History, call: &AtomicCall) -> impl Iterator<Item = &'a Observed<AtomicReturned>> {
    history.observed::<AtomicReturned>().filter(|returned| returned.number == call.number)
}

/// The transactions that have stored its first change.
fn commits_of(history: &History, call: &AtomicCall) -> Vec<Moment> {
    let commits = call.changes.first().into_iter().flat_map(|(_, change)| history.commits_of(change.id));
    commits.map(|commit| end_of_transaction(history, commit.at)).collect()
}

/// The parts of an atomic call are adjacent commits in the history. Returns the moment of the last one.
fn end_of_transaction(history: &History, commit: Moment) -> Moment {
    let later = &history.commits[history.commits.partition_point(|it| it.at < commit)..];
    let is_together =
        |it: &&AppliedCommit| it.sent.is_part && it.sent.sent_at == later[0].sent.sent_at && it.at.time == commit.time;
    later.iter().take_while(is_together).last().map_or(commit, |last| last.at)
}
