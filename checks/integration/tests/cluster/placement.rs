use std::collections::BTreeMap;
use std::time::Duration;

use gristmill::{ClusterEvent, ClusterIdentity, DeactivationReason, MemberId, RequestError, Timing};
use gristmill_testkit::{Panic, Probe, Said, Say, Stop, TestCluster};

fn identities() -> impl Iterator<Item = ClusterIdentity> {
    (0..200).map(|number| ClusterIdentity::new("test", format!("grain-{number}")))
}

/// The owner of each identity, on which all running nodes agree.
fn owners(cluster: &TestCluster) -> BTreeMap<String, MemberId> {
    identities()
        .map(|identity| {
            let mut owners: Vec<_> =
                cluster.running().map(|node| node.context().owner(&identity).unwrap().id).collect();
            owners.dedup();
            assert_eq!(owners.len(), 1, "{identity} has several owners");
            (identity.identity, owners[0])
        })
        .collect()
}

// proves VA-1.1
#[tokio::test(start_paused = true)]
async fn all_members_compute_the_same_owners() {
    let mut cluster = TestCluster::builder().members(3).kind(Probe::new().kind("test")).start().await;
    let three = owners(&cluster);
    let fourth = cluster.add_member().await;
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    let four = owners(&cluster);
    let fourth_id = cluster.member(fourth).id();
    assert!(four.values().any(|owner| *owner == fourth_id));
    assert!(four.iter().all(|(identity, owner)| *owner == fourth_id || three[identity] == *owner));
    cluster.shutdown(fourth).await.unwrap();
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    assert_eq!(owners(&cluster), three);
}

// proves VA-1.5
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owners_are_updated_before_the_topology_event() {
    let mut cluster = super::real_time::builder().kind(Probe::new().kind("test")).start().await;
    let context = cluster.member(0).context().clone();
    let mut events = context.events();
    let watcher = tokio::spawn(async move {
        loop {
            let ClusterEvent::TopologyUpdated(updated) = events.next().await.unwrap() else { continue };
            assert!(context.topology().version() >= updated.topology.version());
            // No lock is held while the event is handled.
            assert!(context.members().await.unwrap().len() >= updated.topology.members().len());
            if updated.topology.members().len() < 3 {
                continue;
            }
            let retries = context.metrics().unwrap().retries;
            let own: Vec<_> =
                identities().filter(|identity| context.owner(identity).unwrap().id == context.id()).collect();
            assert!(!own.is_empty());
            for identity in own {
                let said: Said = context.request(identity, Say::new("")).await.unwrap();
                assert_eq!(said.member, context.id().to_string());
            }
            assert_eq!(context.metrics().unwrap().retries, retries, "the placement was behind the event");
            return;
        }
    });
    cluster.add_member().await;
    cluster.add_member().await;
    tokio::time::timeout(Duration::from_secs(30), watcher).await.unwrap().unwrap();
}

// proves VA-2.1, VA-4.1
#[tokio::test(start_paused = true)]
async fn a_request_activates_a_grain_on_its_owner() {
    let probe = Probe::new();
    let cluster = TestCluster::builder().members(2).kind(probe.kind("test")).start().await;
    for owner in [0, 1] {
        let identity = cluster.owned_by(owner, "test").next().unwrap();
        let said: Said = cluster.member(0).context().request(&identity, Say::new("hello")).await.unwrap();
        assert_eq!((said.text.as_str(), said.turn), ("hello", 1));
        assert_eq!(said.member, cluster.member(owner).id().to_string());
        assert_eq!(probe.activations(&identity), 1);
        let started = |event: &ClusterEvent| {
            matches!(event, ClusterEvent::ActivationStarted { identity: started, member, activation, .. }
                if **started == identity
                && *member == cluster.member(owner).id()
                && activation.to_string() == said.activation)
        };
        cluster.eventually("the activation is reported", |cluster| cluster.member(owner).count(started) == 1).await;
        assert_eq!(cluster.member(owner).context().metrics().unwrap().activations, 1);
    }
}

// proves VA-2.2
#[tokio::test(start_paused = true)]
async fn an_unknown_kind_is_refused_without_a_retry() {
    let cluster = TestCluster::builder().members(2).kind(Probe::new().kind("test")).start().await;
    let context = cluster.member(0).context();
    let refused = context.request::<_, Said>(("unknown", "a"), Say::new("")).await.unwrap_err();
    assert_eq!(refused, RequestError::UnknownKind { kind: "unknown".into() });
    assert_eq!(context.metrics().unwrap().retries, 0);
    assert_eq!(context.owner(("unknown", "a")), None);
}

/// Waits until every running node has seen exactly one deactivation of the identity with this reason.
async fn ended(cluster: &TestCluster, probe: &Probe, identity: &ClusterIdentity, because: DeactivationReason) {
    let end = |event: &ClusterEvent| {
        matches!(event, ClusterEvent::ActivationTerminated { identity: ended, reason, .. }
            if **ended == *identity && *reason == because)
    };
    let what = format!("all nodes see the deactivation of {identity}: {because}");
    cluster.eventually(&what, |cluster| cluster.running().all(|node| node.count(end) == 1)).await;
    assert_eq!(probe.alive(identity), 0);
}

