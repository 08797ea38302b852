//! The hooks of `docs/semantics/activations.md`. The rules of memory judge a skipped `on_deactivate`.

use std::ops::Range;

use gristmill_testkit::internal::Action;

use crate::caller::{Mode, Returned, Sent};
use crate::change::{Grain, Hook};
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::session::HookCalled;
use crate::history::History;
use crate::recorder::Moment;

pub(super) const RULES: &[Rule] =
    rules![hooks_enclose_the_changes, deleted_grain_stays_deleted, planned_end_lets_a_hook_call];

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

fn deleted_grain_stays_deleted(history: &History) -> Verdict {
    if history.setup.singleton == Some(Grain::Session) {
        return Ok(());
    }
    for deleted in history.deletions(Grain::Session) {
        let Some(hook) = history.committed().find(|it| it.grain == Grain::Session && it.at > deleted) else { continue };
        history.count("hook: follows a deletion");
        ensure!(
            may_be_called(history, &(deleted..hook.at))
                || history.permits("A late first commit is not detected", hook.execution.at < deleted),
            "{:?} undoes the deletion at {deleted:?}",
            hook.execution
        );
    }
    Ok(())
}

fn may_be_called(history: &History, period: &Range<Moment>) -> bool {
    let is_over = |sent: &Sent| {
        if sent.mode != Mode::Keyed {
            return history.executions_of(sent.change).any(|execution| execution.at < period.start);
        }
        let duplicates = history.observed::<Sent>().filter(|it| it.change == sent.change && it.at < period.end);
        let replies = history.observed::<Returned>().filter(|it| it.change == sent.change && it.at < period.start);
        replies.filter(|reply| reply.result.is_ok()).count() == duplicates.count()
    };
    let mut direct = history.observed::<Sent>().filter(|it| it.target == Grain::Session && it.at < period.end);
    let mut durable = history.stored_calls.iter().filter(|it| it.target == Grain::Session && it.at < period.end);
    direct.any(|sent| !is_over(sent))
        || durable.any(|call| !call.is_deferred && call.removed.is_none_or(|removed| removed > period.start))
}

/// Several members that stop at once may fail each other's calls.
fn planned_end_lets_a_hook_call(history: &History) -> Verdict {
    for called in history.observed::<HookCalled>() {
        let period = called.started..called.at;
        let actions: Vec<_> = history.faults_during(&period).map(|fault| fault.action).collect();
        let may_stop_all =
            matches!(actions[..], [Action::RestartAll | Action::UpgradeAll | Action::RollbackAll] | [_, _, ..]);
        if history.has_failures(&period) || may_stop_all && history.setup.members > 1 {
            continue;
        }
        ensure!(called.result.is_ok(), "{called:?}");
        history.count("hook: awaits a call");
    }
    Ok(())
}
