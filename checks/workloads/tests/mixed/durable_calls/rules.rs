//! `docs/semantics/transactions.md` and `docs/semantics/scheduling.md`.

use std::fmt;
use std::time::{Duration, SystemTime};

use gristmill_core::transaction::keys::Table;

use crate::change::{Call, DurableCall, Effect, ErrorKind, Grain, Hook};
use crate::deletion::may_be_erased_at;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::Execution;
use crate::history::{Committed, History, ordered_pairs};
use crate::operator::{Command, is_commanded};
use crate::recorder::Moment;

pub(super) const RULES: &[Rule] = rules![
    durable_call_has_at_most_one_outcome,
    durable_call_is_not_lost,
    only_a_rejected_call_is_given_up,
    durable_calls_stay_in_order,
    turn_id_identifies_its_message,
    scheduled_call_is_not_early,
    cancelled_call_has_no_effect,
    hook_does_not_cancel_a_due_call,
];

/// Without faults.
const LOAD_TIME: Duration = Duration::from_millis(10);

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
        ensure!(outgoing.is_removed_with_a_cause(history), "{outgoing:?} is lost");
    }
    Ok(())
}

/// No run has the eight crashes of a poison message, or lasts for a day.
fn only_a_rejected_call_is_given_up(history: &History) -> Verdict {
    for outgoing in Outgoing::all(history) {
        let DurableCall { call, fallback, .. } = outgoing.durable;
        if let Some(at) = history.first_stored(call.change.id, Table::DeadLetters) {
            ensure!(is_rejected(history, call, at) && fallback.is_none(), "{outgoing:?} has become a dead letter");
        }
        if let Some(fallback) = fallback
            && let Some(at) = history.first_stored(fallback.change.id, Table::Inbox)
        {
            let is_deleted = history.is_deleted_at(call.target, at)
                || may_be_erased_at(history, call.target, outgoing.sender.at, at);
            ensure!(is_rejected(history, call, at) || is_deleted, "the fallback of {outgoing:?} was sent");
        }
    }
    Ok(())
}

fn is_rejected(history: &History, call: &Call, by: Moment) -> bool {
    let is_taken = |seat| history.committed().any(|commit| commit.at <= by && commit.change.seat() == Some(seat));
    let mut executions = history.executions_of(call.change.id).filter(|execution| execution.at < by);
    executions.any(|it| it.error == Some(ErrorKind::Refusal) || it.change.seat().is_some_and(is_taken))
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
                || history.permits(
                    "Grains without a saved state […] may be reordered",
                    matches!(first.sender.grain, Grain::Relay | Grain::Room)
                ),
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
    for outgoing in Outgoing::all(history) {
        let DurableCall { call, schedule: Some(_), .. } = outgoing.durable else { continue };
        if is_commanded(history, Command::Retry, call.change.id) {
            continue;
        }
        let due = outgoing.due();
        for execution in history.executions_of(call.change.id) {
            ensure!(execution.due >= due, "{execution:?} is due at {:?} instead of {due:?}", execution.due);
            let is_skewed = execution.clock + history.clock_offset(&(outgoing.sender.at..execution.at)) >= due;
            ensure!(
                execution.clock >= due || history.permits("scheduled calls and retries depend on a clock", is_skewed),
                "{execution:?} runs at {:?}, before {due:?}",
                execution.clock
            );
        }
    }
    Ok(())
}

fn cancelled_call_has_no_effect(history: &History) -> Verdict {
    for outgoing in Outgoing::all(history) {
        let mut cancellations = outgoing.cancellations(history);
        let Some(cancellation) = cancellations.find(|it| !outgoing.may_have_woken(history, it)) else { continue };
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
                || history.permits(
                    "such a commit may undo the cancellation",
                    matches!(cancellation.grain, Grain::Relay | Grain::Room)
                ),
            "{outgoing:?} is committed after its cancellation by {:?}",
            cancellation.id
        );
    }
    Ok(())
}

