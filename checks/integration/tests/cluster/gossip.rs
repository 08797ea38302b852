use std::collections::BTreeMap;
use std::time::Duration;

use gristmill::{
    ClusterEvent, ConsensusError, GossipError, GossipUpdate, GossipUpdates, MemberId, MetricsError, SetRefusal, Timing,
};
use gristmill_support::wait::Wait;
use gristmill_testkit::{Probe, Said, Say, TestCluster, TestNode, Total};
use tokio::time::{Instant, timeout};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The values under a key, by member, as a node reads them.
async fn texts(node: &TestNode, key: &str) -> BTreeMap<MemberId, String> {
    let said = node.context().gossip().get::<Say>(key).await.unwrap();
    said.into_iter().map(|(member, say)| (member, say.text)).collect()
}

/// Waits until every node reads exactly these values.
async fn all_read(cluster: &TestCluster, key: &str, expected: &[(MemberId, &str)]) {
    let expected: BTreeMap<_, _> = expected.iter().map(|(member, text)| (*member, (*text).to_owned())).collect();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for node in cluster.running() {
        let wait = Wait::up_to(deadline - Instant::now()).every(Duration::from_millis(2));
        let read = wait.poll(async || texts(node, key).await, |read| *read == expected).await;
        assert_eq!(read, expected, "{}", cluster.describe());
    }
}

async fn next(updates: &mut GossipUpdates<Say>) -> GossipUpdate<Say> {
    timeout(WAIT_TIMEOUT, updates.next()).await.expect("no update").expect("the subscription has ended")
}

fn set(member: MemberId, text: &str) -> GossipUpdate<Say> {
    GossipUpdate::Set { member, value: Say::new(text) }
}

// proves MG-5.3, TG-3
#[tokio::test(start_paused = true)]
async fn the_last_write_wins_on_every_member() {
    let cluster = TestCluster::builder().members(3).start().await;
    let [a, b, c] = [0, 1, 2].map(|node| cluster.member(node));
    a.context().gossip().set("build", &Say::new("1.3")).await.unwrap();
    b.context().gossip().set("build", &Say::new("1.3")).await.unwrap();
    all_read(&cluster, "build", &[(a.id(), "1.3"), (b.id(), "1.3")]).await;
    for version in ["1.4", "1.5", "1.6"] {
        a.context().gossip().set("build", &Say::new(version)).await.unwrap();
    }
    assert_eq!(texts(a, "build").await[&a.id()], "1.6", "set when the call returns");
    all_read(&cluster, "build", &[(a.id(), "1.6"), (b.id(), "1.3")]).await;
    b.context().gossip().remove("build").await.unwrap();
    all_read(&cluster, "build", &[(a.id(), "1.6")]).await;
    assert_eq!(c.context().gossip().get::<Total>("build").await.unwrap(), BTreeMap::new(), "not a Total");
    let read = c.context().metrics().unwrap();
    assert!(read.gossip_rounds > 0 && read.gossip_received_entries > 0, "{read:?}");
    assert!(read.gossip_sent_bytes > 0 && read.gossip_received_bytes > 0, "{read:?}");
}

