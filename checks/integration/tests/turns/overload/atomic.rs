//! Atomic calls that wait for the grains of others. Their parts visit the counters in the order of the names.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::CallError;
use tokio::time::{Instant, sleep};

use super::database::Model;
use super::{Fixture, MILLISECOND, MINUTE, SECOND, prepare};

const TIMEOUT: Duration = Duration::from_secs(5);

async fn start(counters: u32) -> Fixture {
    let fixture = Fixture::start(Model::Distant(10 * MILLISECOND)).await;
    prepare(counters, async |number| fixture.counter(number).add(0).await).await;
    fixture
}

/// The part of `from` takes `time`. Returns when the call has ended.
async fn transfer(fixture: &Fixture, [from, to]: [u32; 2], time: Duration, timeout: Duration) -> Instant {
    let parts = (fixture.counter(from).add_slowly(0, time), fixture.counter(to).add(0));
    let result: Result<_, CallError> = fixture.context().atomically(parts).deadline(timeout).await;
    result.unwrap();
    Instant::now()
}

/// The later part starts behind more calls than a grain examines.
#[tokio::test(start_paused = true)]
async fn later_part_passes_a_long_queue_of_newer_calls() {
    let fixture = start(3).await;
    let older = transfer(&fixture, [0, 1], 5 * MILLISECOND, TIMEOUT);
    let newer = async {
        sleep(MILLISECOND).await;
        join_all((0..80).map(|_| transfer(&fixture, [1, 2], Duration::ZERO, TIMEOUT))).await
    };
    let (older, newer) = tokio::join!(older, newer);
    assert!(newer.iter().filter(|end| **end > older).count() >= 32);
}

#[tokio::test(start_paused = true)]
async fn later_part_does_not_pass_an_earlier_call_of_its_task() {
    let fixture = start(3).await;
    let busy = fixture.counter(1).add_slowly(0, 50 * MILLISECOND);
    let first = transfer(&fixture, [1, 2], Duration::ZERO, TIMEOUT);
    let second = transfer(&fixture, [0, 1], Duration::ZERO, SECOND);
    let (busy, first, second) = tokio::join!(biased; busy, first, second);
    busy.unwrap();
    assert!(first < second);
}

#[tokio::test(start_paused = true)]
async fn later_parts_with_short_timeouts_starve_no_call() {
    let fixture = start(6).await;
    let repeat = async |from| loop {
        transfer(&fixture, [from, 4], Duration::ZERO, 2 * SECOND).await;
    };
    let patient = async {
        sleep(SECOND).await;
        let began = Instant::now();
        transfer(&fixture, [4, 5], Duration::ZERO, MINUTE).await - began
    };
    tokio::select! {
        _ = join_all((0..4).map(repeat)) => unreachable!(),
        latency = patient => assert!(latency < SECOND / 5, "{latency:?}"),
    }
}

/// Five times as many calls of the same method wait for the stuck grain. Every tenth healthy call needs a retry.
#[tokio::test(start_paused = true)]
async fn stuck_grain_delays_no_atomic_call_of_other_grains() {
    const STUCK: u32 = 999;

    for time in [Duration::ZERO, 300 * MILLISECOND] {
        let fixture = &start(STUCK + 1).await;
        let doomed = async |number: u32| {
            sleep(number * 10 * MILLISECOND).await;
            let parts = (fixture.counter(number % 500).add_slowly(0, Duration::ZERO), fixture.counter(STUCK).add(0));
            let result: Result<_, CallError> = fixture.context().atomically(parts).await;
            let error = result.unwrap_err().to_string();
            assert!(error.contains("has waited too long for counter/999"), "{error}");
        };
        let healthy = async |number: u32| {
            sleep(number * 50 * MILLISECOND).await;
            let began = Instant::now();
            let busy_time = if number.is_multiple_of(10) { time + 300 * MILLISECOND } else { Duration::ZERO };
            let busy = fixture.counter(750 + number).add_slowly(0, busy_time);
            let (busy, end) = tokio::join!(busy, transfer(fixture, [500 + number, 750 + number], time, TIMEOUT));
            busy.unwrap();
            end - began
        };
        let calls = async { tokio::join!(join_all((0..1_000).map(doomed)), join_all((0..200).map(healthy))).1 };
        let latencies = tokio::select! {
            biased;
            _ = fixture.counter(STUCK).add_slowly(0, MINUTE).deadline(MINUTE) => unreachable!(),
            latencies = calls => latencies,
        };
        let worst = latencies.into_iter().max().unwrap();
        assert!(worst < 2 * time + SECOND, "{worst:?}");
    }
}
