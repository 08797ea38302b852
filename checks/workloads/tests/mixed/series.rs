//! Recurring calls, which are scheduled again and cancelled while they run.

mod rules;

use std::time::Duration;

use tokio::time::sleep;

use crate::caller::Caller;
use crate::feature::{Feature, operation};
use crate::grains::meter::{HOLDER, MeterClient, PERIOD, is_cron};

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(run_a_series).rarity(3)],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: &["series: run", "series: cron run", "series: cancelled"],
};

const TARGETS: [&str; 2] = [HOLDER, "other"];

async fn run_a_series(mut caller: Caller) {
    let holder = MeterClient::new(&caller.context, HOLDER);
    let target = caller.random.pick(&TARGETS);
    let series = format!("{target}-{}", caller.random.range(0..4));
    for _ in 0..2 {
        drop(holder.schedule(series.clone(), target.into(), caller.random.range(0..2)).await);
        sleep(PERIOD + caller.random.milliseconds(0..300)).await;
    }
    if is_cron(&series) {
        sleep(Duration::from_mins(1)).await;
    }
    if caller.random.one_in(2) {
        drop(holder.cancel(series).await);
    }
}
