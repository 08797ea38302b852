//! Clusters for tests, and grains that do what they are told.

use std::sync::Arc;
use std::time::Duration;

use gristmill::{
    ClusterContext, ClusterEvent, ClusterIdentity, DeactivationReason, ErrorCode, GrainContext, Kind, MemberId,
    MemoryNetwork, RequestError, ShutdownError, Timing, TopologyUpdated,
};
use gristmill_testkit::{
    Add, Fail, Forward, Panic, Probe, Said, Say, Stop, TestCluster, TestClusterBuilder, TestGrain, TestNode, Total,
    Wait,
};

use crate::is;

#[tokio::test(start_paused = true)]
async fn a_cluster_does_what_the_test_asks_for() {
    let probe: Probe = Probe::new();
    let builder: TestClusterBuilder = TestCluster::builder()
        .members(3)
        .kind(probe.kind("echo"))
        .timing(Timing::test())
        .configure(|builder| builder.request_timeout(Duration::from_secs(3)));
    let mut cluster: TestCluster = builder.clone().start().await;
    let network: &MemoryNetwork = cluster.network();
    network.reset();
    let _: () = cluster.settled().await;
    let node: &TestNode = cluster.member(0);
    let (context, id, host): (&ClusterContext, MemberId, &str) = (node.context(), node.id(), node.host());
    assert!(context.id() == id && !host.is_empty() && node.is_running());
    let events: Vec<ClusterEvent> = node.events();
    let topologies: Vec<Arc<TopologyUpdated>> = node.topologies();
    assert!(events.len() > topologies.len() && !topologies.is_empty());
    let started = |event: &ClusterEvent| matches!(event, ClusterEvent::Started { .. });
    assert_eq!((node.count(started), node.saw(started)), (1, true));
    let grain: GrainContext = node.grain_context(("echo", "a"));
    assert_eq!(grain.identity(), &ClusterIdentity::new("echo", "a"));

    let owned: ClusterIdentity = cluster.owned_by(1, "echo").next().unwrap();
    assert_eq!(context.owner(&owned).map(|member| member.id), Some(cluster.member(1).id()));
    let fourth: usize = cluster.add_member().await;
    let fifth: usize = cluster.add_member_with(|builder| builder.metrics(false)).await;
    let client: usize = cluster.add_client().await;
    assert_eq!([fourth, fifth, client], [3, 4, 5]);
    cluster.eventually("all agree", TestCluster::all_agree).await;
    let down: Result<(), ShutdownError> = cluster.shutdown(fifth).await;
    assert_eq!(down, Ok(()));
    cluster.crash(fourth).await;
    assert_eq!(cluster.running().filter(|node| node.is_running()).count(), 4);
    cluster.restart(fourth).await;
    cluster.eventually("all agree", |cluster| cluster.all_agree()).await;
    cluster.partition([0], [1, 2]);
    cluster.heal();
    cluster.stall(1);
    cluster.heal();
    let agree: bool = cluster.all_agree();
    let description: String = cluster.describe();
    assert!(agree && description.contains(cluster.member(0).host()));
}

#[tokio::test(start_paused = true)]
async fn grains_do_what_they_are_told() {
    let probe = Probe::default().clone();
    let kinds: [Kind; 4] =
        [probe.kind("echo"), probe.failing_kind("fails"), probe.panicking_kind("panics"), probe.held_kind("held")];
    let builder = kinds.into_iter().fold(TestCluster::builder(), TestClusterBuilder::kind);
    let cluster = builder.start().await;
    let context = cluster.member(0).context().clone();
    let echo = context.grain(("echo", "a"));
    assert_eq!(echo.request(Add { amount: 3_i64 }).await, Ok(Total { value: 3_i64 }));
    let said: Said = echo.request(Say { text: String::from("hello") }).await.unwrap();
    let Said { text, member, activation, turn } = said;
    is::<(String, String, String, u64)>((text, member.clone(), activation, turn));
    assert_eq!((member, turn), (context.id().to_string(), 2));
    let forwarded: Said =
        echo.request(Forward { kind: "echo".into(), identity: "b".into(), text: "hello".into() }).await.unwrap();
    assert_eq!(forwarded.text, "hello");
    let failed: Result<Said, RequestError> = echo.request(Fail { text: "no".into() }).await;
    assert!(matches!(failed, Err(RequestError::Rejected(error)) if error.code == ErrorCode::FailedPrecondition));

    let waits = tokio::spawn({
        let echo = echo.clone();
        async move { echo.request::<_, Said>(Wait {}).await }
    });
    cluster.eventually("it waits", |_| probe.waiting(("echo", "a")) == 1_u64).await;
    probe.release(1_usize);
    assert!(waits.await.unwrap().is_ok());
    let panicked: Result<Said, RequestError> = echo.request(Panic {}).await;
    assert!(matches!(panicked, Err(RequestError::Rejected(error)) if error.code == ErrorCode::Panicked));
    assert!(echo.request::<_, Said>(Stop {}).await.is_ok());
    cluster.eventually("it has stopped", |_| probe.alive(("echo", "a")) == 0_u64).await;
    let reasons: Vec<DeactivationReason> = probe.deactivations(("echo", "a"));
    assert_eq!(reasons, [DeactivationReason::Stopped]);
    let counts: [u64; 3] =
        [probe.activations(("echo", "a")), probe.most_alive(("echo", "a")), probe.turns(("echo", "a"))];
    assert_eq!(counts, [2, 1, 7]);

    for kind in ["fails", "panics"] {
        assert!(matches!(
            context.request::<_, Said>((kind, "a"), Say::new("")).await,
            Err(RequestError::NotDelivered { .. })
        ));
    }
    probe.release(1);
    assert!(context.request::<_, Said>(("held", "a"), Say::new("")).await.is_ok());
    fn is_a_grain<G: gristmill::Grain>() {}
    is_a_grain::<TestGrain>();
}