fn hook_does_not_cancel_a_due_call(history: &History) -> Verdict {
    for outgoing in Outgoing::all(history) {
        let Some(hook) = outgoing.cancellations(history).next() else { continue };
        // The activation begins before its hook, by the time that it takes to load the state.
        let faults = history.faults_during(&(outgoing.sender.at..hook.at));
        let loading = LOAD_TIME + faults.map(|fault| fault.duration).sum::<Duration>();
        if hook.change.hook != Some(Hook::OnActivate) || hook.clock < outgoing.due() + loading {
            continue;
        }
        let is_successor =
            history.last_stored(outgoing.durable.call.change.id).is_none() && outgoing.sender.change.hook.is_some();
        if history.permits("The hook's change […] takes effect once the call has ended", is_successor) {
            continue;
        }
        history.count("hook: finds a due call");
        let is_removed = history.is_deleted_during(hook.grain, &(outgoing.sender.at..))
            || is_commanded(history, Command::Discard, outgoing.durable.call.change.id);
        ensure!(is_removed || !outgoing.outcomes(history).is_empty(), "{:?} cancels {outgoing:?}", hook.execution);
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
        for stored in history.remaining_calls().filter(|stored| stored.change.id == call) {
            outcomes.push(if stored.table == Table::DeadLetters { Outcome::DeadLetter } else { Outcome::Pending });
        }
        if let Some(fallback) = &self.durable.fallback {
            outcomes.extend(history.commits_of(fallback.change.id).map(|_| Outcome::Fallback));
        }
        outcomes
    }

    fn due(&self) -> SystemTime {
        self.sender.clock + self.durable.schedule.map_or(Duration::ZERO, |schedule| schedule.delay)
    }

    /// Whether the execution is an `on_activate` for which this call may have been due.
    fn may_have_woken(&self, history: &History, later: &Committed<'_>) -> bool {
        let committed = later.clock + later.at.time.saturating_sub(later.execution.at.time);
        let offset = history.clock_offset(&(self.sender.at..later.at));
        let is_run_now = is_commanded(history, Command::Retry, self.durable.call.change.id);
        later.change.hook == Some(Hook::OnActivate) && (self.due() <= committed + offset || is_run_now)
    }

    /// Whether it must be handled before a call that was sent later.
    fn precedes(&self, later: &Self) -> bool {
        self.sender.grain == later.sender.grain
            && self.durable.call.target == later.durable.call.target
            && self.durable.schedule == later.durable.schedule
            && (self.durable.schedule.is_none() || self.sender.id == later.sender.id)
    }

    /// Whether the commit that has removed its last row, or that of its fallback, had a reason to.
    fn is_removed_with_a_cause(&self, history: &'a History) -> bool {
        let DurableCall { call, fallback, schedule } = self.durable;
        let sent_fallback = fallback.as_ref().filter(|fallback| history.last_stored(fallback.change.id).is_some());
        let change = sent_fallback.unwrap_or(call).change.id;

        let row = history.last_stored(change);
        if row.is_none() && self.sender.change.hook.is_some() && schedule.is_some() {
            // It has waited in the row of the due call that it replaces.
            return self.cancellations(history).next().is_some()
                || history.is_deleted_during(self.sender.grain, &(self.sender.at..));
        }

        // A commit that both sends and removes a call writes no row.
        let Some(removed_at) = row.map_or(Some(self.sender.at), |row| row.removed) else { return false };
        let is_scheduled = schedule.is_some() && row.is_none_or(|row| row.table == Table::Schedule);
        let is_cancelled = self.cancellations(history).any(|cancellation| cancellation.at == removed_at);

        // The deletion of the target sends a fallback to another grain.
        let last_target = fallback.as_ref().unwrap_or(call).target;
        history.is_deleted_at(last_target, removed_at)
            || may_be_erased_at(history, last_target, self.sender.at, removed_at)
            || is_scheduled && (is_cancelled || history.is_deleted_at(self.sender.grain, removed_at))
            || is_commanded(history, Command::Discard, change)
    }

    /// The later executions of its sender that cancel or replace it.
    fn cancellations(&self, history: &'a History) -> impl Iterator<Item = Committed<'a>> {
        let later = history.committed().filter(|it| it.grain == self.sender.grain && self.sender.is_before(it));
        later.filter(|it| it.change.effects.iter().any(|effect| self.is_cancelled_by(effect)))
    }

    fn is_cancelled_by(&self, effect: &Effect) -> bool {
        let Some(name) = self.durable.schedule.and_then(|schedule| schedule.name) else { return false };
        match effect {
            Effect::Cancel(cancelled) => *cancelled == name,
            Effect::Send(call) => call.schedule.is_some_and(|schedule| schedule.name == Some(name)),
            _ => false,
        }
    }
}

impl fmt::Debug for Outgoing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { target, change } = &self.durable.call;
        let adjective = if self.durable.schedule.is_some() { "scheduled" } else { "durable" };
        write!(f, "the {adjective} call {:?} from {:?} to {target:?}", change.id, self.sender.grain)
    }
}
