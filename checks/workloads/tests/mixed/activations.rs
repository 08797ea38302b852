//! Where and when grains run. Faults and the operations of other features move them.

mod rules;

use std::time::Duration;

use crate::caller::Caller;
use crate::change::{Change, ChangeId, Grain};
use crate::feature::Clusters::All;
use crate::feature::{Feature, operation};

pub(crate) const FEATURE: Feature = Feature {
    operations: &[],
    final_operations: &[operation!(call_each_grain).on(All)],
    rules: rules::RULES,
    expected_counts: &["member: evicted while running", "member: rejoins", "member: ends a withdrawal"],
};

/// A call was made after the recovery.
#[derive(Debug)]
struct FinalCall(ChangeId);

async fn call_each_grain(mut caller: Caller) {
    let with_database = [Grain::STORED.as_slice(), &[Grain::Relay]].concat();
    for grain in if caller.setup.has_database() { with_database } else { Grain::WITHOUT_DATABASE.into() } {
        let change = Change { duration: Duration::ZERO, ..caller.change() };
        caller.call_with_retries(grain, &change).await;
        caller.recorder.record(FinalCall(change.id));
    }
}
