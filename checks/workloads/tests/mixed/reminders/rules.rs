//! The section "Reminders" of `docs/legacy.md`.

use gristmill::generated::simulation::{ActivityKind, Source};

use super::{ReminderPending, ReminderSet};
use crate::caller::Deleting;
use crate::change::Grain;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::history::History;

pub(super) const RULES: &[Rule] = rules![reminder_fires_at_least_once];

/// A reminder that replaces another fires for both.
fn reminder_fires_at_least_once(history: &History) -> Verdict {
    let is_pending = history.observed::<ReminderPending>().next().is_some();
    let may_be_deleted = history.observed::<Deleting>().any(|deleting| deleting.0 == Grain::Tally);
    let fires = |activity: &ActivityKind| matches!(activity, ActivityKind::TurnBegan { source: Source::Reminder, .. });
    for set in history.observed::<ReminderSet>() {
        if history.activities(Grain::Tally, &(set.started..)).any(fires) {
            history.count("reminder: fired");
            continue;
        }
        ensure!(
            is_pending
                || history.permits("Deleting a grain removes its reminders just before the commit", may_be_deleted),
            "{set:?} never fires"
        );
    }
    Ok(())
}
