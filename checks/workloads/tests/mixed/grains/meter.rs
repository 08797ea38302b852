//! The grain with recurring calls. All runs of a series have one message, so they cannot be changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use gristmill::Turn;
use gristmill::durable::Recurrence;

/// The meter that schedules all series.
pub(crate) const HOLDER: &str = "holder";

pub(crate) const PERIOD: Duration = Duration::from_secs(1);

/// The number of runs after which a series is cancelled.
const RUNS: usize = 3;

#[gristmill::value]
#[derive(Default, Clone)]
pub(crate) struct Meter {
    /// The start of each series of this grain, by name.
    pub(crate) started: BTreeMap<String, SystemTime>,
    pub(crate) cancelled: BTreeSet<String>,
    /// The runs that this grain has received.
    pub(crate) runs: BTreeMap<String, Vec<Run>>,
}

#[gristmill::value]
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) due: SystemTime,
    pub(crate) is_after_cancellation: bool,
}

#[gristmill::grain]
impl Meter {
    /// Another `revision` makes it a different call with the same rule.
    pub fn schedule(&mut self, turn: &Turn<Self>, series: String, target: String, revision: usize) {
        if self.cancelled.contains(&series) {
            return;
        }
        let start = *self.started.entry(series.clone()).or_insert_with(|| turn.now());
        let rule = if is_cron(&series) { Recurrence::cron("* * * * *", "UTC") } else { Recurrence::interval(PERIOD) };
        let rule = rule.starting(start).catch_up(true);
        turn.every(rule).named(&series).send(MeterClient::new(turn, target).measure(series.clone(), revision));
    }

    pub fn cancel(&mut self, turn: &Turn<Self>, series: String) {
        turn.cancel_named(&series);
        self.cancelled.insert(series);
    }

    fn measure(&mut self, turn: &Turn<Self>, series: String, _revision: usize) {
        let runs = self.runs.entry(series.clone()).or_default();
        runs.push(Run { due: turn.due(), is_after_cancellation: self.cancelled.contains(&series) });
        if runs.len() == RUNS {
            turn.send(MeterClient::new(turn, HOLDER).cancel(series));
        }
    }
}

/// Whether the series runs at each full minute, instead of after each [`PERIOD`].
pub(crate) fn is_cron(series: &str) -> bool {
    series.ends_with("-3")
}
