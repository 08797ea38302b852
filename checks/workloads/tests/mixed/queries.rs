//! Queries of the indexes on the last entry of a log. Only the next version has the tally's index.

mod rules;

use std::time::Duration;

use gristmill::GrainClient as _;
use tokio::time::timeout;

use crate::caller::Caller;
use crate::change::Grain;
use crate::feature::{Feature, operation};
use crate::grains::{Execution, Ledger, TallyLog};
use crate::recorder::Moment;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(query_recent_ledgers), operation!(query_new_index)],
    final_operations: &[operation!(query_all_ledgers), operation!(query_new_index)],
    rules: rules::RULES,
    expected_counts: &["query: old index", "query: new index"],
};

/// A query of an index that no member has would wait for its deadline.
const NEW_INDEX_TIMEOUT: Duration = Duration::from_millis(100);

const PAGE: usize = 100;

/// A query has returned the grains whose last entry is at least `from`.
#[derive(Debug)]
struct Query {
    candidates: &'static [Grain],
    from: u32,
    started: Moment,
    names: Vec<String>,
}

async fn query_recent_ledgers(mut caller: Caller) {
    let executions = caller.recorder.recorded::<Execution>(|_| true);
    let from = executions.saturating_sub(caller.random.range(0..8));
    query_ledgers(&caller, from as u32).await;
}

async fn query_all_ledgers(caller: Caller) {
    query_ledgers(&caller, 0).await;
}

async fn query_ledgers(caller: &Caller, from: u32) {
    let started = caller.recorder.now();
    let Ok(page) = caller.context.find(Ledger::LATEST).range(from..).page(PAGE).await else { return };
    let names = page.grains.iter().map(|ledger| ledger.grain_name().into()).collect();
    caller.recorder.counts.add("query: old index");
    caller.recorder.record_and_note(Query { candidates: &Grain::LEDGERS, from, started, names });
}

async fn query_new_index(caller: Caller) {
    let started = caller.recorder.now();
    let Ok(Ok(page)) = timeout(NEW_INDEX_TIMEOUT, caller.context.find(TallyLog::LATEST).page(PAGE)).await else {
        return;
    };
    let names = page.grains.iter().map(|tally| tally.grain_name().into()).collect();
    caller.recorder.counts.add("query: new index");
    caller.recorder.record_and_note(Query { candidates: &[Grain::Tally], from: 0, started, names });
}
