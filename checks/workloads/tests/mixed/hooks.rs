//! The hooks of the session, which subscribe, schedule, unsubscribe, send, call and save.

mod rules;

use tokio::time::sleep;

use crate::caller::Caller;
use crate::change::{Delivery, Effect, Grain};
use crate::feature::{Feature, operation};

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(suspend_session), operation!(end_session).rarity(3)],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: &["hook: finds a due call", "hook: awaits a call", "hook: follows an end"],
};

/// The call that `on_activate` has scheduled activates the grain again.
async fn suspend_session(mut caller: Caller) {
    let change = caller.change();
    caller.submit(Grain::Session, &change).await;
    caller.deactivate(Grain::Session).await;
}

/// Messages and changes of its subscriptions are in flight during the deletion.
async fn end_session(mut caller: Caller) {
    let grain = caller.announce_deletion(Grain::Session);
    let delivery = caller.random.pick(&[Delivery::Durable, Delivery::AtMostOnce]);
    let change = caller.change().with(Effect::Publish(delivery, caller.change()));
    caller.submit(grain, &change).await;
    if caller.random.one_in(2) {
        caller.deactivate(grain).await;
    }
    sleep(caller.random.milliseconds(0..30)).await;
    drop(caller.context.grain(grain.identity()).delete().await);
}
