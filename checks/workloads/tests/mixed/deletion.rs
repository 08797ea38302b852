//! Deletion by a turn, by a caller and by an operator.

mod rules;

use gristmill::report::internal::Inspector;
use tokio::time::timeout;

use crate::caller::{Caller, TIMEOUT};
use crate::change::{Effect, Grain, Schedule};
use crate::feature::{Feature, operation};
use crate::history::History;
use crate::recorder::Moment;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(delete_in_a_turn).rarity(4),
        operation!(delete_by_a_durable_call).rarity(4),
        operation!(delete).rarity(4),
        operation!(erase).rarity(4),
        operation!(erase_all).rarity(4),
    ],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: &["deletion: committed"],
};

const TARGETS: [Grain; 5] =
    [Grain::DELETABLE_LEDGER, Grain::DELETABLE_LEDGER, Grain::Tally, Grain::Tracker, Grain::Session];

/// A deletion from outside has returned `Ok`.
#[derive(Debug)]
struct Deleted {
    grain: Grain,
    started: Moment,
}

/// The erasure of this grain's kind is about to begin.
#[derive(Debug)]
struct Erasing {
    grain: Grain,
    started: Moment,
}

/// It has returned or timed out. This is missing if its caller has crashed.
struct ErasureEnded {
    started: Moment,
}

/// It has returned `Ok`.
#[derive(Debug)]
struct Erased {
    grain: Grain,
    started: Moment,
}

/// Whether an erasure may have cancelled a call to the grain in this commit. Its requests can arrive late, but they
/// name only calls that were sent before it ended.
pub(crate) fn may_be_erased_at(history: &History, grain: Grain, sent: Moment, commit: Moment) -> bool {
    history.observed::<Erasing>().filter(|erasing| erasing.grain == grain && erasing.at < commit).any(|erasing| {
        let ended = history.observed::<ErasureEnded>().find(|ended| ended.started == erasing.started);
        sent.time <= ended.map_or(erasing.at.time + TIMEOUT, |ended| ended.at.time)
    })
}

/// The call that the deleting turn sends must still be delivered.
async fn delete_in_a_turn(mut caller: Caller) {
    let grain = choose_target(&mut caller);
    let call = caller.durable_call(Grain::Ledger(0));
    let change = caller.unreliable_change().with(Effect::Send(call)).with(Effect::Delete);
    caller.submit(grain, &change).await;
}

/// A second call waits in the inbox during the deletion.
async fn delete_by_a_durable_call(mut caller: Caller) {
    let grain = choose_target(&mut caller);
    let sender = caller.any_grain();
    let mut deletion = caller.durable_call(grain);
    deletion.call.change.effects.push(Effect::Delete);
    let change = caller.change().with(Effect::Send(deletion)).with(Effect::Send(caller.durable_call(grain)));
    caller.submit(sender, &change).await;
}

async fn delete(mut caller: Caller) {
    let grain = choose_target(&mut caller);
    let started = caller.recorder.now();
    if caller.context.grain(grain.identity()).delete().await.is_ok() {
        caller.recorder.record_and_note(Deleted { grain, started });
    }
}

async fn erase(mut caller: Caller) {
    let grain = choose_target(&mut caller);
    let started = caller.recorder.now();
    if Inspector(caller.context).erase(grain.identity()).await.is_ok() {
        caller.recorder.record_and_note(Deleted { grain, started });
    }
}

/// A ledger has just scheduled a call for the only grain of the kind.
async fn erase_all(mut caller: Caller) {
    let grain = caller.random.pick(&[Grain::Tally, Grain::Tracker, Grain::Session]);
    let mut call = caller.durable_call(grain);
    call.schedule = Some(Schedule { delay: caller.random.milliseconds(1..2_000), name: None });
    let change = caller.change().with(Effect::Send(call));
    caller.submit(Grain::Ledger(0), &change).await;

    let started = caller.recorder.now();
    caller.recorder.record_and_note(Erasing { grain: caller.announce_deletion(grain), started });
    let erasure = caller.context.operator("workload").erase_all([grain.identity().kind]).whole_kind();
    let result = timeout(TIMEOUT, erasure.run()).await;
    caller.recorder.record(ErasureEnded { started });
    if let Ok(Ok(_)) = result {
        caller.recorder.record_and_note(Deleted { grain, started });
        caller.recorder.record_and_note(Erased { grain, started });
    }
}

fn choose_target(caller: &mut Caller) -> Grain {
    let grain = caller.random.pick(&TARGETS);
    caller.announce_deletion(grain)
}
