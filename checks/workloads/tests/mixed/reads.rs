//! Reads of a ledger's state and of its collection.

mod rules;

use std::time::Duration;

use crate::caller::Caller;
use crate::change::{ExecutionId, Grain};
use crate::feature::{Feature, operation};
use crate::recorder::Moment;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(read), operation!(read_around_a_change).weight(2)],
    final_operations: &[operation!(read_all)],
    rules: rules::RULES,
    expected_counts: &["read: State", "read: StateAtOnce", "read: Rows", "read: RowsInTurn"],
};

/// A read has succeeded.
#[derive(Debug)]
struct Read {
    grain: Grain,
    source: Source,
    started: Moment,
    entries: Vec<ExecutionId>,
    /// If it is a turn, the execution that precedes it.
    previous: Option<ExecutionId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    State,
    StateAtOnce,
    Rows,
    RowsInTurn,
}

const SOURCES: [Source; 4] = [Source::State, Source::StateAtOnce, Source::Rows, Source::RowsInTurn];

async fn read(mut caller: Caller) {
    let grain = caller.any_ledger();
    let source = caller.random.pick(&SOURCES);
    let duration = caller.random.milliseconds(0..100);
    read_from(&caller, grain, source, duration).await;
}

/// Reads while a change is being committed, and after its reply.
async fn read_around_a_change(mut caller: Caller) {
    let grain = caller.any_ledger();
    let source = caller.random.pick(&SOURCES);
    let change = caller.unreliable_change();
    let delay = change.duration + caller.random.milliseconds(0..4);
    let concurrent_read = async {
        tokio::time::sleep(delay).await;
        read_from(&caller, grain, source, Duration::ZERO).await;
    };
    tokio::join!(caller.call_with_retries(grain, &change), concurrent_read);
    read_from(&caller, grain, source, Duration::ZERO).await;
}

async fn read_all(caller: Caller) {
    for grain in Grain::LEDGERS {
        read_from(&caller, grain, Source::State, Duration::ZERO).await;
        read_from(&caller, grain, Source::Rows, Duration::ZERO).await;
    }
}

async fn read_from(caller: &Caller, grain: Grain, source: Source, duration: Duration) {
    let ledger = caller.ledger(grain);
    let started = caller.recorder.now();
    let mut previous = None;
    let result = match source {
        Source::State => ledger.log(duration).await,
        Source::StateAtOnce => ledger.log_at_once().await,
        Source::Rows => ledger.rows().await,
        Source::RowsInTurn => {
            let rows = ledger.rows_in_turn().await;
            previous = rows.as_ref().ok().and_then(|rows| rows.previous);
            rows.map(|rows| rows.entries)
        }
    };
    if let Ok(entries) = result {
        caller.recorder.counts.add(format!("read: {source:?}"));
        caller.recorder.record_and_note(Read { grain, source, started, entries, previous });
    }
}
