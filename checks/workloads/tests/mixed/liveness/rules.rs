//! After the faults have ended, and without a further call, all work finishes or is reported as a problem.

use std::time::Duration;

use gristmill::ClusterIdentity;
use gristmill_core::transaction::keys::Table;
use gristmill_testkit::stored::{PendingWork, WorkKind};

use super::{COUNT_LAG, Report};
use crate::change::Grain;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::Execution;
use crate::history::History;
use crate::queues::may_be_paused;
use crate::topics::blocking_message;

pub(super) const RULES: &[Rule] = rules![
    work_finishes_unless_it_always_fails,
    unfinished_work_is_reported,
    dead_letters_are_reported,
    only_causes_are_reported
];

/// Longer than any change of the workload takes.
const MAX_TURN: Duration = Duration::from_millis(500);

fn work_finishes_unless_it_always_fails(history: &History) -> Verdict {
    for grain in &history.unfinished.turns {
        ensure!(is_retrying(history, grain), "a turn of {grain} is still running");
    }
    for work in &history.unfinished.work {
        ensure!(always_fails(history, work), "{work}");
    }
    Ok(())
}

fn always_fails(history: &History, work: &PendingWork) -> bool {
    match work.kind {
        // The rules of jobs know which of them may be left.
        WorkKind::Job => true,
        WorkKind::Call | WorkKind::ScheduledCall => {
            work.error.is_some() && has_only_failing_calls(history, &work.grain)
        }
        WorkKind::TopicMessages => is_blocked_subscription(history, work),
        WorkKind::Reminder | WorkKind::IndexBuild => false,
    }
}

/// Whether the running turn of a grain is a recent attempt of a change that always fails, or a hook around one.
fn is_retrying(history: &History, grain: &ClusterIdentity) -> bool {
    let now = history.settled_at();
    let mut own = history.observed::<Execution>().filter(|it| it.at < now && it.grain.identity() == *grain);
    let has_failing_change = own.clone().any(|it| it.change.always_fails());
    let last = own.next_back().filter(|_| has_failing_change);
    last.is_some_and(|last| {
        (last.change.always_fails() || last.change.hook.is_some()) && now.time < last.at.time + MAX_TURN
    })
}

/// Pending work has no id, so this compares the numbers of calls.
fn has_only_failing_calls(history: &History, grain: &ClusterIdentity) -> bool {
    let work = history.unfinished.work.iter().filter(|work| work.grain == *grain);
    let unfinished = work.filter(|work| matches!(work.kind, WorkKind::Call | WorkKind::ScheduledCall));
    let pending =
        history.stored_calls.iter().filter(|call| !call.is_deferred && call.is_pending_at(history.settled_at()));
    let failing = pending.filter(|call| call.target.identity() == *grain && call.change.always_fails());
    unfinished.count() <= failing.count()
}

fn is_blocked_subscription(history: &History, work: &PendingWork) -> bool {
    let message = Grain::of(&work.grain).and_then(|grain| blocking_message(history, grain));
    work.kind == WorkKind::TopicMessages && message.is_some()
}

fn unfinished_work_is_reported(history: &History) -> Verdict {
    let report = history.observed::<Report>().next();
    // A pause is no problem, and the rules of queues check that no other job waits.
    for work in history.unfinished.work.iter().filter(|work| !may_be_paused(history, work)) {
        ensure!(report.is_some_and(|it| it.has("failing_calls", &work.grain)), "{work}, is not in {report:?}");
        let is_subscriber = work.kind == WorkKind::TopicMessages;
        history.count(if is_subscriber { "problem: stuck subscriber" } else { "problem: failing call" });
    }
    Ok(())
}

fn dead_letters_are_reported(history: &History) -> Verdict {
    let Some(report) = history.observed::<Report>().next() else { return Ok(()) };
    for letter in history.remaining_calls().filter(|stored| stored.table == Table::DeadLetters) {
        if letter.at.time + COUNT_LAG < report.at.time {
            ensure!(
                report.has("dead_letters", &letter.target.identity()),
                "{:?} is not in {report:?}",
                letter.change.id
            );
            history.count("problem: dead letter");
        }
    }
    Ok(())
}

/// All work that is left fails, so whatever waits is a consequence of that.
fn only_causes_are_reported(history: &History) -> Verdict {
    let Some(report) = history.observed::<Report>().next() else { return Ok(()) };
    for problem in &report.problems {
        let is_wait = ["stuck", "backlog", "delayed_calls", "topic_backlog"].contains(&&*problem.condition);
        ensure!(!is_wait, "{problem:?} has no cause in {report:?}");
    }
    Ok(())
}

impl Report {
    fn has(&self, condition: &str, grain: &ClusterIdentity) -> bool {
        let consequences = self.problems.iter().flat_map(|problem| &problem.consequences);
        self.problems
            .iter()
            .chain(consequences)
            .any(|problem| problem.condition == condition && problem.who == grain.kind)
    }
}
