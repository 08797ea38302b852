//! Streams of a ledger's states, and of consecutive numbers.

mod rules;

use std::time::Duration;

use gristmill::CallError;
use gristmill::calls::StreamRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};

use crate::caller::Caller;
use crate::change::{ExecutionId, Grain};
use crate::feature::{Feature, operation};
use crate::recorder::Moment;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[operation!(watch), operation!(stream_numbers)],
    final_operations: &[operation!(watch_without_faults)],
    rules: rules::RULES,
    expected_counts: &["stream: complete", "stream: interrupted", "stream: up to date"],
};

const NUMBERS: usize = 12;

/// What the reader of a stream has received.
#[derive(Debug)]
struct Received<T> {
    grain: Grain,
    started: Moment,
    items: Vec<Item<T>>,
    /// If not, the reader has dropped it.
    has_ended: bool,
}

#[derive(Debug)]
struct Item<T> {
    at: Moment,
    value: Result<T, CallError>,
}

type Watched = Received<Vec<ExecutionId>>;

/// A stream that had the time to catch up with its grain.
#[derive(Debug)]
struct WatchedWithoutFaults(Watched);

async fn watch(mut caller: Caller) {
    let grain = caller.any_ledger();
    let duration = caller.random.milliseconds(100..2_000);
    if let Some(watched) = receive(&caller, grain, caller.ledger(grain).watch(), duration).await {
        caller.recorder.record::<Watched>(watched);
    }
}

async fn stream_numbers(mut caller: Caller) {
    let grain = caller.any_ledger();
    let request = caller.ledger(grain).count_to(NUMBERS, caller.random.milliseconds(0..100));
    if let Some(numbers) = receive(&caller, grain, request, Duration::from_secs(5)).await {
        caller.recorder.record::<Received<usize>>(numbers);
    }
}

async fn watch_without_faults(mut caller: Caller) {
    let grain = caller.any_ledger();
    let mut change = caller.change();
    change.duration = Duration::ZERO;
    let call = async {
        sleep(Duration::from_millis(20)).await;
        caller.call_with_retries(grain, &change).await;
    };
    let reader = receive(&caller, grain, caller.ledger(grain).watch(), Duration::from_millis(200));
    if let (Some(watched), ()) = tokio::join!(reader, call) {
        caller.recorder.record(WatchedWithoutFaults(watched));
    }
}

/// `None` if the stream does not begin.
async fn receive<T>(caller: &Caller, grain: Grain, request: StreamRequest<T>, duration: Duration) -> Option<Received<T>>
where
    T: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let mut received = Received { grain, started: caller.recorder.now(), items: Vec::new(), has_ended: false };
    let mut stream = request.await.ok()?;
    let end = Instant::now() + duration;
    while !received.has_ended
        && let Ok(next) = timeout_at(end, stream.next()).await
    {
        match next {
            Some(value) => received.items.push(Item { at: caller.recorder.now(), value }),
            None => received.has_ended = true,
        }
    }
    Some(received)
}
