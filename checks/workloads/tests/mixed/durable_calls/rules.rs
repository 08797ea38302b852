//! The section "Turns" of `docs/semantics.md`, and the guide's pages on transactions and scheduling.

use std::fmt;

use gristmill_core::transaction::keys::Table;

use crate::change::{Call, DurableCall, Effect, ErrorKind, Grain};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::Execution;
use crate::history::{Committed, History, ordered_pairs};
use crate::operator::{Command, is_commanded};

pub(super) const RULES: &[Rule] = rules![
    durable_call_has_at_most_one_outcome,
    durable_call_is_not_lost,
    only_a_rejected_call_is_given_up,
    durable_calls_stay_in_order,
    turn_id_identifies_its_message,
    scheduled_call_is_not_early,
    cancelled_call_has_no_effect,
];

/// A call that a committed execution has sent.
struct Outgoing<'a> {
    sender: Committed<'a>,
    durable: &'a DurableCall,
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Committed,
    Fallback,
    DeadLetter,
    /// The rules of liveness judge these.
    Pending,
}

fn durable_call_has_at_most_one_outcome(history: &History) -> Verdict {
    for outgoing in Outgoing::all(history) {
        let outcomes = outgoing.outcomes(history);
        ensure!(outcomes.len() <= 1, "{outgoing:?} has the outcomes {outcomes:?}");
        if let Some(outcome) = outcomes.first() {
            history.count(format!("durable call: {outcome:?}"));
        }
    }
    Ok(())
}

fn durable_call_is_not_lost(history: &History) -> Verdict {
    for outgoing in Outgoing::all(history).iter().filter(|outgoing| outgoing.outcomes(history).is_empty()) {
        let DurableCall { call, fallback, schedule } = outgoing.durable;
        let is_deleted = |grain| history.is_deleted_after(grain, outgoing.sender.at);
        let is_discarded = |call: &Call| is_commanded(history, Command::Discard, call.change.id);
        // The deletion of the target sends the fallback.
        let last_target = fallback.as_ref().unwrap_or(call).target;
        ensure!(
            outgoing.cancellation(history).is_some()
                || is_discarded(call)
                || fallback.as_ref().is_some_and(is_discarded)
                || is_deleted(last_target)
                || schedule.is_some() && is_deleted(outgoing.sender.grain),
            "{outgoing:?} is lost"
        );
    }
    Ok(())
}

/// No run has the eight crashes of a poison message, or lasts for a day.
fn only_a_rejected_call_is_given_up(history: &History) -> Verdict {
    for outgoing in Outgoing::all(history) {
        let DurableCall { call, fallback, .. } = outgoing.durable;
        let mut executions = history.executions_of(call.change.id);
        let is_rejected = executions.any(|it| it.error == Some(ErrorKind::Refusal) || it.change.seat().is_some());
        if history.first_stored(call.change.id, Table::DeadLetters).is_some() {
            ensure!(is_rejected && fallback.is_none(), "{outgoing:?} has become a dead letter");
        }
        if outgoing.outcomes(history).contains(&Outcome::Fallback) {
            let is_deleted = history.is_deleted_after(call.target, outgoing.sender.at);
            ensure!(is_rejected || is_deleted, "the fallback of {outgoing:?} was sent");
        }
    }
    Ok(())
}

fn durable_calls_stay_in_order(history: &History) -> Verdict {
    for (first, second) in ordered_pairs(&Outgoing::all(history)).filter(|(first, second)| first.precedes(second)) {
        let (Some(one), Some(other)) = (first.commit(history), second.commit(history)) else { continue };
        if one.is_before(&other) {
            continue;
        }
        let has_failed = history.executions_of(one.change.id).any(|execution| execution.error.is_some());
        let is_run_now = second.durable.schedule.is_some()
            && [one, other].iter().any(|it| is_commanded(history, Command::Retry, it.change.id));
        ensure!(
            is_run_now
                || history.permits("Later calls overtake a call only if its method has failed", has_failed)
                || history
                    .permits("Grains without a saved state […] may be reordered", first.sender.grain == Grain::Relay),
            "{second:?} has overtaken {first:?}"
        );
    }
    Ok(())
}

