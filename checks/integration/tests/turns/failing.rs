//! Calls that cannot be handled count as waiting, and are given up after a day if they have a fallback.

use gristmill_support::wait::poll;
use tokio::time::sleep;

use crate::journal::{Batch, DAY, Failure, Fixture, HOUR, MINUTE, SECOND};

/// The fallback gets the number after a day, and not before. The longest backoff is ten minutes.
async fn falls_back_after_a_day(fixture: &Fixture) {
    sleep(10 * SECOND).await;
    fixture.cluster.jump(DAY - HOUR);
    sleep(10 * SECOND).await;
    assert_eq!(fixture.numbers("fallback").await, [0_u64; 0], "before a day has passed");
    fixture.cluster.jump(HOUR);
    let numbers = poll(11 * MINUTE, async || fixture.numbers("fallback").await, |numbers| !numbers.is_empty()).await;
    assert_eq!(numbers, [0], "after a day");

    // The original call must not run as well.
    fixture.controls().failure = None;
    let left = poll(MINUTE, async || fixture.storage.keys(b"QS").await, Vec::is_empty).await;
    assert_eq!((left, fixture.numbers("bob").await), (vec![], vec![]));
    assert_eq!(fixture.numbers("fallback").await, [0]);
}

async fn send_to_broken_grain(failure: Failure) {
    let fixture = Fixture::start().await;
    fixture.controls().failure = Some(("bob", failure));
    fixture.journal("alice").post(Batch::new("bob", 0..1).or("fallback")).await.unwrap();
    falls_back_after_a_day(&fixture).await;
}

#[tokio::test(start_paused = true)]
async fn call_is_given_up_if_method_fails() {
    send_to_broken_grain(Failure::AppendFails).await;
}

#[tokio::test(start_paused = true)]
async fn call_is_given_up_if_activation_fails() {
    send_to_broken_grain(Failure::ActivationFails).await;
}

#[tokio::test(start_paused = true)]
async fn call_is_given_up_if_activation_panics() {
    send_to_broken_grain(Failure::ActivationPanics).await;
}

#[tokio::test(start_paused = true)]
async fn call_to_unhosted_kind_is_given_up() {
    let fixture = Fixture::start().await;
    fixture.journal("alice").post(Batch::new("bob", 0..1).unhosted().or("fallback")).await.unwrap();
    falls_back_after_a_day(&fixture).await;
}

#[tokio::test(start_paused = true)]
async fn scheduled_call_is_given_up_if_activation_fails() {
    let fixture = Fixture::start().await;
    let bob = fixture.journal("bob");
    bob.post(Batch::new("bob", 0..1).at(fixture.now() + 5 * SECOND).or("fallback")).await.unwrap();
    fixture.controls().failure = Some(("bob", Failure::ActivationFails));
    bob.grain().deactivate().await.unwrap();
    falls_back_after_a_day(&fixture).await;
}

#[tokio::test(start_paused = true)]
async fn scheduled_call_outlives_a_sender_that_cannot_activate() {
    let fixture = Fixture::start().await;
    let alice = fixture.journal("alice");
    alice.post(Batch::new("bob", 0..1).at(fixture.now() + 5 * SECOND).or("fallback")).await.unwrap();
    fixture.controls().failure = Some(("alice", Failure::ActivationFails));
    alice.grain().deactivate().await.unwrap();
    sleep(10 * SECOND).await;
    fixture.cluster.jump(DAY);
    let both = async || [fixture.numbers("bob").await, fixture.numbers("fallback").await].concat();
    assert_eq!(poll(11 * MINUTE, both, |numbers| !numbers.is_empty()).await, [0], "the call or its fallback");
}

#[tokio::test(start_paused = true)]
async fn failing_call_waits_since_its_first_send() {
    let fixture = Fixture::start().await;
    fixture.controls().failure = Some(("bob", Failure::AppendFails));
    fixture.journal("alice").post(Batch::new("bob", 0..1)).await.unwrap();
    sleep(10 * SECOND).await;
    fixture.cluster.jump(7 * DAY);
    sleep(MINUTE).await;
    // Holds between attempts, too, or an alert would never fire.
    for _ in 0..60 {
        let wait = fixture.stored_calls_wait();
        assert!((7 * DAY..7 * DAY + HOUR).contains(&wait), "{wait:?}");
        sleep(SECOND).await;
    }

    fixture.controls().failure = None;
    fixture.cluster.jump(10 * MINUTE);
    assert_eq!(fixture.received("bob", 1).await, [0]);
    let wait = poll(MINUTE, async || fixture.stored_calls_wait(), |wait| *wait < SECOND).await;
    assert!(wait < SECOND, "{wait:?} after the call was handled");
}
