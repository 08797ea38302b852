use std::collections::BTreeSet;
use std::time::Duration;

use gristmill::{
    ClusterConfigBuilder, ClusterEvent, Downing, FenceReason, Member, MemberId, MemberStatus, SuspicionOutcome, Timing,
};
use gristmill_support::log::{capture_log, count_logged, take_log};
use gristmill_testkit::{Probe, Said, Say, TestCluster, TestNode};

/// The statuses that a node has reported for a member, in order.
fn statuses(node: &TestNode, of: MemberId) -> Vec<MemberStatus> {
    let status = |event| match event {
        ClusterEvent::MemberStatusChanged { member, to, .. } if member.id == of => Some(to),
        _ => None,
    };
    node.events().into_iter().filter_map(status).collect()
}

/// Checks the invariants of a node's topology updates.
fn check_topologies(node: &TestNode) {
    let failed = |event: &ClusterEvent| matches!(event, ClusterEvent::TopologyApplyFailed { .. });
    assert_eq!(node.count(failed), 0, "{:?}", node.events());
    let ids = |members: &[Member]| members.iter().map(|member| member.id).collect::<BTreeSet<_>>();
    let topologies = node.topologies();
    let mut then = BTreeSet::new();
    for updated in &topologies {
        let joined = ids(&updated.joined);
        let left = ids(&updated.left);
        let dead = ids(&updated.dead);
        let gone = &left | &dead;
        assert!(left.is_disjoint(&dead) && joined.is_disjoint(&gone));
        then = &(&then | &joined) - &gone;
        assert_eq!(then, ids(updated.topology.members()), "the updates add up to the topology");
    }
    for pair in topologies.windows(2) {
        assert!(pair[0].topology.version() < pair[1].topology.version());
        assert!(pair[0].topology.content_hash() != pair[1].topology.content_hash(), "no change, no event");
    }
}

