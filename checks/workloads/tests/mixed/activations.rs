//! Where and when grains run. Faults and the operations of other features move them.

mod rules;

use std::time::Duration;

use crate::caller::Caller;
use crate::change::{Change, ChangeId, Grain};
use crate::feature::{Feature, operation};

pub(crate) const FEATURE: Feature = Feature {
    operations: &[],
    final_operations: &[operation!(call_each_grain)],
    rules: rules::RULES,
    expected_counts: &["member: evicted while running", "member: rejoins", "member: ends a withdrawal"],
};

/// A call was made after the recovery.
#[derive(Debug)]
struct FinalCall(ChangeId);

async fn call_each_grain(mut caller: Caller) {
    for grain in Grain::STORED.into_iter().chain([Grain::Relay]) {
        let change = Change { duration: Duration::ZERO, ..caller.change() };
        caller.call_with_retries(grain, &change).await;
        caller.recorder.record(FinalCall(change.id));
    }
}
