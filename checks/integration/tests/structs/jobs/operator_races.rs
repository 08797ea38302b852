//! An operator's commands, while the jobs that they select change.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill::report::internal::{CallCommand, Inspector, Status};
use gristmill_core::transaction::StoredCall;
use gristmill_testkit::storage::StorageOperation;
use prost::Message as _;
use tokio::time::sleep;

use super::{Action, await_end, injected, log, start, step};
use crate::operator_races::{command, now, preview, status};
use crate::{SECOND, becomes, builder, rows, stored};

#[tokio::test(start_paused = true)]
async fn discard_spares_a_job_that_failed_after_the_preview() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.extend([("broken".into(), 100), ("flaky".into(), 100)]);
    worker.start(vec![step("broken", 0)]).await.unwrap();
    worker.start_unnamed("b".into(), vec![Action::Sleep(20 * SECOND), step("flaky", 0)], 1).await.unwrap();
    sleep(10 * SECOND).await;
    let (shown, filter) = preview(&cluster, status(Status::Failing)).await;
    sleep(15 * SECOND).await;
    assert_eq!((shown.len(), command(&cluster, filter, true).await), (1, (1, 0)));
}

#[tokio::test(start_paused = true)]
async fn retry_of_a_job_survives_a_change_of_its_grain() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("flaky".into(), 8);
    worker.start(vec![step("flaky", 0)]).await.unwrap();
    // The eighth failure is after 127 to 187 s.
    sleep(190 * SECOND).await;
    assert_eq!(command(&cluster, status(Status::Failing), false).await, (1, 0));
    worker.signal(1).await.unwrap();
    // The backoff would last for at least another minute.
    sleep(30 * SECOND).await;
    assert_eq!(worker.log().await.unwrap(), ["FLAKY"]);
}

#[tokio::test(start_paused = true)]
async fn retry_of_a_job_works_when_the_wake_up_is_due() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("flaky".into(), 8);
    worker.start(vec![step("flaky", 0)]).await.unwrap();
    worker.start(vec![step("long", 1_000)]).await.unwrap();
    // The eighth failure is after 127 to 187 s, and its backoff ends after 255 s at the earliest.
    sleep(190 * SECOND).await;
    let due = StoredCall::decode(rows(&cluster, b'S').await.remove(0)).unwrap().due;
    sleep(Duration::from_millis(due.saturating_sub(now(&cluster).await + 1))).await;
    assert_eq!(command(&cluster, status(Status::Failing), false).await, (1, 0));
    sleep(30 * SECOND).await;
    assert_eq!(worker.log().await.unwrap(), ["FLAKY"]);
}

#[tokio::test(start_paused = true)]
async fn erasure_ends_a_step_that_runs_on_the_previous_member() {
    let (mut cluster, worker, outside) = start(builder()).await;
    worker.start(vec![log("begun"), step("long", 20)]).await.unwrap();
    outside.await_begun(1).await;
    let inspector = Inspector(cluster.member(0).context().clone());
    let erased = tokio::spawn(async move {
        sleep(5 * SECOND).await;
        inspector.erase(("worker", "a").into()).await
    });
    crate::deploy(&mut cluster, outside.kind()).await;
    erased.await.unwrap().unwrap();
    sleep(40 * SECOND).await;
    await_end(&cluster).await;
    // The step reports its progress with a change, which may create an empty record.
    assert!(stored(&cluster, "worker", "a").await.is_none_or(|state| !state.contains("begun")));
    assert_eq!((outside.begun().len(), outside.world().finished.len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn discard_skips_a_job_that_has_recovered() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("flaky".into(), 1);
    worker.start(vec![step("flaky", 0), Action::Sleep(20 * SECOND)]).await.unwrap();
    outside.await_begun(1).await;
    sleep(Duration::from_millis(900)).await;
    let is_delayed = AtomicBool::new(false);
    cluster.storage().after(move |operation| {
        let reads_jobs = matches!(operation, StorageOperation::Scan { keys, .. } if keys.start.starts_with(b"J"));
        sleep(Duration::from_millis(if reads_jobs && !is_delayed.swap(true, SeqCst) { 400 } else { 0 })).map(Ok)
    });
    let changed = command(&cluster, status(Status::Failing), true).await;
    assert_eq!((worker.log().await.unwrap(), changed), (vec!["FLAKY".into()], (0, 1)));
}

#[tokio::test(start_paused = true)]
async fn discard_with_a_lost_reply_is_not_reported_as_skipped() {
    let (cluster, worker, _) = start(builder()).await;
    worker.start(vec![Action::Sleep(900 * SECOND)]).await.unwrap();
    sleep(30 * SECOND).await;
    let is_lost = AtomicBool::new(false);
    cluster.storage().after(move |operation| {
        let is_first = matches!(operation, StorageOperation::Commit(_)) && !is_lost.swap(true, SeqCst);
        std::future::ready(if is_first { injected() } else { Ok(()) })
    });
    let command = CallCommand { filter: status(Status::Running), discards: true, ..CallCommand::default() };
    let changed = Inspector(cluster.member(0).context().clone()).change_calls(command).await.unwrap();
    await_end(&cluster).await;
    assert!(changed.count == 1 || changed.error.is_some(), "{changed:?}");
}

#[tokio::test(start_paused = true)]
async fn discard_on_a_slow_backend_reports_what_it_has_done() {
    let (cluster, worker, _) = start(builder()).await;
    worker.start_unnamed("a".into(), vec![Action::Sleep(9_000 * SECOND)], 200).await.unwrap();
    let jobs = async || preview(&cluster, status(Status::Running)).await.0.len();
    becomes(jobs, 200).await;
    sleep(30 * SECOND).await;
    cluster.storage().before(|_| sleep(Duration::from_millis(400)).map(Ok));
    let command = CallCommand { filter: status(Status::Running), discards: true, ..CallCommand::default() };
    let changed = Inspector(cluster.member(0).context().clone()).change_calls(command).await;
    cluster.storage().heal();
    // The outcome of the last request is unknown.
    let counted = changed.as_ref().map_or(0, |it| it.count as usize);
    let gone = 200 - jobs().await;
    assert!((counted..=counted + 1).contains(&gone), "{gone} are gone: {changed:?}");
}
