//! Cluster-wide events on each member, and the rate limit of warnings.

use std::collections::BTreeSet;
use std::time::Duration;

use gristmill::report::{Subject, Wanted};
use gristmill::{ClusterEvent, ClusterIdentity};
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::{Panic, Probe, Said, Say, TestCluster};
use tokio::time::{sleep, timeout};

// proves VA-4.2
#[tokio::test(start_paused = true)]
async fn any_member_observes_events_of_the_others() {
    let mut cluster = TestCluster::builder().members(2).kind(Probe::new().kind("echo")).start().await;
    let joined = cluster.add_member().await;
    cluster.settled().await;
    let host = cluster.member(0).context();
    let observer = cluster.member(1);

    // Changes of the membership and deactivations are broadcast.
    let is_join = |event: &_| matches!(event, ClusterEvent::MemberStatusChanged { member, .. } if member.id == cluster.member(joined).id());
    assert!(observer.saw(is_join));
    let grain = cluster.owned_by(0, "echo").next().unwrap();
    host.request::<_, Said>(&grain, Say::new("")).await.unwrap();
    host.operator("oncall").end(&grain).await.unwrap();
    let is_deactivation = |event: &_| matches!(event, ClusterEvent::ActivationTerminated { identity, member, .. } if **identity == grain && *member == host.id());
    cluster.eventually("the deactivation is observed", |_| observer.saw(is_deactivation)).await;

    // The event log of each member can be read from the others.
    let log = observer.context().report_of(host.id(), Wanted::default().notes_after(0)).await.unwrap().notes;
    assert!(log.iter().any(|entry| entry.subject() == Subject::Operators && entry.text.contains("oncall")), "{log:?}");
}

/// The recipe in `docs/operations/monitoring.md`.
#[tokio::test(start_paused = true)]
async fn chosen_events_are_broadcast_through_a_topic() {
    let cluster = TestCluster::builder().members(3).kind(Probe::new().kind("echo")).start().await;
    let observer = cluster.member(0).context();
    let mut activations = observer.subscribe::<String>("activations").await.unwrap();
    for node in cluster.running() {
        let context = node.context().clone();
        let mut events = node.context().events();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                if let ClusterEvent::ActivationStarted { identity, .. } = event
                    && identity.kind == "echo"
                {
                    context.publish("activations", identity.to_string()).await.unwrap();
                }
            }
        });
    }
    let grains: Vec<_> = (0..3).map(|node| cluster.owned_by(node, "echo").next().unwrap()).collect();
    let mut observed = BTreeSet::new();
    for grain in &grains {
        observer.request::<_, Said>(grain, Say::new("")).await.unwrap();
        observed.insert(timeout(Duration::from_secs(60), activations.next()).await.unwrap().unwrap().unwrap());
    }
    assert_eq!(observed, grains.iter().map(ClusterIdentity::to_string).collect());
}

// proves VA-4.5
#[tokio::test(start_paused = true)]
async fn warnings_about_failed_calls_are_throttled() {
    capture_log();
    let cluster = TestCluster::builder().kind(Probe::new().kind("echo")).start().await;
    for round in 0..2 {
        // The clock is paused, so all calls of a round fail at the same instant.
        for number in 0..100 {
            let grain = ("echo", format!("broken-{round}-{number}"));
            cluster.member(0).context().request::<_, Said>(grain, Panic {}).await.unwrap_err();
        }
        sleep(Duration::from_secs(5)).await;
        let log = take_log();
        let warnings: Vec<_> = log.lines().filter(|line| line.contains("WARN")).collect();
        let (summary, single) = warnings.split_last().unwrap();
        assert_eq!((single.len(), single.iter().all(|line| line.contains("broken-"))), (10, true), "{log}");
        assert!(summary.contains("suppressed") && summary.ends_with("count=90"), "{log}");
    }
}
