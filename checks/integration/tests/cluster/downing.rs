use std::time::Duration;

use gristmill::{
    ClusterConfigBuilder, ClusterEvent, ClusterIdentity, Downing, FenceReason, MemberId, MemberStatus, OnEviction,
    RequestError, ShutdownError, Timing, Unhealthy,
};
use gristmill_testkit::{Probe, Said, Say, TestCluster, TestNode};

/// Activates grains of a node.
async fn activate(cluster: &TestCluster, owner: usize, count: usize) -> Vec<ClusterIdentity> {
    let grains: Vec<_> = cluster.owned_by(owner, "test").take(count).collect();
    for grain in &grains {
        let _: Said = cluster.member(owner).context().request(grain.clone(), Say::new("")).await.unwrap();
    }
    grains
}

fn members(node: &TestNode) -> Vec<MemberId> {
    node.context().topology().members().iter().map(|member| member.id).collect()
}

fn fenced(node: &TestNode) -> bool {
    node.saw(|event| matches!(event, ClusterEvent::Fenced { .. }))
}

fn position(node: &TestNode, which: impl Fn(&ClusterEvent) -> bool) -> usize {
    node.events().iter().position(which).unwrap_or_else(|| panic!("no such event: {:?}", node.events()))
}

// proves FT-6, FT-7
#[tokio::test(start_paused = true)]
async fn a_minority_stops_before_the_majority_takes_over() {
    let probe = Probe::new();
    let mut cluster = TestCluster::builder().members(3).kind(probe.kind("test")).start().await;
    let grains = activate(&cluster, 2, 20).await;
    let id = cluster.member(2).id();
    cluster.settled().await;
    cluster.partition([0, 1], [2]);
    cluster.eventually("the minority is fenced", |cluster| fenced(cluster.member(2))).await;
    let released = |cluster: &TestCluster| {
        [0, 1].into_iter().all(|node| cluster.member(node).context().topology().member(id).is_none())
    };
    assert!(!released(&cluster), "the minority stops first");
    cluster.eventually("their keys are taken over", released).await;
    for grain in &grains {
        let said: Said = cluster.member(0).context().request(grain.clone(), Say::new("")).await.unwrap();
        assert_ne!(said.member, id.to_string());
        assert_eq!(probe.most_alive(grain.clone()), 1, "activations at once");
    }
    let mut majority = [0, 1].map(|node| cluster.member(node).id());
    // Members that start within the same millisecond have ids in random order.
    majority.sort_unstable();
    let reason = |event: &ClusterEvent| {
        matches!(event, ClusterEvent::Fenced { member, reason: FenceReason::Partition(fence) }
        if *member == id && fence.members.len() == 3 && fence.unreachable == majority)
    };
    assert!(cluster.member(2).saw(reason), "{}", cluster.describe());
    let failed = |event: &ClusterEvent| matches!(event, ClusterEvent::ShutdownFailed { .. });
    cluster.eventually("it has shut down", |cluster| cluster.member(2).saw(failed)).await;
    let answer = cluster.member(2).context().request::<_, Said>(grains[0].clone(), Say::new("")).await;
    assert_eq!(answer, Err(RequestError::NotRunning));
    assert!(matches!(cluster.member(2).context().health(), Err(Unhealthy::Fenced(_))));
    let ended = cluster.shutdown(2).await;
    assert!(matches!(ended, Err(ShutdownError::Fenced(FenceReason::Partition(_)))), "{ended:?}");
}

