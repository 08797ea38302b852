//! Calls keep their order unless a method fails.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill_support::wait::poll;
use tokio::time::sleep;

use crate::journal::{Batch, Failure, Fixture, MINUTE, SECOND};
use crate::scripted::{Fault, saves};

#[tokio::test(start_paused = true)]
async fn durable_calls_keep_order_across_two_crashes() {
    let mut fixture = Fixture::start().await;
    fixture.controls().failure = Some(("bob", Failure::AppendHangs));
    fixture.journal("alice").post(Batch::new("bob", 0..5)).await.unwrap();
    for crash in 1..=2 {
        assert_eq!(poll(MINUTE, async || fixture.controls().attempts, |attempts| *attempts >= crash).await, crash);
        fixture.cluster.crash(0).await;
        if crash == 2 {
            fixture.controls().failure = None;
        }
        // The calls are overdue when the member returns.
        fixture.cluster.jump(2 * SECOND);
        fixture.cluster.restart(0).await;
    }
    assert_eq!(fixture.received("bob", 5).await, [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn durable_calls_keep_order_across_failed_commits() {
    for fault in [Fault::Unavailable, Fault::Lost] {
        let fixture = Fixture::start().await;
        fixture.storage.fail_all(fault, saves("bob"));
        fixture.journal("alice").post(Batch::new("bob", 0..20)).await.unwrap();
        sleep(5 * SECOND).await;
        assert!(fixture.storage.injected() > 0);
        fixture.storage.heal();
        assert_eq!(fixture.received("bob", 20).await, Vec::from_iter(0..20), "{fault:?}");
    }
}

/// A member whose reads overtake each other, as on a pool of connections. Alice is active and was looked up.
async fn start_with_uneven_reads() -> Fixture {
    let fixture = Fixture::start().await;
    let mut latencies = [9, 2, 7, 1, 5].map(Duration::from_millis).into_iter().cycle();
    fixture.storage.delay_scans(move |_| latencies.next().unwrap());
    assert_eq!(fixture.numbers("alice").await, [0_u64; 0]);
    fixture
}

#[tokio::test(start_paused = true)]
async fn joined_calls_with_keys_keep_order() {
    let fixture = start_with_uneven_reads().await;
    let clients = Vec::from_iter((0..20).map(|number| fixture.journal("alice").once(number.to_string())));
    for answer in join_all(clients.iter().zip(0..).map(|(client, number)| client.append(number))).await {
        answer.unwrap();
    }
    assert_eq!(fixture.numbers("alice").await, Vec::from_iter(0..20));
}

#[tokio::test(start_paused = true)]
async fn plain_call_does_not_overtake_call_with_key() {
    let fixture = start_with_uneven_reads().await;
    let keyed = fixture.journal("alice").once("key");
    let plain = fixture.journal("alice");
    assert_eq!(join_all([keyed.append(0), plain.append(1)]).await, [Ok(1), Ok(2)]);
}
