//! Operators list, count, retry and remove durable calls.

use gristmill::DurableCallStatus::{self, Failing, Refused, Scheduled, Waiting};
use gristmill::{DurableCall, StorageError};
use gristmill_support::wait::poll;
use prost::Message as _;

use crate::journal::{Batch, DAY, Failure, Fixture, HOUR, MINUTE, SECOND, becomes};

async fn list(fixture: &Fixture, status: DurableCallStatus) -> Vec<DurableCall> {
    fixture.context().durable_calls(status).page(usize::MAX).await.unwrap().calls
}

/// The only call with this status, once it has had this number of attempts.
async fn only(fixture: &Fixture, status: DurableCallStatus, attempts: u32) -> DurableCall {
    let is_found = |calls: &Vec<DurableCall>| matches!(&calls[..], [call] if call.attempts() == attempts);
    let mut calls = poll(MINUTE, async || list(fixture, status).await, is_found).await;
    assert!(is_found(&calls), "{status:?} with {attempts} attempts: {calls:?}");
    calls.remove(0)
}

async fn post(fixture: &Fixture, batch: Batch) {
    fixture.journal("alice").post(batch).await.unwrap();
}

fn number(call: &DurableCall) -> u64 {
    u64::decode(call.message().clone()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn each_status_lists_its_calls_with_details() {
    let fixture = Fixture::start().await;
    let begin = fixture.now();
    fixture.controls().failure = Some(("carol", Failure::AppendRejects));
    post(&fixture, Batch::new("carol", 1..2)).await;
    only(&fixture, Refused, 1).await;
    fixture.controls().failure = Some(("bob", Failure::AppendFails));
    post(&fixture, Batch::new("bob", 2..3)).await;
    post(&fixture, Batch::new("dave", 3..4).at(begin + HOUR)).await;
    post(&fixture, Batch::new("log", 4..5).unhosted()).await;

    for (status, grain, message, attempts, error) in [
        (Failing, "bob", 2, 3, Some("INTERNAL: on purpose")),
        (Refused, "carol", 1, 1, Some("NOT_FOUND: no such page")),
        (Scheduled, "dave", 3, 0, None),
        (Waiting, "log", 4, 0, None),
    ] {
        let call = only(&fixture, status, attempts).await;
        assert_eq!((call.status(), &*call.target().identity, call.method()), (status, grain, "append"));
        assert_eq!((number(&call), call.last_error()), (message, error));
        assert_eq!(call.sender(), Some(fixture.journal("alice").grain().identity()));
        assert!((begin - SECOND..begin + SECOND).contains(&call.sent_at()), "{call:?}");
        let next = call.next_attempt().map(|next| next.duration_since(fixture.now()).unwrap());
        match status {
            Failing => assert!((3 * SECOND..=4 * SECOND).contains(&next.unwrap()), "{next:?}"),
            Scheduled => assert!((HOUR - MINUTE..=HOUR).contains(&next.unwrap()), "{next:?}"),
            _ => assert_eq!(next, None),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pages_have_each_call_once() {
    let fixture = Fixture::start().await;
    let later = fixture.now() + DAY;
    // More than one page of a backend scan.
    post(&fixture, Batch::new("bob", 0..600).at(later)).await;
    post(&fixture, Batch::new("carol", 600..1_100).at(later)).await;
    post(&fixture, Batch::new("log", 0..5).unhosted()).await;
    fixture.controls().failure = Some(("bob", Failure::AppendFails));
    post(&fixture, Batch::new("bob", 0..7)).await;
    becomes("failing calls", 7, async || list(&fixture, Failing).await.len()).await;

    for (status, limit, count) in [(Scheduled, 1_050, 1_100), (Scheduled, 100, 1_100), (Waiting, 2, 5), (Failing, 1, 7)]
    {
        let mut calls = Vec::new();
        let mut next = Some(String::new());
        while let Some(cursor) = next {
            let page = fixture.context().durable_calls(status).after(cursor).page(limit).await.unwrap();
            assert_eq!(page.calls.len(), limit.min(count - calls.len()), "{status:?} after {}", calls.len());
            calls.extend(page.calls);
            next = page.next;
        }
        let mut numbers = Vec::from_iter(calls.iter().map(number));
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..count as u64), "{status:?}");
    }
    let invalid = fixture.context().durable_calls(Scheduled).after("page 2").page(1).await;
    assert!(matches!(invalid, Err(StorageError::Invalid(_))), "{invalid:?}");
}

#[tokio::test(start_paused = true)]
async fn retry_runs_a_call_now_and_once() {
    let fixture = Fixture::start().await;
    post(&fixture, Batch::new("bob", 0..1).at(fixture.now() + DAY)).await;
    fixture.controls().failure = Some(("bob", Failure::AppendRejects));
    post(&fixture, Batch::new("bob", 1..2)).await;
    let refused = only(&fixture, Refused, 1).await;
    fixture.controls().failure = Some(("bob", Failure::AppendFails));
    post(&fixture, Batch::new("bob", 2..3)).await;
    // Its next attempt is 16 s away.
    let failing = only(&fixture, Failing, 5).await;
    fixture.controls().failure = None;

    for (call, numbers) in [(failing, &[2][..]), (refused, &[2, 1]), (only(&fixture, Scheduled, 0).await, &[2, 1, 0])] {
        call.run_now().await.unwrap();
        assert_eq!(poll(3 * SECOND, async || fixture.numbers("bob").await, |all| all == numbers).await, numbers);
        assert_eq!(call.run_now().await, Err(StorageError::StaleWriter));
        assert_eq!(call.remove().await, Err(StorageError::StaleWriter));
    }
    assert_eq!(fixture.storage.keys(b"DQRS").await.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn remove_discards_a_call_and_its_fallback() {
    let fixture = Fixture::start().await;
    fixture.controls().failure = Some(("bob", Failure::AppendRejects));
    post(&fixture, Batch::new("bob", 0..1)).await;
    only(&fixture, Refused, 1).await;
    fixture.controls().failure = Some(("bob", Failure::AppendFails));
    post(&fixture, Batch::new("bob", 1..2).or("carol")).await;
    post(&fixture, Batch::new("bob", 2..3).at(fixture.now() + HOUR).or("carol")).await;
    post(&fixture, Batch::new("log", 3..4).unhosted().or("carol")).await;

    for (status, attempts) in [(Failing, 2), (Refused, 1), (Scheduled, 0), (Waiting, 0)] {
        only(&fixture, status, attempts).await.remove().await.unwrap();
    }
    assert_eq!(fixture.storage.keys(b"DQRS").await.len(), 0);
    assert!(fixture.numbers("bob").await.is_empty() && fixture.numbers("carol").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn outdated_listing_changes_nothing() {
    let fixture = Fixture::start().await;
    fixture.controls().failure = Some(("bob", Failure::AppendFails));
    post(&fixture, Batch::new("bob", 0..1)).await;
    let failed_once = only(&fixture, Failing, 1).await;
    only(&fixture, Failing, 2).await;
    post(&fixture, Batch::new("carol", 0..1).at(fixture.now() + HOUR)).await;
    let replaced = only(&fixture, Scheduled, 0).await;
    post(&fixture, Batch::new("carol", 0..1).at(fixture.now() + DAY)).await;

    let before = fixture.storage.keys(b"DQRS").await;
    for call in [failed_once, replaced] {
        assert_eq!(call.run_now().await, Err(StorageError::StaleWriter));
        assert_eq!(call.remove().await, Err(StorageError::StaleWriter));
    }
    assert_eq!(fixture.storage.keys(b"DQRS").await, before);
}

#[tokio::test(start_paused = true)]
async fn client_without_a_storage_cannot_list_calls() {
    let mut cluster = crate::start(1).await;
    let client = cluster.add_client().await;
    let listed = cluster.member(client).context().durable_calls(Waiting).page(1).await;
    assert_eq!(listed.unwrap_err(), StorageError::NoStorage);
}

/// Waiting, failing, scheduled and refused calls, for each member.
fn gauges(fixture: &Fixture) -> Vec<[u64; 4]> {
    let metrics = fixture.cluster.running().map(|member| member.context().metrics().unwrap());
    metrics
        .map(|it| {
            [it.durable_calls_waiting, it.durable_calls_failing, it.durable_calls_scheduled, it.durable_calls_refused]
        })
        .collect()
}

#[tokio::test(start_paused = true)]
async fn gauges_of_all_members_add_up() {
    let mut fixture = Fixture::start().await;
    let sums = |fixture: &Fixture| [0, 1, 2, 3].map(|gauge| gauges(fixture).iter().map(|it| it[gauge]).sum::<u64>());
    fixture.controls().failure = Some(("carol", Failure::AppendRejects));
    post(&fixture, Batch::new("carol", 0..2)).await;
    becomes("dead letters", 2, async || list(&fixture, Refused).await.len()).await;
    fixture.controls().failure = Some(("bob", Failure::AppendFails));
    post(&fixture, Batch::new("bob", 0..3)).await;
    post(&fixture, Batch::new("log", 0..4).unhosted()).await;
    for sender in 0..30 {
        let batch = Batch::new("dave", 0..1).at(fixture.now() + DAY);
        fixture.journal(&sender.to_string()).post(batch).await.unwrap();
    }
    becomes("one member", [4, 3, 30, 2], async || sums(&fixture)).await;

    fixture.cluster.add_member().await;
    fixture.cluster.add_member().await;
    let is_shared = |fixture: &Fixture| gauges(fixture).iter().filter(|it| it[2] > 0).count() > 1;
    becomes("three members", ([4, 3, 30, 2], true), async || (sums(&fixture), is_shared(&fixture))).await;
    fixture.cluster.shutdown(1).await.unwrap();
    becomes("two members", [4, 3, 30, 2], async || sums(&fixture)).await;

    fixture.controls().failure = None;
    for status in [Waiting, Scheduled, Refused] {
        for call in list(&fixture, status).await {
            call.remove().await.unwrap();
        }
    }
    assert_eq!(poll(5 * MINUTE, async || sums(&fixture), |sums| *sums == [0; 4]).await, [0; 4]);
}
