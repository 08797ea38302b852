//! The section "Singletons" of `docs/semantics/activations.md`. The setup chooses the grain.

use std::time::Duration;

use tokio::time::sleep;

use crate::caller::Caller;
use crate::feature::Clusters::All;
use crate::feature::{Feature, Verdict, ensure, operation, rules};
use crate::history::History;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[],
    final_operations: &[operation!(await_singleton).on(All)],
    rules: rules![singleton_is_active_without_a_caller],
    expected_counts: &["singleton: active"],
};

/// A cluster has been stable for a second when it settles, and the backoff is up to two.
const REMAINING_BACKOFF: Duration = Duration::from_millis(1_500);

struct Awaited;

async fn await_singleton(caller: Caller) {
    if caller.setup.singleton.is_some() {
        sleep(REMAINING_BACKOFF).await;
        caller.recorder.record(Awaited);
    }
}

fn singleton_is_active_without_a_caller(history: &History) -> Verdict {
    let Some(grain) = history.setup.singleton else { return Ok(()) };
    let now = history.observed::<Awaited>().next().unwrap().at;
    let is_active = history.activations.iter().any(|it| it.grain == grain && it.contains(now));
    ensure!(is_active, "{grain:?} is not active at {now:?}");
    history.count("singleton: active");
    Ok(())
}
