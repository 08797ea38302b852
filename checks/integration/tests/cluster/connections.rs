//! The events of connections: each `PeerConnected` is followed by a `PeerDisconnected` when its connection closes.

use std::time::Duration;

use gristmill::{ClusterEvent, MemberId, OnEviction};
use gristmill_support::timing::slow_gossip;
use gristmill_testkit::{Probe, TestCluster, TestNode};
use tokio::time::sleep;

/// The number of connections with these peers that are open according to the node's events.
fn open_connections(node: &TestNode, peers: &[MemberId]) -> usize {
    node.count(|event| matches!(event, ClusterEvent::PeerConnected { peer, .. } if peers.contains(peer)))
        - node.count(|event| matches!(event, ClusterEvent::PeerDisconnected { peer, .. } if peers.contains(peer)))
}

#[tokio::test(start_paused = true)]
async fn a_drain_reports_the_connections_that_it_closes() {
    let cluster = TestCluster::builder().members(2).timing(slow_gossip()).kind(Probe::new().kind("test")).start().await;
    cluster.settled().await;
    let other = cluster.member(0);
    let member = cluster.member(1);
    let old = member.id();
    other.context().operator("oncall").drain(old).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(open_connections(member, &[other.id()]), open_connections(other, &[old, member.id()]));
}

#[tokio::test(start_paused = true)]
async fn an_eviction_reports_the_connections_that_it_closes() {
    let cluster = TestCluster::builder().members(3).timing(slow_gossip());
    let cluster = cluster.configure(|builder| builder.on_eviction(OnEviction::Rejoin)).start().await;
    cluster.settled().await;
    let other = cluster.member(0);
    let member = cluster.member(2);
    let old = member.id();
    cluster.partition([0, 1], [2]);
    cluster.eventually("it is fenced", |_| member.saw(|event| matches!(event, ClusterEvent::Fenced { .. }))).await;
    cluster.heal();
    cluster.eventually("it has rejoined", |cluster| member.id() != old && cluster.all_agree()).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(open_connections(member, &[other.id()]), open_connections(other, &[old, member.id()]));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_reports_the_connections_that_it_closes() {
    let mut cluster = TestCluster::builder().start().await;
    let client = cluster.add_client().await;
    let client = [cluster.member(client).id()];
    cluster.eventually("it is connected", |cluster| open_connections(cluster.member(0), &client) > 0).await;
    cluster.shutdown(0).await.unwrap();
    cluster.eventually("it is down", |cluster| cluster.member(0).saw(|event| *event == ClusterEvent::Shutdown)).await;
    assert_eq!(open_connections(cluster.member(0), &client), 0);
}
