//! The recurring calls of `docs/semantics/scheduling.md`. The rules of liveness judge an overdue series.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gristmill::storage::NewState;
use gristmill::{ClusterIdentity, GrainClient as _};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::Table;

use super::TARGETS;
use crate::feature::{Rule, Verdict, ensure, rules};
use crate::grains::meter::{HOLDER, Meter, MeterClient, PERIOD, is_cron};
use crate::history::History;

pub(super) const RULES: &[Rule] = rules![each_run_takes_effect_once_in_order, series_lasts_until_it_is_cancelled];

fn each_run_takes_effect_once_in_order(history: &History) -> Verdict {
    let started = last_state(history, HOLDER).started;
    for (series, runs) in TARGETS.into_iter().flat_map(|target| last_state(history, target).runs) {
        for (number, run) in (1..).zip(&runs) {
            let rounding = due(&series, started[&series], number).duration_since(run.due);
            ensure!(rounding.is_ok_and(|it| it < Duration::from_millis(1)), "run {number} of {series} in {runs:?}");
            history.count(if is_cron(&series) { "series: cron run" } else { "series: run" });
        }
    }
    Ok(())
}

fn series_lasts_until_it_is_cancelled(history: &History) -> Verdict {
    let holder = last_state(history, HOLDER);
    for series in holder.started.keys() {
        let key = Table::Schedule.key(&identity(HOLDER), &[&StoredCall::hash_of_name(series)]);
        let is_stored = history.rows.iter().any(|row| row.key == key && row.removed.is_none());
        if holder.cancelled.contains(series) {
            ensure!(!is_stored, "{series} is stored after its cancellation");
            history.count("series: cancelled");
        } else {
            ensure!(is_stored, "{series} has ended by itself");
        }
    }
    for (series, runs) in &holder.runs {
        ensure!(!runs.iter().any(|run| run.is_after_cancellation), "{series} runs after its cancellation: {runs:?}");
    }
    Ok(())
}

fn due(series: &str, start: SystemTime, number: u32) -> SystemTime {
    if !is_cron(series) {
        return start + number * PERIOD;
    }
    let minutes = start.duration_since(UNIX_EPOCH).unwrap().as_secs() / 60;
    UNIX_EPOCH + Duration::from_mins(minutes + u64::from(number))
}

fn last_state(history: &History, name: &str) -> Meter {
    let changes = history.commits.iter().rev().filter_map(|commit| commit.sent.commit.state.as_ref());
    let state = changes.filter(|change| change.grain == identity(name)).find_map(|change| match &change.new {
        NewState::Record(record) => Some(serde_json::from_slice(&record.data).unwrap()),
        NewState::Version(_) | NewState::Nothing => None,
    });
    state.unwrap_or_default()
}

fn identity(name: &str) -> ClusterIdentity {
    ClusterIdentity::new(MeterClient::KIND, name)
}
