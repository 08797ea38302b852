//! How long the callers of a moving grain wait.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::monitoring::ClusterEvent;
use gristmill::pubsub::Topic;
use gristmill::{GrainClient as _, Kind, Timing};
use gristmill_testkit::TestCluster;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

struct Gate(Arc<Semaphore>);

#[derive(Default, Clone)]
struct SlowStarter;

#[gristmill::grain(memory, name_type = u32)]
impl SlowStarter {
    #[call(on_activate)]
    async fn start(&mut self, gate: &Gate) {
        drop(gate.0.acquire().await);
    }

    fn ping(&mut self) {}
}

#[tokio::test(start_paused = true)]
async fn activating_grain_is_handed_over_without_delay() {
    // The new owner also polls the old one every 500 ms, which can hide a delay at only one of these times.
    for opening in [600, 850].map(Duration::from_millis) {
        let gate = Arc::new(Semaphore::new(0));
        let kind = Kind::with::<SlowStarter>(Gate(Arc::clone(&gate)));
        let mut cluster = TestCluster::builder().members(1).timing(Timing::lan()).kind(kind).start().await;
        let client = cluster.add_client().await;
        let context = cluster.member(client).context();
        let calls = try_join_all((0..32).map(|name| SlowStarterClient::new(context, name).ping()));
        let calls = tokio::spawn(calls);
        sleep(Duration::from_millis(100)).await;

        cluster.add_member().await;
        sleep(opening).await;
        gate.add_permits(1);
        timeout(Duration::from_millis(100), calls).await.expect("the callers still wait").unwrap().unwrap();
    }
}

#[derive(Default, Clone)]
struct Ingress;

#[gristmill::grain(memory)]
impl Ingress {
    fn ping(&mut self) {}
}

#[tokio::test(start_paused = true)]
async fn topics_and_singletons_move_before_other_grains() {
    const TOPIC: Topic<u32> = Topic::at_most_once("positions");
    const GRAINS: u32 = 400;

    let others = Kind::with::<SlowStarter>(Gate(Arc::new(Semaphore::new(1))));
    let builder = TestCluster::builder().members(1).timing(Timing::lan());
    let mut cluster = builder.kind(others).kind(Kind::of::<Ingress>().singleton("main")).start().await;
    let context = cluster.member(0).context().clone();
    try_join_all((0..GRAINS).map(|name| SlowStarterClient::new(&context, name).ping())).await.unwrap();
    // Both become younger than the other grains, which move oldest first.
    let _stream = TOPIC.subscribe(&context).await.unwrap();
    context.grain((IngressClient::KIND, "main")).deactivate().await.unwrap();
    sleep(Duration::from_secs(5)).await;

    let mut events = context.events();
    cluster.shutdown(0).await.unwrap();
    let mut is_other = Vec::new();
    while let Some(event) = events.next().await {
        if let ClusterEvent::ActivationTerminated { identity, .. } = event {
            is_other.push(identity.kind == SlowStarterClient::KIND);
        }
    }
    let positions: Vec<_> = (0..).zip(is_other).filter_map(|(at, is_other)| (!is_other).then_some(at)).collect();
    assert_eq!(positions.len(), 2);
    assert!(positions.iter().all(|at: &u32| *at < GRAINS / 2), "{positions:?}");
}
