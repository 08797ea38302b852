//! Memory and timers that move with their grain. The rules of [`memory`](crate::memory) judge each reset.

mod rules;

use std::time::Duration;

use futures_util::future::join;
use gristmill_testkit::internal::{Action, Fault, Internals as _};
use tokio::time::sleep;

use crate::caller::{Caller, Mode, TIMEOUT};
use crate::change::{Effect, Grain};
use crate::feature::Clusters::{All, WithoutDatabase};
use crate::feature::{Feature, operation};
use crate::grains::movable::StartsFail;
use crate::operator::drain_and_host;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(play).weight(2).rarity(1).on(All),
        operation!(play_during_a_drain).rarity(4).on(All),
        operation!(move_during_an_outage).rarity(6),
        operation!(disturb_an_outage).rarity(6),
        operation!(move_while_starts_fail).rarity(6).on(All),
    ],
    final_operations: &[operation!(call_movable_grains).on(All), operation!(await_ticks).on(WithoutDatabase)],
    rules: rules::RULES,
    expected_counts: &[
        "move: Room",
        "move: Lobby",
        "move: repeats on_activate",
        "move: outlasts failing starts",
        "move: follows a turn timeout",
        "move: timer continues",
    ],
};

/// A run does that at most once, because it may take over a minute.
struct OutageDisturbed;

async fn play(mut caller: Caller) {
    change_all(&mut caller).await;
}

async fn play_during_a_drain(mut caller: Caller) {
    change_all(&mut caller).await;
    sleep(caller.random.milliseconds(0..300)).await;
    drain_and_host(caller).await;
}

/// Random faults rarely combine an outage, an unsaved change and a move.
async fn move_during_an_outage(mut caller: Caller) {
    change_all(&mut caller).await;
    let member = caller.random.range(0..caller.setup.members);
    let outage = caller.random.pick(&[Action::Outage, Action::LoseDatabase]);
    caller.recorder.world.inject(Fault::new(outage, member, caller.random.milliseconds(2_000..10_000)));
    match caller.random.range(0..3) {
        0 => drain_and_host(caller).await,
        1 => caller.recorder.world.inject(Fault::new(Action::Restart, member, Duration::ZERO)),
        // The member may withdraw.
        _ => {}
    }
}

async fn move_while_starts_fail(mut caller: Caller) {
    change_all(&mut caller).await;
    let duration = caller.random.milliseconds(500..3_000);
    caller.recorder.record_and_note(StartsFail { until: caller.recorder.now().time + duration });
    join(drain_and_host(caller), sleep(duration)).await;
}

/// Gives the members a reason for doubt while they cannot ask the database. Only a new host reaches it.
async fn disturb_an_outage(mut caller: Caller) {
    if caller.recorder.recorded::<OutageDisturbed>(|_| true) > 0 {
        return;
    }
    caller.recorder.record(OutageDisturbed);
    change_all(&mut caller).await;

    let action = caller.random.pick(&[Action::Stall, Action::Crash, Action::Surge]);
    let is_long = action == Action::Crash && caller.setup.has_long_faults;
    let outage = caller.random.milliseconds(if is_long { 60_000..75_000 } else { 4_000..10_000 });
    for member in 0..caller.setup.members {
        caller.recorder.world.inject(Fault::new(Action::LoseDatabase, member, outage));
    }
    sleep(caller.random.milliseconds(0..1_000)).await;
    let member = caller.random.range(0..caller.setup.members);
    caller.recorder.world.inject(Fault::new(action, member, caller.random.milliseconds(500..1_500)));
}

/// Gives each grain that can move something to lose.
pub(crate) async fn change_all(caller: &mut Caller) {
    let start = caller.unreliable_change().with(Effect::StartTimer(caller.random.milliseconds(50..600)));
    caller.submit(Grain::Room, &start).await;
    for target in [Grain::Lobby].into_iter().chain(caller.setup.has_database().then_some(Grain::Tracker)) {
        let change = caller.change();
        caller.call(target, &change, Mode::Plain, TIMEOUT).await;
    }
}

/// Shows what has become of their last states.
async fn call_movable_grains(mut caller: Caller) {
    for target in Grain::MOVABLE {
        let change = caller.change();
        caller.call(target, &change, Mode::Plain, TIMEOUT).await;
    }
}

/// The last call may have started the room from its moved state.
async fn await_ticks(_: Caller) {
    sleep(Duration::from_secs(1)).await;
}