/// This also covers the messages that a turn publishes.
fn turn_id_identifies_its_message(history: &History) -> Verdict {
    let executions: Vec<_> = history.observed::<Execution>().filter(|it| it.change.id.sender.is_some()).collect();
    for (first, second) in ordered_pairs(&executions).filter(|(first, second)| first.grain == second.grain) {
        let is_repetition = first.change.id == second.change.id;
        let ids = [&first.turn_id, &second.turn_id];
        ensure!(is_repetition == (ids[0] == ids[1]), "{first:?} and {second:?} have the ids {ids:?}");
        if is_repetition {
            history.count("durable call: runs again");
        }
    }
    Ok(())
}

fn scheduled_call_is_not_early(history: &History) -> Verdict {
    let has_skew = history.has_clock_skew();
    for outgoing in Outgoing::all(history) {
        let DurableCall { call, schedule: Some(schedule), .. } = outgoing.durable else { continue };
        if is_commanded(history, Command::Retry, call.change.id) {
            continue;
        }
        let due = outgoing.sender.clock + schedule.delay;
        for execution in history.executions_of(call.change.id) {
            ensure!(execution.due >= due, "{execution:?} is due at {:?} instead of {due:?}", execution.due);
            ensure!(
                execution.clock >= due || history.permits("scheduled calls and retries depend on a clock", has_skew),
                "{execution:?} runs at {:?}, before {due:?}",
                execution.clock
            );
        }
    }
    Ok(())
}

fn cancelled_call_has_no_effect(history: &History) -> Verdict {
    for outgoing in Outgoing::all(history) {
        let Some(cancellation) = outgoing.cancellation(history) else { continue };
        let Some(commit) = outgoing.commit(history) else {
            history.count("durable call: cancelled in time");
            continue;
        };
        let has_moved_to =
            |table| history.first_stored(commit.change.id, table).is_some_and(|at| at <= cancellation.at);
        ensure!(
            commit.is_before(&cancellation)
                || has_moved_to(Table::Inbox)
                || has_moved_to(Table::DeadLetters)
                || history.permits("such a commit may undo the cancellation", cancellation.grain == Grain::Relay),
            "{outgoing:?} is committed after its cancellation by {:?}",
            cancellation.id
        );
    }
    Ok(())
}

impl<'a> Outgoing<'a> {
    /// In the order of their commits.
    fn all(history: &'a History) -> Vec<Self> {
        let calls_of =
            |sender: Committed<'a>| sender.execution.change.calls().map(move |durable| Self { sender, durable });
        history.committed().flat_map(calls_of).collect()
    }

    fn commit(&self, history: &'a History) -> Option<Committed<'a>> {
        history.commits_of(self.durable.call.change.id).next()
    }

    fn outcomes(&self, history: &History) -> Vec<Outcome> {
        let call = self.durable.call.change.id;
        let mut outcomes: Vec<_> = history.commits_of(call).map(|_| Outcome::Committed).collect();
        for stored in history.remaining_calls.iter().filter(|stored| stored.change.id == call) {
            outcomes.push(if stored.table == Table::DeadLetters { Outcome::DeadLetter } else { Outcome::Pending });
        }
        if let Some(fallback) = &self.durable.fallback {
            outcomes.extend(history.commits_of(fallback.change.id).map(|_| Outcome::Fallback));
        }
        outcomes
    }

    /// Whether it must be handled before a call that was sent later.
    fn precedes(&self, later: &Self) -> bool {
        self.sender.grain == later.sender.grain
            && self.durable.call.target == later.durable.call.target
            && self.durable.schedule == later.durable.schedule
            && (self.durable.schedule.is_none() || self.sender.id == later.sender.id)
    }

    /// The first later execution of its sender that cancels or replaces it.
    fn cancellation(&self, history: &'a History) -> Option<Committed<'a>> {
        let name = self.durable.schedule?.name?;
        let cancels = |effect: &Effect| match effect {
            Effect::Cancel(cancelled) => *cancelled == name,
            Effect::Send(call) => call.schedule.is_some_and(|schedule| schedule.name == Some(name)),
            _ => false,
        };
        let mut later = history.committed().filter(|it| it.grain == self.sender.grain && self.sender.is_before(it));
        later.find(|it| it.change.effects.iter().any(cancels))
    }
}

impl fmt::Debug for Outgoing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { target, change } = &self.durable.call;
        let adjective = if self.durable.schedule.is_some() { "scheduled" } else { "durable" };
        write!(f, "the {adjective} call {:?} from {:?} to {target:?}", change.id, self.sender.grain)
    }
}
