//! Metadata and an interceptor. Every other operation of any feature tags its calls.

mod rules;

use crate::caller::Caller;
use crate::change::{Change, Effect, Grain};
use crate::feature::{Feature, operation};
use crate::grains::DENIED_TAG;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(call_with_a_denied_tag).rarity(4), operation!(send_with_a_denied_tag).rarity(4)],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: &["metadata: inherited"],
};

async fn call_with_a_denied_tag(mut caller: Caller) {
    let ledger = caller.any_ledger();
    let change = Change { tag: Some(DENIED_TAG), ..caller.change() };
    caller.submit(ledger, &change).await;
}

/// The profile has no interceptor, and that of the ledger must not run for a durable call.
async fn send_with_a_denied_tag(mut caller: Caller) {
    caller.tag = Some(DENIED_TAG);
    let ledger = caller.any_ledger();
    let change = caller.change().with(Effect::Send(caller.durable_call(ledger)));
    caller.submit(Grain::Profile, &change).await;
}
