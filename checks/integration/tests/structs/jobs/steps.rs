//! Steps, failures and cancellation.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use gristmill::ErrorCode;
use gristmill::durable::DurableCallStatus;
use gristmill::storage::RowChange;
use gristmill_testkit::storage::StorageOperation;
use tokio::time::Instant;

use super::*;
use crate::builder;

const TABLE: &str = "CREATE TABLE one (id INTEGER PRIMARY KEY); INSERT INTO one VALUES (1)";
const DUPLICATE: &str = "INSERT INTO one VALUES (1)";

fn writes_jobs(operation: &StorageOperation) -> bool {
    matches!(operation, StorageOperation::Commit(commit) if commit.rows.iter().any(|(key, _)| key[0] == b'J'))
}

async fn dead_letter(cluster: &TestCluster) -> gristmill::durable::RefusedCall {
    let context = cluster.member(0).context();
    becomes(async || context.refused_calls().await.unwrap().len(), 1).await;
    context.refused_calls().await.unwrap().remove(0)
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_its_steps_while_the_grain_is_callable() {
    let (cluster, worker, outside) = start(builder()).await;
    worker.start(vec![step("a", 30), step("a", 0), log("done")]).await.unwrap();
    becomes(async || worker.progress().await.unwrap(), 20).await;
    assert_eq!((worker.signal(1).await, worker.log().await), (Ok(()), Ok(vec![])));
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["A", "A", "done"]);
    let begun = outside.world().begun.clone();
    assert!(matches!(&*begun, [(_, first), (_, second)] if first != second), "a name that is used again is numbered");
}

#[tokio::test(start_paused = true)]
async fn a_job_begins_only_after_the_commit_of_its_turn() {
    let (cluster, worker, outside) = start(builder().tables(TABLE)).await;
    worker.start(vec![step("a", 20)]).await.unwrap();
    for sql in [None, Some(DUPLICATE.into())] {
        worker.start_and_refuse(sql).await.unwrap_err();
    }
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["A"], "the cancellation was undone too");
    cluster.storage().before(async |operation| {
        if writes_jobs(&operation) {
            sleep(SECOND).await;
            injected()?;
        }
        Ok(())
    });
    worker.start(vec![step("lost", 0)]).await.unwrap_err();
    sleep(30 * SECOND).await;
    assert_eq!(outside.begun(), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_step_is_retried_with_its_key_and_a_backoff() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("b".into(), 6);
    let begin = Instant::now();
    worker.start(vec![step("a", 0), step("b", 0)]).await.unwrap();
    await_end(&cluster).await;
    assert!(begin.elapsed() >= (1 + 2 + 4 + 8 + 16 + 32) * SECOND);
    assert_eq!(worker.log().await.unwrap(), ["A", "B"]);
    let mut begun = outside.world().begun.clone();
    assert_eq!(begun.len(), 1 + 7);
    begun.dedup();
    assert_eq!(begun.len(), 2, "each step has one key");
    assert_eq!(cluster.member(1).context().metrics().unwrap().failed_stored_calls, 6);
}

#[tokio::test(start_paused = true)]
async fn a_step_can_give_up_and_the_next_starts_at_zero() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("try".into(), 4);
    worker.start(vec![Action::Try(3), Action::Try(3)]).await.unwrap();
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["gave up", "TRY"]);
}

