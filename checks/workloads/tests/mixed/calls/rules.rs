//! The calls and their ordering in `docs/semantics/calls.md`.

use std::ops::Range;
use std::time::Duration;

use gristmill::CallError;
use gristmill_testkit::FaultKind;
use gristmill_testkit::internal::{Action, Fault, Host};

use super::path;
use crate::caller::{Accepted, Mode, Returned, Sent, TIMEOUT};
use crate::change::{ErrorKind, ExecutionId, Grain};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::{Execution, Refused};
use crate::history::{History, ordered_pairs};
use crate::metrics::LastMetrics;
use crate::recorder::{Moment, Observed};

pub(super) const RULES: &[Rule] = rules![
    answer_is_that_of_an_execution,
    reply_follows_its_commit,
    error_says_what_may_have_happened,
    call_returns_by_its_deadline,
    call_without_a_key_runs_at_most_once,
    keyed_call_has_one_outcome,
    one_way_message_is_not_lost_without_a_cause,
    messages_of_a_task_stay_in_order,
];

/// The documented 10 ms, and the 10 ms by which the simulation's timers may be late.
const MAX_OVERDUE: Duration = Duration::from_millis(20);

fn answer_is_that_of_an_execution(history: &History) -> Verdict {
    for returned in history.observed::<Returned>() {
        let Some(answer) = answer(returned) else { continue };
        let execution = history.execution(answer);
        let error = returned.result.is_err().then_some(ErrorKind::Refusal);
        let is_own = execution.change.id == returned.change && execution.grain == returned.target;
        ensure!(is_own && execution.error == error, "{returned:?} has the answer of {execution:?}");
    }
    Ok(())
}

fn reply_follows_its_commit(history: &History) -> Verdict {
    for returned in history.observed::<Returned>() {
        let Ok(execution) = returned.result else { continue };
        if history.may_stay_in_memory(history.execution(execution)) {
            continue;
        }
        let committed = history.committed_at(execution);
        ensure!(committed.is_some_and(|at| at < returned.at), "{returned:?}, but its commit is at {committed:?}");
    }
    Ok(())
}

/// The errors of all duplicates of a call together cover its executions.
fn error_says_what_may_have_happened(history: &History) -> Verdict {
    for Sent { change, .. } in history.observed::<Sent>().map(|sent| &sent.value) {
        let duplicates = history.observed::<Sent>().filter(|sent| sent.change == *change).count();
        let results = history.observed::<Returned>().filter(|returned| returned.change == *change);
        let errors: Vec<_> = results.filter_map(|returned| returned.result.as_ref().err()).collect();
        if errors.len() < duplicates {
            continue;
        }

        let is_committed = history.commits_of(*change).next().is_some();
        if errors.iter().all(|error| matches!(error, CallError::Failed(error) if !error.may_have_run())) {
            history.count("call: has not run");
            ensure!(history.executions_of(*change).next().is_none(), "{change:?} has run despite {errors:?}");
        } else if !errors.iter().any(|error| error.may_have_committed()) {
            history.count("call: undone");
            ensure!(!is_committed, "{change:?} is committed despite {errors:?}");
        } else if is_committed {
            history.count("call: committed with an unknown outcome");
        }
    }
    Ok(())
}

/// Only the client neither stalls nor has a slow clock.
fn call_returns_by_its_deadline(history: &History) -> Verdict {
    for returned in history.observed::<Returned>() {
        let is_client = returned.process.is_some_and(|process| process.host == Host::Client);
        ensure!(!is_client || returned.overdue <= MAX_OVERDUE, "{returned:?}");
    }
    Ok(())
}

fn call_without_a_key_runs_at_most_once(history: &History) -> Verdict {
    for sent in history.observed::<Sent>().filter(|sent| sent.mode != Mode::Keyed) {
        let executions: Vec<_> = history.executions_of(sent.change).collect();
        ensure!(executions.len() <= 1, "{sent:?} has run as {executions:?}");
    }
    Ok(())
}

/// An execution that is committed, or whose refusal a caller has received.
struct Outcome {
    execution: ExecutionId,
    /// The earliest and the latest moment of its commit.
    stored: Range<Moment>,
}

impl Outcome {
    fn of(history: &History, execution: &Observed<Execution>) -> Option<Self> {
        let stored = match history.committed_at(execution.id) {
            Some(at) => at..at,
            None => execution.at..history.observed::<Returned>().find(|it| answer(it) == Some(execution.id))?.at,
        };
        Some(Self { execution: execution.id, stored })
    }
}

fn keyed_call_has_one_outcome(history: &History) -> Verdict {
    for sent in history.observed::<Sent>().filter(|sent| sent.mode == Mode::Keyed) {
        let outcomes: Vec<_> = history.executions_of(sent.change).filter_map(|it| Outcome::of(history, it)).collect();
        for (first, second) in ordered_pairs(&outcomes) {
            // A late commit may store the first execution after the second.
            let is_deleted = history.is_deleted_during(sent.target, &(first.stored.start..second.stored.end))
                || history.is_deleted_during(sent.target, &(second.stored.start..first.stored.end));
            ensure!(
                history.permits("A duplicate runs again, on a new grain", is_deleted),
                "one key has the outcomes {:?} and {:?}",
                history.execution(first.execution),
                history.execution(second.execution)
            );
        }
    }
    Ok(())
}

