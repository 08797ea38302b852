//! The tally's reminder.

mod rules;

use gristmill_testkit::internal::Internals as _;

use crate::caller::Caller;
use crate::change::Grain;
use crate::feature::{Feature, operation};
use crate::grains::TallyClient;
use crate::recorder::Moment;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(set_a_reminder).rarity(3)],
    final_operations: &[operation!(read_reminders)],
    rules: rules::RULES,
    expected_counts: &["reminder: fired"],
};

#[derive(Debug)]
struct ReminderSet {
    started: Moment,
}

/// The reminder is stored at the end. The rules of liveness judge whether it is overdue.
struct ReminderPending;

async fn set_a_reminder(mut caller: Caller) {
    let tally = TallyClient::new(&caller.context, Grain::Tally.name());
    let started = caller.recorder.now();
    if tally.set_reminder(caller.random.range(0..1_500) as u64).await.is_ok() {
        caller.recorder.record_and_note(ReminderSet { started });
    }
}

async fn read_reminders(caller: Caller) {
    let database = caller.recorder.world.database().unwrap();
    if !database.reminders(&Grain::Tally.identity()).await.unwrap().is_empty() {
        caller.recorder.record(ReminderPending);
    }
}