// proves MG-2.1, MG-1.3, MG-5.2, CX-2.2
#[tokio::test(start_paused = true)]
async fn a_joining_member_comes_up_with_its_kinds() {
    let probe = Probe::new();
    let mut cluster = TestCluster::builder().members(2).kind(probe.kind("test")).start().await;
    let joined = cluster.add_member_with(|builder| builder.kind(probe.kind("special"))).await;
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    let id = cluster.member(joined).id();
    for node in [0, 1] {
        let seen = [MemberStatus::Joining, MemberStatus::Up];
        cluster.eventually("the join is reported", |cluster| statuses(cluster.member(node), id) == seen).await;
    }
    for node in cluster.running() {
        let members = node.context().members().await.unwrap();
        assert!(members.len() == 3 && members.iter().all(|info| info.status == MemberStatus::Up));
        let kinds = |id| {
            let topology = node.context().topology();
            topology.member(id).unwrap().kinds.iter().map(|kind| kind.as_str().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(
            kinds(id),
            [
                "gristmill/topic",
                "gristmill/watcher",
                "gristmill:10",
                "gristmill:11",
                "gristmill:8",
                "gristmill:9",
                "special",
                "test",
                "topic"
            ]
        );
        assert_eq!(
            kinds(cluster.member(0).id()),
            [
                "gristmill/topic",
                "gristmill/watcher",
                "gristmill:10",
                "gristmill:11",
                "gristmill:8",
                "gristmill:9",
                "test",
                "topic"
            ]
        );
        let said: Said = node.context().request(("special", "a"), Say::new("")).await.unwrap();
        assert_eq!(said.member, id.to_string());
        check_topologies(node);
    }
}

#[test]
fn a_short_secret_gets_a_warning() {
    capture_log();
    let is_warned = |bytes| {
        gristmill::ClusterConfig::builder("shop").secret("x".repeat(bytes)).build().unwrap();
        take_log().contains("openssl rand -hex 16")
    };
    assert_eq!([0, 1, 15, 16].map(is_warned), [false, true, true, false]);
}

#[tokio::test(start_paused = true)]
async fn members_log_joins_leaves_and_deaths() {
    capture_log();
    let mut cluster = TestCluster::builder().members(3).start().await;
    cluster.shutdown(2).await.unwrap();
    cluster.eventually("all saw it leave", |_| count_logged("a member is leaving") == 3).await;
    cluster.crash(1).await;
    cluster.eventually("its death is logged", |_| count_logged("a member was declared dead") == 1).await;
    assert_eq!(count_logged("reason=its host refuses connections"), 1);
    assert_eq!((count_logged("a member has joined"), count_logged("this node has joined")), (3, 3));
    assert_eq!(count_logged(""), count_logged(" INFO "), "nothing was unexpected");
}

// proves MG-2.3, MG-4.1, CX-2.3
#[tokio::test(start_paused = true)]
async fn a_leaving_member_is_removed() {
    let mut cluster = TestCluster::builder().members(3).start().await;
    let id = cluster.member(2).id();
    cluster.shutdown(2).await.unwrap();
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    for node in [0, 1] {
        let removed = |cluster: &TestCluster| statuses(cluster.member(node), id).last() == Some(&MemberStatus::Removed);
        cluster.eventually("it is removed", removed).await;
        let node = cluster.member(node);
        let statuses: Vec<_> =
            statuses(node, id).into_iter().skip_while(|status| *status != MemberStatus::Up).collect();
        assert_eq!(statuses, [MemberStatus::Up, MemberStatus::Leaving, MemberStatus::Removed]);
        assert_eq!((node.context().topology().members().len(), node.context().metrics().unwrap().members), (2, 2));
        check_topologies(node);
        let left: Vec<_> = node.topologies().iter().flat_map(|updated| updated.left.clone()).collect();
        assert_eq!(left.iter().map(|member| member.id).collect::<Vec<_>>(), [id]);
    }
}

// proves MG-5.1, MG-5.2, TG-1 as far as failed sends are counted
#[tokio::test(start_paused = true)]
async fn a_crashed_member_is_explained_and_blocked() {
    let mut cluster = TestCluster::builder().members(3).start().await;
    let id = cluster.member(2).id();
    cluster.crash(2).await;
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    for node in [0, 1] {
        let node = cluster.member(node);
        assert!(statuses(node, id).contains(&MemberStatus::Dead));
        let quarantined =
            |event: &ClusterEvent| matches!(event, ClusterEvent::MemberQuarantined { member, .. } if member.id == id);
        assert_eq!(node.count(quarantined), 1);
        let dead: Vec<_> = node.topologies().iter().flat_map(|updated| updated.dead.clone()).collect();
        assert_eq!(dead.iter().map(|member| member.id).collect::<Vec<_>>(), [id]);
        let explanation = node.context().explain(id).await.unwrap().unwrap();
        assert!(!explanation.accusations.is_empty());
        assert!(matches!(explanation.outcome, Some((SuspicionOutcome::Dead { .. }, _))), "{explanation:?}");
    }
    let metrics = [0, 1].map(|node| cluster.member(node).context().metrics().unwrap());
    assert!(metrics.iter().all(|metrics| (metrics.up_members, metrics.dead_members) == (2, 1)));
    assert!(metrics.iter().any(|metrics| metrics.accusations > 0));
    assert!(metrics.iter().any(|metrics| metrics.failed_sends > 0));
    cluster.eventually("the block expires", |c| c.running().all(|n| n.context().topology().blocked().is_empty())).await;
    cluster.running().for_each(check_topologies);
}

#[tokio::test(start_paused = true)]
async fn a_client_keeps_its_connections() {
    let mut cluster = TestCluster::builder().members(2).start().await;
    let client = cluster.add_client().await;
    let id = cluster.member(client).id();
    // Dozens of requests for the topology.
    tokio::time::sleep(Duration::from_secs(10)).await;
    for node in [0, 1] {
        let connected = |event: &ClusterEvent| matches!(event, ClusterEvent::PeerConnected { peer, .. } if *peer == id);
        assert!(cluster.member(node).count(connected) <= 2, "one for each lane: {}", cluster.describe());
    }
}

// proves FT-3: fault 4, connections that stay open but carry no data
#[tokio::test(start_paused = true)]
async fn a_cut_link_kills_no_member() {
    let cluster = TestCluster::builder().members(3).start().await;
    cluster.partition([0], [1]);
    tokio::time::sleep(Duration::from_secs(10)).await;
    cluster.heal();
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    let died = |event: &ClusterEvent| matches!(event, ClusterEvent::MemberQuarantined { .. });
    assert!(!cluster.running().any(|node| node.saw(died)), "{}", cluster.describe());
}

fn without_downing(builder: ClusterConfigBuilder) -> ClusterConfigBuilder {
    builder.downing(Downing::Off)
}

#[tokio::test(start_paused = true)]
async fn without_downing_both_sides_continue_and_merge() {
    let cluster = TestCluster::builder().members(4).configure(without_downing).start().await;
    cluster.partition([0, 1], [2, 3]);
    let sizes = |c: &TestCluster| [0, 1, 2, 3].map(|node| c.member(node).context().topology().members().len());
    cluster.eventually("each side declares the other dead", |cluster| sizes(cluster) == [2; 4]).await;
    cluster.heal();
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    let fenced = |event: &ClusterEvent| matches!(event, ClusterEvent::Fenced { .. });
    assert!(!cluster.running().any(|node| node.saw(fenced)));
    cluster.running().for_each(check_topologies);
}

#[tokio::test(start_paused = true)]
async fn an_isolated_member_declares_no_death() {
    let cluster = TestCluster::builder().members(3).configure(without_downing).start().await;
    cluster.partition([0, 1], [2]);
    let sizes = |c: &TestCluster| [0, 1, 2].map(|node| c.member(node).context().topology().members().len());
    cluster.eventually("the others declare it dead", |cluster| sizes(cluster) == [2, 2, 3]).await;
    cluster.eventually("it is isolated", |c| c.member(2).saw(|event| *event == ClusterEvent::Isolated)).await;
    assert_eq!(sizes(&cluster), [2, 2, 3]);
    cluster.heal();
    let learns_of_death =
        |event: &ClusterEvent| matches!(event, ClusterEvent::Fenced { reason: FenceReason::DeclaredDead { .. }, .. });
    cluster.eventually("it learns of its death", |cluster| cluster.member(2).saw(learns_of_death)).await;
    cluster.eventually("it is gone", |c| sizes(c)[..2] == [2, 2]).await;
}

// Uses real time, because it blocks the runtime and measures a round trip.
// proves MG-5.1
#[tokio::test]
async fn health_probes_and_refutations_are_counted() {
    let mut timing = Timing::test();
    timing.membership.suspicion_multiplier = 1_000;
    let cluster = TestCluster::builder().members(3).timing(timing).configure(without_downing).start().await;
    let read = |cluster: &TestCluster| cluster.member(0).context().metrics().unwrap();
    cluster.eventually("a probe is answered", |cluster| !read(cluster).probe_round_trip.is_zero()).await;
    cluster.partition([0, 1], [2]);
    cluster.eventually("a member is suspected", |cluster| read(cluster).suspects == 1).await;
    let before = read(&cluster).refuted_suspicions;
    cluster.heal();
    cluster.eventually("it has refuted", |cluster| read(cluster).suspects == 0).await;
    assert!(read(&cluster).refuted_suspicions > before && read(&cluster).dead_members == 0);
    std::thread::sleep(Duration::from_millis(500));
    cluster.eventually("the stall is detected", |cluster| read(cluster).local_health > 0).await;
}