// proves MG-5.3
#[tokio::test(start_paused = true)]
async fn a_subscriber_gets_every_change() {
    let mut cluster = TestCluster::builder().members(3).start().await;
    let a = cluster.member(0).id();
    let c = cluster.member(2).id();
    let gossip = |node: usize| cluster.member(node).context().gossip();
    gossip(2).set("build", &Say::new("1")).await.unwrap();
    all_read(&cluster, "build", &[(c, "1")]).await;

    let mut updates = gossip(1).subscribe::<Say>("build").await.unwrap();
    assert_eq!(next(&mut updates).await, set(c, "1"));
    gossip(0).set("other", &Say::new("")).await.unwrap();
    gossip(0).set("build", &Say::new("2")).await.unwrap();
    assert_eq!(next(&mut updates).await, set(a, "2"));
    gossip(0).set("build", &Total { value: 1 }).await.unwrap();
    let type_name = "gristmill.testkit.Total".to_owned();
    assert_eq!(next(&mut updates).await, GossipUpdate::Unreadable { member: a, type_name });
    gossip(0).remove("build").await.unwrap();
    assert_eq!(next(&mut updates).await, GossipUpdate::Removed { member: a });
    // proves MG-3.1 as far as gossip goes
    cluster.crash(2).await;
    assert_eq!(next(&mut updates).await, GossipUpdate::Removed { member: c });
    all_read(&cluster, "build", &[]).await;
    cluster.shutdown(1).await.unwrap();
    assert_eq!(timeout(WAIT_TIMEOUT, updates.next()).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn slow_subscriber_is_notified_of_missed_updates() {
    let cluster = TestCluster::builder().start().await;
    let gossip = cluster.member(0).context().gossip();
    let mut slow = gossip.subscribe::<Say>("n").await.unwrap();
    for n in 1..=300 {
        gossip.set("n", &Say::new(n.to_string())).await.unwrap();
    }
    assert_eq!(next(&mut slow).await, GossipUpdate::Missed(300 - 256));
    assert_eq!(next(&mut slow).await, set(cluster.member(0).id(), "45"));
}

// proves MG-2.4 as far as a node can see it
#[tokio::test(start_paused = true)]
async fn every_member_reports_topology_consensus() {
    let mut cluster = TestCluster::builder().members(2).start().await;
    cluster.add_member().await;
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    for node in cluster.running() {
        let context = node.context().clone();
        let reached = move |event: &ClusterEvent| match event {
            ClusterEvent::TopologyConsensusReached { hash, .. } => *hash == context.topology().hash(),
            _ => false,
        };
        cluster.eventually("the consensus is reported", |_| node.saw(&reached)).await;
        let took =
            |event| if let ClusterEvent::TopologyConsensusReached { after, .. } = event { Some(after) } else { None };
        let last = node.events().into_iter().rev().find_map(took);
        assert_eq!(Some(node.context().metrics().unwrap().topology_convergence), last);
    }

    let lost =
        |cluster: &TestCluster| cluster.member(0).count(|event| matches!(event, ClusterEvent::TopologyConsensusLost));
    let before = lost(&cluster);
    cluster.partition([0, 1], [2]);
    cluster.eventually("the consensus is lost", |cluster| lost(cluster) > before).await;
}

#[tokio::test(start_paused = true)]
async fn consensus_needs_equal_values_of_all_members() {
    let mut cluster = TestCluster::builder().members(3).start().await;
    let gossip = |node: usize| cluster.member(node).context().gossip();
    let mut handle = gossip(0).consensus::<Say>("build").await.unwrap();
    for node in [0, 1] {
        gossip(node).set("build", &Say::new("1.4")).await.unwrap();
    }
    let short = Duration::from_millis(50);
    assert_eq!(handle.wait(short).await, Err(ConsensusError::DeadlineExceeded { after: short }));
    gossip(2).set("build", &Say::new("1.4")).await.unwrap();
    assert_eq!(handle.wait(WAIT_TIMEOUT).await, Ok(Say::new("1.4")));
    assert_eq!(timeout(WAIT_TIMEOUT, handle.changed()).await.unwrap(), Ok(Some(Say::new("1.4"))));

    gossip(1).set("build", &Say::new("1.5")).await.unwrap();
    assert_eq!(timeout(WAIT_TIMEOUT, handle.changed()).await.unwrap(), Ok(None));
    assert_eq!(handle.current(), None);

    let other = gossip(0).consensus::<Total>("build").await.unwrap();
    gossip(1).set("build", &Say::new("1.4")).await.unwrap();
    assert_eq!(other.wait(WAIT_TIMEOUT).await, Err(ConsensusError::Unreadable));
    cluster.shutdown(0).await.unwrap();
    assert_eq!((handle.wait(WAIT_TIMEOUT).await, handle.current()), (Err(ConsensusError::NotRunning), None));
}

// proves MG-5.4, CX-2.2
#[tokio::test(start_paused = true)]
async fn every_member_knows_how_many_grains_the_others_run() {
    let mut cluster = TestCluster::builder().members(3).kind(Probe::new().kind("test")).start().await;
    let context = cluster.member(0).context().clone();
    for identity in cluster.owned_by(1, "test").take(4) {
        let _: Said = context.request(identity, Say::new("")).await.unwrap();
    }
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let member = cluster.member(1).id();
    let count_is = async |expected: Option<u64>| {
        loop {
            let counts = context.grain_counts().await.unwrap();
            if counts.get(&member).map(|grains| grains.get("test").copied().unwrap_or_default()) == expected {
                return counts;
            }
            assert!(Instant::now() < deadline, "{counts:?}");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    count_is(Some(4)).await;
    cluster.crash(1).await;
    assert!(count_is(None).await.contains_key(&cluster.member(2).id()), "only the dead member has none");
}

#[tokio::test(start_paused = true)]
async fn invalid_writes_and_clients_are_refused() {
    let mut cluster = TestCluster::builder().start().await;
    let gossip = cluster.member(0).context().gossip();
    for key in ["heartbeat", "topology", "gristmill:storage"] {
        let refused = GossipError::Reserved(key.to_owned());
        assert_eq!(gossip.set(key, &Say::new("")).await, Err(refused.clone()));
        assert_eq!(gossip.remove(key).await, Err(refused));
    }
    let refused = GossipError::Refused(SetRefusal::KeyLength { bytes: 0 });
    assert_eq!(gossip.set("", &Say::new("")).await, Err(refused));
    let large = Say::new("x".repeat(1 << 16));
    assert!(matches!(gossip.set("a", &large).await, Err(GossipError::Refused(SetRefusal::ValueTooLarge { .. }))));
    assert_eq!(gossip.get::<Say>("a").await.unwrap(), BTreeMap::new());

    let client = cluster.add_client().await;
    let client = cluster.member(client).context().gossip();
    assert_eq!(client.set("a", &Say::new("")).await, Err(GossipError::NotAMember));
    assert_eq!(client.get::<Say>("a").await, Err(GossipError::NotAMember));
    assert!(matches!(client.subscribe::<Say>("a").await, Err(GossipError::NotAMember)));
    assert!(matches!(client.consensus::<Say>("a").await, Err(GossipError::NotAMember)));

    cluster.shutdown(0).await.unwrap();
    // proves MG-1.2 as far as gossip goes
    assert_eq!(gossip.set("a", &Say::new("")).await, Err(GossipError::NotRunning));
    assert!(matches!(gossip.consensus::<Say>("a").await, Err(GossipError::NotRunning)));
}

// proves TG-1 as far as gossip goes
#[tokio::test(start_paused = true)]
async fn failed_gossip_is_counted_and_retried() {
    let mut timing = Timing::test();
    // No member is declared dead during the test.
    timing.membership.suspicion_multiplier = 1_000;
    let cluster = TestCluster::builder().members(2).timing(timing).start().await;
    let [a, b] = [0, 1].map(|node| cluster.member(node));
    a.context().gossip().set("n", &Say::new("1")).await.unwrap();
    all_read(&cluster, "n", &[(a.id(), "1")]).await;
    cluster.partition([0], [1]);
    a.context().gossip().set("n", &Say::new("2")).await.unwrap();
    let failed = |_: &TestCluster| a.context().metrics().unwrap().gossip_failed_sends > 3;
    cluster.eventually("sends fail", failed).await;
    assert_eq!(texts(b, "n").await[&a.id()], "1");
    cluster.heal();
    all_read(&cluster, "n", &[(a.id(), "2")]).await;
    let read = a.context().metrics().unwrap();
    assert!(read.failed_sends >= read.gossip_failed_sends);
}

// proves TG-2
#[tokio::test(start_paused = true)]
async fn gossip_stops_and_starts_with_its_node() {
    let mut cluster = TestCluster::builder().members(2).start().await;
    cluster.member(1).context().gossip().set("n", &Say::new("1")).await.unwrap();
    all_read(&cluster, "n", &[(cluster.member(1).id(), "1")]).await;
    cluster.shutdown(1).await.unwrap();
    all_read(&cluster, "n", &[]).await;
    let again = cluster.add_member().await;
    cluster.member(again).context().gossip().set("n", &Say::new("2")).await.unwrap();
    all_read(&cluster, "n", &[(cluster.member(again).id(), "2")]).await;
}

// proves MG-5.1 as far as disabled metrics go
#[tokio::test(start_paused = true)]
async fn disabled_metrics_are_an_error() {
    let mut cluster = TestCluster::builder().members(2).configure(|builder| builder.metrics(false)).start().await;
    let context = cluster.member(0).context().clone();
    context.gossip().set("n", &Say::new("1")).await.unwrap();
    all_read(&cluster, "n", &[(cluster.member(0).id(), "1")]).await;
    assert_eq!(context.metrics(), Err(MetricsError::Disabled));
    cluster.shutdown(0).await.unwrap();
    assert_eq!(context.metrics(), Err(MetricsError::Disabled));
}
