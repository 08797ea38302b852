//! The section "Reminders" of `docs/legacy.md`.

use gristmill::generated::simulation::{ActivityKind, Source};
use gristmill::storage::NewState;
use gristmill_testkit::internal::Event;

use super::{ReminderPending, ReminderSet};
use crate::caller::TIMEOUT;
use crate::change::Grain;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::history::History;

pub(super) const RULES: &[Rule] = rules![reminder_fires_at_least_once];

/// A reminder that replaces another fires for both.
fn reminder_fires_at_least_once(history: &History) -> Verdict {
    let is_pending = history.observed::<ReminderPending>().next().is_some();
    let fires = |activity: &ActivityKind| matches!(activity, ActivityKind::TurnBegan { source: Source::Reminder, .. });
    for set in history.observed::<ReminderSet>() {
        if history.activities(Grain::Tally, &(set.started..)).any(fires) {
            history.count("reminder: fired");
            continue;
        }
        let may_be_deleted = may_be_deleted(history, set);
        ensure!(
            is_pending
                || history.permits("Deleting a grain removes its reminders just before the commit", may_be_deleted),
            "{set:?} never fires"
        );
    }
    Ok(())
}

/// The commit of the deletion may fail, and a fault may prevent it.
fn may_be_deleted(history: &History, set: &ReminderSet) -> bool {
    let waiting = history.period_with_recovery(set.started, TIMEOUT);
    let is_attempted = history.events_during(&(set.started..)).any(deletes_tally);
    let is_interrupted = history.has_faults(&waiting)
        && (history.loses_a_peer(&waiting) || history.is_deactivated(Grain::Tally, &waiting));
    history.is_deletion_requested(Grain::Tally, history.settled_at()) && (is_attempted || is_interrupted)
}

fn deletes_tally(event: &Event) -> bool {
    let Event::Commit(sent, _) = event else { return false };
    let Some(change) = &sent.commit.state else { return false };
    change.new == NewState::Nothing && change.grain == Grain::Tally.identity()
}
