//! Durable calls with and without a fallback, and calls that are scheduled, replaced and cancelled.

mod rules;

use tokio::time::sleep;

use crate::caller::Caller;
use crate::change::{DurableCall, Effect, Schedule};
use crate::feature::{Feature, operation};

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(send).weight(3),
        operation!(send_several).weight(2),
        operation!(send_in_a_chain),
        operation!(schedule),
        operation!(schedule_and_cancel).weight(2),
    ],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: &[
        "durable call: Committed",
        "durable call: Fallback",
        "durable call: DeadLetter",
        "durable call: Pending",
        "durable call: cancelled in time",
        "durable call: runs again",
    ],
};

async fn send(mut caller: Caller) {
    let sender = caller.any_grain();
    let target = caller.any_grain();
    let change = caller.unreliable_change().with(Effect::Send(caller.durable_call(target)));
    caller.submit(sender, &change).await;
}

/// Two turns each send two calls to the same grain.
async fn send_several(mut caller: Caller) {
    let sender = caller.any_grain();
    let target = caller.any_grain();
    for _ in 0..2 {
        let mut change = caller.change();
        change.effects.extend((0..2).map(|_| Effect::Send(caller.durable_call(target))));
        caller.submit(sender, &change).await;
    }
}

async fn send_in_a_chain(mut caller: Caller) {
    let [first, second, third] = [(); 3].map(|()| caller.any_grain());
    let mut durable = caller.durable_call(second);
    durable.call.change.effects.push(Effect::Send(caller.durable_call(third)));
    let change = caller.change().with(Effect::Send(durable));
    caller.submit(first, &change).await;
}

/// Schedules two calls for the same time.
async fn schedule(mut caller: Caller) {
    let sender = caller.any_grain();
    let target = if caller.random.one_in(2) { sender } else { caller.any_grain() };
    let schedule = Some(Schedule { delay: caller.random.milliseconds(1..2_000), name: None });
    let mut change = caller.unreliable_change();
    change.effects.extend((0..2).map(|_| Effect::Send(DurableCall { schedule, ..caller.durable_call(target) })));
    caller.submit(sender, &change).await;
}

/// There are two names, so concurrent operations also replace each other's calls.
async fn schedule_and_cancel(mut caller: Caller) {
    let sender = caller.any_grain();
    let target = if caller.random.one_in(2) { sender } else { caller.any_grain() };
    let name = caller.random.pick(&[0, 1]);
    let delay = caller.random.milliseconds(1..1_500);
    let call = DurableCall { schedule: Some(Schedule { delay, name: Some(name) }), ..caller.durable_call(target) };
    let change = caller.change().with(Effect::Send(call));
    caller.submit(sender, &change).await;

    let just_before = delay.saturating_sub(caller.random.milliseconds(0..15));
    sleep(caller.random.pick(&[delay / 2, just_before])).await;
    let cancellation = caller.unreliable_change().with(Effect::Cancel(name));
    caller.submit(sender, &cancellation).await;
}
