//! What a node tells of itself and of its cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use gristmill::{
    Accusation, Address, ClusterContext, ClusterEvent, Evidence, Explanation, KindName, Member, MemberId, MemberInfo,
    MemberStatus, Metric, MetricKind, MetricsError, MetricsSnapshot, NotRunning, QuarantineReason, SuspicionOutcome,
    Timestamp, Topology, Unhealthy,
};
use gristmill_testkit::{Probe, TestCluster};

use crate::is;

#[tokio::test(start_paused = true)]
async fn a_node_shows_its_cluster() {
    let mut cluster = TestCluster::builder().members(3).kind(Probe::new().kind("echo")).start().await;
    let context: ClusterContext = cluster.member(0).context().clone();
    let (id, address): (MemberId, &Address) = (context.id(), context.address());
    let topology: Arc<Topology> = context.topology();
    assert_eq!(topology.member(id).map(|member| &member.address), Some(address));
    let owner: Option<Member> = context.owner(("echo", "a"));
    assert!(topology.members().contains(&owner.unwrap()));
    assert!(context.owner(("unknown", "a")).is_none());
    let health: Result<(), Unhealthy> = context.health();
    assert_eq!(health, Ok(()));
    let now: Timestamp = context.now();
    assert!(context.now() >= now);

    let members: Result<Vec<MemberInfo>, NotRunning> = context.members().await;
    let statuses = members.unwrap().into_iter().map(|info| {
        let (member, status): (Member, MemberStatus) = (info.member, info.status);
        (member.id, status)
    });
    assert_eq!(statuses.filter(|(_, status)| *status == MemberStatus::Up).count(), 3);
    let counts: Result<BTreeMap<MemberId, BTreeMap<KindName, u64>>, NotRunning> = context.grain_counts().await;
    assert!(counts.is_ok());

    let other = cluster.member(1).id();
    cluster.stall(1);
    let suspected = |event: &ClusterEvent| matches!(event, ClusterEvent::MemberSuspected { .. });
    cluster.eventually("the stall is noticed", |cluster| cluster.member(0).saw(suspected)).await;
    let explained: Result<Option<Explanation>, NotRunning> = context.explain(other).await;
    explain(explained.unwrap().unwrap());
    cluster.shutdown(0).await.unwrap();
    assert_eq!(context.members().await, Err(NotRunning));
}

fn explain(explanation: Explanation) {
    let (_most, _members): (usize, usize) = (Explanation::MAX_ACCUSATIONS, Explanation::MAX_MEMBERS);
    let Explanation { accusations, outcome, refuted_before } = explanation;
    let _: u32 = refuted_before;
    for Accusation { by, at, evidence } in accusations {
        is::<(MemberId, Timestamp)>((by, at));
        match evidence {
            Evidence::ProbeUnanswered | Evidence::ConnectionRefused | Evidence::Reported => {}
        }
    }
    let outcome: Option<(SuspicionOutcome, Timestamp)> = outcome;
    match outcome.map(|(how, _)| how) {
        Some(SuspicionOutcome::Dead(reason)) => why_dead(reason),
        Some(SuspicionOutcome::Refuted(incarnation)) => is::<u64>(incarnation.get()),
        Some(SuspicionOutcome::Left) | None => {}
    }
}

fn why_dead(reason: QuarantineReason) {
    match reason {
        QuarantineReason::SuspicionExpired | QuarantineReason::ConnectionRefused => {}
        QuarantineReason::Superseded { by } | QuarantineReason::Declared { by } => is::<MemberId>(by),
    }
}

#[tokio::test(start_paused = true)]
async fn metrics_have_their_names_and_types() {
    let probe = Probe::new();
    let cluster = TestCluster::builder().kind(probe.kind("echo")).start().await;
    let context = cluster.member(0).context();
    let read: Result<MetricsSnapshot, MetricsError> = context.metrics();
    let read = read.unwrap();
    let gauges: [u64; 13] = [
        read.members,
        read.topology_version,
        read.activations,
        read.held_identities,
        read.joining_members,
        read.up_members,
        read.suspects,
        read.leaving_members,
        read.dead_members,
        read.settled_members,
        read.local_health,
        read.probe_round_trip.as_secs(),
        read.topology_convergence.as_secs(),
    ];
    let counters: [u64; 21] = [
        read.requests,
        read.retries,
        read.unresolved,
        read.reminders,
        read.failed_reminders,
        read.shed,
        read.malformed,
        read.refused_connections,
        read.failed_sends,
        read.probes,
        read.failed_probes,
        read.accusations,
        read.refuted_suspicions,
        read.table_comparisons,
        read.gossip_rounds,
        read.gossip_sent_bytes,
        read.gossip_received_bytes,
        read.gossip_sent_entries,
        read.gossip_received_entries,
        read.gossip_failed_sends,
        read.gossip_refused,
    ];
    assert!(read.iter().count() >= gauges.len() + counters.len());
    assert_eq!((read.members, read.requests), (1, 0));
    let metric: Metric = read.iter().find(|metric| metric.name == "gossip_sent_bytes").unwrap();
    let (_help, unit, value): (&'static str, &'static str, f64) = (metric.help, metric.unit, metric.value);
    assert_eq!((unit, value), ("bytes", read.gossip_sent_bytes as f64));
    match metric.kind {
        MetricKind::Counter => {}
        MetricKind::Gauge => panic!("it only rises"),
    }
    let cluster = TestCluster::builder().configure(|builder| builder.metrics(false)).start().await;
    assert_eq!(cluster.member(0).context().metrics(), Err(MetricsError::Disabled));
}