#[tokio::test(start_paused = true)]
async fn each_concurrent_step_counts_its_own_failures() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.extend([("a".into(), u32::MAX), ("b".into(), 2), ("c".into(), u32::MAX)]);
    worker.start(vec![Action::TryAll(["a", "b", "c"].map(String::from).into(), 3)]).await.unwrap();
    outside.await_begun(2).await;
    worker.as_ref().deactivate().await.unwrap();
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["-B-"]);
    assert_eq!(["a", "b", "c"].map(|name| outside.begun().iter().filter(|it| *it == name).count()), [3; 3]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_steps_with_one_name_end_the_job() {
    let (cluster, worker, outside) = start(builder()).await;
    worker.start(vec![Action::Join(vec![("a".into(), 5), ("a".into(), 1)])]).await.unwrap();
    assert!(dead_letter(&cluster).await.refusal().contains("give concurrent steps different names"));
    assert!(outside.begun().len() < 2 && worker.log().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_operator_sees_a_failing_job_and_can_retry_it() {
    let (cluster, worker, outside) = start(builder()).await;
    let failing =
        async || cluster.member(0).context().durable_calls(DurableCallStatus::Failing).page(9).await.unwrap().calls;
    outside.world().failures.insert("a".into(), 7);
    worker.start(vec![step("a", 0), Action::Until(Duration::MAX)]).await.unwrap();
    becomes(async || failing().await.first().map(|call| call.attempts()), Some(6)).await;
    becomes(async || failing().await.first().map(|call| call.attempts()), Some(7)).await;
    sleep(20 * SECOND).await;
    let call = failing().await.remove(0);
    let begin = Instant::now();
    assert_eq!((call.method(), call.last_error()), ("+job", Some("job `run`: INTERNAL: step `a`: injected")));
    call.run_now().await.unwrap();
    outside.await_begun(8).await;
    assert!(begin.elapsed() < 20 * SECOND, "the backoff of 64 s has ended early");
    becomes(async || failing().await.len(), 0).await;
}

#[tokio::test(start_paused = true)]
async fn the_gauge_of_failing_calls_counts_a_failing_job() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("a".into(), u32::MAX);
    worker.start(vec![step("a", 0)]).await.unwrap();
    let gauges = || cluster.running().map(|member| member.context().metrics().unwrap().durable_calls_failing);
    becomes(async || gauges().sum::<u64>(), 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_unit_test_finds_a_sent_job_by_its_arguments() {
    let (cluster, _, _) = start(builder()).await;
    let turn = cluster.member(1).turn_for::<Worker>("a").await;
    Worker::default().start(&turn, vec![log("one")]);
    let run = |line| turn.me().run(vec![log(line)]);
    assert_eq!([run("one"), run("two"), run("two").named("job")].map(|job| turn.has_sent(job)), [true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_lets_concurrent_steps_finish() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("b".into(), 1);
    worker.start(vec![Action::Join(vec![("a".into(), 5), ("b".into(), 1), ("c".into(), 3)])]).await.unwrap();
    await_end(&cluster).await;
    assert_eq!(
        (outside.begun(), worker.log().await.unwrap()),
        (["a", "b", "c", "b"].map(String::from).into(), vec!["ABC".into()])
    );
}

// Each commit of the job fails in turn, before or after it is applied.
#[tokio::test(start_paused = true)]
async fn no_failed_commit_repeats_a_step_or_an_update() {
    let (cluster, _, outside) = start(builder()).await;
    let stock = WorkerClient::new(cluster.member(0).context(), "stock");
    for (failing, is_applied) in (1..=10).flat_map(|commit| [(commit, false), (commit, true)]) {
        stock.signal(5).await.unwrap();
        outside.world().begun.clear();
        let commits = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&commits);
        let hook = move |operation| {
            let fails = writes_jobs(&operation) && counter.fetch_add(1, SeqCst) == failing;
            async move { if fails { injected() } else { Ok(()) } }
        };
        if is_applied {
            cluster.storage().after(hook)
        } else {
            cluster.storage().before(hook)
        }
        let worker = WorkerClient::new(cluster.member(0).context(), format!("{failing} {is_applied}"));
        worker.start(vec![step("a", 1), Action::Take(2), Action::Sleep(SECOND), step("b", 0)]).await.unwrap();
        await_end(&cluster).await;
        cluster.storage().heal();
        assert!(commits.load(SeqCst) > failing);
        assert_eq!(worker.log().await.unwrap(), ["A", "Ok(3)", "()", "B"], "{failing} {is_applied}");
        assert_eq!(
            (outside.begun(), stock.take(0).await),
            (vec!["a".into(), "b".into()], Ok(3)),
            "{failing} {is_applied}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_records_a_refusal() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("a".into(), 3);
    worker.start(vec![Action::Take(1), step("a", 0)]).await.unwrap();
    outside.await_begun(1).await;
    WorkerClient::new(cluster.member(0).context(), "stock").signal(5).await.unwrap();
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["Err(OutOfStock)", "A"]);
}

#[tokio::test(start_paused = true)]
async fn a_call_outlasts_a_rate_limit_but_not_a_denial() {
    let (mut cluster, worker, outside) = start(builder()).await;
    let codes = Mutex::new(vec!["PERMISSION_DENIED", "", "RESOURCE_EXHAUSTED", "RESOURCE_EXHAUSTED"]);
    let guarded =
        outside.kind().intercept(move |call| match (call.method() == "take").then(|| codes.lock().unwrap().pop()) {
            None | Some(Some("")) => Ok(()),
            Some(code) => Err(gristmill::GrainError::new(ErrorCode::Other(code.unwrap().into()), "no")),
        });
    deploy(&mut cluster, guarded).await;
    worker.start(vec![Action::Take(0), Action::Take(0)]).await.unwrap();
    assert!(dead_letter(&cluster).await.refusal().contains("PERMISSION_DENIED"));
    assert_eq!(worker.log().await.unwrap(), ["Ok(0)"]);
}

#[tokio::test(start_paused = true)]
async fn steps_can_be_added_removed_and_moved() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("c".into(), 1);
    worker.start(vec![step("a", 0), step("b", 0), step("removed", 0), step("c", 0)]).await.unwrap();
    outside.await_begun(4).await;
    outside.world().actions = Some(vec![step("added", 0), step("b", 0), step("a", 0), step("c", 0)]);
    await_end(&cluster).await;
    assert_eq!(outside.begun(), ["a", "b", "removed", "c", "added", "c"]);
}

#[tokio::test(start_paused = true)]
async fn an_update_that_panics_is_undone_and_retried() {
    let (cluster, worker, outside) = start(builder()).await;
    worker.start(vec![log("before"), Action::Break(None), log("after")]).await.unwrap();
    becomes(async || cluster.member(1).context().metrics().unwrap().failed_stored_calls, 2).await;
    outside.world().is_repaired = true;
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["before", "after"]);
}

#[tokio::test(start_paused = true)]
async fn a_violated_constraint_in_an_update_ends_the_job() {
    let (cluster, worker, _) = start(builder().tables(TABLE)).await;
    worker.start_or(vec![log("before"), Action::Break(Some(DUPLICATE.into())), log("after")]).await.unwrap();
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["before", "fallback"]);
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_resumes_after_its_recorded_steps() {
    let (cluster, worker, outside) = start(builder()).await;
    worker.start(vec![step("a", 0), Action::Refuse, step("b", 0)]).await.unwrap();
    let refused = dead_letter(&cluster).await;
    assert_eq!((refused.method(), refused.refusal()), ("run", "FAILED_PRECONDITION: out of stock"));
    outside.world().is_repaired = true;
    refused.send_again().await.unwrap();
    await_end(&cluster).await;
    assert_eq!(outside.begun(), ["a", "b"]);
    assert_eq!(worker.log().await.unwrap(), ["A", "B"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_job_that_records_too_much_is_a_dead_letter() {
    let (cluster, worker, _) = start(builder()).await;
    for (actions, steps) in [(vec![Action::Large(5 << 20); 2], 2), (vec![Action::Many(10_001)], 10_000)] {
        worker.start(actions).await.unwrap();
        let refused = dead_letter(&cluster).await;
        assert!(refused.refusal().contains("continue in a new job"), "{refused:?}");
        assert_eq!(rows(&cluster, b'J').await.len(), steps);
        refused.remove().await.unwrap();
        await_end(&cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_falls_back_after_failing_for_a_day() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("a".into(), u32::MAX);
    worker.start_or(vec![Action::Sleep(48 * 3_600 * SECOND), step("a", 0)]).await.unwrap();
    sleep(30 * SECOND).await;
    cluster.jump(48 * 3_600 * SECOND);
    outside.await_begun(3).await;
    assert_eq!(worker.log().await.unwrap(), ["()"], "waiting does not count");
    cluster.jump(24 * 3_600 * SECOND);
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["()", "fallback"]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_job_is_dropped_and_records_nothing() {
    let (cluster, worker, outside) = start(builder()).await;
    let actions = || vec![step("a", 0), step("b", 5)];
    worker.start(actions()).await.unwrap();
    worker.start_unnamed("a".into(), actions(), 2).await.unwrap();
    outside.await_begun(6).await;
    worker.cancel(Some(actions())).await.unwrap();
    assert_eq!(rows(&cluster, b'J').await.len(), 4, "the named job remains");
    worker.cancel(None).await.unwrap();
    await_end(&cluster).await;
    sleep(30 * SECOND).await;
    assert_eq!(outside.world().finished, ["a"; 3]);
    assert_eq!(worker.log().await.unwrap(), ["A"; 3]);
    assert_eq!(cluster.member(1).context().metrics().unwrap().missed_cancellations, 0);
}

#[tokio::test(start_paused = true)]
async fn no_step_begins_after_the_commit_that_cancels() {
    let (cluster, worker, outside) = start(builder()).await;
    for ending in [Action::Cancel, Action::Delete] {
        worker.start(vec![log("before"), ending, step("late", 0)]).await.unwrap();
        await_end(&cluster).await;
        sleep(30 * SECOND).await;
    }
    assert_eq!((outside.begun(), worker.log().await), (vec![], Ok(vec![])));
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_job_is_cancelled_before_and_after_it_begins() {
    let (cluster, worker, outside) = start(builder()).await;
    for steps in [0, 1] {
        worker.start_later(vec![step("a", 5)]).await.unwrap();
        outside.await_begun(steps).await;
        worker.cancel(None).await.unwrap();
        await_end(&cluster).await;
        sleep(30 * SECOND).await;
    }
    assert_eq!((outside.begun().len(), outside.world().finished.len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn another_grain_can_start_a_job_but_no_caller() {
    let (cluster, worker, _) = start(builder()).await;
    let other = WorkerClient::new(cluster.member(0).context(), "b");
    other.start_unnamed("a".into(), vec![log("sent")], 1).await.unwrap();
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["sent"]);
    let direct = worker.as_ref().request_encoded("run", r#"{"actions":[]}"#.into()).await;
    crate::failure(direct.map_err(gristmill::CallError::<OutOfStock>::Failed), ErrorCode::InvalidArgument);
}

#[tokio::test(start_paused = true)]
async fn a_grain_has_at_most_a_thousand_jobs() {
    let (cluster, worker, _) = start(builder()).await;
    worker.start_unnamed("a".into(), vec![Action::Until(Duration::MAX)], 1_000).await.unwrap();
    assert!(worker.start(vec![]).await.unwrap_err().to_string().contains("at most 1000 jobs"));
    worker.as_ref().delete().await.unwrap();
    await_end(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_step_costs_one_commit_without_its_arguments() {
    let (cluster, worker, _) = start(builder()).await;
    let written = Arc::new(Mutex::new(Vec::new()));
    let log_of_hook = Arc::clone(&written);
    cluster.storage().before(move |operation| {
        if let (true, StorageOperation::Commit(commit)) = (writes_jobs(&operation), operation) {
            let size = |(_, change): &(_, RowChange)| match change {
                RowChange::Set(value) | RowChange::Add(value) => value.len(),
                _ => 0,
            };
            log_of_hook.lock().unwrap().push(commit.rows.iter().map(size).sum::<usize>() > 10_000);
        }
        async { Ok(()) }
    });
    worker.start([vec![Action::Many(10)], vec![Action::Many(0); 1_000]].concat()).await.unwrap();
    await_end(&cluster).await;
    assert_eq!(*written.lock().unwrap(), [[true].as_slice(), &[false; 11]].concat());
}
