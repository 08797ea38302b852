//! The hooks of `docs/semantics/activations.md`. The rules of memory judge a skipped `on_deactivate`.

use std::ops::Range;
use std::time::SystemTime;

use gristmill::{CallError, RequestError};
use gristmill_core::transaction::keys::Table;

use crate::atomic::AtomicCall;
use crate::caller::{Mode, Returned, Sent};
use crate::change::{Grain, Hook};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::session::HookCalled;
use crate::history::History;
use crate::operator::{Command, is_commanded};
use crate::recorder::Moment;

pub(super) const RULES: &[Rule] =
    rules![hooks_enclose_the_changes, ended_grain_stays_ended, planned_end_lets_a_hook_call];

fn hooks_enclose_the_changes(history: &History) -> Verdict {
    let commits = history.committed().filter(|commit| commit.grain == Grain::Session);
    for commit in commits.filter(|commit| commit.change.hook != Some(Hook::OnActivate)) {
        let previous = commit.previous.map(|id| history.execution(id));
        let is_open = previous
            .is_some_and(|it| it.process == commit.execution.process && it.change.hook != Some(Hook::OnDeactivate));
        ensure!(is_open, "{:?} follows {previous:?}", commit.execution);
    }
    Ok(())
}

/// Its subscriptions end with it, so only a call to it, or one that it has scheduled, may run `on_activate` again.
fn ended_grain_stays_ended(history: &History) -> Verdict {
    if history.setup.singleton == Some(Grain::Session) {
        return Ok(());
    }
    let commits = || history.committed().filter(|commit| commit.grain == Grain::Session);
    let deactivations = commits().filter(|it| it.change.hook == Some(Hook::OnDeactivate)).map(|it| it.at);
    for ended in history.deletions(Grain::Session).chain(deactivations) {
        let Some(hook) = commits().find(|commit| commit.at > ended) else { continue };
        history.count("hook: follows an end");
        let mut activations = history.activations.iter().filter(|it| it.grain == Grain::Session);
        let was_active = activations.any(|it| Some(it.process) == hook.execution.process && it.contains(ended));
        let is_late = was_active && history.has_failures(&(ended..ended)) && history.has_conflict(&(ended..hook.at));
        ensure!(
            may_be_called(history, &(ended..hook.at), hook.clock)
                || history.permits("An abandoned commit may be applied after the next activation has loaded", is_late)
                || history.permits("A late first commit is not detected", hook.execution.at < ended),
            "{:?} revives a grain that has ended at {ended:?}",
            hook.execution
        );
    }
    Ok(())
}

/// `clock` is the wall clock of the hook that ends the period.
fn may_be_called(history: &History, period: &Range<Moment>, clock: SystemTime) -> bool {
    let is_over = |sent: &Sent| {
        if sent.mode != Mode::Keyed {
            return history.executions_of(sent.change).any(|execution| execution.at < period.start);
        }
        let duplicates = history.observed::<Sent>().filter(|it| it.change == sent.change && it.at < period.end);
        let replies = history.observed::<Returned>().filter(|it| it.change == sent.change && it.at < period.start);
        replies.filter(|reply| reply.result.is_ok()).count() == duplicates.count()
    };
    let mut direct = history.observed::<Sent>().filter(|it| it.target == Grain::Session && it.at < period.end);
    let durable = history.stored_calls.iter().filter(|it| it.owner == Some(Grain::Session) && it.at < period.end);
    let mut due = durable.filter(|it| match it.table {
        Table::Schedule => {
            it.due <= clock + history.clock_offset(period) || is_commanded(history, Command::Retry, it.change.id)
        }
        table => table == Table::Inbox,
    });
    // A late attempt or a duplicate may visit the grain at any time.
    let is_visited = history.observed::<AtomicCall>().any(|call| call.visits(Grain::Session) && call.at < period.end);
    is_visited
        || direct.any(|sent| !is_over(sent))
        || due.any(|call| call.removed.is_none_or(|removed| removed > period.start))
}

/// If restarts overlap, a member may hand its grains over to one that stops next.
fn planned_end_lets_a_hook_call(history: &History) -> Verdict {
    for called in history.observed::<HookCalled>() {
        let period = called.started..called.at;
        if history.has_failures(&period) || history.setup.members > 1 && history.faults_during(&period).count() > 1 {
            continue;
        }
        let is_undone = matches!(
            &called.result,
            Err(error @ CallError::Failed(RequestError::Rejected(_))) if !error.may_have_committed()
        );
        if history
            .permits("The turns that have begun on top of it fail too", is_undone && history.has_conflict(&period))
        {
            continue;
        }
        let mut atomic_calls = history.observed::<AtomicCall>().filter(|call| call.at < called.at);
        let is_cycle = matches!(called.result, Err(CallError::Failed(_)))
            && atomic_calls.any(|call| {
                call.visits(Grain::Profile) && call.visits(Grain::Session) && call.is_in_flight(history, &period)
            });
        if history.permits("that call may reach its deadline first", is_cycle) {
            continue;
        }
        ensure!(called.result.is_ok(), "{called:?}");
        history.count("hook: awaits a call");
    }
    Ok(())
}
