//! After the faults have ended, and without a further call, all work finishes or is reported as a problem.

use gristmill::ClusterIdentity;
use gristmill_core::transaction::keys::Table;
use gristmill_testkit::stored::{PendingWork, WorkKind};

use super::{COUNT_LAG, Report};
use crate::change::Grain;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::Execution;
use crate::history::History;
use crate::known_bugs::KnownBug;

pub(super) const RULES: &[Rule] =
    rules![work_finishes_unless_it_always_fails, unfinished_work_is_reported, dead_letters_are_reported];

fn work_finishes_unless_it_always_fails(history: &History) -> Verdict {
    ensure!(
        history.unfinished.turns.iter().all(|grain| has_failing_change(history, grain)),
        "{:?}",
        history.unfinished
    );
    for work in &history.unfinished.work {
        ensure!(always_fails(history, work), "{work}");
    }
    Ok(())
}

fn always_fails(history: &History, work: &PendingWork) -> bool {
    match work.kind {
        // The rules of jobs know which of them may be left.
        WorkKind::Job => true,
        WorkKind::Call | WorkKind::ScheduledCall => work.error.is_some() && has_failing_change(history, &work.grain),
        WorkKind::TopicMessages => has_failing_change(history, &work.grain),
        WorkKind::Reminder | WorkKind::IndexBuild => false,
    }
}

fn has_failing_change(history: &History, grain: &ClusterIdentity) -> bool {
    history.observed::<Execution>().any(|it| Some(it.grain) == Grain::of(grain) && it.change.always_fails())
}

fn unfinished_work_is_reported(history: &History) -> Verdict {
    let report = history.observed::<Report>().next();
    for work in &history.unfinished.work {
        if history.tolerates(KnownBug::StuckSubscriberIsNotReported, work.kind == WorkKind::TopicMessages) {
            continue;
        }
        ensure!(report.is_some_and(|it| it.has("failing_calls", &work.grain)), "{work}, is not in {report:?}");
        history.count("problem: failing call");
    }
    Ok(())
}

fn dead_letters_are_reported(history: &History) -> Verdict {
    let Some(report) = history.observed::<Report>().next() else { return Ok(()) };
    for letter in history.remaining_calls.iter().filter(|stored| stored.table == Table::DeadLetters) {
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

impl Report {
    fn has(&self, condition: &str, grain: &ClusterIdentity) -> bool {
        self.problems.iter().any(|problem| problem.condition == condition && problem.who == grain.kind)
    }
}
