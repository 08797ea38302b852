//! Changes that are acknowledged from memory: those of write-behind, of a memory grain and of a local batch.

mod causes;
mod rules;
mod transit;

use gristmill_testkit::internal::Internals as _;
use tokio::time::sleep;

pub(crate) use self::transit::{MAX_TRANSIT, lacks_a_host, lacks_a_host_that_joined};
use crate::caller::{Caller, Mode, TIMEOUT};
use crate::change::Grain;
use crate::feature::Clusters::All;
use crate::feature::{Feature, operation};
use crate::metrics::Probe;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(change_in_memory).weight(4), operation!(change_and_deactivate)],
    final_operations: &[operation!(read_metrics).on(All)],
    rules: rules::RULES,
    expected_counts: &[
        "loss: Tracker, Crash",
        "loss: Batcher, Crash",
        "loss: Relay, Move",
        "loss: Session, Eviction",
        "loss: Room, Crash",
        "loss: Room, InTransit(NoSuccessor)",
        "loss: Lobby, InTransit(NoSuccessor)",
        "loss: counted",
        "loss: counted in transit",
        "memory: flushed by a successor",
        "memory: survives a failed commit",
        "memory: reclaimed for the budget",
    ],
};

const TARGETS: [Grain; 3] = [Grain::Tracker, Grain::Batcher, Grain::Relay];

async fn change_in_memory(mut caller: Caller) {
    let target = caller.random.pick(&TARGETS);
    for _ in 0..3 {
        let change = caller.unreliable_change();
        // The next call to a local kind could overtake one that is still in flight.
        if !caller.call(target, &change, Mode::Plain, TIMEOUT).await {
            return;
        }
        sleep(caller.random.milliseconds(0..500)).await;
    }
}

async fn change_and_deactivate(mut caller: Caller) {
    let target = caller.random.pick(&[Grain::Tracker, Grain::Batcher]);
    let change = caller.change();
    caller.call(target, &change, Mode::Plain, TIMEOUT).await;
    caller.deactivate(target).await;
}

async fn read_metrics(caller: Caller) {
    for member in 0..caller.setup.members {
        let recorder = caller.recorder.clone();
        let read = async |context| drop(Probe::new(recorder, context));
        caller.recorder.world.spawn_on(member, read).await.expect("each member runs after the recovery");
    }
}