// proves FT-6
#[tokio::test(start_paused = true)]
async fn a_minority_rejoins_under_new_ids() {
    let probe = Probe::new();
    let cluster = TestCluster::builder()
        .members(3)
        .kind(probe.kind("test"))
        .configure(|builder| builder.on_eviction(OnEviction::Rejoin))
        .start()
        .await;
    let grains = activate(&cluster, 2, 5).await;
    let context = cluster.member(2).context().clone();
    let grain = context.grain(grains[0].clone()).deadline(Duration::from_secs(20));
    let _: Said = grain.request(Say::new("")).await.unwrap();
    let old = cluster.member(2).id();
    cluster.settled().await;
    cluster.partition([0, 1], [2]);
    cluster.eventually("the minority is fenced", |cluster| fenced(cluster.member(2))).await;
    // This call waits for the next node instance.
    let call = tokio::spawn(async move { grain.request::<_, Said>(Say::new("")).await });
    let alone = |cluster: &TestCluster| [0, 1].into_iter().all(|node| members(cluster.member(node)).len() == 2);
    cluster.eventually("their keys are taken over", alone).await;
    cluster.heal();
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    let rejoined = |cluster: &TestCluster| {
        cluster.member(2).saw(|event| matches!(event, ClusterEvent::Rejoined { old: before, .. } if *before == old))
    };
    cluster.eventually("it has rejoined", rejoined).await;
    assert_ne!(context.id(), old);
    assert_eq!(members(cluster.member(0)), members(cluster.member(2)));
    call.await.unwrap().unwrap();
    for grain in &grains {
        let _: Said = context.request(grain.clone(), Say::new("")).await.unwrap();
        assert_eq!(probe.most_alive(grain.clone()), 1, "activations at once");
    }
    assert!(!cluster.member(2).saw(|event| *event == ClusterEvent::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn cluster_without_a_majority_forms_again() {
    let cluster = TestCluster::builder()
        .members(3)
        .kind(Probe::new().kind("test"))
        .configure(|builder| builder.on_eviction(OnEviction::Rejoin))
        .start()
        .await;
    let old = [0, 1, 2].map(|node| cluster.member(node).id());
    cluster.settled().await;
    cluster.partition([0], [1, 2]);
    cluster.partition([1], [2]);
    let all_fenced = |cluster: &TestCluster| cluster.running().all(fenced);
    cluster.eventually("all sides are fenced", all_fenced).await;
    cluster.heal();
    let formed_again =
        |cluster: &TestCluster| cluster.all_agree() && cluster.running().all(|node| !old.contains(&node.id()));
    cluster.eventually("all agree under new ids", formed_again).await;
    assert!(cluster.running().all(|node| members(node).len() == 3));
}

// proves MG-3.3, FT-6, FT-8, MG-3.2 as far as it joins under a new id: fault 9
#[tokio::test(start_paused = true)]
async fn member_rejoins_after_learning_of_its_death() {
    let probe = Probe::new();
    let mut cluster = TestCluster::builder().members(2).kind(probe.kind("test")).start().await;
    // This member serves until it learns of its death, since it neither fences itself nor declares others dead.
    let mut slow_detector = Timing::test();
    slow_detector.membership.suspicion_multiplier = 1_000;
    let rejoins = move |builder: ClusterConfigBuilder| {
        builder.on_eviction(OnEviction::Rejoin).downing(Downing::Off).timing(slow_detector)
    };
    let node = cluster.add_member_with(rejoins).await;
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    let grains = activate(&cluster, node, 5).await;
    let old = cluster.member(node).id();
    cluster.partition([0, 1], [node]);
    let released = |cluster: &TestCluster| [0, 1].into_iter().all(|other| members(cluster.member(other)).len() == 2);
    cluster.eventually("the others declare it dead", released).await;
    assert!(grains.iter().all(|grain| probe.alive(grain.clone()) == 1) && !fenced(cluster.member(node)));
    cluster.heal();
    cluster.eventually("all members agree", |cluster| cluster.member(node).id() != old && cluster.all_agree()).await;
    let node = cluster.member(node);
    let order = [
        position(node, |event| match event {
            ClusterEvent::Fenced { member, reason: FenceReason::DeclaredDead { .. } } => *member == old,
            _ => false,
        }),
        position(node, |event| *event == ClusterEvent::Rejoined { old, new: node.id() }),
    ];
    assert!(order.is_sorted());
    assert!(grains.iter().all(|grain| probe.alive(grain.clone()) == 0));
}

#[tokio::test(start_paused = true)]
async fn survivor_of_two_crashes_keeps_running() {
    let mut cluster = TestCluster::builder().members(3).kind(Probe::new().kind("test")).start().await;
    cluster.settled().await;
    cluster.crash(1).await;
    cluster.eventually("one is gone", |cluster| members(cluster.member(0)).len() == 2).await;
    cluster.crash(2).await;
    cluster.eventually("it is the only member", |cluster| members(cluster.member(0)).len() == 1).await;
    assert!(!fenced(cluster.member(0)));
}

#[tokio::test(start_paused = true)]
async fn the_survivor_of_two_silent_members_stops() {
    let cluster = TestCluster::builder().members(3).kind(Probe::new().kind("test")).start().await;
    cluster.settled().await;
    cluster.partition([0], [1, 2]);
    cluster.eventually("the survivor is fenced", |cluster| fenced(cluster.member(0))).await;
}

// proves VA-1.4, PS-6
#[tokio::test(start_paused = true)]
async fn a_blocked_member_loses_keys_and_subscriptions() {
    let cluster = TestCluster::builder().members(3).kind(Probe::new().kind("test")).start().await;
    let grain = activate(&cluster, 2, 1).await.remove(0);
    let topic = cluster.owned_by(0, "topic").next().unwrap().identity;
    let mut rooms = Vec::new();
    for node in [1, 2] {
        rooms.push(cluster.member(node).context().subscribe::<Say>(&topic).await.unwrap());
    }
    let context = cluster.member(0).context().clone();
    let kept = context.grain(grain.clone()).deadline(Duration::from_secs(30));
    let _: Said = kept.request(Say::new("")).await.unwrap();
    assert_eq!(context.publish(&topic, Say::new("before")).await.unwrap().delivered, 2);
    cluster.settled().await;
    let id = cluster.member(2).id();
    let mut events = context.events();
    cluster.partition([0, 1], [2]);
    let watcher = tokio::spawn(async move {
        let mut cleared = false;
        loop {
            let event = events.next().await.unwrap();
            match event {
                ClusterEvent::PidCacheCleared { member, .. } => cleared = member == id,
                ClusterEvent::BlockListApplied { .. } => assert!(cleared, "the cache first"),
                ClusterEvent::TopologyUpdated(ref updated) if updated.blocked == [id] => {}
                _ => continue,
            }
            assert_ne!(context.owner(grain.clone()).map(|owner| owner.id), Some(id), "at {event:?}");
            if event == (ClusterEvent::BlockListApplied { entries: 1, blocked: vec![id] }) {
                break;
            }
        }
        let receipt = context.publish(&topic, Say::new("after")).await.unwrap();
        assert_eq!((receipt.accepted, receipt.delivered, receipt.failed), (1, 1, vec![]), "its lease has expired");
        let said: Said = kept.request(Say::new("")).await.unwrap();
        assert_ne!(said.member, id.to_string());
    });
    tokio::time::timeout(Duration::from_secs(30), watcher).await.unwrap().unwrap();
}

// proves VA-1.4, VA-4.4, CX-1.2, MG-3.1, MG-3.3
#[tokio::test(start_paused = true)]
async fn every_topology_lists_blocked_members() {
    let mut cluster = TestCluster::builder().members(3).kind(Probe::new().kind("test")).start().await;
    let client = cluster.add_client().await;
    let grains = activate(&cluster, 2, 5).await;
    let context = cluster.member(0).context().clone();
    for grain in &grains {
        let _: Said = context.request(grain.clone(), Say::new("")).await.unwrap();
    }
    let id = cluster.member(2).id();
    cluster.crash(2).await;
    let blocks = |cluster: &TestCluster| {
        let applied = |event: &ClusterEvent| matches!(event, ClusterEvent::BlockListApplied { .. });
        [0, 1, client].into_iter().all(|node| cluster.member(node).saw(applied))
    };
    cluster.eventually("the block list is applied", blocks).await;
    for node in [0, 1] {
        let node = cluster.member(node);
        let applied = ClusterEvent::BlockListApplied { entries: 1, blocked: vec![id] };
        assert_eq!(node.count(|event| matches!(event, ClusterEvent::BlockListApplied { .. })), 1);
        let suspected = position(node, |event| {
            matches!(event, ClusterEvent::MemberStatusChanged { member, to, .. }
                if member.id == id && *to == MemberStatus::Suspect)
        });
        let topology =
            position(node, |event| matches!(event, ClusterEvent::TopologyUpdated(updated) if updated.blocked == [id]));
        let applied = position(node, |event| *event == applied);
        assert!(suspected < topology && topology < applied, "a suspicion alone does not block");
        assert!(grains.iter().all(|grain| node.context().owner(grain.clone()).is_some_and(|owner| owner.id != id)));
    }
    let cleared = position(
        cluster.member(0),
        |event| matches!(event, ClusterEvent::PidCacheCleared { member, entries: 1.. } if *member == id),
    );
    assert!(cleared < position(cluster.member(0), |event| matches!(event, ClusterEvent::BlockListApplied { .. })));
    // A newcomer gets the block list, too.
    let newcomer = cluster.add_member().await;
    cluster.eventually("the block expires", |c| c.running().all(|n| n.context().topology().blocked().is_empty())).await;
    for node in [client, newcomer] {
        let applied = |event: ClusterEvent| match event {
            ClusterEvent::BlockListApplied { entries, blocked } => Some((entries, blocked)),
            _ => None,
        };
        let applied: Vec<_> = cluster.member(node).events().into_iter().filter_map(applied).collect();
        assert_eq!(applied, [(1, vec![id])]);
    }
    for node in [0, 1] {
        let lists: Vec<_> = cluster.member(node).topologies().iter().map(|it| it.blocked.clone()).collect();
        let first = lists.iter().position(|list| !list.is_empty()).unwrap();
        let last = lists.iter().rposition(|list| !list.is_empty()).unwrap();
        assert!(last > first, "the join came in between: {lists:?}");
        assert!(lists[first..=last].iter().all(|list| *list == [id]), "{lists:?}");
    }
}
