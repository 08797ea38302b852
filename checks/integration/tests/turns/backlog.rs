//! The work for a backlog is linear in its size.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use gristmill::{ClusterIdentity, RowChange};
use gristmill_core::transaction::keys::{self, Table};
use gristmill_support::wait::poll;
use tokio::time::sleep;

use crate::journal::{Batch, Fixture, MINUTE, SECOND};

const LATENCY: Duration = Duration::from_millis(5);

async fn start() -> Fixture {
    let fixture = Fixture::start().await;
    fixture.storage.delay_commits(LATENCY);
    fixture.storage.delay_scans(|_| LATENCY);
    fixture
}

/// Has Alice schedule calls for one time, and waits until all are handled.
async fn drain(fixture: &Fixture, target: &str, calls: u64) {
    let due = fixture.now() + SECOND;
    for first in (0..calls).step_by(200) {
        fixture.journal("alice").post(Batch::new(target, first..first + 200).at(due)).await.unwrap();
    }
    let handled = poll(2 * MINUTE, async || fixture.controls().attempts as u64, |handled| *handled >= calls).await;
    assert_eq!(handled, calls);
}

async fn rows_read_are_linear(target: &str) {
    let mut rows = Vec::new();
    for calls in [200, 2_000] {
        let fixture = start().await;
        drain(&fixture, target, calls).await;
        sleep(30 * SECOND).await;
        rows.push(fixture.storage.reads().rows);
    }
    assert!(rows[1] <= 15 * rows[0], "rows read for 200 and for 2,000 calls: {rows:?}");
}

#[tokio::test(start_paused = true)]
async fn own_due_calls_take_linear_reads() {
    rows_read_are_linear("alice").await;
}

#[tokio::test(start_paused = true)]
async fn due_calls_to_another_grain_take_linear_reads() {
    rows_read_are_linear("bob").await;
}

#[tokio::test(start_paused = true)]
async fn reads_stop_when_the_backlog_is_gone() {
    let fixture = start().await;
    let scans_in_ten_seconds = async || {
        let before = fixture.storage.reads().scans;
        sleep(10 * SECOND).await;
        fixture.storage.reads().scans - before
    };
    let idle = scans_in_ten_seconds().await;
    drain(&fixture, "alice", 2_000).await;
    let after = scans_in_ten_seconds().await;
    assert!(after <= idle * 3 / 2 + 50, "{after} scans after the backlog, {idle} before it");
}

#[tokio::test(start_paused = true)]
async fn concurrent_duplicates_share_one_lookup() {
    let fixture = Fixture::start().await;
    let alice = fixture.journal("alice").once("key");
    assert_eq!(alice.append(7).await, Ok(1));
    fixture.storage.delay_scans(|key| if key.starts_with(b"A") { SECOND / 20 } else { Duration::ZERO });
    let before = fixture.storage.reads().rows;
    let answers = join_all((0..200).map(|_| alice.append(7))).await;
    let failed = answers.iter().filter(|answer| **answer != Ok(1)).count();
    let rows = fixture.storage.reads().rows - before;
    assert!(failed == 0 && rows < 10, "{failed} calls have failed, and {rows} rows were read");
}

#[tokio::test(start_paused = true)]
async fn overdue_backlog_delays_no_call_that_is_due_at_once() {
    let fixture = Fixture::start().await;
    let alice = fixture.journal("alice").grain().identity().clone();
    // Rows of a grain in the same slot that no member hosts, each with a time of its own.
    let names = (0..).map(|name: u32| ClusterIdentity::new("unhosted", name.to_string()));
    let stuck = names.into_iter().find(|grain| keys::slot(grain) == keys::slot(&alice)).unwrap();
    let due = |time| (keys::due(&Table::Schedule.key(&stuck, &[&[0; 16]]), time), RowChange::Set(Bytes::new()));
    fixture.storage.insert((1..20_000).map(due)).await;
    sleep(10 * SECOND).await;
    fixture.journal("alice").post(Batch::new("alice", 0..1).at(fixture.now() - MINUTE)).await.unwrap();
    assert_eq!(poll(2 * SECOND, async || fixture.controls().attempts, |handled| *handled > 0).await, 1);
}