// proves VA-2.3, VA-4.1
#[tokio::test(start_paused = true)]
async fn every_member_sees_a_deactivation() {
    let probe = Probe::new();
    let brief = probe.kind("brief").idle_after(Duration::from_millis(100));
    // A deactivation is announced only once, and the first connection may be slow.
    let mut timing = Timing::test();
    timing.gossip.request_timeout = Duration::from_secs(10);
    let mut cluster = TestCluster::builder()
        .members(3)
        .timing(timing)
        .kind(probe.kind("test").idle_after(None))
        .kind(brief)
        .kind(probe.failing_kind("failing"))
        .start()
        .await;
    let context = cluster.member(0).context().clone();
    let [stopped, panicked] = [1, 2].map(|owner| cluster.owned_by(owner, "test").next().unwrap());
    let idle = cluster.owned_by(1, "brief").next().unwrap();

    let _: Said = context.request(&stopped, Stop {}).await.unwrap();
    ended(&cluster, &probe, &stopped, DeactivationReason::Stopped).await;
    assert_eq!(probe.deactivations(&stopped), [DeactivationReason::Stopped]);

    let error = context.request::<_, Said>(&panicked, Panic {}).await.unwrap_err();
    assert!(matches!(error, RequestError::Rejected(_)), "{error}");
    ended(&cluster, &probe, &panicked, DeactivationReason::Panicked).await;

    let _: Said = context.request(&idle, Say::new("")).await.unwrap();
    ended(&cluster, &probe, &idle, DeactivationReason::Idle).await;

    let failing = cluster.owned_by(1, "failing").next().unwrap();
    assert!(context.request::<_, Said>(&failing, Say::new("")).await.is_err());
    let nothing_left =
        |cluster: &TestCluster| cluster.running().all(|node| node.context().metrics().unwrap().activations == 0);
    cluster.eventually("no activation is left", nothing_left).await;

    let all: Vec<_> = cluster.owned_by(0, "test").take(100).collect();
    for identity in &all {
        let _: Said = context.request(identity, Say::new("")).await.unwrap();
    }
    let joined = cluster.add_member().await;
    cluster.eventually("all members agree", TestCluster::all_agree).await;
    let joined = cluster.member(joined).id();
    let moved: Vec<_> = all.iter().filter(|identity| context.owner(*identity).unwrap().id == joined).collect();
    assert!(!moved.is_empty());
    for identity in moved {
        ended(&cluster, &probe, identity, DeactivationReason::OwnershipMoved).await;
    }
}

// proves VA-2.3
#[tokio::test(start_paused = true)]
async fn a_shutdown_deactivates_the_grains() {
    let probe = Probe::new();
    let mut cluster = TestCluster::builder().members(2).kind(probe.kind("test")).start().await;
    let identity = cluster.owned_by(1, "test").next().unwrap();
    let _: Said = cluster.member(0).context().request(&identity, Say::new("")).await.unwrap();
    cluster.shutdown(1).await.unwrap();
    assert_eq!(probe.alive(&identity), 0);
    assert_eq!(probe.deactivations(&identity).len(), 1);
    let end = |event: &ClusterEvent| match event {
        ClusterEvent::ActivationTerminated { identity: ended, .. } => **ended == identity,
        _ => false,
    };
    cluster.eventually("the other member sees it", |cluster| cluster.member(0).count(end) == 1).await;
    let said: Said = cluster.member(0).context().request(&identity, Say::new("")).await.unwrap();
    assert_eq!(said.member, cluster.member(0).id().to_string());
}

#[tokio::test(start_paused = true)]
async fn epochs_order_the_activations_of_an_identity() {
    let probe = Probe::new();
    let cluster = TestCluster::builder().kind(probe.kind("test")).start().await;
    let context = cluster.member(0).context();
    for _ in 0..3 {
        let _: Said = context.request(("test", "a"), Stop {}).await.unwrap();
    }
    let epochs = || {
        let epoch = |event| match event {
            ClusterEvent::ActivationStarted { epoch, .. } => Some(epoch),
            _ => None,
        };
        cluster.member(0).events().into_iter().filter_map(epoch).collect::<Vec<_>>()
    };
    cluster.eventually("three activations", |_| epochs().len() == 3).await;
    assert!(epochs().is_sorted_by(|a, b| a < b), "{:?}", epochs());
    assert_eq!(probe.most_alive(("test", "a")), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_identity_has_two_activations() {
    let probe = Probe::new();
    let mut cluster = super::real_time::builder().members(2).kind(probe.kind("test")).start().await;
    let callers: Vec<_> = (0..8)
        .map(|caller| {
            let context = cluster.member(caller % 2).context().clone();
            tokio::spawn(async move {
                loop {
                    for identity in identities().skip(caller).step_by(8) {
                        let grain = context.grain(identity).deadline(Duration::from_secs(30));
                        let _: Said = grain.request(Say::new("")).await.unwrap();
                    }
                }
            })
        })
        .collect();
    for _ in 0..5 {
        let member = cluster.add_member().await;
        cluster.eventually("all members agree", TestCluster::all_agree).await;
        let own: Vec<_> = cluster.owned_by(member, "test").take(10).collect();
        cluster.eventually("its grains run", |_| own.iter().any(|identity| probe.activations(identity) > 0)).await;
        cluster.shutdown(member).await.unwrap();
        cluster.eventually("all members agree", TestCluster::all_agree).await;
    }
    callers.iter().for_each(tokio::task::JoinHandle::abort);
    for caller in callers {
        assert!(caller.await.unwrap_err().is_cancelled(), "every call was answered");
    }
    let overlaps: Vec<_> = identities().filter(|identity| probe.most_alive(identity) > 1).collect();
    assert_eq!(overlaps, []);
}
