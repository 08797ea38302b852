//! How long the callers of a moving grain wait.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::monitoring::ClusterEvent;
use gristmill::pubsub::Topic;
use gristmill::{Call, ClusterIdentity, Grain, GrainClient as _, GrainContext, GrainError, Kind, Reply, Timing};
use gristmill_core::transaction::STORED_TOPIC_KIND;
use gristmill_testkit::TestCluster;
use tokio::sync::{Semaphore, watch};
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

/// Unlike a struct grain, it is not active until its hook has ended.
impl Grain for Gate {
    async fn on_activate(&mut self, _: &GrainContext) -> Result<(), GrainError> {
        drop(self.0.acquire().await);
        Ok(())
    }

    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

#[tokio::test(start_paused = true)]
async fn activating_grain_is_handed_over_without_delay() {
    hand_over_while_activating(|gate| Kind::with::<SlowStarter>(Gate(gate))).await;
    hand_over_while_activating(|gate| Kind::new(SlowStarterClient::KIND, move || Gate(Arc::clone(&gate)))).await;
}

async fn hand_over_while_activating(kind: fn(Arc<Semaphore>) -> Kind) {
    // The new owner also polls the old one every 500 ms, which can hide a delay at only one of these times.
    for opening in [600, 850].map(Duration::from_millis) {
        let gate = Arc::new(Semaphore::new(0));
        let kind = kind(Arc::clone(&gate));
        let mut cluster = TestCluster::builder().members(1).timing(Timing::lan()).kind(kind).start().await;
        let client = cluster.add_client().await;
        let context = cluster.member(client).context();
        let grains = (0..32).map(|name: u32| context.grain((SlowStarterClient::KIND, name.to_string())));
        let calls = try_join_all(grains.map(|grain| async move { grain.request_encoded("ping", "{}".into()).await }));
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
async fn shutdown_drains_topics_and_singletons_first() {
    const LIVE: Topic<u32> = Topic::at_most_once("positions");
    const DURABLE: Topic<u32> = Topic::durable("orders");
    const GRAINS: u32 = 400;

    let others = Kind::with::<SlowStarter>(Gate(Arc::new(Semaphore::new(1))));
    let builder = TestCluster::builder().members(1).timing(Timing::lan());
    let builder = builder.configure(|config| config.weight(NonZeroU32::MAX));
    let mut cluster = builder.kind(others).kind(Kind::of::<Ingress>().singleton("main")).start().await;
    // It owns no grain until the first member leaves.
    cluster.add_member_with(|config| config.weight(NonZeroU32::MIN)).await;
    cluster.settled().await;
    let context = cluster.member(0).context().clone();
    try_join_all((0..GRAINS).map(|name| SlowStarterClient::new(&context, name).ping())).await.unwrap();

    // The topics and the singleton become younger than these grains. Otherwise the oldest grain is drained first.
    let _stream = LIVE.subscribe(&context).await.unwrap();
    DURABLE.publish(&context, &1).await.unwrap();
    let mut events = context.events();
    context.grain((IngressClient::KIND, "main")).deactivate().await.unwrap();
    while let Some(event) = events.next().await {
        if matches!(event, ClusterEvent::ActivationStarted { identity, .. } if identity.kind == IngressClient::KIND) {
            break;
        }
    }

    cluster.shutdown(0).await.unwrap();
    let mut ended = Vec::new();
    while let Some(event) = events.next().await {
        if let ClusterEvent::ActivationTerminated { identity, .. } = event {
            ended.push(identity);
        }
    }
    // The others do not wait, so some of them end earlier.
    let first_half = ended.iter().take(GRAINS as usize / 2);
    let kinds: BTreeSet<_> = first_half.map(|identity| identity.kind.as_str()).collect();
    assert_eq!(kinds, BTreeSet::from([SlowStarterClient::KIND, IngressClient::KIND, "topic", STORED_TOPIC_KIND]));
}

/// The number of grains that have been deactivated.
struct Departures(watch::Sender<usize>);

#[derive(Default, Clone)]
struct Resident;

#[gristmill::grain(memory, name_type = u32)]
impl Resident {
    #[call(on_deactivate)]
    fn depart(&mut self, departures: &Departures) {
        departures.0.send_modify(|count| *count += 1);
    }

    fn departures(&self, departures: &Departures) -> usize {
        *departures.0.borrow()
    }
}

#[tokio::test(start_paused = true)]
async fn called_grain_overtakes_the_others_of_a_leaving_member() {
    // A batch of grains is drained between any two messages, so a few thousand depart during the handover of one.
    const GRAINS: usize = 16_000;

    let departures = watch::Sender::new(0);
    let kind = Kind::with::<Resident>(Departures(departures.clone()));
    let mut cluster = TestCluster::builder().members(2).timing(Timing::lan()).kind(kind).start().await;
    let leaving = cluster.member(0).context().clone();
    let staying = cluster.member(1).context().clone();
    let leaver = cluster.member(0).id();
    let is_on_leaver = |name: &u32| {
        let identity = ClusterIdentity::new(ResidentClient::KIND, name.to_string());
        leaving.owner(identity).is_some_and(|owner| owner.id == leaver)
    };
    let names: Vec<_> = (0..).filter(is_on_leaver).take(GRAINS).collect();
    for name in &names {
        ResidentClient::new(&leaving, *name).departures().await.unwrap();
    }

    // The youngest grain is the last to be drained.
    let call = async {
        while staying.topology().member(leaver).is_some() {
            tokio::task::yield_now().await;
        }
        ResidentClient::new(&staying, names[GRAINS - 1]).departures().await.unwrap()
    };
    let (departed_before_the_reply, shutdown) = tokio::join!(call, cluster.shutdown(0));
    shutdown.unwrap();
    assert!(departed_before_the_reply < GRAINS / 2, "the call has waited for {departed_before_the_reply} grains");
    assert_eq!(*departures.borrow(), GRAINS);
}
