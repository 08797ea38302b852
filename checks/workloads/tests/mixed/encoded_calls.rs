//! Durable calls that the application sends in its own transactions, with and without a key and a wake.

mod rules;

use tokio::time::sleep;

use crate::caller::Caller;
use crate::change::{ChangeId, Grain};
use crate::feature::{Feature, operation};
use crate::grains;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(send_encoded).weight(2), operation!(send_unique)],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: &["encoded call: committed", "encoded call: dead letter", "encoded call: duplicate"],
};

/// A transaction of the application has committed.
#[derive(Debug)]
struct Transaction {
    change: ChangeId,
    target: Grain,
    key: Option<u32>,
    /// The result of the SQL function.
    is_sent: bool,
}

/// Up to three transactions in a row call the same grain.
async fn send_encoded(mut caller: Caller) {
    let target = caller.any_grain();
    for _ in 0..caller.random.range(1..4) {
        commit(&mut caller, target, None).await;
    }
}

/// Another transaction repeats the key, before or after the call has run.
async fn send_unique(mut caller: Caller) {
    let target = caller.any_grain();
    let key = Some(caller.next_id());
    commit(&mut caller, target, key).await;
    sleep(caller.random.milliseconds(0..2_000)).await;
    commit(&mut caller, target, key).await;
}

async fn commit(caller: &mut Caller, target: Grain, key: Option<u32>) {
    let change = caller.unreliable_change();
    let mut call = grains::encode(&caller.context, target, &change);
    if let Some(key) = key {
        call = call.unique(key.to_string());
    }
    let is_sent = caller.recorder.world.send_encoded(&call).await;
    caller.recorder.record_and_note(Transaction { change: change.id, target, key, is_sent });
    if caller.random.one_in(2) {
        call.wake_target();
    }
}
