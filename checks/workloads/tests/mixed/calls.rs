//! Direct calls: plain, with an idempotency key, and one-way.

mod path;
mod rules;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::caller::{Caller, Mode, TIMEOUT};
use crate::change::Grain;
use crate::feature::Clusters::All;
use crate::feature::{Feature, operation};

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(call).weight(2).rarity(1).on(All),
        operation!(call_with_short_deadline).on(All),
        operation!(call_with_duplicates).weight(2),
        operation!(send_in_sequence).on(All),
        operation!(send_burst).on(All),
    ],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: &["call: has not run", "call: undone", "call: committed with an unknown outcome"],
};

async fn call(mut caller: Caller) {
    let target = grain_or_actor(&mut caller);
    let change = caller.unreliable_change();
    caller.call(target, &change, Mode::Plain, TIMEOUT).await;
}

async fn call_with_short_deadline(mut caller: Caller) {
    let target = caller.any_grain();
    let change = caller.unreliable_change();
    let timeout = caller.random.milliseconds(1..20);
    caller.call(target, &change, Mode::Plain, timeout).await;
}

/// Sends a concurrent duplicate, and a later one.
async fn call_with_duplicates(mut caller: Caller) {
    let target = caller.any_grain();
    let change = caller.unreliable_change();
    let timeouts = [caller.random.milliseconds(1..100), TIMEOUT];
    join_all(timeouts.map(|timeout| caller.call(target, &change, Mode::Keyed, timeout))).await;

    sleep(caller.random.milliseconds(0..1_500)).await;
    caller.call_with_retries(target, &change).await;
}

async fn send_in_sequence(mut caller: Caller) {
    let target = grain_or_actor(&mut caller);
    for mode in [Mode::OneWay, Mode::OneWay, Mode::OneWay, Mode::Plain] {
        let change = caller.change();
        caller.call(target, &change, mode, TIMEOUT).await;
        sleep(caller.random.milliseconds(0..10)).await;
    }
}

async fn send_burst(mut caller: Caller) {
    let target = grain_or_actor(&mut caller);
    let messages: Vec<_> =
        (0..4).map(|_| (caller.change(), caller.random.pick(&[Mode::Plain, Mode::OneWay]))).collect();
    join_all(messages.iter().map(|(change, mode)| caller.call(target, change, *mode, TIMEOUT))).await;
}

fn grain_or_actor(caller: &mut Caller) -> Grain {
    if caller.random.one_in(4) { caller.random.pick(&[Grain::Till, Grain::Lobby]) } else { caller.any_grain() }
}
