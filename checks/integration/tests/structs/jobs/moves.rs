//! Jobs whose grain moves, or whose member stops.

use tokio::time::{Instant, timeout};

use super::*;
use crate::builder;

/// Adds a member, and returns a client for a grain that moves there from member 1, after its job has begun.
async fn join(cluster: &mut TestCluster, outside: &Outside, actions: Vec<Action>) -> WorkerClient {
    let context = cluster.member(0).context().clone();
    let workers: Vec<_> = (0..40).map(|name| WorkerClient::new(&context, name.to_string())).collect();
    for worker in &workers {
        worker.start(actions.clone()).await.unwrap();
    }
    outside.await_begun(40).await;
    let added = cluster.add_member_with(|config| config.kind(outside.kind())).await;
    cluster.eventually("all agree", TestCluster::all_agree).await;
    let has_moved =
        |it: &WorkerClient| context.owner(it.as_ref().identity().clone()).unwrap().id == cluster.member(added).id();
    workers.into_iter().find(has_moved).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_joining_member_repeats_no_step_and_delays_no_call() {
    let (mut cluster, _, outside) = start(builder()).await;
    let moved = join(&mut cluster, &outside, vec![step("a", 60), step("b", 0)]).await;
    timeout(SECOND, moved.signal(1)).await.unwrap().unwrap();
    becomes(async || moved.progress().await.unwrap(), 50).await;
    await_end(&cluster).await;
    assert_eq!((outside.begun().len(), moved.log().await.unwrap()), (80, vec!["A".into(), "B".into()]));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cancelled_after_a_move_is_dropped() {
    let (mut cluster, _, outside) = start(builder()).await;
    let moved = join(&mut cluster, &outside, vec![step("a", 20)]).await;
    moved.cancel(None).await.unwrap();
    await_end(&cluster).await;
    assert_eq!(outside.world().finished.len(), 39);
    assert_eq!(moved.log().await, Ok(vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_job_resumes_if_its_old_member_dies_after_a_move() {
    let (mut cluster, _, outside) = start(builder()).await;
    let moved = join(&mut cluster, &outside, vec![step("a", 20)]).await;
    cluster.crash(1).await;
    await_end(&cluster).await;
    assert_eq!((outside.begun().len(), moved.log().await.unwrap()), (80, vec!["A".into()]));
}

#[tokio::test(start_paused = true)]
async fn a_runner_that_cannot_reach_its_grain_loses_the_job() {
    let (mut cluster, _, outside) = start(builder()).await;
    // A drained member relays no call.
    cluster.member(0).context().operator("test").drain(cluster.member(0).id()).await.unwrap();
    let moved = join(&mut cluster, &outside, vec![step("a", 60)]).await;
    // Both still reach member 0, so neither is evicted.
    cluster.partition([1], [2]);
    becomes(async || outside.begun().len() > 40, true).await;
    cluster.heal();
    await_end(&cluster).await;
    assert_eq!(moved.log().await.unwrap(), ["A"]);
}

#[tokio::test(start_paused = true)]
async fn a_runner_keeps_its_job_through_a_relay() {
    let (mut cluster, _, outside) = start(builder()).await;
    let moved = join(&mut cluster, &outside, vec![step("a", 60)]).await;
    cluster.partition([1], [2]);
    await_end(&cluster).await;
    assert_eq!((outside.begun().len(), moved.log().await.unwrap()), (40, vec!["A".into()]));
}

#[tokio::test(start_paused = true)]
async fn a_step_finishes_within_the_grace_period() {
    let (mut cluster, _, outside) = start(builder()).await;
    let old = cluster.add_member_with(|config| config.kind(outside.kind())).await;
    cluster.settled().await;
    let worker =
        WorkerClient::new(cluster.member(0).context(), cluster.owned_by(old, "worker").next().unwrap().identity);
    worker.start(vec![Action::Join(vec![("a".into(), 8), ("b".into(), 4)]), step("c", 0)]).await.unwrap();
    outside.await_begun(2).await;
    let calls = async {
        while outside.world().finished.is_empty() {
            timeout(SECOND, worker.signal(1)).await.expect("callers do not wait for the step").unwrap();
            sleep(SECOND / 10).await;
        }
    };
    tokio::join!(cluster.shutdown(old), calls).0.unwrap();
    await_end(&cluster).await;
    assert_eq!(outside.begun(), ["a", "b", "c"]);
    assert_eq!(worker.log().await.unwrap(), ["AB", "C"]);
}

#[tokio::test(start_paused = true)]
async fn the_last_host_records_its_step_before_it_stops() {
    let (mut cluster, worker, outside) = start(builder()).await;
    worker.start(vec![step("a", 6), step("b", 0)]).await.unwrap();
    outside.await_begun(1).await;
    cluster.shutdown(1).await.unwrap();
    assert_eq!(outside.begun(), ["a"], "no further step begins");
    cluster.add_member_with(|config| config.kind(outside.kind())).await;
    await_end(&cluster).await;
    assert_eq!(outside.begun(), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_outlasts_the_grace_period_is_repeated() {
    let (mut cluster, worker, outside) = start(builder()).await;
    worker.start(vec![step("a", 100)]).await.unwrap();
    // More often than a job may crash its process.
    for deploys in 1..=10 {
        outside.await_begun(deploys).await;
        let begin = Instant::now();
        cluster.shutdown(deploys).await.unwrap();
        assert!(begin.elapsed() < 15 * SECOND);
        cluster.add_member_with(|config| config.kind(outside.kind())).await;
    }
    await_end(&cluster).await;
    assert_eq!(outside.world().finished.len(), 1);
    assert_eq!(worker.log().await.unwrap(), ["A"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_survives_the_deactivation_of_its_grain() {
    let (cluster, worker, outside) = start(builder()).await;
    worker.start(vec![step("a", 30), step("b", 0)]).await.unwrap();
    for _ in 0..5 {
        sleep(5 * SECOND).await;
        worker.as_ref().deactivate().await.unwrap();
    }
    await_end(&cluster).await;
    assert_eq!(outside.begun(), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_job_resumes_after_a_crash_without_a_caller() {
    let (mut cluster, worker, outside) = start(builder()).await;
    worker.start(vec![step("a", 0), step("b", 60)]).await.unwrap();
    for member in 1..=2 {
        sleep(35 * SECOND).await;
        cluster.crash(member).await;
        cluster.add_member_with(|config| config.kind(outside.kind())).await;
    }
    await_end(&cluster).await;
    assert_eq!(outside.world().finished, ["a", "b"], "nothing runs on a crashed member");
    assert_eq!(worker.log().await.unwrap(), ["A", "B"]);
    let begun = outside.world().begun.clone();
    assert!(matches!(&*begun, [_, first, second, third] if first == second && second == third), "{begun:?}");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_always_crashes_becomes_a_dead_letter() {
    let (mut cluster, worker, outside) = start(builder()).await;
    worker.start(vec![step("a", 1_000)]).await.unwrap();
    for member in 1..=8 {
        outside.await_begun(member).await;
        cluster.crash(member).await;
        cluster.add_member_with(|config| config.kind(outside.kind())).await;
    }
    // The row of its queue remembers the poison for an hour. Only an active grain removes it.
    becomes(async || rows(&cluster, b'J').await.len(), 1).await;
    assert!(cluster.member(0).context().refused_calls().await.unwrap()[0].refusal().starts_with("DEADLY"));
    tokio::time::sleep(Duration::from_secs(60 * 60)).await;
    worker.log().await.unwrap();
    await_end(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_cut_off_stops_its_steps() {
    let (mut cluster, _, outside) = start(builder()).await;
    let other = cluster.add_member_with(|config| config.kind(outside.kind())).await;
    cluster.settled().await;
    let worker = WorkerClient::new(cluster.member(0).context(), cluster.owned_by(1, "worker").next().unwrap().identity);
    worker.start(vec![step("a", 60), step("b", 0)]).await.unwrap();
    outside.await_begun(1).await;
    cluster.partition([1], [0, other]);
    await_end(&cluster).await;
    assert_eq!(outside.world().finished, ["a", "b"]);
}
