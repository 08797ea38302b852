//! `until` and `sleep`.

use gristmill::durable::DurableCallStatus;
use gristmill::monitoring::ClusterEvent;
use tokio::time::Instant;

use super::*;
use crate::builder;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The numbers of the grain's activations that have begun and ended on a member.
fn activations(cluster: &TestCluster, member: usize) -> (usize, usize) {
    let node = cluster.member(member);
    (
        node.count(
            |event| matches!(event, ClusterEvent::ActivationStarted { identity, .. } if identity.kind == "worker"),
        ),
        node.count(
            |event| matches!(event, ClusterEvent::ActivationTerminated { identity, .. } if identity.kind == "worker"),
        ),
    )
}

#[tokio::test(start_paused = true)]
async fn until_records_the_first_value_that_it_sees() {
    let (cluster, worker, outside) = start(builder()).await;
    outside.world().failures.insert("a".into(), 2);
    worker.start(vec![Action::Until(DAY), step("a", 0), Action::Until(DAY)]).await.unwrap();
    sleep(SECOND).await;
    worker.signal(1).await.unwrap();
    outside.await_begun(1).await;
    worker.signal(2).await.unwrap();
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["Some(1)", "A", "Some(2)"]);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_counts_from_the_first_attempt() {
    let (mut cluster, worker, outside) = start(builder()).await;
    let begin = Instant::now();
    worker.start(vec![Action::Until(100 * SECOND)]).await.unwrap();
    sleep(60 * SECOND).await;
    deploy(&mut cluster, outside.kind()).await;
    assert!(worker.log().await.unwrap().is_empty());
    await_end(&cluster).await;
    assert_eq!((begin.elapsed().as_secs() / 10, worker.log().await.unwrap()), (10, vec!["None".into()]));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_only_waits_lets_its_grain_be_deactivated() {
    let (cluster, worker, outside) = start(builder()).await;
    worker.start(vec![step("a", 40), Action::Until(Duration::MAX), Action::Sleep(DAY), step("b", 0)]).await.unwrap();
    sleep(200 * SECOND).await;
    assert_eq!(activations(&cluster, 1), (1, 1));
    assert_eq!(worker.log().await.unwrap(), ["A"]);
    sleep(100 * SECOND).await;
    assert_eq!(activations(&cluster, 1), (2, 2));
    worker.signal(7).await.unwrap();
    sleep(100 * SECOND).await;
    assert_eq!(activations(&cluster, 1), (3, 3));
    let scheduled = cluster.member(0).context().durable_calls(DurableCallStatus::Scheduled).page(10).await.unwrap();
    assert!(scheduled.calls[0].remove().await.is_err(), "an operator cannot remove the wake-up");
    cluster.jump(DAY);
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["A", "Some(7)", "()", "B"]);
    assert_eq!(outside.begun(), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_signal_is_seen_after_a_crash_without_a_caller() {
    let (mut cluster, worker, outside) = start(builder()).await;
    worker.start(vec![Action::Until(DAY)]).await.unwrap();
    sleep(100 * SECOND).await;
    // The job cannot load its steps, so it has not seen the signal when its member crashes.
    cluster.storage().before(async |operation| match operation {
        gristmill_testkit::storage::StorageOperation::Scan { keys, .. } if keys.start.starts_with(b"Jworker\0a\0S") => {
            injected()
        }
        _ => Ok(()),
    });
    worker.signal(7).await.unwrap();
    cluster.crash(1).await;
    cluster.storage().heal();
    cluster.add_member_with(|config| config.kind(outside.kind())).await;
    await_end(&cluster).await;
    assert_eq!(worker.log().await.unwrap(), ["Some(7)"]);
}
