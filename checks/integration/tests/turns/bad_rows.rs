//! Orphan attempt markers and undecodable rows affect no other call.

use bytes::Bytes;
use gristmill::RowChange;
use gristmill_support::wait::poll;
use tokio::time::sleep;

use crate::journal::{Batch, Fixture, HOUR, MINUTE, SECOND, becomes};
use crate::stored::{self, Call, GARBAGE, SLOTS, orphan_marker};

/// An orphan marker at the start of each slot.
fn orphan_markers() -> impl Iterator<Item = (Bytes, RowChange)> {
    let name_in = |slot| (0..).map(|number| format!("a{number}")).find(|name| stored::slot(name) == slot).unwrap();
    (0..SLOTS).map(move |slot| orphan_marker(&name_in(slot)))
}

#[tokio::test(start_paused = true)]
async fn orphan_marker_delays_no_other_grain() {
    let fixture = Fixture::start().await;
    let calls = (0..100).map(|number| Call::append(&format!("b{number}"), number, fixture.now()).queued());
    fixture.storage.insert(orphan_markers().chain(calls)).await;
    becomes("calls that came", 100, async || fixture.controls().attempts).await;
}

#[tokio::test(start_paused = true)]
async fn orphan_marker_does_not_count_as_waiting() {
    let fixture = Fixture::start().await;
    fixture.storage.insert(orphan_markers()).await;
    for _ in 0..100 {
        sleep(SECOND / 10).await;
        assert!(fixture.stored_calls_wait() < MINUTE, "{:?}", fixture.stored_calls_wait());
    }
}

#[tokio::test(start_paused = true)]
async fn orphan_markers_in_inboxes_are_removed() {
    let fixture = Fixture::start().await;
    fixture.storage.insert(orphan_markers()).await;
    let left = poll(HOUR, async || fixture.storage.keys(b"QSDR").await, Vec::is_empty).await;
    assert_eq!(left.len(), 0, "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn orphan_marker_in_a_schedule_is_removed() {
    let fixture = Fixture::start().await;
    fixture.storage.insert([(stored::key(b'S', "bob", &[1; 17]), RowChange::Set(Bytes::new()))]).await;
    let left = poll(HOUR, async || fixture.storage.keys(b"QSDR").await, Vec::is_empty).await;
    assert_eq!(left.len(), 0, "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn orphan_marker_is_not_run_as_a_call() {
    let fixture = Fixture::start().await;
    fixture.storage.insert([orphan_marker("bob")]).await;
    fixture.journal("alice").post(Batch::new("bob", 0..3)).await.unwrap();
    assert_eq!(fixture.received("bob", 3).await, [0, 1, 2]);
    assert_eq!(fixture.storage.keys(b"SDR").await, Vec::<Bytes>::new(), "retries and dead letters");
}

#[tokio::test(start_paused = true)]
async fn undecodable_call_does_not_block_its_inbox() {
    let fixture = Fixture::start().await;
    fixture.storage.insert([(stored::key(b'Q', "bob", &[]), RowChange::Append(GARBAGE))]).await;
    fixture.journal("alice").post(Batch::new("bob", 0..3)).await.unwrap();
    assert_eq!(fixture.received("bob", 3).await, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn undecodable_call_does_not_block_its_schedule() {
    let fixture = Fixture::start().await;
    fixture.storage.insert(stored::scheduled("bob", &[1; 16], fixture.now(), GARBAGE)).await;
    fixture.journal("bob").post(Batch::new("bob", 0..1).at(fixture.now() + SECOND)).await.unwrap();
    assert_eq!(fixture.received("bob", 1).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn undecodable_dead_letter_hides_no_other() {
    let fixture = Fixture::start().await;
    let garbage = (stored::key(b'R', "bob", &[1; 16]), RowChange::Set(GARBAGE));
    fixture.storage.insert([garbage, Call::append("bob", 0, fixture.now()).dead_letter()]).await;
    assert!(fixture.dead_letters().await.contains(&"rejected".to_owned()));
    let stored = fixture.context().grain_report(("journal", "bob")).await.unwrap().stored;
    assert!(stored.calls.iter().any(|call| call.method == "append"), "{stored:?}");
}
