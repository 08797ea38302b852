//! The typed timers of the tracker, whose ticks read a row.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill_testkit::internal::Action;
use tokio::time::sleep;

use crate::caller::{Caller, Mode, Returned, TIMEOUT};
use crate::change::{Change, Effect, Grain};
use crate::feature::{Feature, Verdict, ensure, operation, rules};
use crate::grains::tracker::{TICKS, Tick};
use crate::history::History;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(start_timer), operation!(report_while_ticking).rarity(6)],
    final_operations: &[],
    rules: rules![timer_ticks_from_its_start_to_its_stop, outage_delays_no_report],
    expected_counts: &["timer: stopped", "report: answered in an outage"],
};

/// A member notices an outage within 4 s, and a simulated request takes up to 2 s to fail.
const OUTAGE_NOTICED: Duration = Duration::from_secs(6);

/// The time by which the clock of a simulated process may differ from that of the history.
const TIMER_RESOLUTION: Duration = Duration::from_millis(12);

/// Enough for several slow changes.
const MAX_LATENCY: Duration = Duration::from_secs(1);

/// A write-behind change without effects or errors is about to be sent.
struct Reporting(Change);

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
        caller.recorder.record(Reporting(report.clone()));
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

/// This judges a tracker that stays active while an outage is the only fault.
fn outage_delays_no_report(history: &History) -> Verdict {
    let is_outage = |action| matches!(action, Action::Outage | Action::StaggeredOutage);
    for report in history.observed::<Reporting>() {
        let Some(returned) = history.observed::<Returned>().find(|it| it.change == report.0.id) else { continue };
        let Some(outage) = history.faults().filter(|fault| fault.at < returned.at).last() else { continue };
        let mut activations = history.activations.iter().filter(|it| it.grain == Grain::Tracker);
        let Some(activation) = activations.find(|it| it.contains(outage.at) && it.contains(returned.at)) else {
            continue;
        };

        let life = activation.began..returned.at;
        let noticed = outage.at.time + OUTAGE_NOTICED..outage.at.time + outage.duration;
        let may_end = history.is_deactivation_requested(Grain::Tracker, &life)
            || history.is_deletion_requested(Grain::Tracker, returned.at)
            || history.may_move_grains(&life);
        if noticed.contains(&report.at.time) && !may_end && history.faults_during(&life).all(|it| is_outage(it.action))
        {
            let is_prompt = returned.at.time < report.at.time + MAX_LATENCY;
            ensure!(returned.result.is_ok() && is_prompt, "a report at {:?} has {returned:?}", report.at);
            history.count("report: answered in an outage");
        }
    }
    Ok(())
}