fn one_way_message_is_not_lost_without_a_cause(history: &History) -> Verdict {
    for accepted in history.observed::<Accepted>() {
        if history.executions_of(accepted.change).next().is_some() {
            continue;
        }
        let sent = history.observed::<Sent>().find(|sent| sent.change == accepted.change).unwrap();
        let in_flight = history.period_with_recovery(accepted.at, TIMEOUT);
        let outages = history.faults_during(&in_flight).filter(|fault| fault.action.kind() == Some(FaultKind::Outage));
        let downtime: Duration = outages.map(|fault| fault.duration).sum();
        let cannot_activate = history.fails_to_activate(accepted.target, &in_flight)
            || downtime > TIMEOUT
            || stall_delays_the_activation(history, accepted.target, &in_flight);
        ensure!(
            history.permits("the connection breaks; the member dies", path::is_broken(history, sent, &in_flight))
                || history.permits("the grain fails to activate twice in a row, or […] takes longer", cannot_activate),
            "{accepted:?} is lost"
        );
    }
    Ok(())
}

/// Whether the grain has to activate while members stall for longer than a timeout, and one counts a lost message.
fn stall_delays_the_activation(history: &History, grain: Grain, period: &Range<Moment>) -> bool {
    let stalls = history.faults().filter(|fault| fault.action == Action::Stall && fault.at < period.end);
    let after_start =
        |stall: Observed<Fault>| (stall.at.time + stall.duration).saturating_sub(period.start.time).min(stall.duration);
    stalls.map(after_start).sum::<Duration>() > TIMEOUT
        && !path::stays_active(history, grain, period)
        && history.observed::<LastMetrics>().any(|last| last.metrics.lost_messages > 0)
}

/// A message, and the time at which its grain has begun to handle it.
struct Handled<'a> {
    sent: &'a Observed<Sent>,
    at: Moment,
}

fn messages_of_a_task_stay_in_order(history: &History) -> Verdict {
    let sent = history.observed::<Sent>().filter(|sent| sent.mode != Mode::Keyed);
    let handled = sent.filter_map(|sent| Some(Handled { sent, at: history.executions_of(sent.change).next()?.at }));
    for (first, second) in ordered_pairs(&handled.collect::<Vec<_>>()) {
        if first.sent.operation == second.sent.operation && first.sent.target == second.sent.target {
            ensure!(
                first.at < second.at || may_overtake(history, first, second),
                "{:?} has overtaken {:?}",
                second.sent,
                first.sent
            );
        }
    }
    Ok(())
}

fn may_overtake(history: &History, first: &Handled<'_>, second: &Handled<'_>) -> bool {
    let grain = first.sent.target;
    let in_flight = first.sent.at..first.at;
    let is_broken = path::is_broken(history, first.sent, &in_flight);
    let mut path = history.hosts(grain, first.at).chain(first.sent.process).map(|process| process.host);
    let is_separated = history.may_have_second_cluster(&in_flight)
        && path.any(|host| history.may_be_evicted(host, &in_flight) || history.has_late_network(host, &in_flight));
    if history.permits("members that start without contact", is_separated) {
        return true;
    }
    if first.sent.mode == Mode::OneWay {
        let is_slow = second.at.time >= first.sent.at.time + TIMEOUT / 2;
        return history.permits("One-way messages in flight may be lost or overtaken", is_broken)
            || history.permits("The previous owner does not confirm the forwarding", is_slow);
    }

    let is_retried =
        history.is_deactivated(grain, &in_flight) || history.fails_to_activate(grain, &in_flight) || is_broken;
    let may_be_stale = second.sent.mode == Mode::OneWay && may_address_ended_activation(history, first.sent);
    history.permits("A call is sent and then retried", is_retried)
        || history.permits("One-way messages in the burst may overtake its calls", may_be_stale)
}

/// A node knows the current activation once that has answered a call that was sent during its life. An earlier call may
/// have been passed on by its predecessor.
fn may_address_ended_activation(history: &History, sent: &Observed<Sent>) -> bool {
    let results = history.observed::<Returned>().filter(|it| it.process == sent.process && it.target == sent.target);
    let replies = results.filter(|returned| returned.at < sent.at && returned.result.is_ok());
    let mut answered = replies.filter_map(|reply| history.observed::<Sent>().find(|call| call.change == reply.change));
    let knows_activation = answered.any(|call| path::stays_active(history, sent.target, &(call.at..sent.at)));
    !knows_activation && history.is_deactivated(sent.target, &(..sent.at))
}

/// The execution that has replied or refused.
const fn answer(returned: &Returned) -> Option<ExecutionId> {
    match returned.result {
        Ok(execution) | Err(CallError::Refused(Refused(execution))) => Some(execution),
        Err(_) => None,
    }
}
