//! Only a process that dies while it runs a call counts towards making that call a poison message.

use std::time::Duration;

use gristmill::DurableCallStatus;
use gristmill_support::wait::poll;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::journal::{Batch, Failure, Fixture, MINUTE, SECOND, becomes};
use crate::scripted::{Fault, saves};
use crate::stored::Call;

#[tokio::test(start_paused = true)]
async fn rejections_of_other_callers_delay_no_durable_call() {
    let fixture = Fixture::start().await;
    fixture.storage.delay_commits(Duration::from_millis(20));
    let mut callers = JoinSet::new();
    for _ in 0..16 {
        let bob = fixture.journal("bob");
        callers.spawn(async move {
            loop {
                bob.reject().await.unwrap_err();
                sleep(Duration::from_millis(1)).await;
            }
        });
    }
    fixture.journal("alice").post(Batch::new("bob", 0..20)).await.unwrap();
    let waiting = poll(MINUTE, async || fixture.storage.keys(b"QS").await.len(), |rows| *rows == 0).await;
    callers.shutdown().await;
    assert_eq!((waiting, fixture.dead_letters().await), (0, vec![]), "waiting rows and dead letters");
    assert_eq!(fixture.numbers("bob").await, Vec::from_iter(0..20));
}

/// Fails the commits of a call for longer than eight attempts with backoff take.
async fn outlast_outage(fault: Fault) {
    let fixture = Fixture::start().await;
    fixture.storage.fail_all(fault, saves("bob"));
    fixture.journal("alice").post(Batch::new("bob", 0..1)).await.unwrap();
    sleep(5 * MINUTE).await;
    assert!(fixture.storage.injected() > 0);
    fixture.storage.heal();
    assert_eq!(fixture.dead_letters().await, Vec::<String>::new());
    assert_eq!(fixture.received("bob", 1).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn unavailable_storage_uses_up_no_attempts() {
    outlast_outage(Fault::Unavailable).await;
}

#[tokio::test(start_paused = true)]
async fn cut_connections_use_up_no_attempts() {
    outlast_outage(Fault::Lost).await;
}

#[tokio::test(start_paused = true)]
async fn deactivation_does_not_count_as_a_crash() {
    let fixture = Fixture::start().await;
    fixture.storage.delay_commits(SECOND / 5);
    let sent = fixture.now() - MINUTE;
    fixture.storage.insert((0..5).map(|number| Call::append("bob", number, sent).queued())).await;
    // The grain is deactivated during each commit.
    let end = Instant::now() + 10 * SECOND;
    while Instant::now() < end {
        drop(fixture.journal("bob").grain().deactivate().await);
        sleep(SECOND / 20).await;
    }
    let numbers = fixture.received("bob", 5).await;
    assert_eq!(fixture.context().metrics().unwrap().failed_stored_calls, 0);
    assert_eq!(numbers, [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn call_cut_off_by_shutdown_does_not_count_as_a_crash() {
    let mut fixture = Fixture::start().await;
    fixture.controls().failure = Some(("bob", Failure::AppendHangs));
    fixture.storage.insert([Call::append("bob", 0, fixture.now() - MINUTE).queued()]).await;
    becomes("attempts", 1, async || fixture.controls().attempts).await;
    fixture.cluster.shutdown(0).await.unwrap_err();
    fixture.cluster.restart(0).await;
    becomes("attempts", 2, async || fixture.controls().attempts).await;
    let failing = fixture.context().durable_calls(DurableCallStatus::Failing).page(1).await.unwrap().calls;
    assert_eq!(failing.first().and_then(|call| call.last_error()), None);
}
