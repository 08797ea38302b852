//! The typed timers of the tracker, whose ticks read a row.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::caller::{Caller, Mode, TIMEOUT};
use crate::change::{Effect, Grain};
use crate::feature::{Feature, Verdict, ensure, operation, rules};
use crate::grains::tracker::{TICKS, Tick};
use crate::history::History;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(start_timer), operation!(report_while_ticking).rarity(6)],
    final_operations: &[],
    rules: rules![timer_ticks_from_its_start_to_its_stop],
    expected_counts: &["timer: stopped"],
};

/// The time by which the clock of a simulated process may differ from that of the history.
const TIMER_RESOLUTION: Duration = Duration::from_millis(12);

async fn start_timer(mut caller: Caller) {
    let change = caller.unreliable_change().with(Effect::StartTimer(caller.random.milliseconds(1..300)));
    caller.submit(Grain::Tracker, &change).await;
}

async fn report_while_ticking(mut caller: Caller) {
    let start = caller.change().with(Effect::StartTimer(Duration::from_millis(2_500)));
    caller.submit(Grain::Tracker, &start).await;

    let reports: Vec<_> = (0..10).map(|_| caller.change()).collect();
    let caller = &caller;
    join_all((0..).zip(reports).map(|(second, report)| async move {
        sleep(Duration::from_secs(second)).await;
        caller.call(Grain::Tracker, &report, Mode::Plain, TIMEOUT).await;
    }))
    .await;
}

fn timer_ticks_from_its_start_to_its_stop(history: &History) -> Verdict {
    for tick in history.observed::<Tick>() {
        let starter = history.execution(tick.starter);
        ensure!(tick.is_starter_in_log, "{tick:?}, but {starter:?} was undone");

        let [Effect::StartTimer(period)] = starter.change.effects[..] else { unreachable!("it has no other effect") };
        let number = history.observed::<Tick>().filter(|it| it.starter == tick.starter && it.at <= tick.at).count();
        let running = starter.at..tick.at;
        let latest = tick.at.time + history.clock_offset(&running) + TIMER_RESOLUTION;
        ensure!(latest >= starter.at.time + period * number as u32, "{tick:?} is early for {starter:?}");

        // A failed commit undoes the turns that have run on top of it.
        ensure!(number <= TICKS || history.has_failures(&running), "{tick:?} follows the stop of its timer");
        if number == TICKS {
            history.count("timer: stopped");
        }
    }
    Ok(())
}
