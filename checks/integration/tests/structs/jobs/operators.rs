//! Jobs as the admin server lists and changes them.

use bytes::Bytes;
use gristmill::report::Wanted;
use gristmill::report::internal::{CallCommand, CallQuery, Filter, Inspector, Item, Status};
use gristmill_testkit::TestCluster;
use tokio::time::sleep;

use super::{Action, await_end, log, start, step};
use crate::{SECOND, becomes, builder};

fn status(status: Status) -> Filter {
    Filter { status: Some(status.into()), ..Filter::default() }
}

async fn list(cluster: &TestCluster, filter: Filter, limit: u32) -> Vec<Item> {
    let inspector = Inspector(cluster.member(0).context().clone());
    let mut items = Vec::new();
    let mut next = Some(Bytes::new());
    while let Some(after) = next {
        let page = inspector.calls(CallQuery { filter: filter.clone(), after, limit, with_data: false }).await.unwrap();
        assert!(page.items.len() <= limit as usize);
        items.extend(page.items);
        next = page.next;
    }
    items
}

async fn command(cluster: &TestCluster, filter: Filter, discards: bool) -> u64 {
    let command = CallCommand { filter, after: Bytes::new(), discards };
    let changed = Inspector(cluster.member(0).context().clone()).change_calls(command).await.unwrap();
    assert_eq!((changed.error, changed.next), (None, None));
    changed.count
}

#[tokio::test(start_paused = true)]
async fn pages_of_any_size_list_each_job_once() {
    let (cluster, worker, _) = start(builder()).await;
    for grain in 0..20 {
        worker.start_unnamed(format!("{grain}"), vec![Action::Sleep(9_000 * SECOND)], 1 + grain % 4).await.unwrap();
    }
    becomes(async || list(&cluster, status(Status::Running), 500).await.len(), 50).await;
    let ids = async |filter, limit| Vec::from_iter(list(&cluster, filter, limit).await.into_iter().map(|job| job.id));
    let all = ids(Filter::default(), 500).await;
    assert_eq!(all.len(), 50);
    for limit in [1, 3, 16, 49] {
        assert_eq!(ids(Filter::default(), limit).await, all);
        assert_eq!(ids(Filter { kind: Some("worker".into()), ..Filter::default() }, limit).await, all);
    }
}

#[tokio::test(start_paused = true)]
async fn job_that_hangs_in_a_step_is_named_and_can_be_discarded() {
    let (cluster, worker, outside) = start(builder()).await;
    worker.start_or(vec![step("quick", 0), step("hangs", 100), log("ended")]).await.unwrap();
    worker.start(vec![Action::Sleep(200 * SECOND), log("other")]).await.unwrap();
    outside.await_begun(2).await;
    sleep(80 * SECOND).await;
    let running =
        async || cluster.member(1).context().report(Wanted::default().diagnostics()).await.diagnostics.unwrap().running;
    let [found] = &*running().await else { panic!("one step is running") };
    assert_eq!((&*found.method, found.step.as_deref(), found.milliseconds / 1_000), ("run", Some("hangs"), 80));

    let hanging = list(&cluster, status(Status::Running), 9).await.into_iter().find(|job| job.has_fallback).unwrap();
    assert_eq!(command(&cluster, Filter { id: Some(hanging.id), ..Filter::default() }, true).await, 1);
    becomes(async || running().await.len(), 0).await;
    sleep(100 * SECOND).await;
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["QUICK", "()", "other"]);
    assert_eq!(outside.world().finished, ["quick"]);
}

#[tokio::test(start_paused = true)]
async fn failing_job_is_listed_with_its_error_and_retried_now() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("flaky".into(), 8);
    worker.start(vec![step("flaky", 0)]).await.unwrap();
    // The eighth failure is after 127 to 187 s.
    sleep(190 * SECOND).await;
    let [job] = &*list(&cluster, status(Status::Failing), 9).await else { panic!("one job is failing") };
    assert!(job.is_job && job.attempts == 8 && job.error.contains("injected"), "{job:?}");

    assert_eq!(command(&cluster, status(Status::Failing), false).await, 1);
    // The backoff would last for at least another minute.
    sleep(5 * SECOND).await;
    assert_eq!(worker.log().await.unwrap(), ["FLAKY"]);
}
